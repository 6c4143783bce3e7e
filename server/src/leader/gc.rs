//! Garbage collection: finds objects that ended long enough ago, without I/O.
//!
//! A pass visits allocations, evaluations, deployments, jobs and nodes, because deleting objects of one table makes
//! more of the next collectable. It consists of steps that are short enough not to delay anything else.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orch_model::allocation::ClientStatus;
use orch_model::deployment::{Deployment, DeploymentStatus};
use orch_model::evaluation::EvalStatus;
use orch_model::job::{JobStatus, JobType};
use orch_model::node::NodeStatus;
use orch_model::{
    AllocId, Allocation, DeploymentId, EvalId, Evaluation, JobKey, Nanos, Node, NodeId, StateIndex, Timestamp,
};
use orch_state::commands::Reap;
use orch_state::{JobRow, State};
use uuid::Uuid;

use crate::config::GcConfig;

/// The most ids in one log entry.
const MAX_IDS: usize = 2_000;

/// Rows that one step visits.
const ROWS: usize = 10_000;

/// Position of a pass: the last visited row, if any, of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
enum GcCursor {
    Allocs(Option<AllocId>),
    Evals(Option<EvalId>),
    Deployments(Option<DeploymentId>),
    Jobs(Option<JobKey>),
    Nodes(Option<NodeId>),
}

/// A pass over the state.
#[derive(Debug)]
pub struct Collector {
    /// `None` after the last row.
    cursor: Option<GcCursor>,
    /// Whether to collect ended objects of any age.
    all: bool,
    /// Rows per step.
    rows: usize,
}

impl Collector {
    /// Starts a pass. With `all`, it collects ended objects of any age.
    pub const fn begin(all: bool) -> Self {
        Self { cursor: Some(GcCursor::Allocs(None)), all, rows: ROWS }
    }

    /// Whether all rows were visited.
    pub const fn is_idle(&self) -> bool {
        self.cursor.is_none()
    }

    /// Visits the next rows, and returns the ids of objects that are collectable at `now`.
    pub fn step(&mut self, state: &State, config: &GcConfig, now: Timestamp) -> Reap {
        // The clock of the state stands still while nothing is written.
        let mut step = GcStep::new(state, config, now.max(state.now()), self.all, self.rows);
        while let Some(cursor) = self.cursor.take() {
            self.cursor = step.visit(cursor);
            if step.is_full() {
                break;
            }
        }
        step.reap
    }
}

/// Collectable objects of the whole state, limited to one log entry. With `all`, of any age.
pub fn collect(state: &State, config: &GcConfig, all: bool) -> Reap {
    let mut step = GcStep::new(state, config, state.now(), all, usize::MAX);
    let mut cursor = Some(GcCursor::Allocs(None));
    while let Some(next) = cursor {
        cursor = step.visit(next);
        if step.is_full() {
            break;
        }
    }
    step.reap
}

pub fn is_empty(reap: &Reap) -> bool {
    count(reap) == 0
}

/// Number of ids in `reap`.
pub fn count(reap: &Reap) -> usize {
    let Reap { evals, allocs, jobs, nodes, deployments } = reap;
    evals.len() + allocs.len() + jobs.len() + nodes.len() + deployments.len()
}

struct GcStep<'a> {
    state: &'a State,
    config: &'a GcConfig,
    now: Timestamp,
    all: bool,
    rows: usize,
    visited: usize,
    reap: Reap,
    /// Evaluations with existing allocations, by job. Filled on demand.
    with_allocs: BTreeMap<JobKey, BTreeSet<EvalId>>,
}

impl<'a> GcStep<'a> {
    const fn new(state: &'a State, config: &'a GcConfig, now: Timestamp, all: bool, rows: usize) -> Self {
        let reap = Reap {
            evals: Vec::new(),
            allocs: Vec::new(),
            jobs: Vec::new(),
            nodes: Vec::new(),
            deployments: Vec::new(),
        };
        Self { state, config, now, all, rows, visited: 0, reap, with_allocs: BTreeMap::new() }
    }

    fn is_full(&self) -> bool {
        self.visited >= self.rows || count(&self.reap) >= MAX_IDS
    }

