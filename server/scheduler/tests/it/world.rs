//! A cluster in memory: commands applied to the real state, evaluations processed, plans committed.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::allocation::{
    AllocServices, AllocUpdate, ClientStatus, ServiceKey, ServiceReport, ServiceStatus, StopReason, TaskState,
};
use orch_model::evaluation::{EvalStatus, Evaluation, Trigger};
use orch_model::ids::{ClusterId, RaftId};
use orch_model::job::{JobType, TaskGroup, UpdateStrategy};
use orch_model::namespace::NamespaceSpec;
use orch_model::node::{Eligibility, NodeDescription, NodeStatus, NodeVolume};
use orch_model::operator::{Preemption, SchedulerConfig};
use orch_model::plan::{Plan, PlanResult};
use orch_model::quota::{Limit, Quota, RegionLimits};
use orch_model::seed::Seed;
use orch_model::testing::host_volume;
use orch_model::time::Nanos;
use orch_model::volume::{AccessMode, VolumeCapability, VolumeState};
use orch_model::{AllocId, Allocation, EvalId, HostVolume, HostVolumeId, Job, JobKey, NodeId, Timestamp};
use orch_scheduler::queue::Queue;
use orch_scheduler::{Decision, DrainStep, Memo, Overlay, Request, oracle, schedule};
use orch_state::commands::{
    ApplyPlans, ChangeDeployment, ChangeQuota, CompleteDrain, DeploymentChange, DeregisterJob, DrainRequest,
    FormCluster, MigrateAllocs, NodeTransition, NodeTransitions, PutEvals, PutHostVolume, PutNamespace, Reap,
    RegisterJob, RegisterNode, RescheduleAllocs, ScaleJob, SetDrain, SetEligibility, SetSchedulerConfig, StopAlloc,
    UpdateAllocs,
};
use orch_state::{Applied, Command, Entry, RULES, Reply, State, apply, invariants};
use uuid::Uuid;

use crate::transcript::label;

pub(crate) struct World {
    pub(crate) state: State,
    pub(crate) now: Timestamp,
    pub(crate) memo: Memo,
    pub(crate) overlay: Overlay,
    /// Follows all changes. Only the tests of the queue run its passes.
    pub(crate) queue: Queue,
    ids: Seed,
    log: u64,
}

impl World {
    pub(crate) fn new() -> Self {
        let mut world = Self {
            state: State::default(),
            now: Timestamp(1_000_000_000),
            memo: Memo::new(),
            overlay: Overlay::default(),
            queue: Queue::default(),
            ids: Seed::new(1),
            log: 0,
        };
        world.apply(Command::FormCluster(FormCluster { cluster_id: ClusterId::default(), version: RULES }));
        world
    }

    pub(crate) fn apply(&mut self, command: Command) -> Applied {
        self.log += 1;
        let applied = apply(&mut self.state, self.log, &Entry::new(RULES, self.now, command));
        let breaches = invariants::check(&self.state);
        assert!(breaches.is_empty(), "{breaches:#?}");
        self.queue.take_changes(&applied.changes, &self.state);
        applied
    }

    fn seed(&mut self) -> u64 {
        self.ids.next_u64()
    }

    pub(crate) fn eval_id(&mut self) -> EvalId {
        EvalId::from_uuid(self.ids.uuid())
    }

    pub(crate) fn register_node(&mut self, number: u32, description: NodeDescription) {
        let seed = self.seed();
        self.apply(Command::RegisterNode(RegisterNode {
            node_id: node_id(number),
            description: Arc::new(description),
            server: RaftId(1),
            seed,
        }));
    }

