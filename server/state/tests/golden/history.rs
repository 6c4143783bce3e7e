//! A short log that contains every command.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::acl::{AclPolicy, AclRole, AclToken, AclTokenKind, SecretHash, WorkloadScope};
use orch_model::acl_login::{AuthMethod, AuthMethodConfig, AuthMethodKind, BindingKind, BindingRule};
use orch_model::allocation::{
    AllocDevice, AllocPort, AllocUpdate, ClientStatus, RescheduleEvent, Score, ScoreEntry, Scorer, StopReason,
    TaskRunState, TaskState,
};
use orch_model::deployment::GroupRollout;
use orch_model::enrolment::{
    AgentId, CertificateAuthority, CertificatesRequired, EnrolledAgent, FormerAuthority, JoinToken,
};
use orch_model::evaluation::{EvalOutcome, EvalStatus, Evaluation, Explanation, Trigger, WaitsFor};
use orch_model::identity::SigningAlgorithm;
use orch_model::ids::{
    AclBindingRuleId, AclRoleId, AclTokenId, ClusterId, PlanId, RaftId, SigningKeyId, VolumeClaimId,
};
use orch_model::job::{
    Constraint, DisconnectStrategy, JobType, Operator, ParameterizedJobConfig, PeriodicConfig, UpdateStrategy,
    VolumeRequest,
};
use orch_model::keyring::Sealed;
use orch_model::namespace::{NamespaceSpec, Permitted};
use orch_model::node::{ComputedClass, DrainDeadline, Eligibility, NodeStatus, NodeVolume};
use orch_model::node_pool::NodePool;
use orch_model::operator::{Algorithm, AutopilotConfig, Preemption, SchedulerConfig};
use orch_model::plan::{FollowUp, InPlaceUpdate, Placement, Plan, Stop};
use orch_model::units::Usage;
use orch_model::volume::VolumeState;
use orch_model::{
    AllocId, Deployment, DeploymentId, EvalId, HostVolume, HostVolumeId, Job, JobKey, JobVersionKey, MebiBytes, Mhz,
    Nanos, NodeId, RootKeyId, StateIndex, Timestamp, testing,
};
use orch_state::commands::*;
use orch_state::{Command, Entry, ProposalId, RULES, Submission};
use uuid::Uuid;

#[path = "apps.rs"]
mod apps;
#[path = "csi.rs"]
mod csi;
#[path = "edits.rs"]
mod edits;
#[path = "health.rs"]
mod health;
#[path = "mesh.rs"]
mod mesh;
#[path = "names.rs"]
mod names;
#[path = "notifiers.rs"]
mod notifiers;
#[path = "recovery.rs"]
mod recovery;
#[path = "regions.rs"]
mod regions;
#[path = "security.rs"]
mod security;
#[path = "services.rs"]
mod services;
#[path = "sources.rs"]
mod sources;
#[path = "steering.rs"]
mod steering;
#[path = "volume_moves.rs"]
mod volume_moves;

pub(crate) fn uuid(number: u128) -> Uuid {
    Uuid::from_u128(number)
}

/// The description of a node, with the version that the frozen files have.
fn recorded(node: &testing::NodeBuilder) -> orch_model::node::NodeDescription {
    orch_model::node::NodeDescription { version: "0.1.0".into(), ..node.clone().description() }
}

pub(crate) fn node_id(number: u32) -> NodeId {
    testing::node(number).build().id
}

pub(crate) fn key(job: &str) -> JobKey {
    JobKey::new(&"default".into(), &job.into())
}

pub(crate) fn register(job: Job, eval: u128) -> Command {
    let submission =
        Some(Submission { source: "job \"web\" {}".into(), format: "hcl2".into(), ..Submission::default() });
    let eval_id = EvalId::from_uuid(uuid(eval));
    Command::RegisterJob(Box::new(RegisterJob {
        eval_priority: Some(60),
        submission,
        ..RegisterJob::new(job, eval_id)
    }))
}

