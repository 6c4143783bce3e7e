//! Random commands, also invalid ones. IDs are from a small range, so that they often match existing records.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::acl::{AclPolicy, AclRole, AclToken, SecretHash};
use orch_model::allocation::{AllocDevice, AllocPort, AllocUpdate, StopReason};
use orch_model::deployment::{DeploymentReason, DeploymentStatus, GroupRollout, Rollback};
use orch_model::evaluation::{EvalOutcome, EvalStatus, Evaluation, Trigger};
use orch_model::ids::{AclRoleId, ClusterId, PlanId, RaftId, VolumeClaimId};
use orch_model::job::JobType;
use orch_model::keyring::{RecoverableKey, RootKeyState, Sealed, SealedRecord};
use orch_model::mesh::{Intention, IntentionAction, MeshName, MeshSettings};
use orch_model::node::DrainDeadline;
use orch_model::operator::SchedulerConfig;
use orch_model::plan::{DeploymentUpdate, FollowUp, InPlaceUpdate, Placement, Plan, Stop};
use orch_model::units::Usage;
use orch_model::variable::VariableLock;
use orch_model::volume::{AccessMode, VolumeCapability, VolumeState};
use orch_model::{
    AllocId, Deployment, DeploymentId, EvalId, HostVolume, HostVolumeId, Job, JobKey, JobVersionKey, MebiBytes, Mhz,
    Nanos, RootKeyId, StateIndex, Timestamp, testing,
};
use orch_state::Command;
use orch_state::commands::*;
use proptest::prelude::*;
use uuid::Uuid;

use crate::steps::{client_status, volume_name};
use crate::world::node_id;

fn small_uuid() -> impl Strategy<Value = Uuid> {
    (0..6_u128).prop_map(Uuid::from_u128)
}

fn alloc_id() -> impl Strategy<Value = AllocId> {
    small_uuid().prop_map(AllocId::from_uuid)
}

fn eval_id() -> impl Strategy<Value = EvalId> {
    small_uuid().prop_map(EvalId::from_uuid)
}

fn key() -> impl Strategy<Value = JobKey> {
    (prop::bool::weighted(0.3), 0..4_u8).prop_map(|(other, number)| {
        let namespace = if other { "other" } else { "default" };
        JobKey::new(&namespace.into(), &format!("job-{number}").as_str().into())
    })
}

fn index() -> impl Strategy<Value = StateIndex> {
    prop_oneof![6 => 0..12_u64, 1 => any::<u64>()].prop_map(StateIndex)
}

fn job() -> impl Strategy<Value = Job> {
    (key(), prop_oneof![-1..4_i64, Just(i64::MIN)], any::<i64>(), 0..3_usize, "[a-z]{0,3}").prop_map(
        |(key, count, priority, groups, kind)| {
            let mut job = testing::job(key.job_id.as_str(), count);
            job.namespace = key.namespace;
            job.priority = priority;
            let group = job.task_groups[0].clone();
            job.task_groups = vec![group; groups].into();
            if !kind.is_empty() {
                job.r#type = kind;
            }
            job.version = u64::MAX;
            job.create_index = StateIndex(u64::MAX);
            job
        },
    )
}

fn eval() -> impl Strategy<Value = Evaluation> {
    let status = prop::sample::select(EvalStatus::ALL.to_vec());
    (eval_id(), key(), any::<u16>(), status, any::<i64>(), prop::option::of(any::<u32>())).prop_map(
        |(id, key, priority, status, wait, queued)| {
            let mut eval = Evaluation::new(id, &key, priority, JobType::Batch, Trigger::QueuedAllocs);
            eval.status = status;
            eval.wait_until = Timestamp(wait);
            eval.create_index = StateIndex(u64::MAX);
            eval.outcome = queued.map(|queued| {
                let mut outcome = EvalOutcome::default();
                outcome.queued.insert("web".into(), queued);
                Arc::new(outcome)
            });
            eval
        },
    )
}