    /// Creates a dynamic volume on a node, with the access modes whose names end in one of `modes`.
    pub(crate) fn make_volume(&mut self, name: &str, number: u32, modes: &[&str]) {
        let capability = |mode: &&str| {
            let access = AccessMode::ALL.into_iter().find(|access| access.as_str().ends_with(mode)).unwrap();
            VolumeCapability { access, ..VolumeCapability::default() }
        };
        let volume = HostVolume {
            id: HostVolumeId::from_uuid(self.ids.uuid()),
            node_id: node_id(number),
            capabilities: modes.iter().map(capability).collect(),
            ..host_volume(0, name)
        };
        for state in [VolumeState::Pending, VolumeState::Ready] {
            let volume = HostVolume { state, ..volume.clone() };
            let made = self.apply(Command::PutHostVolume(Box::new(PutHostVolume { volume })));
            assert_eq!(made.reply, Reply::Done);
        }
        let node = self.state.node(&node_id(number)).unwrap().clone();
        let mut description = (*node.described).clone();
        let listed = NodeVolume { path: volume.host_path.clone(), read_only: false, id: Some(volume.id) };
        description.host_volumes.insert(name.into(), listed);
        self.register_node(number, description);
    }

    pub(crate) fn return_node(&mut self, number: u32) {
        let description = (*self.state.node(&node_id(number)).unwrap().described).clone();
        self.register_node(number, description);
    }

    pub(crate) fn set_eligibility(&mut self, number: u32, eligibility: Eligibility) {
        self.apply(Command::SetEligibility(SetEligibility { node_id: node_id(number), eligibility }));
    }

    pub(crate) fn drain(&mut self, number: u32, drain: Option<DrainRequest>) {
        let meta = std::collections::BTreeMap::new();
        self.apply(Command::SetDrain(SetDrain { node_id: node_id(number), drain, mark_eligible: true, meta }));
    }

    /// Runs the leader's drain task once. Returns the nodes whose drain is complete.
    pub(crate) fn step_drains(&mut self) -> Vec<u32> {
        let DrainStep { migrate, stop, complete } = DrainStep::next(&self.state, self.now);
        let seed = self.seed();
        if !migrate.is_empty() || !stop.is_empty() {
            self.apply(Command::MigrateAllocs(MigrateAllocs { migrate, stop, seed }));
        }
        for (node_id, started_at) in &complete {
            self.apply(Command::CompleteDrain(CompleteDrain { node_id: *node_id, started_at: *started_at }));
        }
        complete.iter().map(|(node, _)| number_of(node)).collect()
    }

    /// Limits the CPU of the default namespace.
    pub(crate) fn limit_cpu(&mut self, cpu: i64) {
        let limits = vec![RegionLimits { region: "global".into(), cpu: Limit(cpu), ..RegionLimits::default() }];
        let quota = Quota { name: "small".into(), region: "global".into(), limits, ..Quota::default() };
        self.apply(Command::ChangeQuota(ChangeQuota::Put(quota)));
        let namespace = NamespaceSpec { quota: "small".into(), ..NamespaceSpec::named(&"default".into()) };
        self.apply(Command::PutNamespace(PutNamespace { namespace: namespace.into() }));
    }

    /// Allows jobs of these types alone to preempt others.
    pub(crate) fn set_preemption(&mut self, kinds: &[&str]) {
        let preemption = Preemption {
            system: kinds.contains(&"system"),
            sysbatch: kinds.contains(&"sysbatch"),
            batch: kinds.contains(&"batch"),
            service: kinds.contains(&"service"),
        };
        let config = SchedulerConfig { preemption, ..self.state.meta().scheduler.clone() };
        self.apply(Command::SetSchedulerConfig(SetSchedulerConfig { config, check_index: None }));
    }

    pub(crate) fn silence_node(&mut self, number: u32, status: NodeStatus) {
        let epoch = self.state.node(&node_id(number)).unwrap().session.epoch;
        let seed = self.seed();
        let transition =
            NodeTransition { node_id: node_id(number), epoch, status, description: String::new(), left: false };
        self.apply(Command::NodeTransitions(NodeTransitions { transitions: vec![transition], seed }));
    }

    pub(crate) fn register(&mut self, job: Job) {
        let eval_id = self.eval_id();
        self.apply(Command::RegisterJob(Box::new(RegisterJob::new(job, eval_id))));
    }

    pub(crate) fn deregister(&mut self, job: &JobKey, purge: bool) {
        let eval_id = self.eval_id();
        self.apply(Command::DeregisterJob(DeregisterJob {
            job: job.clone(),
            purge,
            eval_id,
            eval_priority: None,
            no_shutdown_delay: false,
            submitter: None,
        }));
    }

