//! The scheduling loop, driven step by step.

use orch_model::evaluation::EvalStatus;
use orch_model::testing::{job, node};
use orch_model::{Job, NodeId, RaftId, StateIndex};
use orch_state::commands::{RegisterJob, RegisterNode};
use uuid::Uuid;

use super::*;
use crate::consensus::testing::SoleServer;
use crate::leader::testing::context;

#[tokio::test(start_paused = true)]
async fn an_evaluation_waits_while_num_schedulers_others_are_scheduled() {
    let dir = tempfile::tempdir().unwrap();
    let server = Arc::new(SoleServer::new(1, None));
    let register = RegisterJob::new(job("web", 1), EvalId::from_uuid(Uuid::from_u128(1)));
    server.propose(Command::RegisterJob(Box::new(register))).await.unwrap();
    for (num_schedulers, is_scheduled) in [(1, false), (2, true)] {
        let (mut scheduling, _) = start(&context(&server, dir.path(), |config| config.num_schedulers = num_schedulers));
        let lease = scheduling.queues.broker.lease(0, Instant::now()).unwrap();
        let stuck = StuckLines::default();
        let _other_evaluation = scheduling.workers.processors.acquire().await;
        // The paused clock stands still while the scheduler runs.
        let decided = tokio::time::timeout(MAX_TICK, scheduling.workers.decide(&lease, lease.seed(1), &stuck)).await;
        assert_eq!(matches!(decided, Ok(Ok(Some(_)))), is_scheduled, "{num_schedulers}");
    }
}

#[test]
fn pending_proposals_reduce_evaluation_concurrency_for_a_limited_time() {
    let waited = Nanos::ZERO;
    for (pending, expected) in [(0, 64), (7, 64), (8, 32), (64, 7), (256, 2), (100_000, MIN_IN_FLIGHT)] {
        assert_eq!(max_in_flight(pending, waited), expected, "{pending} proposals");
    }
    assert_eq!(max_in_flight(256, MAX_DELAY), MAX_IN_FLIGHT);
}

/// A leader with a job that waits for a node with 1,000 MiB.
struct FullCluster {
    server: Arc<SoleServer>,
    scheduling: Scheduling,
    _dir: tempfile::TempDir,
}

impl FullCluster {
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let server = Arc::new(SoleServer::new(1, None));
        let (scheduling, applier) = start(&context(&server, dir.path(), |_| {}));
        tokio::spawn(applier.run(CancellationToken::new()));
        let mut cluster = Self { server, scheduling, _dir: dir };
        cluster.add_node(1, 500).await;
        cluster.add_job("web", 50).await;
        // The first run of a blocked evaluation gives it an outcome of its own.
        cluster.lead_anew();
        cluster.settle().await;
        cluster
    }

    /// Registers and evaluates a job of 1,000 MiB.
    async fn add_job(&mut self, id: &str, priority: u8) {
        self.register(id, priority).await;
        self.settle().await;
    }

    async fn register(&self, id: &str, priority: u8) {
        let mut job = Job { priority: priority.into(), ..job(id, 1) };
        job.task_groups[0].tasks[0].resources.get_or_insert_default().memory_mb = 1000;
        let register = RegisterJob::new(job, EvalId::from_uuid(Uuid::from_u128(priority.into())));
        self.server.propose(Command::RegisterJob(Box::new(register))).await.unwrap();
    }

    async fn add_node(&self, number: u32, memory: u64) {
        let register = RegisterNode {
            node_id: NodeId::from_uuid(Uuid::from_u128(number.into())),
            description: Arc::new(node(number).size(4000, memory).description()),
            server: RaftId(1),
            seed: number.into(),
        };
        self.server.propose(Command::RegisterNode(register)).await.unwrap();
    }

    /// Knows as little as a new leader.
    fn lead_anew(&mut self) {
        self.scheduling.queues = EvalQueues::default();
        self.scheduling.rebuild();
    }

    fn take_changes(&mut self) {
        while let Ok(change) = self.scheduling.changes.try_recv() {
            self.scheduling.take_changes(&change);
        }
    }

    /// Runs the next evaluation of the broker, if there is one.
    async fn process(&mut self) -> bool {
        self.take_changes();
        let Some(lease) = self.scheduling.queues.broker.lease(0, Instant::now()) else { return false };
        let finished = self.scheduling.workers.process(lease, self.scheduling.queues.queue.stuck().clone()).await;
        self.scheduling.take_finished(Ok(finished));
        true
    }

    /// Runs a pass of the queue if one is due, without telling the loop of its end.
    async fn pass(&mut self) -> Option<PassOutcome> {
        self.take_changes();
        let (pass, state) = self.scheduling.begin_pass()?;
        Some(self.scheduling.workers.run_pass(pass, state).await)
    }

    /// Runs evaluations and passes until none is due.
    async fn settle(&mut self) {
        loop {
            while self.process().await {}
            let Some(outcome) = self.pass().await else { return };
            self.scheduling.take_pass(Ok(outcome));
        }
    }

    fn last_index(&self) -> StateIndex {
        self.server.store.snapshot().last_index()
    }

    fn blocked(&self) -> Option<Arc<Evaluation>> {
        self.server.store.snapshot().evals().find(|eval| eval.status == EvalStatus::Blocked).cloned()
    }

    fn is_placed(&self, id: &str) -> bool {
        self.server.store.snapshot().allocs_of_job(&job(id, 1).key()).count() == 1
    }
}

#[tokio::test]
async fn an_evaluation_that_stays_blocked_is_not_written_and_still_waits_for_room() {
    let mut cluster = FullCluster::new().await;
    let before = cluster.last_index();
    cluster.lead_anew();
    cluster.settle().await;
    assert_eq!(cluster.last_index(), before);
    cluster.add_node(2, 2000).await;
    cluster.settle().await;
    assert!(cluster.is_placed("web"));
}

#[tokio::test]
async fn an_evaluation_that_stays_blocked_for_other_reasons_is_written() {
    let mut cluster = FullCluster::new().await;
    cluster.add_node(2, 500).await;
    cluster.settle().await;
    let outcome = cluster.blocked().unwrap().outcome.clone().unwrap();
    assert_eq!(outcome.failed["web"].nodes_exhausted, 2);
}

#[tokio::test]
async fn room_that_appears_during_a_pass_is_used() {
    let mut cluster = FullCluster::new().await;
    cluster.lead_anew();
    let outcome = cluster.pass().await.unwrap();
    cluster.add_node(2, 2000).await;
    cluster.take_changes();
    cluster.scheduling.take_pass(Ok(outcome));
    cluster.settle().await;
    assert!(cluster.is_placed("web"));
}

#[tokio::test]
async fn a_pass_waits_until_the_loop_has_heard_of_all_room_in_its_state() {
    let mut cluster = FullCluster::new().await;
    cluster.scheduling.queues.queue.wake_job(job("web", 1).key());
    cluster.add_node(2, 2000).await;
    assert!(cluster.scheduling.begin_pass().is_none());
    cluster.take_changes();
    assert!(cluster.scheduling.begin_pass().is_some());
}

#[tokio::test]
async fn a_new_job_leaves_fresh_room_to_a_more_important_one_that_waits() {
    let mut cluster = FullCluster::new().await;
    cluster.add_node(2, 1500).await;
    cluster.register("reports", 10).await;
    // The worker runs before the queue has had a pass.
    cluster.settle().await;
    assert!(cluster.is_placed("web") && !cluster.is_placed("reports"));
    cluster.add_node(3, 1500).await;
    cluster.settle().await;
    assert!(cluster.is_placed("reports"));
}