fn usage() -> impl Strategy<Value = Usage> {
    let cpu = prop_oneof![4 => 0..2000_u32, 1 => any::<u32>()];
    let size = || prop_oneof![4 => 0..2000_u64, 1 => any::<u64>()];
    (cpu, size(), size()).prop_map(|(cpu, memory, disk)| Usage {
        cpu: Mhz(cpu),
        memory: MebiBytes(memory),
        disk: MebiBytes(disk),
    })
}

fn port() -> impl Strategy<Value = AllocPort> {
    (any::<u16>(), 8080..8083_u16, 0..5_u8, prop::bool::weighted(0.3)).prop_map(|(ask, value, node, ignored)| {
        AllocPort { ask, value, address: std::net::IpAddr::from([10, 0, 0, node]), ignore_collision: ignored }
    })
}

/// One of the two devices of a node.
fn gpu(number: u32) -> AllocDevice {
    AllocDevice { task: "app".into(), model: "nvidia/gpu/T4".parse().unwrap(), id: number.to_string() }
}

fn placement() -> impl Strategy<Value = Placement> {
    let ports = prop::collection::vec(port(), 0..3);
    (alloc_id(), 0..3_u16, any::<u32>(), 0..6_u32, usage(), ports, prop::option::of(alloc_id())).prop_map(
        |(alloc_id, group, index, node, usage, ports, previous)| Placement {
            alloc_id,
            group,
            index,
            node_id: node_id(node),
            usage,
            ports: ports.into_iter().collect(),
            cores: smallvec::SmallVec::new(),
            devices: (0..index % 3).map(|_| gpu(index % 2)).collect(),
            previous,
            deployment: Some(DeploymentId::from_uuid(Uuid::from_u128(u128::from(index % 4)))),
            preempts: previous.filter(|_| index % 7 == 0).into_iter().collect(),
            canary: index % 3 == 0,
            version_of: previous.filter(|_| index % 5 == 0),
            serving_version: (index % 7 == 0).then_some(0),
            reschedules: Arc::default(),
            oversubscribed: index % 2 == 0,
            scores: Arc::default(),
        },
    )
}

fn deployment_id() -> impl Strategy<Value = DeploymentId> {
    (0..4_u128).prop_map(|id| DeploymentId::from_uuid(Uuid::from_u128(id)))
}

fn rollout() -> impl Strategy<Value = GroupRollout> {
    (any::<[bool; 3]>(), any::<i64>(), 0..3_u32, prop_oneof![0..4_u32, any::<u32>()]).prop_map(
        |([auto_revert, auto_promote, promoted], deadline, desired_canaries, counts)| GroupRollout {
            from_zero: false,
            auto_revert,
            auto_promote,
            promoted,
            progress_deadline: Nanos(deadline),
            require_progress_by: Timestamp(deadline),
            desired_canaries,
            desired_total: counts,
            placed: counts,
            healthy: counts,
            unhealthy: counts,
            placed_canaries: vec![AllocId::default()],
            analysis: auto_promote.then(Default::default),
            gate: Default::default(),
        },
    )
}

/// A deployment. [`World`](crate::world::World) replaces its job version by that of the plan, if the job exists.
fn deployment() -> impl Strategy<Value = Deployment> {
    let groups =
        prop::collection::btree_map(prop_oneof![Just("web".to_owned()), Just("none".to_owned())], rollout(), 0..3);
    (deployment_id(), key(), groups, deployment_status(), deployment_reason()).prop_map(
        |(id, job, groups, status, reason)| {
            let job = JobVersionKey { job, created: StateIndex(1), version: 0 };
            Deployment { status, reason, ..Deployment::new(id, job, StateIndex(u64::MAX), u16::MAX, groups) }
        },
    )
}

fn deployment_status() -> impl Strategy<Value = DeploymentStatus> {
    prop::sample::select(DeploymentStatus::ALL.to_vec())
}