    pub(crate) fn stop_alloc(&mut self, alloc: &Allocation) {
        let stop = self.stop_of(alloc);
        self.apply(Command::StopAlloc(stop));
    }

    pub(crate) fn stop_alloc_by_policy(&mut self, alloc: &Allocation) {
        let stop = self.stop_of(alloc);
        self.apply(Command::StopAlloc(StopAlloc { reschedule: true, ..stop }));
    }

    fn stop_of(&mut self, alloc: &Allocation) -> StopAlloc {
        StopAlloc { alloc_id: alloc.id, no_shutdown_delay: false, reschedule: false, eval_id: self.eval_id() }
    }

    /// Reports that an allocation downloads its files, while its predecessor runs on.
    pub(crate) fn report_staging(&mut self, alloc: &Allocation) {
        let tasks = Arc::from([TaskState { staging: true, ..TaskState::default() }]);
        let update =
            AllocUpdate { id: alloc.id, client_status: ClientStatus::Pending, tasks, health: None, services: None };
        let seed = self.seed();
        self.apply(Command::UpdateAllocs(UpdateAllocs { updates: vec![(alloc.node_id, update)], seed }));
    }

    pub(crate) fn report(&mut self, alloc: &Allocation, status: ClientStatus) {
        let mut task = TaskState { started_at: self.now, ..TaskState::default() };
        if status.is_terminal() {
            task.finished_at = self.now;
        }
        let update =
            AllocUpdate { id: alloc.id, client_status: status, tasks: Arc::from([task]), health: None, services: None };
        let seed = self.seed();
        self.apply(Command::UpdateAllocs(UpdateAllocs { updates: vec![(alloc.node_id, update)], seed }));
    }

    /// Reports that an allocation has failed before any task started.
    pub(crate) fn report_failed_setup(&mut self, alloc: &Allocation) {
        let tasks = Arc::from([TaskState { finished_at: self.now, ..TaskState::default() }]);
        let update =
            AllocUpdate { id: alloc.id, client_status: ClientStatus::Failed, tasks, health: None, services: None };
        let seed = self.seed();
        self.apply(Command::UpdateAllocs(UpdateAllocs { updates: vec![(alloc.node_id, update)], seed }));
    }

    /// As `job scale` does.
    pub(crate) fn set_count(&mut self, key: JobKey, group: &str, count: u32) {
        let group = group.into();
        let count = Some(count);
        let eval_id = self.eval_id();
        let message = String::new();
        let meta = BTreeMap::new();
        let scale =
            ScaleJob { key, group, count, message, error: false, meta, eval_id, enforce_index: None, submitter: None };
        assert!(matches!(self.apply(Command::ScaleJob(scale)).reply, Reply::Job { .. }));
    }

    /// Removes all allocations that the state lets go.
    pub(crate) fn collect_allocs(&mut self) {
        let allocs = self.state.allocs().map(|alloc| alloc.id).collect();
        self.apply(Command::Reap(Reap { allocs, ..Reap::default() }));
    }

    /// Reports that an allocation runs, with this status of its group's service.
    pub(crate) fn report_service(&mut self, alloc: &Allocation, status: ServiceStatus) {
        let key = ServiceKey::of(None, &alloc.task_group().unwrap().services[0]);
        let services = vec![ServiceReport { key, status, ..ServiceReport::default() }];
        let update = AllocUpdate {
            id: alloc.id,
            client_status: ClientStatus::Running,
            tasks: Arc::from([TaskState { started_at: self.now, ..TaskState::default() }]),
            health: None,
            services: Some(Arc::new(AllocServices { services, ..AllocServices::default() })),
        };
        let seed = self.seed();
        self.apply(Command::UpdateAllocs(UpdateAllocs { updates: vec![(alloc.node_id, update)], seed }));
    }

    /// Reports the health of a running allocation.
    pub(crate) fn report_health(&mut self, alloc: &Allocation, healthy: bool) {
        let alloc = Arc::clone(self.state.alloc(&alloc.id).unwrap());
        let update = AllocUpdate {
            id: alloc.id,
            client_status: alloc.client_status,
            tasks: Arc::clone(&alloc.tasks),
            health: Some(healthy),
            services: None,
        };
        let seed = self.seed();
        self.apply(Command::UpdateAllocs(UpdateAllocs { updates: vec![(alloc.node_id, update)], seed }));
    }

