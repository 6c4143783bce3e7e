use super::*;
use orch_model::Nanos;
use orch_model::allocation::ClientStatus;
use orch_model::allocation::{AllocUpdate, StopReason, TaskState};
use orch_model::evaluation::{EvalOutcome, Trigger};
use orch_model::ids::PlanId;
use orch_model::job::Service;
use orch_model::node::Eligibility;
use orch_model::node_pool::NodePool;
use orch_model::plan::{Placement, Plan, Stop};
use orch_state::commands::{
    ApplyPlans, DeregisterJob, DescribeNode, FormCluster, HoldHosts, NodeTransition, NodeTransitions, PutEvals,
    PutNamespace, PutNodePool, RegisterJob, RegisterNode, UpdateAllocs,
};
use orch_state::{Command, Entry, RULES, apply};

/// Collectable objects of the whole state, limited to one log entry. With `all`, of any age.
fn collect(state: &State, config: &GcConfig, all: bool) -> Reap {
    Collector { rows: usize::MAX, ..Collector::begin(all) }.step(state, config, state.now())
}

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
        apply(&mut self.state, self.entries, &Entry::new(RULES, stamp, command));
    }

    fn register(&mut self, id: &str) -> EvalId {
        let eval_id = EvalId::from_uuid(Uuid::from_u128(u128::from(self.entries) + 1));
        let command = RegisterJob::new(orch_model::testing::job(id, 1), eval_id);
        self.apply(Command::RegisterJob(Box::new(command)));
        eval_id
    }

    fn stop(&mut self, id: &str) {
        self.stop_in("default", id);
    }

    fn stop_in(&mut self, namespace: &str, id: &str) {
        let eval_id = EvalId::from_uuid(Uuid::from_u128(u128::from(self.entries) + 1));
        let command = DeregisterJob {
            job: JobKey::new(&namespace.into(), &id.into()),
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
        let mut whole = Reap::default();
        let mut steps = 0;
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
fn a_stopped_job_stays_while_its_service_or_host_would_pass_to_another_namespace() {
    let mut world = World::default();
    world.apply(Command::FormCluster(FormCluster { cluster_id: Default::default(), version: RULES }));
    let staging = Box::new(orch_model::namespace::NamespaceSpec::named(&"staging".into()));
    world.apply(Command::PutNamespace(PutNamespace { namespace: staging }));
    for (namespace, id, service, host) in [
        ("staging", "db", "db", "db.staging"),
        ("staging", "shop", "shop", "shop"),
        ("staging", "alone", "alone", "alone"),
        ("default", "db", "db", "db.default"),
        ("default", "rival", "rival", "shop"),
    ] {
        let mut job = orch_model::Job { namespace: namespace.into(), ..orch_model::testing::job(id, 1) };
        let tags = vec![format!("traefik.http.routers.a.rule=Host(`{host}`)")];
        job.task_groups[0].services = vec![Service { name: service.into(), tags, ..Service::default() }];
        let eval_id = EvalId::from_uuid(Uuid::from_u128(u128::from(world.entries) + 1));
        world.apply(Command::RegisterJob(Box::new(RegisterJob::new(job, eval_id))));
        if let Some(due) = HoldHosts::due(&world.state) {
            world.apply(Command::HoldHosts(due));
        }
        if namespace == "staging" {
            world.stop_in(namespace, id);
        }
    }
    world.complete_all();
    let collected = collect(&world.state, &GcConfig::default(), true).jobs;
    assert_eq!(collected, [JobKey::new(&"staging".into(), &"alone".into())]);
}

#[test]
fn recently_ended_objects_stay_unless_all_are_collected() {
    let world = world_with_20_stopped_jobs();
    let config = GcConfig { evals: Duration::from_secs(3600), jobs: Duration::from_secs(30), ..GcConfig::default() };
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

/// Commits a plan for the job `db`.
fn commit(world: &mut World, placements: Vec<Placement>, stops: Vec<Stop>) {
    let row = world.state.job_row(&JobKey::new(&"default".into(), &"db".into())).unwrap();
    let eval_id = EvalId::from_uuid(Uuid::from_u128(1000));
    let plan = Plan::new(PlanId::from_uuid(Uuid::new_v4()), eval_id, row.job.version_key(), row.placed_index);
    world.apply(Command::ApplyPlans(ApplyPlans { plans: vec![Plan { placements, stops, ..plan }] }));
}

/// The only allocation of `job` runs on node 1. Also returns its placement.
fn world_with_running_alloc(job: orch_model::Job) -> (World, Placement) {
    let mut world = World::default();
    let like = orch_model::testing::alloc(1, &std::sync::Arc::default());
    let alloc_id = like.id;
    let node_id = like.node_id;
    let eval_id = EvalId::from_uuid(Uuid::from_u128(1000));
    let description = std::sync::Arc::new(orch_model::testing::node(1).description());
    world.apply(Command::RegisterNode(RegisterNode { node_id, description, server: orch_model::RaftId(1), seed: 1 }));
    world.apply(Command::RegisterJob(Box::new(RegisterJob::new(job, eval_id))));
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
        serving_version: None,
        reschedules: like.reschedules,
        oversubscribed: false,
        scores: like.scores,
    };
    commit(&mut world, vec![placement.clone()], Vec::new());
    let tasks = [TaskState { started_at: Timestamp(1), ..TaskState::default() }].into();
    let update =
        AllocUpdate { id: alloc_id, client_status: ClientStatus::Running, tasks, health: None, services: None };
    world.apply(Command::UpdateAllocs(UpdateAllocs { updates: vec![(node_id, update)], seed: 2 }));
    (world, placement)
}

#[test]
fn an_ended_allocation_is_kept_while_a_successor_may_need_its_sticky_disk() {
    let mut job = orch_model::testing::job("db", 1);
    job.task_groups[0].ephemeral_disk.get_or_insert_default().sticky = true;
    let (mut world, first) = world_with_running_alloc(job);
    let report = |world: &mut World, id, client_status| {
        let tasks = [TaskState { started_at: Timestamp(1), ..TaskState::default() }].into();
        let update = AllocUpdate { id, client_status, tasks, health: None, services: None };
        world.apply(Command::UpdateAllocs(UpdateAllocs { updates: vec![(first.node_id, update)], seed: 3 }));
    };
    let stop = |alloc_id| vec![Stop { alloc_id, reason: StopReason::NotNeeded, client_status: None }];
    let config = GcConfig { evals: Duration::ZERO, ..GcConfig::default() };
    let collected = |world: &World, all| collect(&world.state, &config, all).allocs;
    commit(&mut world, Vec::new(), stop(first.alloc_id));
    report(&mut world, first.alloc_id, ClientStatus::Complete);
    assert_eq!(collected(&world, true), [], "the group may be scaled up again");

    let second = AllocId::from_uuid(Uuid::from_u128(2));
    commit(
        &mut world,
        vec![Placement { alloc_id: second, previous: Some(first.alloc_id), ..first.clone() }],
        Vec::new(),
    );
    assert_eq!(collected(&world, true), [], "its successor has not begun");
    report(&mut world, second, ClientStatus::Running);
    assert_eq!(collected(&world, true), [first.alloc_id]);

    world.stop("db");
    commit(&mut world, Vec::new(), stop(second));
    report(&mut world, second, ClientStatus::Complete);
    assert_eq!(collected(&world, false), [first.alloc_id], "the job may be run again");
    assert_eq!(collected(&world, true), [first.alloc_id, second]);
}

/// Node 1 is down, and so the only allocation of a job of type `kind` is lost.
fn world_with_lost_alloc(kind: &str) -> World {
    let job = orch_model::Job { r#type: kind.into(), ..orch_model::testing::job("db", 1) };
    let (mut world, Placement { alloc_id, node_id, .. }) = world_with_running_alloc(job);
    let down =
        NodeTransition { node_id, epoch: 1, status: NodeStatus::Down, description: "silent".into(), left: false };
    world.apply(Command::NodeTransitions(NodeTransitions { transitions: vec![down], seed: 3 }));
    let lost = Stop { alloc_id, reason: StopReason::Lost, client_status: Some(ClientStatus::Lost) };
    commit(&mut world, Vec::new(), vec![lost]);
    world
}

/// Adds an ended evaluation that has placed an allocation of the job `db`.
fn add_placing_eval(world: &mut World, number: u128) -> EvalId {
    let id = EvalId::from_uuid(Uuid::from_u128(number));
    let key = JobKey::new(&"default".into(), &"db".into());
    let mut outcome = EvalOutcome::default();
    outcome.placed.entry("db".into()).or_default();
    let eval = Evaluation::new(id, &key, 50, JobType::Service, Trigger::NodeUpdate);
    let eval = Evaluation { status: EvalStatus::Complete, outcome: Some(outcome.into()), ..eval };
    world.apply(Command::PutEvals(PutEvals { evals: vec![eval] }));
    id
}

#[test]
fn a_pass_visits_the_allocations_of_a_job_once_for_all_its_evaluations() {
    let mut world = world_with_lost_alloc("service");
    let ended: Vec<_> = (1..=40).map(|number| add_placing_eval(&mut world, number)).collect();
    // The allocation refers to this one.
    add_placing_eval(&mut world, 1000);
    let (reap, steps) = world.pass(2, &GcConfig::default(), true);
    assert_eq!(reap.evals, ended);
    assert!(steps < 30, "{steps}");
}

#[test]
fn an_evaluation_that_places_during_a_pass_is_left_to_the_next() {
    let mut world = world_with_lost_alloc("service");
    let first = add_placing_eval(&mut world, 1);
    let mut collector = Collector { rows: 2, ..Collector::begin(true) };
    assert_eq!(collector.step(&world.state, &GcConfig::default(), world.state.now()).evals, [first]);
    add_placing_eval(&mut world, 2);
    assert_eq!(collector.step(&world.state, &GcConfig::default(), world.state.now()).evals, []);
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
fn a_pool_keeps_its_nodes_and_their_system_allocations_for_its_own_time() {
    let mut world = world_with_lost_alloc("system");
    let mut description = orch_model::testing::node(1).description();
    description.node_pool = "shops".into();
    let node = world.state.nodes().next().unwrap().clone();
    let describe = DescribeNode { node_id: node.id, epoch: node.session.epoch, description: description.into() };
    world.apply(Command::DescribeNode(describe));
    let pool = NodePool { node_gc_threshold: Some(Nanos::from_secs(365 * 24 * 3600)), ..NodePool::named("shops") };
    world.apply(Command::PutNodePool(PutNodePool { pool }));
    let collected = |days: i64| {
        let now = world.state.now().plus(Nanos::from_secs(days * 24 * 3600));
        let reap = Collector::begin(true).step(&world.state, &GcConfig::default(), now);
        (reap.allocs.len(), reap.nodes.len())
    };
    assert_eq!([0, 364, 365].map(collected), [(0, 0), (0, 0), (1, 1)]);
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
    let node_id = node.clone().build().id;
    let description = std::sync::Arc::new(node.description());
    world.apply(Command::RegisterNode(RegisterNode { node_id, description, server: orch_model::RaftId(1), seed: 1 }));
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
    let usual = GcConfig::default;
    let zero = Duration::ZERO;
    assert_eq!(collected(usual()), (false, false, false, 0));
    assert_eq!(collected(GcConfig { batch_evals: zero, ..usual() }), (true, false, false, 0));
    assert_eq!(collected(GcConfig { evals: zero, ..usual() }), (false, true, false, 0));
    assert_eq!(collected(GcConfig { nodes: zero, ..usual() }), (false, false, false, 1));
    assert!(collected(GcConfig { jobs: zero, ..usual() }).2);
}

#[test]
fn a_batch_job_at_zero_stays_while_its_policy_is_enabled() {
    for (enabled, collected) in [(true, 0), (false, 1)] {
        let mut job = orch_model::Job { r#type: "batch".into(), ..orch_model::testing::job("queue", 0) };
        let policy = [("check".to_owned(), serde_json::json!([]))].into();
        job.task_groups[0].scaling = Some(orch_model::job::ScalingPolicy { enabled, policy, ..Default::default() });
        let mut world = World::default();
        world.apply(Command::RegisterJob(Box::new(RegisterJob::new(job, EvalId::from_uuid(Uuid::max())))));
        world.complete_all();
        assert_eq!(world.pass(ROWS, &GcConfig::default(), true).0.jobs.len(), collected);
    }
}