fn system_job() -> Job {
    let mut job = testing::job("agent", 1);
    job.r#type = "system".into();
    job.task_groups[0].reschedule_policy = None;
    job
}

pub(crate) fn placement(id: u128, node: u32) -> Placement {
    Placement {
        alloc_id: AllocId::from_uuid(uuid(id)),
        group: 0,
        index: u32::try_from(id).unwrap() - 1,
        node_id: node_id(node),
        usage: Usage { cpu: Mhz(500), memory: MebiBytes(256), disk: MebiBytes(300) },
        ports: [AllocPort { ask: 0, value: 20_000, address: "10.0.0.1".parse().unwrap(), ignore_collision: false }]
            .into_iter()
            .filter(|_| id == 1)
            .collect(),
        cores: smallvec::SmallVec::new(),
        devices: Arc::default(),
        deployment: None,
        preempts: Vec::new(),
        canary: false,
        version_of: None,
        serving_version: None,
        reschedules: Arc::default(),
        oversubscribed: false,
        previous: (id == 3).then(|| AllocId::from_uuid(uuid(2))),
        scores: Arc::from([ScoreEntry { scorer: Scorer::Normalized, score: Score::default() }]),
    }
}

fn blocked(id: u128) -> Evaluation {
    let id = EvalId::from_uuid(uuid(id));
    let mut eval = Evaluation::new(id, &key("web"), 60, JobType::Service, Trigger::QueuedAllocs);
    eval.status = EvalStatus::Blocked;
    eval.snapshot_index = StateIndex(7);
    let classes = [(ComputedClass(1), true), (ComputedClass(2), false)].into();
    eval.waits_for = Some(Arc::new(WaitsFor { classes, ..WaitsFor::default() }));
    eval
}

fn plan(id: u128, version: u64, placed_index: u64) -> Plan {
    let mut eval = Evaluation::new(EvalId::from_uuid(uuid(1)), &key("web"), 60, JobType::Service, Trigger::JobRegister);
    eval.status = EvalStatus::Complete;
    let mut outcome = EvalOutcome::default();
    outcome.queued.insert("web".into(), 1);
    outcome.failed.insert("web".into(), Explanation { nodes_evaluated: 2, nodes_exhausted: 2, ..Default::default() });
    eval.outcome = Some(Arc::new(outcome));
    let job = JobVersionKey { job: key("web"), created: StateIndex(5), version };
    let plan = Plan::new(PlanId::from_uuid(uuid(id)), eval.id, job, StateIndex(placed_index));
    Plan { when_whole: vec![eval, blocked(50)], ..plan }
}

pub(crate) fn update(alloc: u128, client_status: ClientStatus) -> Command {
    let task =
        TaskState { state: TaskRunState::Running, restarts: 1, started_at: Timestamp(5), ..TaskState::default() };
    let update = AllocUpdate {
        id: AllocId::from_uuid(uuid(alloc)),
        client_status,
        tasks: Arc::from([task]),
        health: None,
        services: None,
    };
    let node = node_id(u32::from(alloc > 1) + 1);
    Command::UpdateAllocs(UpdateAllocs { updates: vec![(node, update)], seed: 11 })
}

