//! The controller with the real state and scheduler, and a target that the test plays.

use std::sync::Arc;

use orch_api::scaling::PoolSizeRequest;
use orch_model::allocation::{AllocUpdate, ClientStatus};
use orch_model::evaluation::EvalStatus;
use orch_model::job::Service;
use orch_model::node::{DrainDeadline, NodeDescription, NodeStatus, NodeVolume};
use orch_model::testing::{job, node};
use orch_model::{EvalId, Job, Nanos, NodeId, RaftId, Timestamp};
use orch_scheduler::what_if::commit;
use orch_scheduler::{DrainStep, Memo, Overlay, Request, schedule};
use orch_state::commands::{
    ApplyPlans, CompleteDrain, DrainRequest, FormCluster, MigrateAllocs, NodeTransition, NodeTransitions, RegisterJob,
    RegisterNode, SetDrain, UpdateAllocs,
};
use orch_state::{Entry, RULES, State, apply};

use super::*;
use crate::config::PoolLimits;

const LIMITS: PoolLimits = PoolLimits {
    min: 0,
    max: 5,
    idle_after: Nanos::from_secs(60),
    join_timeout: Nanos::from_secs(300),
    drain_timeout: Nanos::from_secs(900),
};

struct Pool {
    state: State,
    controller: PoolController,
    now: Timestamp,
    seed: Seed,
    /// What the target answers.
    answer: Result<(), String>,
    /// Whether clients start and stop what they should.
    obeys: bool,
    /// The status that pending allocations get.
    start: ClientStatus,
}

impl Pool {
    /// Nodes with room for two allocations of [`web`] each.
    fn of(nodes: u32) -> Self {
        let mut state = State::default();
        let now = Timestamp(1_000_000_000);
        let command = Command::FormCluster(FormCluster { cluster_id: Default::default(), version: RULES });
        apply(&mut state, 1, &Entry::new(RULES, now, command));
        let controller = PoolController::new("default".into(), LIMITS);
        let mut pool = Self {
            state,
            controller,
            now,
            seed: Seed::new(1),
            answer: Ok(()),
            obeys: true,
            start: ClientStatus::Running,
        };
        (1..=nodes).for_each(|number| pool.join(number, |_| {}));
        pool
    }

    fn join(&mut self, number: u32, change: impl FnOnce(&mut NodeDescription)) {
        let node = node(number).size(4000, 1000);
        let node_id = node.clone().build().id;
        let mut described = node.description();
        change(&mut described);
        let command =
            RegisterNode { node_id, description: Arc::new(described), server: RaftId(1), seed: self.seed.next_u64() };
        self.apply(Command::RegisterNode(command));
    }

    fn run(&mut self, job: Job) {
        let eval_id = EvalId::from_uuid(self.seed.uuid());
        self.apply(Command::RegisterJob(Box::new(RegisterJob::new(job, eval_id))));
    }

    fn shut_down(&mut self, name: &str) {
        let node = self.state.nodes().find(|node| node.described.name == name).unwrap();
        let node_id = node.id;
        let epoch = node.session.epoch;
        let description = String::new();
        let transitions = vec![NodeTransition { node_id, epoch, status: NodeStatus::Down, description, left: true }];
        let seed = self.seed.next_u64();
        self.apply(Command::NodeTransitions(NodeTransitions { transitions, seed }));
    }

    /// Applies a command, and lets scheduler, clients and drains react.
    fn apply(&mut self, command: Command) {
        let index = self.state.last_index().0 + 1;
        apply(&mut self.state, index, &Entry::new(RULES, self.now, command));
        self.react();
    }