fn deployment_reason() -> impl Strategy<Value = DeploymentReason> {
    prop_oneof![
        Just(DeploymentReason::Running),
        Just(DeploymentReason::FailedByUser(Rollback::To(7))),
        Just(DeploymentReason::NewerJob),
    ]
}

pub(crate) fn deployment_change() -> impl Strategy<Value = DeploymentChange> {
    prop_oneof![
        Just(DeploymentChange::Pause),
        Just(DeploymentChange::Resume),
        Just(DeploymentChange::Promote { groups: Vec::new() }),
        Just(DeploymentChange::Fail(DeploymentFailure::UnhealthyAllocs)),
        Just(DeploymentChange::Fail(DeploymentFailure::ByUser)),
        Just(DeploymentChange::Succeed),
        Just(DeploymentChange::BeginAnalysisStep { group: "web".into(), step: 7 }),
        Just(DeploymentChange::FailAnalysis { group: "web".into(), figures: "all failed".into() }),
    ]
}

fn stop() -> impl Strategy<Value = Stop> {
    (alloc_id(), prop::option::of(client_status())).prop_map(|(alloc_id, client_status)| Stop {
        alloc_id,
        reason: StopReason::Updated,
        client_status,
    })
}

fn plan() -> impl Strategy<Value = Plan> {
    let job = (key(), index(), 0..4_u64).prop_map(|(job, created, version)| JobVersionKey { job, created, version });
    let in_place = (alloc_id(), 0..3_u16, prop::option::of(deployment_id()))
        .prop_map(|(alloc_id, group, deployment)| InPlaceUpdate { alloc_id, group, deployment });
    let updated = (deployment_id(), deployment_status(), deployment_reason())
        .prop_map(|(id, status, reason)| DeploymentUpdate { id, status, reason });
    let follow_up = (alloc_id(), eval_id()).prop_map(|(alloc_id, eval_id)| FollowUp { alloc_id, eval_id });
    let changes = (
        prop::collection::vec(placement(), 0..4),
        prop::collection::vec(stop(), 0..3),
        prop::collection::vec(in_place, 0..3),
        prop::collection::vec(eval(), 0..3),
        prop::option::of(deployment()),
        prop::collection::vec(updated, 0..2),
        prop::collection::vec(follow_up, 0..2),
    );
    (small_uuid(), eval_id(), job, index(), any::<bool>(), changes).prop_map(
        |(id, eval_id, job, placed_index, all_at_once, changes)| {
            let (placements, stops, in_place, when_whole, deployment, deployment_updates, follow_ups) = changes;
            Plan {
                id: PlanId::from_uuid(id),
                eval_id,
                job,
                placed_index,
                all_at_once,
                placements,
                stops,
                in_place,
                deployment,
                deployment_updates,
                desired_totals: [("web".to_owned(), u32::from(all_at_once))].into(),
                follow_ups,
                when_whole,
            }
        },
    )
}

fn update() -> impl Strategy<Value = (orch_model::NodeId, AllocUpdate)> {
    (0..6_u32, alloc_id(), client_status(), prop::option::of(any::<bool>())).prop_map(
        |(node, id, client_status, health)| {
            (node_id(node), AllocUpdate { id, client_status, tasks: Arc::default(), health, services: None })
        },
    )
}