/// A short log that contains every command.
pub(crate) fn history() -> Vec<Entry> {
    let config = AutopilotConfig { cleanup_dead_servers: false, min_quorum: 3, max_trailing_logs: 250 };
    let autopilot = Command::SetAutopilot(SetAutopilot { config, check_index: Some(StateIndex(0)) });
    let later = [
        commands_of_rules_2(),
        commands_of_rules_3(),
        commands_of_rules_4(),
        commands_of_rules_5(),
        commands_of_rules_6(),
        commands_of_rules_7(),
        security::commands_of_rules_8(),
        services::commands(131),
        [services::commands_of_rules_9(), steering::commands(136), regions::commands(), vec![autopilot]].concat(),
        csi::commands(150),
        volume_moves::commands(158),
        recovery::commands(),
        mesh::commands(181),
        sources::commands(189),
        notifiers::commands(207),
    ];
    let commands = [first_commands()].into_iter().chain(later);
    let entry = |second: i64, command| Entry::new(RULES, Timestamp(second * 1_000_000_000), command);
    let mut entries: Vec<_> = (1..).zip(commands.flatten()).map(|(second, command)| entry(second, command)).collect();
    // A proposal and its repetition.
    let id = Some(ProposalId { after: StateIndex(entries.len() as u64), nonce: 7 });
    let first = i64::try_from(entries.len()).unwrap() + 1;
    let withdraw = Command::ChangeRollout(ChangeRollout::Withdraw { job: key("far") });
    entries.extend([first, first + 1].map(|second| Entry { id, ..entry(second, withdraw.clone()) }));
    entries.extend((first + 2..).zip(names::commands()).map(|(second, command)| entry(second, command)));
    for commands in [apps::commands, health::commands, edits::commands] {
        let first = entries.len() as u64 + 1;
        entries.extend((first.cast_signed()..).zip(commands(first)).map(|(second, command)| entry(second, command)));
    }
    entries
}

pub(crate) fn deployment_id(number: u128) -> DeploymentId {
    DeploymentId::from_uuid(uuid(number))
}

/// A plan for job `roll`, created at 25, that starts a deployment of one placement.
fn rolling(id: u128, version: u64, placed_index: u64, alloc: u128) -> Plan {
    let job = JobVersionKey { job: key("roll"), created: StateIndex(25), version };
    let plan = Plan::new(PlanId::from_uuid(uuid(id)), EvalId::from_uuid(uuid(7)), job, StateIndex(placed_index));
    let group = GroupRollout {
        auto_revert: true,
        desired_total: 1,
        progress_deadline: Nanos::from_secs(600),
        ..GroupRollout::default()
    };
    let groups = [("web".to_owned(), group)].into();
    let deployment = Deployment::new(deployment_id(id), plan.job.clone(), StateIndex(0), 50, groups);
    let placement = Placement {
        deployment: Some(deployment.id),
        ports: smallvec::SmallVec::new(),
        index: 0,
        ..placement(alloc, 2)
    };
    Plan { deployment: Some(deployment), placements: vec![placement], ..plan }
}