    fn react(&mut self) {
        for _ in 0..4 {
            let open =
                self.state.evals().filter(|eval| matches!(eval.status, EvalStatus::Pending | EvalStatus::Blocked));
            for eval in open.cloned().collect::<Vec<_>>() {
                let state = &self.state;
                let seed = Seed::new(self.seed.next_u64());
                let memo = &mut Memo::new();
                let plan =
                    schedule(Request { state, overlay: &Overlay::default(), eval: &eval, now: self.now, seed, memo })
                        .plan;
                commit(&mut self.state, Command::ApplyPlans(ApplyPlans { plans: vec![plan] }));
            }
            let alive = self.state.allocs().filter(|alloc| self.obeys && !alloc.is_client_terminal());
            let updates = alive.map(|alloc| {
                let client_status = match alloc.client_status {
                    _ if alloc.desired.is_stop() => ClientStatus::Complete,
                    ClientStatus::Pending => self.start,
                    status => status,
                };
                (
                    alloc.node_id,
                    AllocUpdate { id: alloc.id, client_status, tasks: Arc::default(), health: None, services: None },
                )
            });
            let update = UpdateAllocs { updates: updates.collect(), seed: self.seed.next_u64() };
            commit(&mut self.state, Command::UpdateAllocs(update));
            let DrainStep { migrate, stop, complete } = DrainStep::next(&self.state, self.now);
            commit(
                &mut self.state,
                Command::MigrateAllocs(MigrateAllocs { migrate, stop, seed: self.seed.next_u64() }),
            );
            for (node_id, started_at) in complete {
                commit(&mut self.state, Command::CompleteDrain(CompleteDrain { node_id, started_at }));
            }
        }
    }

    /// The actions of so many seconds.
    fn pass(&mut self, seconds: i64) -> Vec<String> {
        let mut log = Vec::new();
        for _ in 0..seconds / 5 {
            self.now = self.now.plus(Nanos::from_secs(5));
            let Some(action) = self.controller.step(&self.state, self.now, Seed::new(self.seed.next_u64())) else {
                continue;
            };
            log.push(self.describe(&action));
            if let PoolAction::Request(request) = &action {
                self.controller.answered(request, self.answer.clone(), self.now);
            }
            action.commands(Seed::new(self.seed.next_u64())).into_iter().for_each(|command| self.apply(command));
        }
        log
    }

    /// Node and status of the allocations that should run.
    fn wanted(&self) -> Vec<String> {
        let wanted = self.state.allocs().filter(|alloc| !alloc.desired.is_stop());
        let name = |node| &self.state.node(node).unwrap().described.name;
        let mut wanted: Vec<_> =
            wanted.map(|drain| format!("{} {:?}", name(&drain.node_id), drain.client_status)).collect();
        wanted.sort();
        wanted
    }

    fn describe(&self, action: &PoolAction) -> String {
        let names = |ids: &[NodeId]| {
            ids.iter().map(|id| format!(" {}", self.state.node(id).unwrap().described.name)).collect::<String>()
        };
        match action {
            PoolAction::Request(PoolSizeRequest { size, remove, .. }) => {
                format!("size {size}") + &remove.iter().map(|node| format!(" -{}", node.name)).collect::<String>()
            }
            PoolAction::Drain(nodes) => format!("drain{}", names(nodes)),
            PoolAction::Keep(nodes) => format!("keep{}", names(nodes)),
            PoolAction::Purge(nodes) => format!("purge{}", names(nodes)),
        }
    }
}