    /// Creates the evaluation that follows a change in a deployment.
    pub(crate) fn watch(&mut self, job: &JobKey) {
        let id = self.eval_id();
        let eval = Evaluation::new(id, job, 50, JobType::Service, Trigger::DeploymentWatcher);
        self.apply(Command::PutEvals(PutEvals { evals: vec![eval] }));
    }

    /// Marks failed allocations to be rescheduled.
    pub(crate) fn mark_for_reschedule(&mut self, allocs: Vec<AllocId>) {
        let evals_seed = self.seed();
        self.apply(Command::RescheduleAllocs(RescheduleAllocs {
            allocs,
            evals_seed,
            trigger: Trigger::DeploymentWatcher,
        }));
    }

    /// Changes the job's active deployment.
    pub(crate) fn change_deployment(&mut self, job: &JobKey, change: DeploymentChange) {
        let eval_id = self.eval_id();
        let id = self.state.active_deployment(job).unwrap().id;
        self.apply(Command::ChangeDeployment(ChangeDeployment { id, change, eval_id }));
    }

    /// Lets the connected clients start pending allocations and end stopping ones.
    pub(crate) fn clients_obey(&mut self) {
        let allocs: Vec<_> = self.state.allocs().cloned().collect();
        for alloc in allocs {
            let reachable = self.state.node(&alloc.node_id).is_some_and(|node| node.status == NodeStatus::Ready);
            if reachable && alloc.desired.is_stop() && !alloc.is_client_terminal() {
                self.report(&alloc, ClientStatus::Complete);
            } else if reachable && alloc.client_status == ClientStatus::Pending {
                self.report(&alloc, ClientStatus::Running);
            }
        }
    }

    pub(crate) fn wait(&mut self, time: Nanos) {
        self.now = self.now.plus(time);
    }

    /// Pending evaluations that are due, oldest first.
    pub(crate) fn pending(&self) -> Vec<Arc<Evaluation>> {
        let due = |eval: &&Arc<Evaluation>| eval.status == EvalStatus::Pending && eval.wait_until <= self.now;
        let mut evals: Vec<_> = self.state.evals().filter(due).cloned().collect();
        evals.sort_by_key(|eval| (eval.create_index, eval.id));
        evals
    }

    pub(crate) fn blocked(&self) -> Vec<Arc<Evaluation>> {
        self.state.evals().filter(|eval| eval.status == EvalStatus::Blocked).cloned().collect()
    }

    pub(crate) fn seed_of(&self, eval: &Evaluation) -> Seed {
        Seed::of(eval.id.as_uuid(), 0)
    }

    pub(crate) fn decide(&mut self, eval: &Evaluation) -> Decision {
        self.decide_with(eval, self.seed_of(eval), &mut Memo::new())
    }

    pub(crate) fn decide_with(&self, eval: &Evaluation, seed: Seed, memo: &mut Memo) -> Decision {
        schedule(Request { state: &self.state, overlay: &self.overlay, eval, now: self.now, seed, memo })
    }

    /// Schedules an evaluation with and without cache, checks the plan with the oracle and commits it. No placement may
    /// be refused.
    pub(crate) fn process(&mut self, eval: &Evaluation) -> Decision {
        let seed = self.seed_of(eval);
        let fresh = self.decide(eval);
        let mut memo = std::mem::take(&mut self.memo);
        let decision = self.decide_with(eval, seed, &mut memo);
        self.memo = memo;
        assert_eq!(decision, fresh, "a memo changes nothing");
        oracle::check(&self.state, &self.overlay, seed, self.now, &decision.plan).unwrap();
        self.check_steps(eval, &decision.plan);
        let whole = decision.plan.clone();
        let applied = self.apply(Command::ApplyPlans(ApplyPlans { plans: vec![whole] }));
        let Reply::Plans(results) = &applied.reply else { panic!("{:?}", applied.reply) };
        match &results[..] {
            [PlanResult::Committed { refused, .. }] => assert_eq!(refused, &[], "the plan fits what it was made from"),
            other => panic!("{other:?}"),
        }
        let stored = self.state.eval(&eval.id).unwrap();
        assert_eq!(stored.status, decision.eval.status);
        decision
    }