fn of_deployments_and_versions() -> impl Strategy<Value = Command> {
    let change = (deployment_id(), deployment_change(), eval_id())
        .prop_map(|(id, change, eval_id)| Command::ChangeDeployment(ChangeDeployment { id, change, eval_id }));
    let allocs = || prop::collection::vec(alloc_id(), 0..3);
    let health =
        (deployment_id(), allocs(), allocs(), eval_id()).prop_map(|(deployment, healthy, unhealthy, eval_id)| {
            Command::SetAllocHealth(SetAllocHealth { deployment, healthy, unhealthy, eval_id })
        });
    let again = (allocs(), any::<u64>()).prop_map(|(allocs, evals_seed)| {
        Command::RescheduleAllocs(RescheduleAllocs { allocs, evals_seed, trigger: Trigger::AllocReschedule })
    });
    let stability = (key(), 0..4_u64, any::<bool>())
        .prop_map(|(key, version, stable)| Command::SetJobStability(SetJobStability { key, version, stable }));
    let revert = (key(), 0..4_u64, prop::option::of(0..4_u64), eval_id()).prop_map(
        |(key, to_version, enforce_prior, eval_id)| {
            Command::RevertJob(RevertJob { key, to_version, enforce_prior, eval_id, submitter: None })
        },
    );
    let count = prop::option::of(prop_oneof![4 => 0..4_u32, 1 => any::<u32>()]);
    let scale = (key(), count, any::<bool>(), eval_id()).prop_map(|(key, count, error, eval_id)| {
        let group = "web".into();
        let message = String::new();
        let meta = BTreeMap::default();
        Command::ScaleJob(ScaleJob {
            key,
            group,
            count,
            message,
            error,
            meta,
            eval_id,
            enforce_index: None,
            submitter: None,
        })
    });
    let digest = (index(), any::<u64>()).prop_map(|(at, digest)| Command::CheckDigest(CheckDigest { at, digest }));
    prop_oneof![3 => change, 2 => health, 2 => again, 1 => stability, 1 => revert, 2 => scale, 1 => digest]
}

fn of_drains_and_dispatches() -> impl Strategy<Value = Command> {
    let start = (0..6_u32, -1..2_i64, any::<bool>(), any::<bool>()).prop_map(|(node, deadline, starts, other)| {
        let deadline = DrainDeadline::from_nanos(Nanos(deadline));
        let drain = starts.then_some(DrainRequest { deadline, ignore_system_jobs: other });
        Command::SetDrain(SetDrain { node_id: node_id(node), drain, mark_eligible: other, meta: BTreeMap::new() })
    });
    let allocs = || prop::collection::vec(alloc_id(), 0..3);
    let migrate = (allocs(), allocs(), any::<u64>())
        .prop_map(|(migrate, stop, seed)| Command::MigrateAllocs(MigrateAllocs { migrate, stop, seed }));
    let complete = (0..6_u32, 0..9_i64).prop_map(|(node, at)| {
        Command::CompleteDrain(CompleteDrain { node_id: node_id(node), started_at: Timestamp(at * 1_000_000_000) })
    });
    let dispatch = (key(), 0..3_u32, eval_id()).prop_map(|(job, child, eval_id)| {
        Command::DispatchJob(Box::new(DispatchJob {
            child_id: format!("{}/dispatch-{child}", job.job_id).as_str().into(),
            job,
            payload: String::new(),
            meta: BTreeMap::new(),
            idempotency_token: if child == 0 { String::new() } else { "token".into() },
            priority: None,
            eval_id,
        }))
    });
    let launch = (key(), 0..4_i64, any::<bool>(), eval_id()).prop_map(|(job, at, force, eval_id)| {
        Command::LaunchJob(LaunchJob { job, at: Timestamp(at * 1_000_000_000), due: None, force, eval_id })
    });
    let tag = (key(), prop::option::of(0..3_u64), any::<bool>(), 0..2_u8).prop_map(|(key, version, sets, name)| {
        let tag = sets.then(|| NewVersionTag { version, description: String::new() });
        Command::TagJobVersion(TagJobVersion { key, name: format!("tag-{name}"), tag })
    });
    prop_oneof![start, migrate, complete, dispatch, launch, tag]
}