    /// Visits one table from `cursor` on until the step is full. Returns the next position.
    fn visit(&mut self, cursor: GcCursor) -> Option<GcCursor> {
        match cursor {
            GcCursor::Allocs(after) => {
                let first = after.unwrap_or_else(|| AllocId::from_uuid(Uuid::nil()));
                let rows = self.state.allocs_between(first, AllocId::from_uuid(Uuid::max()));
                for alloc in rows.filter(|alloc| Some(alloc.id) != after) {
                    self.visited += 1;
                    if self.is_alloc_collectable(alloc) {
                        self.reap.allocs.push(alloc.id);
                    }
                    if self.is_full() {
                        return Some(GcCursor::Allocs(Some(alloc.id)));
                    }
                }
                Some(GcCursor::Evals(None))
            }
            GcCursor::Evals(after) => {
                let first = after.unwrap_or_else(|| EvalId::from_uuid(Uuid::nil()));
                let rows = self.state.evals_between(first, EvalId::from_uuid(Uuid::max()));
                for eval in rows.filter(|eval| Some(eval.id) != after) {
                    self.visited += 1;
                    if self.is_eval_collectable(eval) {
                        self.reap.evals.push(eval.id);
                    }
                    if self.is_full() {
                        return Some(GcCursor::Evals(Some(eval.id)));
                    }
                }
                Some(GcCursor::Deployments(None))
            }
            GcCursor::Deployments(after) => {
                let first = after.unwrap_or_else(|| DeploymentId::from_uuid(Uuid::nil()));
                let rows = self.state.deployments_between(first, DeploymentId::from_uuid(Uuid::max()));
                for deployment in rows.filter(|deployment| Some(deployment.id) != after) {
                    self.visited += 1;
                    if self.is_deployment_collectable(deployment) {
                        self.reap.deployments.push(deployment.id);
                    }
                    if self.is_full() {
                        return Some(GcCursor::Deployments(Some(deployment.id)));
                    }
                }
                Some(GcCursor::Jobs(None))
            }
            GcCursor::Jobs(after) => {
                for row in self.state.jobs() {
                    let key = row.job.key();
                    if after.as_ref().is_some_and(|after| key <= *after) {
                        continue;
                    }
                    self.visited += 1;
                    if self.is_job_collectable(row, &key) {
                        self.reap.jobs.push(key.clone());
                    }
                    if self.is_full() {
                        return Some(GcCursor::Jobs(Some(key)));
                    }
                }
                Some(GcCursor::Nodes(None))
            }
            GcCursor::Nodes(after) => {
                let first = after.unwrap_or_else(|| NodeId::from_uuid(Uuid::nil()));
                let rows = self.state.nodes_between(first, NodeId::from_uuid(Uuid::max()));
                for node in rows.filter(|node| Some(node.id) != after) {
                    self.visited += 1;
                    if self.is_node_collectable(node) {
                        self.reap.nodes.push(node.id);
                    }
                    if self.is_full() {
                        return Some(GcCursor::Nodes(Some(node.id)));
                    }
                }
                None
            }
        }
    }

    fn is_old(&self, since: Timestamp, limit: Duration) -> bool {
        self.all || self.now.since(since) >= Nanos::from(limit)
    }

    /// Whether an allocation ended long enough ago, and no future decision about its job depends on it.
    fn is_alloc_collectable(&self, alloc: &Allocation) -> bool {
        if !alloc.is_client_terminal() {
            return false;
        }
        let kind = alloc.job.kind();
        let limit = if kind == Some(JobType::Batch) { self.config.batch_evals } else { self.config.evals };
        self.is_old(alloc.modify_time, limit)
            && self.state.may_forget_alloc(alloc)
            && !self.is_awaited(alloc)
            && !self.explains_failed_deployment(alloc)
    }