    /// Whether an allocation is serving, as far as the servers know.
    fn serves(&self, alloc: &Allocation) -> bool {
        let in_contact = self.state.node(&alloc.node_id).is_some_and(|node| match node.status {
            NodeStatus::Ready | NodeStatus::Initializing => true,
            NodeStatus::Down | NodeStatus::Disconnected => false,
        });
        let is_proven = alloc.deployment_id.is_none() || alloc.is_healthy();
        in_contact && !alloc.is_terminal() && alloc.client_status == ClientStatus::Running && is_proven
    }

    /// Checks that the replacements in a plan leave as many allocations serving as the group's `max_parallel` promises.
    fn check_steps(&self, eval: &Evaluation, plan: &Plan) {
        let Some(job) = self.state.job(&eval.job_key()) else { return };
        let stepwise = |group: &&TaskGroup| group.update.as_ref().is_some_and(UpdateStrategy::is_rolling);
        for group in job.task_groups.iter().filter(stepwise).filter(|_| job.kind() == Some(JobType::Service)) {
            let reason_of =
                |alloc: &Allocation| plan.stops.iter().find(|stop| stop.alloc_id == alloc.id).map(|stop| stop.reason);
            let key = eval.job_key();
            let allocs = self.state.allocs_of_job(&key);
            let serving: Vec<_> = allocs
                .filter(|alloc| alloc.job.create_index == job.create_index && alloc.group_name() == group.name)
                .filter(|alloc| self.serves(alloc))
                .map(|alloc| reason_of(alloc))
                .filter(|reason| !matches!(reason, Some(StopReason::NotNeeded | StopReason::Reconnected)))
                .collect();
            let replaced = serving.iter().filter(|reason| **reason == Some(StopReason::Updated)).count();
            let max_parallel = usize::try_from(group.update.as_ref().unwrap().max_parallel()).unwrap();
            // Instances that wait for their nodes hold up no rollout.
            let is_away = |alloc: &&Arc<Allocation>| alloc.keeps_node() && alloc.client_status == ClientStatus::Unknown;
            let away = self.state.allocs_of_job(&key).filter(is_away).count();
            let promised = usize::try_from(group.count).unwrap().saturating_sub(max_parallel + away);
            assert!(
                replaced == 0 || serving.len() - replaced >= promised,
                "{replaced} of {} serving were replaced, and {promised} should stay: {plan:#?}",
                serving.len()
            );
        }
    }

    /// Processes evaluations until none is due.
    pub(crate) fn settle(&mut self) -> Vec<(Arc<Evaluation>, Decision)> {
        let mut processed = Vec::new();
        while let Some(eval) = self.pending().first().cloned() {
            let decision = self.process(&eval);
            processed.push((eval, decision));
            assert!(processed.len() < 1000, "evaluations do not come to an end");
        }
        processed
    }

    /// The names of a job's live allocations without canaries, sorted.
    pub(crate) fn live_names(&self, job: &JobKey) -> Vec<String> {
        let mut names: Vec<_> = self
            .state
            .allocs_of_job(job)
            .filter(|alloc| !alloc.is_terminal() && !alloc.canary)
            .map(|alloc| alloc.name())
            .collect();
        names.sort();
        names
    }

    /// The newest allocation of that name.
    pub(crate) fn named(&self, name: &str) -> Arc<Allocation> {
        let has_name =
            |alloc: &&Arc<Allocation>| name == label(&alloc.job, alloc.group_name(), alloc.index, &alloc.node_id);
        let named = self.state.allocs().filter(has_name);
        let found = named.max_by_key(|alloc| (alloc.create_index, alloc.id));
        found.cloned().unwrap_or_else(|| panic!("there is no allocation {name}"))
    }
}

pub(crate) fn number_of(node: &NodeId) -> u32 {
    u32::try_from(node.as_uuid().as_u128()).unwrap() - 1
}

pub(crate) fn node_id(number: u32) -> NodeId {
    NodeId::from_uuid(Uuid::from_u128(u128::from(number) + 1))
}