fn web(count: i64) -> Job {
    let mut web = Job { node_pool: "default".into(), ..job("web", count) };
    let group = &mut web.task_groups[0];
    group.tasks[0].resources.get_or_insert_default().memory_mb = 400;
    (group.update, group.migrate) = (None, None);
    web
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_pool_asks_once_for_the_nodes_that_its_waiting_allocations_need_up_to_its_maximum() {
    let mut pool = Pool::of(1);
    pool.run(web(5));
    assert_eq!(pool.pass(100), ["size 3"]);
    pool.join(2, |_| {});
    assert_eq!(pool.pass(100), NOTHING);
    pool.run(web(50));
    assert_eq!(pool.pass(100), ["size 5"]);
    (3..=5).for_each(|number| pool.join(number, |_| {}));
    assert_eq!(pool.pass(1000), NOTHING);
    assert!(pool.controller.status().activity.starts_with("Allocations wait for room, but the pool is at its maximum"));
}

#[test]
fn no_node_is_added_for_work_that_would_not_fit_on_it() {
    let mut pool = Pool::of(1);
    pool.run(web(1));
    let mut big = Job { id: "big".into(), ..web(1) };
    big.task_groups[0].tasks[0].resources.get_or_insert_default().memory_mb = 4000;
    pool.run(big);
    assert_eq!(pool.pass(1000), NOTHING);
    assert!(pool.controller.status().activity.contains("would not give them any"));
}

#[test]
fn an_empty_pool_begins_with_one_node_and_asks_again_if_that_does_not_join() {
    let mut pool = Pool::of(0);
    pool.run(web(4));
    assert_eq!(pool.pass(310), ["size 1", "size 1"]);
    assert_eq!(pool.controller.status().problem, "1 nodes were asked for, but the pool has 0 after 5m0s");
    pool.join(1, |_| {});
    assert_eq!(pool.pass(10), ["size 2"]);
    assert_eq!(pool.controller.status().problem, "");
}

#[test]
fn a_spare_node_is_drained_given_up_and_purged_also_by_the_next_leader() {
    let mut pool = Pool::of(1);
    pool.run(web(1));
    pool.join(2, |_| {});
    assert_eq!(pool.pass(60), NOTHING);
    assert_eq!(pool.pass(10), ["size 2", "drain node-2"]);
    pool.controller = PoolController::new("default".into(), LIMITS);
    assert_eq!(pool.pass(100), ["size 1 -node-2"]);
    pool.shut_down("node-2");
    assert_eq!(pool.pass(1000), ["purge node-2"]);
}

/// Two nodes with one allocation each.
fn half_empty(change: impl Fn(&mut NodeDescription)) -> Pool {
    half_empty_with(web, change)
}

fn half_empty_with(job: impl Fn(i64) -> Job, change: impl Fn(&mut NodeDescription)) -> Pool {
    let mut pool = Pool::of(0);
    for number in 1..=2 {
        pool.join(number, &change);
        if number == 1 {
            pool.run(Job { id: "filler".into(), ..web(1) });
        }
        pool.run(job(number.into()));
    }
    pool.run(Job { id: "filler".into(), ..web(0) });
    pool
}

#[test]
fn work_is_moved_together_but_never_off_a_node_with_a_volume() {
    let mut pool = half_empty(|_| {});
    assert_eq!(pool.pass(200), ["size 2", "drain node-2", "size 1 -node-2"]);
    assert_eq!(pool.state.allocs().filter(|alloc| !alloc.is_terminal()).count(), 2);

    let volume = NodeVolume { path: "/srv".into(), read_only: false, id: None };
    let mut pool = half_empty(|node| drop(node.host_volumes.insert("data".into(), volume.clone())));
    assert_eq!(pool.pass(1000), NOTHING);
    assert!(pool.controller.status().activity.ends_with("\"node-2\" holds a volume or a sticky disk, like 1 more"));
}

#[test]
fn nothing_is_drained_while_the_target_fails_and_a_node_that_it_cannot_remove_is_kept() {
    let mut pool = half_empty(|_| {});
    pool.answer = Err("the webhook has not answered".into());
    assert!(pool.pass(300).iter().all(|action| action == "size 2"));
    assert_eq!(pool.controller.status().problem, "the webhook has not answered");
    pool.answer = Ok(());
    while !pool.pass(5).contains(&"drain node-2".to_owned()) {}
    pool.answer = Err("gone".into());
    assert_eq!(pool.pass(10), ["size 1 -node-2", "keep node-2"]);
    assert!(pool.state.nodes().all(|node| node.is_ready()));
}

#[test]
fn a_drain_is_cancelled_when_it_takes_too_long_or_its_node_is_needed() {
    for is_needed in [false, true] {
        let mut pool = half_empty(|_| {});
        pool.obeys = false;
        assert_eq!(pool.pass(100), ["size 2", "drain node-2"]);
        if is_needed {
            pool.run(web(3));
        }
        assert_eq!(pool.pass(if is_needed { 5 } else { 880 }), ["keep node-2"]);
    }
}

#[test]
fn a_drain_that_has_timed_out_is_not_repeated_at_once() {
    let mut pool = half_empty(|_| {});
    pool.obeys = false;
    assert_eq!(pool.pass(980), ["size 2", "drain node-2", "keep node-2"]);
    assert_eq!(pool.pass(7000), NOTHING);
    assert!(pool.controller.status().activity.contains("\"node-2\" could not be drained within drain_timeout"));
    assert_eq!(pool.pass(400), ["size 2", "drain node-2"]);
}

#[test]
fn the_node_of_a_server_is_never_given_up() {
    let mut pool = Pool::of(2);
    pool.controller.servers.insert("node-2".into());
    assert_eq!(pool.pass(200), ["size 2", "drain node-1", "size 1 -node-1"]);
}

#[test]
fn missing_nodes_are_no_problem_once_no_work_waits_for_them() {
    let mut pool = Pool::of(0);
    pool.run(web(4));
    pool.pass(310);
    pool.run(web(0));
    pool.pass(310);
    assert_eq!(pool.controller.status().problem, "");
}

#[test]
fn an_empty_pool_tries_one_node_for_a_job_that_did_not_fit_its_last_ones() {
    let become_empty = |pool: &mut Pool| {
        pool.pass(100);
        let name = pool.state.nodes().next().unwrap().described.name.clone();
        pool.shut_down(&name);
        assert_eq!(pool.pass(1000), [format!("purge {name}")]);
    };
    let mut pool = Pool::of(1);
    become_empty(&mut pool);
    let mut big = web(1);
    big.task_groups[0].tasks[0].resources.get_or_insert_default().memory_mb = 4000;
    pool.run(big);
    assert_eq!(pool.pass(100), ["size 1"]);
    pool.join(2, |_| {});
    become_empty(&mut pool);
}

fn service(count: i64) -> Job {
    let mut job = web(count);
    job.task_groups[0].services = vec![Service { name: "web".into(), ..Service::default() }];
    job
}

/// A pool that drains its second node, while the replacement of that node's instance starts.
fn moving_a_service() -> Pool {
    let mut pool = half_empty_with(service, |_| {});
    pool.start = ClientStatus::Pending;
    assert_eq!(pool.pass(700), ["size 2", "drain node-2"]);
    pool.react();
    assert_eq!(pool.wanted(), ["node-1 Pending", "node-1 Running", "node-2 Running"]);
    pool
}

#[test]
fn the_instance_of_a_service_runs_until_its_replacement_is_ready() {
    let mut pool = moving_a_service();
    pool.start = ClientStatus::Running;
    pool.react();
    assert_eq!(pool.wanted(), ["node-1 Running"; 2]);
    assert_eq!(pool.pass(10), ["size 1 -node-2"]);
}

#[test]
fn the_instance_of_a_service_stays_if_its_replacement_is_never_ready() {
    for start in [ClientStatus::Pending, ClientStatus::Failed] {
        let mut pool = moving_a_service();
        pool.start = start;
        pool.react();
        assert_eq!(pool.pass(280), ["keep node-2"]);
        assert_eq!(pool.wanted(), ["node-1 Running", "node-2 Running"], "{start:?}");
        assert!(pool.state.allocs().all(|alloc| alloc.is_terminal() || alloc.next.is_none()));
    }
}

#[test]
fn a_decrease_stops_both_allocations_of_a_moving_instance() {
    let mut pool = moving_a_service();
    pool.run(service(1));
    assert_eq!(pool.wanted(), ["node-1 Running"]);
}

#[test]
fn the_drain_of_a_user_does_not_wait_for_a_ready_replacement() {
    let mut pool = moving_a_service();
    let drain = Some(DrainRequest { deadline: DrainDeadline::Never, ignore_system_jobs: false });
    pool.apply(Command::SetDrain(SetDrain {
        node_id: node(2).build().id,
        drain,
        mark_eligible: false,
        meta: [].into(),
    }));
    assert_eq!(pool.wanted(), ["node-1 Pending", "node-1 Running"]);
}

#[test]
fn a_node_stays_for_a_service_whose_replacement_needs_its_disk() {
    let with_disk = |count| {
        let mut job = service(count);
        job.task_groups[0].ephemeral_disk.get_or_insert_default().migrate = true;
        job
    };
    let mut pool = half_empty_with(with_disk, |_| {});
    assert_eq!(pool.pass(1000), NOTHING);
    assert!(pool.controller.status().activity.contains("cannot move without an interruption"));
}
