//! Random steps of a history.

use orch_model::allocation::ClientStatus;
use orch_model::job::{JobType, NetworkResource, Port, ReschedulePolicy, Service, UpdateStrategy, VolumeRequest};
use orch_model::node::{Eligibility, NodeStatus};
use orch_model::volume::AccessMode;
use orch_model::{Job, Nanos, testing};
use orch_state::Command;
use orch_state::commands::{DeleteStep, DeploymentChange};
use proptest::prelude::*;

use crate::arbitrary;

/// A step of a history. `at` selects one of the existing records.
#[derive(Debug, Clone)]
pub(crate) enum Step {
    Node {
        number: u32,
        grows: bool,
    },
    Silence {
        at: usize,
        status: NodeStatus,
        old: bool,
    },
    PurgeNode {
        at: usize,
    },
    EvaluateNode {
        at: usize,
    },
    Eligibility {
        at: usize,
        eligibility: Eligibility,
    },
    Register(Spec),
    Deregister {
        at: usize,
        purge: bool,
    },
    StopAlloc {
        at: usize,
    },
    Report {
        at: usize,
        status: ClientStatus,
        health: Option<bool>,
    },
    Deployment {
        at: usize,
        change: DeploymentChange,
    },
    Scale {
        at: usize,
        count: u32,
    },
    Revert {
        at: usize,
        back: u64,
    },
    /// Reschedule all failed allocations.
    Reschedule,
    /// Run the scheduler for an evaluation, on the state of `age` entries ago.
    Plan {
        at: usize,
        age: usize,
    },
    /// Commit plans. With `keep` they can be delivered again.
    Deliver {
        at: usize,
        count: usize,
        keep: bool,
    },
    /// Propose an earlier command again.
    Repeat {
        at: usize,
    },
    /// Create a host volume: first as pending, then as ready.
    Volume {
        node: u32,
        name: u8,
        single_writer: bool,
    },
    DeleteVolume {
        at: usize,
        step: DeleteStep,
    },
    DeleteClaim {
        at: usize,
    },
    /// Try to garbage collect all records.
    Reap,
    /// A command about the mesh, after an upgrade to its rules.
    Mesh(Box<Command>),
    /// A command with invalid or surprising values.
    Arbitrary(Box<Command>),
}

/// Random features of a job.
#[derive(Debug, Clone)]
pub(crate) struct Spec {
    number: u8,
    other_namespace: bool,
    batch: bool,
    every_node: bool,
    count: i64,
    cpu: i64,
    static_port: bool,
    all_at_once: bool,
    env: u8,
    second_group: bool,
    in_mesh: bool,
    /// Number of a host volume's name, and how the job uses it.
    volume: Option<(u8, VolumeUse)>,
}

/// How a group uses a host volume.
#[derive(Debug, Clone, Copy)]
pub(crate) enum VolumeUse {
    Read,
    Write,
    WriteAlone,
    Sticky,
    PerAlloc,
}

pub(crate) fn volume_name(number: u8) -> String {
    ["data", "data[0]", "srv"][usize::from(number % 3)].to_owned()
}

impl Spec {
    pub(crate) fn job(&self) -> Job {
        let mut job = testing::job(&format!("job-{}", self.number), self.count);
        job.all_at_once = self.all_at_once;
        if self.other_namespace {
            job.namespace = "other".into();
        }
        let kind = match (self.every_node, self.batch) {
            (false, false) => JobType::Service,
            (false, true) => JobType::Batch,
            (true, false) => JobType::System,
            (true, true) => JobType::Sysbatch,
        };
        job.r#type = kind.to_string();
        let group = &mut job.task_groups[0];
        group.tasks[0].resources.as_mut().unwrap().cpu = self.cpu;
        group.tasks[0].env.insert("VERSION".into(), self.env.to_string());
        group.services = vec![Service { name: format!("web-{}", self.env % 2), ..Service::default() }];
        group.services.extend(self.in_mesh.then(|| testing::mesh_service("db")));
        group.update = Some(UpdateStrategy {
            max_parallel: Some(i64::from(self.env)),
            progress_deadline: Some(Nanos::from_secs(600)),
            auto_revert: Some(self.second_group),
            ..UpdateStrategy::default()
        });
        group.reschedule_policy = Some(ReschedulePolicy {
            delay: Some(Nanos::from_secs(5)),
            delay_function: "constant".into(),
            unlimited: Some(true),
            ..ReschedulePolicy::default()
        });
        if self.static_port {
            let port = Port { label: "http".into(), value: 8080, host_network: "default".into(), ..Port::default() };
            group.networks.push(NetworkResource { reserved_ports: vec![port], ..NetworkResource::default() });
        }
        if let Some((name, kind)) = self.volume {
            let name = volume_name(name);
            let access = match kind {
                VolumeUse::Read => AccessMode::SingleNodeReaderOnly,
                VolumeUse::Write | VolumeUse::Sticky => AccessMode::SingleNodeWriter,
                VolumeUse::WriteAlone | VolumeUse::PerAlloc => AccessMode::SingleNodeSingleWriter,
            };
            let request = VolumeRequest {
                name: "v".into(),
                r#type: "host".into(),
                source: name,
                read_only: access.is_read_only(),
                sticky: matches!(kind, VolumeUse::Sticky),
                per_alloc: matches!(kind, VolumeUse::PerAlloc),
                access_mode: access.as_str().into(),
                attachment_mode: "file-system".into(),
                ..VolumeRequest::default()
            };
            group.volumes.insert("v".into(), request);
        }
        if self.second_group {
            let mut second = job.task_groups[0].clone();
            second.name = "other".into();
            job.task_groups.push(second);
        }
        if self.every_node {
            for group in &mut job.task_groups {
                group.count = group.count.min(1);
                group.reschedule_policy = None;
                group.volumes.retain(|_, volume| !volume.sticky && !volume.per_alloc);
            }
        }
        job
    }
}