/// Commands of rules 2: a job is deployed, its update fails and is reverted, then it is scaled.
fn commands_of_rules_2() -> Vec<Command> {
    let job = |count, env: &str| {
        let mut job = testing::job("roll", count);
        job.task_groups[0].update = Some(UpdateStrategy { max_parallel: Some(1), ..UpdateStrategy::default() });
        job.task_groups[0].tasks[0].env.insert("VERSION".into(), env.into());
        job
    };
    let eval = |number| EvalId::from_uuid(uuid(number));
    let alloc = |number| AllocId::from_uuid(uuid(number));
    let healthy = |number, client_status, healthy| match update(number, client_status) {
        Command::UpdateAllocs(mut update) => {
            update.updates[0].1.health = Some(healthy);
            Command::UpdateAllocs(update)
        }
        other => other,
    };
    let change = |id, change, eval_id| {
        Command::ChangeDeployment(ChangeDeployment { id: deployment_id(id), change, eval_id: eval(eval_id) })
    };
    let mut second = rolling(61, 1, 29, 5);
    let failure = RescheduleEvent { at: Timestamp(3), alloc: alloc(4), node: node_id(2), delay: Nanos::from_secs(30) };
    second.placements[0].previous = Some(alloc(4));
    second.placements[0].reschedules = Arc::from([failure]);
    second.stops = vec![Stop { alloc_id: alloc(4), reason: StopReason::Updated, client_status: None }];
    let mut later = rolling(62, 2, 34, 6);
    (later.deployment, later.placements) = (None, Vec::new());
    later.follow_ups = vec![FollowUp { alloc_id: alloc(5), eval_id: eval(15) }];
    vec![
        register(job(1, "0"), 7),
        Command::ApplyPlans(ApplyPlans { plans: vec![rolling(60, 0, 25, 4)] }),
        healthy(4, ClientStatus::Running, true),
        change(60, DeploymentChange::Succeed, 8),
        register(job(1, "1"), 9),
        Command::ApplyPlans(ApplyPlans { plans: vec![second] }),
        Command::SetAllocHealth(SetAllocHealth {
            deployment: deployment_id(61),
            healthy: Vec::new(),
            unhealthy: vec![alloc(5)],
            eval_id: eval(10),
        }),
        healthy(5, ClientStatus::Failed, false),
        Command::RescheduleAllocs(RescheduleAllocs {
            allocs: vec![alloc(5)],
            evals_seed: 21,
            trigger: Trigger::DeploymentWatcher,
        }),
        change(61, DeploymentChange::Fail(DeploymentFailure::UnhealthyAllocs), 11),
        Command::ApplyPlans(ApplyPlans { plans: vec![later] }),
        Command::SetJobStability(SetJobStability { key: key("roll"), version: 1, stable: true }),
        Command::ScaleJob(ScaleJob {
            key: key("roll"),
            group: "web".into(),
            count: Some(2),
            message: "busy".into(),
            error: false,
            meta: [("load".to_owned(), 3.into())].into(),
            eval_id: eval(12),
            enforce_index: None,
            submitter: None,
        }),
        Command::RevertJob(RevertJob {
            key: key("roll"),
            to_version: 1,
            enforce_prior: Some(3),
            eval_id: eval(13),
            submitter: None,
        }),
        Command::CheckDigest(CheckDigest { at: StateIndex(1), digest: 5 }),
        Command::Reap(Reap { deployments: vec![deployment_id(61)], ..Reap::default() }),
    ]
}

/// Commands of rules 3: a volume is created and claimed, another one is deleted.
fn commands_of_rules_3() -> Vec<Command> {
    let volume = |number, name: &str, state| HostVolume {
        node_id: node_id(2),
        capacity_min: 1 << 20,
        constraints: vec![Constraint::new("${meta.rack}", Operator::Equal, "r1")],
        parameters: [("mode".to_owned(), "0750".to_owned())].into(),
        state,
        ..testing::host_volume(number, name)
    };
    let put = |volume| Command::PutHostVolume(Box::new(PutHostVolume { volume }));
    let delete =
        |number, step| Command::DeleteHostVolume(DeleteHostVolume { id: HostVolumeId::from_uuid(uuid(number)), step });
    let mut job = testing::job("keep", 1);
    let request = VolumeRequest {
        name: "data".into(),
        r#type: "host".into(),
        source: "data".into(),
        sticky: true,
        access_mode: "single-node-writer".into(),
        attachment_mode: "file-system".into(),
        ..VolumeRequest::default()
    };
    job.task_groups[0].volumes.insert("data".into(), request);
    let version = JobVersionKey { job: key("keep"), created: StateIndex(43), version: 0 };
    let plan = Plan::new(PlanId::from_uuid(uuid(63)), EvalId::from_uuid(uuid(20)), version, StateIndex(43));
    let mut placing = placement(7, 2);
    placing.index = 0;
    let mut description = recorded(&testing::node(2).meta("rack", "r1").host_volume("logs", true));
    let listed = NodeVolume { path: "/v/data".into(), read_only: false, id: Some(HostVolumeId::from_uuid(uuid(70))) };
    description.host_volumes.insert("data".into(), listed);
    vec![
        put(volume(70, "data", VolumeState::Pending)),
        put(volume(70, "data", VolumeState::Ready)),
        register(job, 20),
        Command::ApplyPlans(ApplyPlans { plans: vec![Plan { placements: vec![placing], ..plan }] }),
        Command::DescribeNode(DescribeNode { node_id: node_id(2), epoch: 1, description: Arc::new(description) }),
        delete(70, DeleteStep::Begin { force: true }),
        put(volume(71, "old", VolumeState::Pending)),
        delete(71, DeleteStep::Begin { force: false }),
        delete(71, DeleteStep::Abort),
        delete(71, DeleteStep::Begin { force: false }),
        delete(71, DeleteStep::Finish),
        Command::DeleteVolumeClaim(DeleteVolumeClaim { id: VolumeClaimId::from_uuid(uuid(1)) }),
    ]
}