    /// Whether a failed allocation is the only record of why a job that is still wanted does not run.
    fn explains_failed_deployment(&self, alloc: &Allocation) -> bool {
        let is_current = |deployment: &Deployment| {
            self.state.job(deployment.job_key()).is_some_and(|job| job.version_key() == deployment.job)
        };
        let deployment = alloc.deployment_id.and_then(|id| self.state.deployment(&id));
        alloc.client_status == ClientStatus::Failed
            && alloc.next.is_none()
            && deployment.is_some_and(|it| it.status == DeploymentStatus::Failed && is_current(it))
    }

    /// Whether a job is the last ended launch of a periodic job, and has failed. Its parent's health depends on it.
    fn is_last_failed_launch(&mut self, row: &JobRow, key: &JobKey) -> bool {
        let parent = JobKey::new(&key.namespace, &row.job.parent_id.as_str().into());
        let has_failed = |alloc: &Allocation| alloc.client_status == ClientStatus::Failed && alloc.next.is_none();
        if !self.state.job_row(&parent).is_some_and(|parent| parent.follows_launches())
            || !self.state.allocs_of_job(key).any(|alloc| has_failed(alloc))
        {
            return false;
        }
        !self.state.children_of(&parent).any(|other| {
            self.visited += 1;
            other.status == JobStatus::Dead && other.job.create_index > row.job.create_index
        })
    }

    /// Whether a lost allocation has to be kept, because it goes on if its node returns.
    fn is_awaited(&self, alloc: &Allocation) -> bool {
        let node = self.state.node(&alloc.node_id).filter(|_| alloc.client_status == ClientStatus::Lost);
        node.is_some_and(|node| self.state.may_reclaim(alloc, node) && self.is_node_awaited(node))
    }

    /// Whether a node is down with work that has found no other node. Such a node gets its full time, also with `all`.
    ///
    /// Jobs that run on every node do not count: they are never replaced, and would keep every node that is gone.
    fn is_node_awaited(&self, node: &Node) -> bool {
        let waits = |alloc: &Allocation| {
            !matches!(alloc.job.kind(), Some(JobType::System | JobType::Sysbatch))
                && self.state.may_reclaim(alloc, node)
        };
        node.status == NodeStatus::Down
            && self.now.since(node.status_updated_at) < Nanos::from(self.config.nodes)
            && self.state.allocs_of_node(&node.id).any(|alloc| waits(alloc))
    }

    /// Whether an evaluation ended long enough ago, and none of its allocations exist any more.
    fn is_eval_collectable(&mut self, eval: &Evaluation) -> bool {
        let limit = if eval.kind == JobType::Batch { self.config.batch_evals } else { self.config.evals };
        match eval.status {
            EvalStatus::Pending | EvalStatus::Blocked => false,
            EvalStatus::Canceled | EvalStatus::Failed => self.is_old(eval.modify_time, limit),
            EvalStatus::Complete => {
                let placed = eval.outcome.as_ref().is_some_and(|outcome| !outcome.placed.is_empty());
                self.is_old(eval.modify_time, limit) && !(placed && self.has_allocs(eval))
            }
        }
    }

    /// Whether an allocation that `eval` placed still exists.
    fn has_allocs(&mut self, eval: &Evaluation) -> bool {
        let key = eval.job_key();
        if !self.with_allocs.contains_key(&key) {
            let evals: BTreeSet<_> = self.state.allocs_of_job(&key).map(|alloc| alloc.placing_eval()).collect();
            self.visited += self.state.allocs_of_job(&key).count();
            self.with_allocs.insert(key.clone(), evals);
        }
        self.with_allocs.get(&key).is_some_and(|evals| evals.contains(&eval.id))
    }

    fn is_deployment_collectable(&mut self, deployment: &Deployment) -> bool {
        if deployment.is_active() || !self.is_old(deployment.modify_time, self.config.deployments) {
            return false;
        }
        self.visited += self.state.allocs_of_job(deployment.job_key()).count();
        self.state.may_forget_deployment(deployment)
            && !self.state.allocs_of_deployment(&deployment.id).any(|alloc| self.is_awaited(alloc))
    }