fn spec() -> impl Strategy<Value = Spec> {
    let flags = prop::array::uniform7(prop::bool::weighted(0.3));
    let kind = prop_oneof![
        Just(VolumeUse::Read),
        Just(VolumeUse::Write),
        Just(VolumeUse::WriteAlone),
        Just(VolumeUse::Sticky),
        Just(VolumeUse::PerAlloc),
    ];
    let volume = prop::option::weighted(0.4, (0..3_u8, kind));
    (0..3_u8, 0..5_i64, 1..8_i64, 0..3_u8, flags, volume).prop_map(|(number, count, cpu, env, flags, volume)| {
        let [other_namespace, batch, every_node, static_port, all_at_once, second_group, in_mesh] = flags;
        let cpu = cpu * 250;
        Spec {
            number,
            other_namespace,
            batch,
            every_node,
            count,
            cpu,
            static_port,
            all_at_once,
            env,
            second_group,
            in_mesh,
            volume,
        }
    })
}

pub(crate) fn client_status() -> impl Strategy<Value = ClientStatus> {
    prop::sample::select(ClientStatus::ALL.to_vec())
}

pub(crate) fn step() -> impl Strategy<Value = Step> {
    let at = any::<usize>;
    let likely_status = prop_oneof![
        4 => Just(ClientStatus::Running),
        2 => Just(ClientStatus::Complete),
        2 => Just(ClientStatus::Failed),
        1 => client_status(),
    ];
    let silent =
        prop_oneof![2 => Just(NodeStatus::Down), 1 => Just(NodeStatus::Disconnected), 1 => Just(NodeStatus::Ready)];
    let eligibility = prop_oneof![Just(Eligibility::Eligible), Just(Eligibility::Ineligible)];
    prop_oneof![
        6 => (0..5_u32, any::<bool>()).prop_map(|(number, grows)| Step::Node { number, grows }),
        3 => (at(), silent, prop::bool::weighted(0.2)).prop_map(|(at, status, old)| Step::Silence { at, status, old }),
        1 => at().prop_map(|at| Step::PurgeNode { at }),
        1 => at().prop_map(|at| Step::EvaluateNode { at }),
        1 => (at(), eligibility).prop_map(|(at, eligibility)| Step::Eligibility { at, eligibility }),
        8 => spec().prop_map(Step::Register),
        2 => (at(), any::<bool>()).prop_map(|(at, purge)| Step::Deregister { at, purge }),
        2 => at().prop_map(|at| Step::StopAlloc { at }),
        10 => (at(), likely_status, prop::option::of(prop::bool::weighted(0.8)))
            .prop_map(|(at, status, health)| Step::Report { at, status, health }),
        3 => (at(), arbitrary::deployment_change()).prop_map(|(at, change)| Step::Deployment { at, change }),
        1 => (at(), 0..5_u32).prop_map(|(at, count)| Step::Scale { at, count }),
        1 => (at(), 1..4_u64).prop_map(|(at, back)| Step::Revert { at, back }),
        1 => Just(Step::Reschedule),
        12 => (at(), 0..6_usize).prop_map(|(at, age)| Step::Plan { at, age }),
        12 => (at(), 1..4_usize, prop::bool::weighted(0.3)).prop_map(|(at, count, keep)| Step::Deliver { at, count, keep }),
        1 => at().prop_map(|at| Step::Repeat { at }),
        1 => Just(Step::Reap),
        6 => (1..4_u32, 0..3_u8, any::<bool>())
            .prop_map(|(node, name, single_writer)| Step::Volume { node, name, single_writer }),
        2 => (at(), arbitrary::delete_step()).prop_map(|(at, step)| Step::DeleteVolume { at, step }),
        1 => at().prop_map(|at| Step::DeleteClaim { at }),
        4 => arbitrary::of_mesh().prop_map(|command| Step::Mesh(Box::new(command))),
        4 => arbitrary::command().prop_map(|command| Step::Arbitrary(Box::new(command))),
    ]
}