/// Commands of rules 4: a node misses its heartbeats, and an allocation waits for it.
fn commands_of_rules_4() -> Vec<Command> {
    let description = Arc::new(recorded(&testing::node(4)));
    let mut job = testing::job("edge", 1);
    job.task_groups[0].disconnect =
        Some(DisconnectStrategy { lost_after: Nanos::from_secs(3600), ..DisconnectStrategy::default() });
    let version = JobVersionKey { job: key("edge"), created: StateIndex(54), version: 0 };
    let plan = Plan::new(PlanId::from_uuid(uuid(64)), EvalId::from_uuid(uuid(21)), version, StateIndex(54));
    let mut placing = placement(8, 4);
    placing.index = 0;
    let id = placing.alloc_id;
    let running =
        AllocUpdate { id, client_status: ClientStatus::Running, tasks: Arc::default(), health: None, services: None };
    let silent = NodeTransition {
        node_id: node_id(4),
        epoch: 2,
        status: NodeStatus::Down,
        description: "silent".into(),
        left: false,
    };
    vec![
        Command::RegisterNode(RegisterNode { node_id: node_id(4), description, server: RaftId(1), seed: 15 }),
        register(job, 21),
        Command::ApplyPlans(ApplyPlans { plans: vec![Plan { placements: vec![placing], ..plan }] }),
        Command::UpdateAllocs(UpdateAllocs { updates: vec![(node_id(4), running)], seed: 16 }),
        Command::NodeTransitions(NodeTransitions { transitions: vec![silent], seed: 17 }),
    ]
}

/// Commands of rules 5: the first part of a backup, which is kept in the snapshot.
fn commands_of_rules_5() -> Vec<Command> {
    let data = Arc::from(&b"the first part"[..]);
    vec![Command::RestoreState(RestoreState { id: uuid(90), part: 0, parts: 2, data })]
}

/// Commands of rules 6: namespaces and node pools are created and deleted.
fn commands_of_rules_6() -> Vec<Command> {
    let drivers = Permitted { only: Vec::new(), not: vec!["raw_exec".into()] };
    let apps = NamespaceSpec {
        description: "what users see".into(),
        task_drivers: drivers,
        meta: [("owner".to_owned(), "ops".to_owned())].into(),
        ..NamespaceSpec::named(&"apps".into())
    };
    let gpu =
        NodePool { algorithm: Some(Algorithm::Spread), memory_oversubscription: Some(true), ..NodePool::named("gpu") };
    let put_pool = |pool| Command::PutNodePool(PutNodePool { pool });
    vec![
        Command::RaiseVersion(RaiseVersion { version: 6 }),
        Command::PutNamespace(PutNamespace { namespace: apps.into() }),
        Command::PutNamespace(PutNamespace { namespace: NamespaceSpec::named(&"old".into()).into() }),
        Command::DeleteNamespace(DeleteNamespace { name: "old".into() }),
        put_pool(gpu),
        put_pool(NodePool::named("old")),
        Command::DeleteNodePool(DeleteNodePool { name: "old".into() }),
    ]
}