fn of_variables() -> impl Strategy<Value = Command> {
    let items = || {
        let key = (0..4_u128).prop_map(|number| RootKeyId::from_uuid(Uuid::from_u128(number)));
        (key, 0..9_u8).prop_map(|(key_id, byte)| Sealed { key_id, bytes: [byte].into() })
    };
    let check = || prop::option::of(index());
    let holder = || prop::option::weighted(0.3, small_uuid());
    let lock = (small_uuid(), 0..4_i64, 0..4_i64).prop_map(|(id, ttl, delay)| VariableLock {
        id,
        ttl: Nanos::from_secs(ttl),
        delay: Nanos::from_secs(delay),
        renewed: Timestamp(0),
    });
    let change = prop_oneof![
        4 => (items(), check(), holder())
            .prop_map(|(items, check_index, lock)| VariableChange::Put { items, check_index, lock, same_since: None, readers: None }),
        1 => (check(), holder()).prop_map(|(check_index, lock)| VariableChange::Delete { check_index, lock }),
        2 => (lock, items(), any::<bool>())
            .prop_map(|(lock, items, replace)| VariableChange::Lock { lock, items, replace }),
        1 => small_uuid().prop_map(|lock| VariableChange::Renew { lock }),
        1 => small_uuid().prop_map(|lock| VariableChange::Unlock { lock }),
        1 => small_uuid().prop_map(|lock| VariableChange::Expire { lock }),
    ];
    (any::<bool>(), 0..3_u8, change).prop_map(|(other, number, change)| {
        let namespace = if other { "other" } else { "default" }.into();
        Command::ChangeVariable(Box::new(ChangeVariable { namespace, path: format!("var-{number}"), change }))
    })
}

fn of_root_keys() -> impl Strategy<Value = Command> {
    let id = || (0..4_u128).prop_map(|number| RootKeyId::from_uuid(Uuid::from_u128(number)));
    let former = || (prop::option::of(id()), any::<bool>()).prop_map(|(id, rekey)| FormerKey { id, rekey });
    let states = [RootKeyState::Active, RootKeyState::Inactive, RootKeyState::Prepublished, RootKeyState::Rekeying];
    let add = (id(), prop::sample::select(states.to_vec()), former())
        .prop_map(|(id, state, former)| ChangeRootKeys::Add { key: testing::root_key(id, state), former });
    let activate = (id(), former()).prop_map(|(id, former)| ChangeRootKeys::Activate { id, former });
    let end = id().prop_map(|id| ChangeRootKeys::EndRekeying { id });
    let delete = (id(), any::<bool>()).prop_map(|(id, force)| ChangeRootKeys::Delete { id, force });
    let rewrap = (id(), index()).prop_map(|(id, check_index)| {
        let wrapped = testing::root_key(id, RootKeyState::Active).wrapped;
        ChangeRootKeys::Rewrap { id, wrapped, check_index }
    });
    let record = (0..3_u8, 0..3_u8, index()).prop_map(|(kind, number, index)| match kind {
        0 => SealedRecord::Variable { namespace: "default".into(), path: format!("var-{number}") },
        1 => SealedRecord::AclToken(testing::acl_token(number).accessor),
        _ => SealedRecord::CertificateAuthority(index),
    });
    let reseal = (record, 0..9_u8, id()).prop_map(|(record, former, key_id)| {
        let sealed = Sealed { key_id, bytes: [former].into() };
        ChangeRootKeys::Reseal(vec![Resealed { record, former: former.into(), sealed }])
    });
    let recoverable = (0..3_u8).prop_map(|number| {
        let id = if number == 0 { "kek".to_owned() } else { number.to_string() };
        ChangeRootKeys::PutRecoverable(RecoverableKey { id, bytes: [number].into(), created: Timestamp(0) })
    });
    prop_oneof![4 => add, 2 => activate, 1 => end, 1 => delete, 1 => rewrap, 2 => reseal, 1 => recoverable]
        .prop_map(Command::ChangeRootKeys)
}