    fn is_job_collectable(&mut self, row: &JobRow, key: &JobKey) -> bool {
        // A service without allocations has failed or is scaled to 0, and is still wanted.
        let is_over = row.job.stop || matches!(row.job.kind(), Some(JobType::Batch | JobType::Sysbatch));
        let ended = is_over && row.status == JobStatus::Dead && row.live_evals == 0 && row.evaluated;
        if !ended || row.job.create_index == StateIndex(0) || !self.is_old(row.job.submit_time, self.config.jobs) {
            return false;
        }
        if self.state.job_versions(key).any(|job| job.version_tag.is_some()) || self.state.has_dependents(key) {
            return false;
        }
        // Jobs do not record when they ended, so the last change of their allocations and evaluations counts.
        let mut last = Timestamp::NONE;
        for alloc in self.state.allocs_of_job(key) {
            self.visited += 1;
            if !alloc.is_client_terminal() {
                return false;
            }
            last = last.max(alloc.modify_time);
        }
        for eval in self.state.evals_of_job(key) {
            self.visited += 1;
            last = last.max(eval.modify_time);
        }
        self.is_old(last, self.config.jobs) && !self.is_last_failed_launch(row, key)
    }

    fn is_node_collectable(&mut self, node: &Node) -> bool {
        if node.status != NodeStatus::Down || !self.is_old(node.status_updated_at, self.config.nodes) {
            return false;
        }
        if self.is_node_awaited(node) {
            return false;
        }
        let mut allocs = self.state.allocs_of_node(&node.id).inspect(|_| self.visited += 1);
        allocs.all(|alloc| alloc.is_client_terminal())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orch_model::allocation::{AllocUpdate, StopReason, TaskState};
    use orch_model::ids::PlanId;
    use orch_model::node::Eligibility;
    use orch_model::plan::{Placement, Plan, Stop};
    use orch_state::commands::{
        ApplyPlans, DeregisterJob, NodeTransition, NodeTransitions, PutEvals, RegisterJob, RegisterNode, UpdateAllocs,
    };
    use orch_state::{Command, Entry, RULES, apply};

    /// A state that applies one log entry per second.
    #[derive(Default)]
    struct World {
        state: State,
        entries: u64,
    }

    impl World {
        fn apply(&mut self, command: Command) {
            self.entries += 1;
            let stamp = Timestamp(i64::try_from(self.entries).unwrap() * 1_000_000_000);
            apply(&mut self.state, self.entries, &Entry { rules: RULES, stamp, command });
        }

        fn register(&mut self, id: &str) -> EvalId {
            let eval_id = EvalId::from_uuid(Uuid::from_u128(u128::from(self.entries) + 1));
            let command = RegisterJob::new(orch_model::testing::job(id, 1), eval_id);
            self.apply(Command::RegisterJob(Box::new(command)));
            eval_id
        }

        fn stop(&mut self, id: &str) {
            let eval_id = EvalId::from_uuid(Uuid::from_u128(u128::from(self.entries) + 1));
            let command = DeregisterJob {
                job: JobKey::new(&"default".into(), &id.into()),
                purge: false,
                eval_id,
                eval_priority: None,
                no_shutdown_delay: false,
                submitter: None,
            };
            self.apply(Command::DeregisterJob(command));
        }

        fn complete_all(&mut self) {
            let open = self.state.evals().filter(|eval| !eval.status.is_terminal());
            let evals = open.map(|eval| Evaluation { status: EvalStatus::Complete, ..(**eval).clone() }).collect();
            self.apply(Command::PutEvals(PutEvals { evals }));
        }

        /// Result and number of steps of a pass with `rows` rows per step.
        fn pass(&self, rows: usize, config: &GcConfig, all: bool) -> (Reap, usize) {
            let mut collector = Collector { rows, ..Collector::begin(all) };
            let (mut whole, mut steps) = (Reap::default(), 0);
            while !collector.is_idle() {
                let Reap { evals, allocs, jobs, nodes, deployments } =
                    collector.step(&self.state, config, self.state.now());
                whole.evals.extend(evals);
                whole.allocs.extend(allocs);
                whole.jobs.extend(jobs);
                whole.nodes.extend(nodes);
                whole.deployments.extend(deployments);
                steps += 1;
            }
            (whole, steps)
        }
    }

    fn world_with_20_stopped_jobs() -> World {
        let mut world = World::default();
        for number in 0..20 {
            world.register(&format!("job-{number:02}"));
            world.stop(&format!("job-{number:02}"));
        }
        world.complete_all();
        world
    }

    #[test]
    fn many_small_steps_collect_the_same_as_one_large_step() {
        let world = world_with_20_stopped_jobs();
        let config = GcConfig { evals: Duration::ZERO, jobs: Duration::ZERO, ..GcConfig::default() };
        let (whole, steps) = world.pass(ROWS, &config, false);
        assert_eq!((whole.jobs.len(), whole.evals.len(), steps), (20, 40, 1));
        let (parts, steps) = world.pass(3, &config, false);
        assert_eq!(parts, whole);
        assert!(steps > 10, "{steps}");
        assert_eq!(collect(&world.state, &config, false), whole);
    }

    #[test]
    fn recently_ended_objects_stay_unless_all_are_collected() {
        let world = world_with_20_stopped_jobs();
        let config =
            GcConfig { evals: Duration::from_secs(3600), jobs: Duration::from_secs(30), ..GcConfig::default() };
        let (reap, _) = world.pass(ROWS, &config, false);
        assert!(reap.jobs.is_empty() && reap.evals.is_empty(), "{reap:?}: their evaluations have just ended");
        let (reap, _) = world.pass(ROWS, &config, true);
        assert_eq!((reap.jobs.len(), reap.evals.len()), (20, 40));
    }

    #[test]
    fn objects_age_while_nothing_is_written() {
        let world = world_with_20_stopped_jobs();
        let evals_after = |secs| {
            let now = world.state.now().plus(Nanos::from_secs(secs));
            Collector::begin(false).step(&world.state, &GcConfig::default(), now).evals.len()
        };
        assert_eq!([3599, 3600].map(evals_after), [0, 40]);
    }

    /// Node 1 is down, and so the only allocation of a job of type `kind` is lost.
    fn world_with_lost_alloc(kind: &str) -> World {
        let mut world = World::default();
        let job = orch_model::Job { r#type: kind.into(), ..orch_model::testing::job("db", 1) };
        let (key, like) = (job.key(), orch_model::testing::alloc(1, &std::sync::Arc::default()));
        let (alloc_id, node_id, eval_id) = (like.id, like.node_id, EvalId::from_uuid(Uuid::from_u128(1000)));
        let description = std::sync::Arc::new(orch_model::testing::node(1).description());
        world.apply(Command::RegisterNode(RegisterNode {
            node_id,
            description,
            server: orch_model::RaftId(1),
            seed: 1,
        }));
        world.apply(Command::RegisterJob(Box::new(RegisterJob::new(job, eval_id))));
        let commit = |world: &mut World, placements, stops| {
            let row = world.state.job_row(&key).unwrap();
            let plan = Plan::new(PlanId::from_uuid(Uuid::new_v4()), eval_id, row.job.version_key(), row.placed_index);
            world.apply(Command::ApplyPlans(ApplyPlans { plans: vec![Plan { placements, stops, ..plan }] }));
        };
        let placement = Placement {
            alloc_id,
            group: 0,
            index: 0,
            node_id,
            usage: like.usage,
            ports: like.ports,
            cores: like.cores,
            devices: like.devices,
            previous: None,
            deployment: None,
            preempts: Vec::new(),
            canary: false,
            version_of: None,
            reschedules: like.reschedules,
            oversubscribed: false,
            scores: like.scores,
        };
        commit(&mut world, vec![placement], Vec::new());
        let tasks = [TaskState { started_at: Timestamp(1), ..TaskState::default() }].into();
        let update =
            AllocUpdate { id: alloc_id, client_status: ClientStatus::Running, tasks, health: None, services: None };
        world.apply(Command::UpdateAllocs(UpdateAllocs { updates: vec![(node_id, update)], seed: 2 }));
        let down =
            NodeTransition { node_id, epoch: 1, status: NodeStatus::Down, description: "silent".into(), left: false };
        world.apply(Command::NodeTransitions(NodeTransitions { transitions: vec![down], seed: 3 }));
        let lost = Stop { alloc_id, reason: StopReason::Lost, client_status: Some(ClientStatus::Lost) };
        commit(&mut world, Vec::new(), vec![lost]);
        world
    }

    #[test]
    fn a_lost_allocation_without_a_replacement_is_kept_as_long_as_its_node() {
        let collected = |world: &World, hours: i64| {
            let now = world.state.now().plus(Nanos::from_secs(hours * 3600));
            let reap = Collector::begin(true).step(&world.state, &GcConfig::default(), now);
            (reap.allocs.len(), reap.nodes.len())
        };
        let mut world = world_with_lost_alloc("service");
        assert_eq!([0, 23, 24].map(|hours| collected(&world, hours)), [(0, 0), (0, 0), (1, 1)]);
        world.stop("db");
        assert_eq!(collected(&world, 0), (1, 1));
        assert_eq!(collected(&world_with_lost_alloc("system"), 0), (1, 1));
    }

    #[test]
    fn a_service_without_allocations_stays_until_it_is_stopped() {
        let mut world = World::default();
        world.register("a");
        world.complete_all();
        assert!(world.state.jobs().all(|row| row.status == JobStatus::Dead));
        assert!(world.pass(ROWS, &GcConfig::default(), true).0.jobs.is_empty());
        world.stop("a");
        world.complete_all();
        assert_eq!(world.pass(ROWS, &GcConfig::default(), true).0.jobs.len(), 1);
    }

    #[test]
    fn active_objects_are_never_collected() {
        let mut world = World::default();
        world.register("a");
        let (reap, _) = world.pass(ROWS, &GcConfig::default(), true);
        assert!(is_empty(&reap), "{reap:?}: its evaluation has not ended");
        let node = orch_model::testing::node(1);
        let node_id = node.clone().build().id;
        world.apply(Command::RegisterNode(RegisterNode {
            node_id,
            description: std::sync::Arc::new(node.description()),
            server: orch_model::RaftId(1),
            seed: 1,
        }));
        let eligibility = Eligibility::Ineligible;
        world.apply(Command::SetEligibility(orch_state::commands::SetEligibility { node_id, eligibility }));
        let (reap, _) = world.pass(ROWS, &GcConfig::default(), true);
        assert!(reap.nodes.is_empty(), "an active node was collected");
    }

    #[test]
    fn each_kind_of_object_has_its_own_threshold() {
        let mut world = World::default();
        let batch = orch_model::Job { r#type: "batch".into(), ..orch_model::testing::job("batch", 1) };
        let eval_id = EvalId::from_uuid(Uuid::from_u128(1000));
        world.apply(Command::RegisterJob(Box::new(RegisterJob::new(batch, eval_id))));
        world.register("service");
        world.stop("service");
        let node = orch_model::testing::node(1);
        let (node_id, description) = (node.clone().build().id, std::sync::Arc::new(node.description()));
        world.apply(Command::RegisterNode(RegisterNode {
            node_id,
            description,
            server: orch_model::RaftId(1),
            seed: 1,
        }));
        let down =
            NodeTransition { node_id, epoch: 1, status: NodeStatus::Down, description: "silent".into(), left: false };
        world.apply(Command::NodeTransitions(NodeTransitions { transitions: vec![down], seed: 2 }));
        world.complete_all();
        let collected = |config: GcConfig| {
            let (reap, _) = world.pass(ROWS, &config, false);
            (
                reap.evals.contains(&eval_id),
                reap.evals.iter().any(|id| *id != eval_id),
                !reap.jobs.is_empty(),
                reap.nodes.len(),
            )
        };
        let (usual, zero) = (GcConfig::default, Duration::ZERO);
        assert_eq!(collected(usual()), (false, false, false, 0));
        assert_eq!(collected(GcConfig { batch_evals: zero, ..usual() }), (true, false, false, 0));
        assert_eq!(collected(GcConfig { evals: zero, ..usual() }), (false, true, false, 0));
        assert_eq!(collected(GcConfig { nodes: zero, ..usual() }), (false, false, false, 1));
        assert!(collected(GcConfig { jobs: zero, ..usual() }).2);
    }
}