/// Commands of rules 7: a system job, a dispatch, drains, an allocation with a device, a periodic job, a tagged version,
/// and a canary that preempts another allocation.
fn commands_of_rules_7() -> Vec<Command> {
    let description = Arc::new(recorded(&testing::node(5).devices("nvidia/gpu/T4", 2, &[("memory", "15 GiB")])));
    let version = JobVersionKey { job: key("train"), created: StateIndex(75), version: 0 };
    let plan = Plan::new(PlanId::from_uuid(uuid(65)), EvalId::from_uuid(uuid(43)), version, StateIndex(75));
    let mut placing = placement(9, 5);
    placing.index = 0;
    placing.devices =
        Arc::from([AllocDevice { task: "app".into(), model: "nvidia/gpu/T4".parse().unwrap(), id: "1".into() }]);
    let mut nightly = testing::job("nightly", 1);
    nightly.r#type = "batch".into();
    nightly.periodic =
        Some(PeriodicConfig { enabled: true, specs: vec!["0 3 * * *".into()], ..PeriodicConfig::default() });
    let mut urgent = testing::job("urgent", 2);
    urgent.priority = 90;
    urgent.task_groups[0].update =
        Some(UpdateStrategy { max_parallel: Some(1), canary: Some(1), ..UpdateStrategy::default() });
    let preempting = SchedulerConfig {
        preemption: Preemption { service: true, ..Preemption::default() },
        ..SchedulerConfig::default()
    };
    let mut template = testing::job("convert", 1);
    template.r#type = "batch".into();
    template.parameterized_job = Some(ParameterizedJobConfig::default());
    vec![
        Command::RaiseVersion(RaiseVersion { version: 7 }),
        register(system_job(), 40),
        Command::SetDrain(SetDrain {
            node_id: node_id(2),
            drain: Some(DrainRequest {
                deadline: DrainDeadline::After(Nanos::from_secs(3600)),
                ignore_system_jobs: true,
            }),
            mark_eligible: false,
            meta: [("message".to_owned(), "new disk".to_owned())].into(),
        }),
        Command::MigrateAllocs(MigrateAllocs {
            migrate: vec![AllocId::from_uuid(uuid(2))],
            stop: vec![AllocId::from_uuid(uuid(3))],
            seed: 9,
        }),
        Command::SetDrain(SetDrain { node_id: node_id(2), drain: None, mark_eligible: true, meta: BTreeMap::new() }),
        Command::CompleteDrain(CompleteDrain { node_id: node_id(2), started_at: Timestamp(1) }),
        register(template, 41),
        Command::DispatchJob(Box::new(DispatchJob {
            job: key("convert"),
            child_id: "convert/dispatch-1-a".into(),
            payload: "aGVsbG8=".into(),
            meta: BTreeMap::new(),
            idempotency_token: "once".into(),
            priority: Some(60),
            eval_id: EvalId::from_uuid(uuid(42)),
        })),
        Command::RegisterNode(RegisterNode { node_id: node_id(5), description, server: RaftId(1), seed: 18 }),
        register(testing::job("train", 1), 43),
        Command::ApplyPlans(ApplyPlans { plans: vec![Plan { placements: vec![placing], ..plan }] }),
        register(nightly, 44),
        Command::LaunchJob(LaunchJob {
            due: None,
            job: key("nightly"),
            at: Timestamp(1_800_000_000_000_000_000),
            force: true,
            eval_id: EvalId::from_uuid(uuid(45)),
        }),
        Command::TagJobVersion(TagJobVersion {
            key: key("web"),
            name: "golden".into(),
            tag: Some(NewVersionTag { version: Some(0), description: "the first one".into() }),
        }),
        Command::SetSchedulerConfig(SetSchedulerConfig { config: preempting, check_index: None }),
        register(urgent, 46),
        Command::ApplyPlans(ApplyPlans { plans: vec![preempting_canary()] }),
    ]
}