fn of_acl() -> impl Strategy<Value = Command> {
    let role_id = || (0..2_u128).prop_map(|number| AclRoleId::from_uuid(Uuid::from_u128(number)));
    let name = || (0..3_u8).prop_map(|number| format!("policy-{number}"));
    let token = || {
        let roles = prop::collection::vec(role_id(), 0..2);
        (0..4_u8, 0..4_u8, roles).prop_map(|(number, secret, roles)| AclToken {
            secret_hash: SecretHash([secret; 32]),
            roles,
            ..testing::acl_token(number)
        })
    };
    let reset = prop::option::of(index());
    prop_oneof![
        2 => (token(), reset).prop_map(|(token, reset)| ChangeAcl::Bootstrap { token, reset }),
        4 => name().prop_map(|name| ChangeAcl::PutPolicy(AclPolicy { name, ..AclPolicy::default() })),
        1 => name().prop_map(|name| ChangeAcl::DeletePolicy { name }),
        4 => (role_id(), name()).prop_map(|(id, name)| {
            ChangeAcl::PutRole(AclRole { id, name: name.clone(), policies: vec![name], ..AclRole::default() })
        }),
        1 => role_id().prop_map(|id| ChangeAcl::DeleteRole { id }),
        4 => token().prop_map(ChangeAcl::CreateToken),
        2 => token().prop_map(ChangeAcl::UpdateToken),
        1 => token().prop_map(|token| ChangeAcl::DeleteTokens { accessors: vec![token.accessor] }),
    ]
    .prop_map(|change| Command::ChangeAcl(Box::new(change)))
}

pub(crate) fn of_mesh() -> impl Strategy<Value = Command> {
    let range = prop::sample::select(vec!["10.112.0.0/29", "10.112.0.4/30", "10.112.0.0/12", "255.255.255.255/32"]);
    let maintain = (range, any::<[bool; 2]>()).prop_map(|(range, [isolates_namespaces, closes_sidecar_ports])| {
        let settings =
            MeshSettings { range: range.parse().unwrap(), isolates_namespaces, closes_sidecar_ports, node_ports: None };
        Command::MaintainMesh(MaintainMesh { settings })
    });
    let name =
        || prop::sample::select(vec!["db", "*", "other/db"]).prop_map(|name| MeshName::destination(name, "default"));
    let action = || prop_oneof![Just(IntentionAction::Allow), Just(IntentionAction::Deny)];
    let intention = || (action(), name(), name()).prop_map(|(action, from, to)| Intention::new(action, from, to));
    let change = prop_oneof![
        intention().prop_map(IntentionChange::Create),
        intention().prop_map(IntentionChange::Put),
        intention().prop_map(|intention| IntentionChange::Delete(intention.key())),
        (name(), prop::collection::vec(intention(), 0..3))
            .prop_map(|(destination, intentions)| IntentionChange::Replace { destination, intentions }),
    ];
    let command =
        |change| Command::ChangeIntentions(Box::new(ChangeIntentions { namespace: "default".into(), change }));
    prop_oneof![maintain, change.prop_map(command)]
}

pub(crate) fn delete_step() -> impl Strategy<Value = DeleteStep> {
    prop_oneof![
        3 => any::<bool>().prop_map(|force| DeleteStep::Begin { force }),
        2 => Just(DeleteStep::Finish),
        1 => Just(DeleteStep::Abort),
    ]
}

fn of_volumes() -> impl Strategy<Value = Command> {
    let state = prop::sample::select(VolumeState::ALL.to_vec());
    let access = prop::sample::select(AccessMode::ALL.to_vec());
    let put = (0..6_u128, 0..6_u32, 0..3_u8, state, access, any::<bool>()).prop_map(
        |(id, node, name, state, access, deleting)| {
            let capability = VolumeCapability { access, ..VolumeCapability::default() };
            let volume = HostVolume {
                node_id: node_id(node),
                state,
                deleting,
                capabilities: vec![capability],
                ..testing::host_volume(id, &volume_name(name))
            };
            Command::PutHostVolume(Box::new(PutHostVolume { volume }))
        },
    );
    let delete = (small_uuid(), delete_step())
        .prop_map(|(id, step)| Command::DeleteHostVolume(DeleteHostVolume { id: HostVolumeId::from_uuid(id), step }));
    let claim =
        small_uuid().prop_map(|id| Command::DeleteVolumeClaim(DeleteVolumeClaim { id: VolumeClaimId::from_uuid(id) }));
    prop_oneof![3 => put, 2 => delete, 1 => claim]
}

pub(crate) fn command() -> impl Strategy<Value = Command> {
    let options = (prop::option::of(any::<u16>()), prop::option::of(index()), any::<bool>(), any::<bool>());
    let register = (job(), eval_id(), options).prop_map(|(job, eval_id, options)| {
        let (eval_priority, enforce_index, preserve_counts, preserve_resources) = options;
        let plain = RegisterJob::new(job, eval_id);
        let command = RegisterJob { eval_priority, enforce_index, preserve_counts, preserve_resources, ..plain };
        Command::RegisterJob(Box::new(command))
    });
    let deregister = (key(), any::<bool>(), eval_id()).prop_map(|(job, purge, eval_id)| {
        let eval_priority = Some(u16::MAX);
        Command::DeregisterJob(DeregisterJob {
            job,
            purge,
            eval_id,
            eval_priority,
            no_shutdown_delay: true,
            submitter: None,
        })
    });
    let node = (0..6_u32, any::<u32>(), any::<u64>(), any::<u64>()).prop_map(|(number, cpu, memory, seed)| {
        let description =
            Arc::new(testing::node(number).size(cpu, memory).devices("nvidia/gpu/T4", 2, &[]).description());
        Command::RegisterNode(RegisterNode { node_id: node_id(number), description, server: RaftId(2), seed })
    });
    let describe = (0..6_u32, 0..3_u64, 0..3_u32).prop_map(|(number, epoch, max_allocs)| {
        let mut description = testing::node(number).meta("kind", "other").description();
        description.max_allocs = max_allocs;
        Command::DescribeNode(DescribeNode { node_id: node_id(number), epoch, description: Arc::new(description) })
    });
    let reap = (
        prop::collection::vec(eval_id(), 0..4),
        prop::collection::vec(alloc_id(), 0..4),
        prop::collection::vec(key(), 0..3),
        prop::collection::vec(deployment_id(), 0..3),
    )
        .prop_map(|(evals, allocs, jobs, deployments)| {
            let nodes = (0..6).map(node_id).collect();
            Command::Reap(Reap { evals, allocs, jobs, nodes, deployments })
        });
    let config = (any::<bool>(), prop::option::of(index())).prop_map(|(paused, check_index)| {
        let config = SchedulerConfig { pause_eval_broker: paused, ..SchedulerConfig::default() };
        Command::SetSchedulerConfig(SetSchedulerConfig { config, check_index })
    });
    let form = (small_uuid(), any::<u16>())
        .prop_map(|(id, version)| Command::FormCluster(FormCluster { cluster_id: ClusterId::from_uuid(id), version }));
    prop_oneof![
        2 => register,
        1 => deregister,
        1 => (key(), eval_id()).prop_map(|(job, eval_id)| Command::EvaluateJob(EvaluateJob { job, eval_id })),
        2 => node,
        1 => describe,
        6 => prop::collection::vec(plan(), 0..3).prop_map(|plans| Command::ApplyPlans(ApplyPlans { plans })),
        2 => (prop::collection::vec(update(), 0..4), any::<u64>())
            .prop_map(|(updates, seed)| Command::UpdateAllocs(UpdateAllocs { updates, seed })),
        1 => (alloc_id(), eval_id(), any::<bool>()).prop_map(|(alloc_id, eval_id, no_shutdown_delay)| {
            Command::StopAlloc(StopAlloc { alloc_id, no_shutdown_delay, reschedule: false, eval_id })
        }),
        2 => prop::collection::vec(eval(), 0..4).prop_map(|evals| Command::PutEvals(PutEvals { evals })),
        1 => reap,
        1 => config,
        1 => form,
        6 => of_deployments_and_versions(),
        3 => of_volumes(),
        3 => of_drains_and_dispatches(),
        1 => of_root_keys(),
        2 => of_acl(),
        1 => of_variables(),
        1 => any::<u16>().prop_map(|version| Command::RaiseVersion(RaiseVersion { version })),
    ]
}