/// A plan for job `urgent`, created at 81, whose canary preempts allocation 9.
fn preempting_canary() -> Plan {
    let job = JobVersionKey { job: key("urgent"), created: StateIndex(81), version: 0 };
    let plan = Plan::new(PlanId::from_uuid(uuid(66)), EvalId::from_uuid(uuid(46)), job, StateIndex(81));
    let group = GroupRollout { desired_canaries: 1, desired_total: 2, ..GroupRollout::default() };
    let deployment =
        Deployment::new(deployment_id(66), plan.job.clone(), StateIndex(0), 90, [("web".to_owned(), group)].into());
    let canary = Placement {
        index: 0,
        preempts: vec![AllocId::from_uuid(uuid(9))],
        deployment: Some(deployment.id),
        canary: true,
        ..placement(10, 5)
    };
    Plan { deployment: Some(deployment), placements: vec![canary], ..plan }
}

/// Commands of rules 1.
fn first_commands() -> Vec<Command> {
    let node = |number| {
        let description = Arc::new(recorded(&testing::node(number).meta("rack", "r1")));
        Command::RegisterNode(RegisterNode { node_id: node_id(number), description, server: RaftId(1), seed: 1 })
    };
    let described = Arc::new(recorded(&testing::node(1).size(8000, 16_384)));
    let placing = Plan { placements: vec![placement(1, 1), placement(2, 2)], ..plan(1, 0, 5) };
    let replacing = Plan {
        placements: vec![placement(3, 2)],
        stops: vec![Stop { alloc_id: AllocId::from_uuid(uuid(2)), reason: StopReason::Updated, client_status: None }],
        in_place: vec![InPlaceUpdate { alloc_id: AllocId::from_uuid(uuid(1)), group: 0, deployment: None }],
        ..plan(2, 1, 9)
    };
    let silent = NodeTransition {
        node_id: node_id(3),
        epoch: 1,
        status: NodeStatus::Down,
        description: "silent".into(),
        left: false,
    };
    vec![
        Command::FormCluster(FormCluster { cluster_id: ClusterId::from_uuid(uuid(77)), version: 1 }),
        node(1),
        node(2),
        node(3),
        register(testing::job("web", 3), 1),
        Command::ApplyPlans(ApplyPlans { plans: vec![placing] }),
        update(1, ClientStatus::Running),
        update(2, ClientStatus::Running),
        register(testing::job("web", 4), 2),
        Command::ApplyPlans(ApplyPlans { plans: vec![replacing] }),
        update(2, ClientStatus::Complete),
        Command::DescribeNode(DescribeNode { node_id: node_id(1), epoch: 1, description: described }),
        Command::NodeTransitions(NodeTransitions { transitions: vec![silent], seed: 12 }),
        Command::SetEligibility(SetEligibility { node_id: node_id(1), eligibility: Eligibility::Ineligible }),
        Command::EvaluateNode(EvaluateNode { node_id: node_id(1), seed: 13 }),
        Command::EvaluateJob(EvaluateJob { job: key("web"), eval_id: EvalId::from_uuid(uuid(3)) }),
        Command::StopAlloc(StopAlloc {
            alloc_id: AllocId::from_uuid(uuid(3)),
            no_shutdown_delay: true,
            reschedule: false,
            eval_id: EvalId::from_uuid(uuid(4)),
        }),
        Command::PutEvals(PutEvals { evals: vec![blocked(51)] }),
        Command::SetSchedulerConfig(SetSchedulerConfig { config: SchedulerConfig::default(), check_index: None }),
        register(testing::job("old", 0), 5),
        Command::DeregisterJob(DeregisterJob {
            job: key("old"),
            purge: false,
            eval_id: EvalId::from_uuid(uuid(6)),
            eval_priority: None,
            no_shutdown_delay: true,
            submitter: None,
        }),
        Command::PurgeNode(PurgeNode { node_id: node_id(3), seed: 14 }),
        Command::Reap(Reap { allocs: vec![AllocId::from_uuid(uuid(2))], ..Reap::default() }),
        Command::RaiseVersion(RaiseVersion { version: 2 }),
    ]
}
