//! Random jobs.

use orch_model::csi::CsiAccess;
use orch_model::job::{
    DisconnectStrategy, JobType, NetworkResource, ParameterizedJobConfig, PeriodicConfig, Port, ReschedulePolicy,
    Service, TaskGroup, UpdateStrategy, VolumeRequest,
};
use orch_model::seed::Seed;
use orch_model::volume::AccessMode;
use orch_model::{Job, Nanos, testing};

use crate::steered_jobs::{add_migration, add_policies, add_steps};

/// Environment variable of a task that holds its [`TaskBehaviour`].
const BEHAVIOUR: &str = "BEHAVIOUR";

/// The names of host volumes, and the IDs of CSI volumes.
pub(crate) const VOLUMES: [&str; 2] = ["data", "logs"];

pub(crate) const KILL_TIMEOUT: Nanos = Nanos::from_secs(12);

/// A job's ID is the name of its kind. Later kinds have a higher priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JobKind {
    StaticPort,
    Batch,
    StickyDisk,
    TwoGroups,
    HostVolume,
    Steps,
    MigratingDisk,
    Migration,
    CsiVolume,
    Autoscaled,
    Service,
    System,
    Sysbatch,
    Parameterized,
    Periodic,
}

impl JobKind {
    pub(crate) const WEIGHTS: [(Self, u64); 15] = [
        (Self::StaticPort, 1),
        (Self::Batch, 2),
        (Self::StickyDisk, 2),
        (Self::TwoGroups, 1),
        (Self::HostVolume, 4),
        (Self::Steps, 1),
        (Self::MigratingDisk, 2),
        (Self::Migration, 1),
        (Self::CsiVolume, 3),
        (Self::Autoscaled, 2),
        (Self::Service, 2),
        (Self::System, 1),
        (Self::Sysbatch, 1),
        (Self::Parameterized, 1),
        (Self::Periodic, 1),
    ];

    const fn job_type(self) -> JobType {
        match self {
            Self::System => JobType::System,
            Self::Sysbatch => JobType::Sysbatch,
            Self::Batch | Self::Steps | Self::Parameterized | Self::Periodic => JobType::Batch,
            _ => JobType::Service,
        }
    }
}

/// Behaviour of the tasks of a job version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskBehaviour {
    /// Healthy soon after the start.
    Healthy,
    /// Fails soon after the start.
    Crashes,
    /// Runs, but never becomes healthy.
    NeverHealthy,
}

impl TaskBehaviour {
    fn random(seed: &mut Seed) -> Self {
        match seed.below(12) {
            0 => Self::Crashes,
            1 => Self::NeverHealthy,
            _ => Self::Healthy,
        }
    }

    const fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Crashes => "crashes",
            Self::NeverHealthy => "never healthy",
        }
    }

    pub(crate) fn of(job: &Job) -> Self {
        let value = job.task_groups[0].tasks[0].env.get(BEHAVIOUR);
        let unusual = [Self::Crashes, Self::NeverHealthy];
        unusual
            .into_iter()
            .find(|behaviour| value.is_some_and(|value| value == behaviour.as_str()))
            .unwrap_or(Self::Healthy)
    }
}

fn random_update_strategy(seed: &mut Seed) -> UpdateStrategy {
    let mut secs = |least: u64, most: u64| {
        let secs = least + seed.below(most - least + 1);
        Some(Nanos::from_secs(i64::try_from(secs).unwrap()))
    };
    let min_healthy_time = secs(2, 5);
    let healthy_deadline = secs(10, 20);
    UpdateStrategy {
        min_healthy_time,
        healthy_deadline,
        // Zero means that the deployment has no deadline.
        progress_deadline: if secs(1, 8) == Some(Nanos::from_secs(1)) { Some(Nanos::ZERO) } else { secs(30, 90) },
        health_check: "task_states".into(),
        max_parallel: Some(i64::try_from(1 + seed.below(3)).unwrap()),
        auto_revert: Some(seed.below(2) == 0),
        auto_promote: Some(seed.below(2) == 0),
        canary: Some(i64::try_from(seed.below(6).saturating_sub(3)).unwrap()),
        ..UpdateStrategy::default()
    }
}

/// A random version of a job.
pub(crate) fn random_job(kind: JobKind, seed: &mut Seed) -> Job {
    let mut job = plain_job(kind, seed);
    match kind {
        JobKind::Batch | JobKind::Sysbatch => {}
        JobKind::Service | JobKind::System => {
            job.task_groups[0].services.push(Service { name: job.id.to_string(), ..Service::default() });
        }
        JobKind::StaticPort => {
            let port = Port { label: "http".into(), value: 8080, host_network: "default".into(), ..Port::default() };
            let network = NetworkResource { reserved_ports: vec![port], ..NetworkResource::default() };
            job.task_groups[0].networks.push(network);
        }
        JobKind::TwoGroups => {
            let count = i64::try_from(seed.below(4)).unwrap();
            let further = TaskGroup { name: "side".into(), count, ..job.task_groups[0].clone() };
            job.task_groups.push(further);
        }
        JobKind::StickyDisk => keeper_of_data(&mut job).ephemeral_disk.get_or_insert_default().sticky = true,
        JobKind::MigratingDisk => keeper_of_data(&mut job).ephemeral_disk.get_or_insert_default().migrate = true,
        JobKind::HostVolume => add_volume(&mut job, seed, |source, is_first| VolumeRequest {
            r#type: "host".into(),
            source: source.into(),
            access_mode: AccessMode::SingleNodeSingleWriter.as_str().into(),
            sticky: is_first,
            ..VolumeRequest::default()
        }),
        JobKind::CsiVolume => {
            add_volume(&mut job, seed, |source, _| testing::csi_request(source, CsiAccess::SingleNodeWriter));
        }
        JobKind::Steps => add_steps(&mut job, seed),
        JobKind::Migration => add_migration(&mut job),
        JobKind::Autoscaled => {
            if seed.below(3) == 0 {
                add_migration(&mut job);
            }
            add_policies(&mut job, seed);
        }
        JobKind::Parameterized => {
            job.task_groups[0].count %= 3;
            job.parameterized_job = Some(ParameterizedJobConfig::default());
        }
        JobKind::Periodic => {
            job.task_groups[0].count %= 3;
            job.periodic = Some(PeriodicConfig {
                enabled: true,
                specs: vec!["*/20 * * * * * *".into()],
                spec_type: "cron".into(),
                prohibit_overlap: seed.below(2) == 0,
                ..PeriodicConfig::default()
            });
        }
    }
    job
}

fn plain_job(kind: JobKind, seed: &mut Seed) -> Job {
    let count = i64::try_from(seed.below(9)).unwrap();
    let mut job = testing::job(&format!("{kind:?}"), count);
    let job_type = kind.job_type();
    job.r#type = job_type.as_str().into();
    job.all_at_once = seed.below(8) == 0;
    job.priority = 10 + 6 * kind as i64;
    let group = &mut job.task_groups[0];
    group.tasks[0].kill_timeout = KILL_TIMEOUT;
    let resources = group.tasks[0].resources.as_mut().unwrap();
    resources.cpu = 300 * (1 + i64::try_from(seed.below(5)).unwrap());
    resources.memory_mb = 200 * (1 + i64::try_from(seed.below(4)).unwrap());
    // A new value replaces the running allocations; a new count alone does not.
    group.tasks[0].env.insert("VERSION".into(), seed.below(3).to_string());
    if matches!(job_type, JobType::Service | JobType::System) {
        group.tasks[0].env.insert(BEHAVIOUR.into(), TaskBehaviour::random(seed).as_str().into());
        // Without a strategy, all allocations are replaced at once and no deployment is created.
        group.update = (seed.below(6) > 0).then(|| random_update_strategy(seed));
    }
    let runs_on_every_node = matches!(job_type, JobType::System | JobType::Sysbatch);
    group.reschedule_policy = (!runs_on_every_node).then(|| ReschedulePolicy {
        delay: Some(Nanos::from_secs(5 + i64::try_from(seed.below(3) * 10).unwrap())),
        delay_function: "exponential".into(),
        max_delay: Some(Nanos::from_secs(60)),
        unlimited: Some(true),
        ..ReschedulePolicy::default()
    });
    job
}

/// The job's group, with few instances and without canaries, which never get the data.
fn keeper_of_data(job: &mut Job) -> &mut TaskGroup {
    let group = &mut job.task_groups[0];
    group.count = 1 + group.count / 6;
    group.update.iter_mut().for_each(|update| update.canary = Some(0));
    group
}

/// Makes the job one of two that compete for a volume. `request` gets a source, and whether the job is the first.
fn add_volume(job: &mut Job, seed: &mut Seed, request: fn(&str, bool) -> VolumeRequest) {
    let is_first = seed.below(3) > 0;
    if !is_first {
        job.id = format!("Other{}", job.id).as_str().into();
    }
    let sources = if seed.below(4) == 0 { &VOLUMES[..] } else { &VOLUMES[..1] };
    let requests = sources.iter().map(|source| ((*source).to_owned(), request(source, is_first)));
    keeper_of_data(job).volumes.extend(requests);
}

/// Gives the groups of a service or batch job one of the forms of a `disconnect` block, or none.
pub(crate) fn add_disconnect(job: &mut Job, seed: &mut Seed) {
    let time = Nanos::from_secs(10 + i64::try_from(seed.below(60)).unwrap());
    let disconnect = match seed.below(4) {
        _ if matches!(job.kind(), Some(JobType::System | JobType::Sysbatch)) => return,
        0 => return,
        1 => DisconnectStrategy { stop_on_client_after: Some(time), ..DisconnectStrategy::default() },
        form => DisconnectStrategy { lost_after: time, replace: Some(form == 2), ..DisconnectStrategy::default() },
    };
    job.task_groups.iter_mut().for_each(|group| group.disconnect = Some(disconnect.clone()));
}

/// The settings of a job that most often explain a failure.
pub(crate) fn describe(job: &Job) -> String {
    let group = &job.task_groups[0];
    let mut facts = vec![format!("count {}", group.count), TaskBehaviour::of(job).as_str().to_owned()];
    facts.extend(group.tasks[0].resources.iter().map(|resources| format!("{} MHz", resources.cpu)));
    facts.extend(group.update.iter().map(|update| format!("{} canaries", update.canary.unwrap_or(0))));
    facts.extend(group.volumes.keys().map(|name| format!("volume {name}")));
    facts.extend(job.all_at_once.then(|| "all_at_once".to_owned()));
    facts.extend(group.disconnect.iter().map(|disconnect| match disconnect.stop_on_client_after {
        Some(limit) => format!("stop_on_client_after {limit}"),
        None => format!("lost_after {}, replace {}", disconnect.lost_after, disconnect.replace != Some(false)),
    }));
    format!("{} ({})", job.key(), facts.join(", "))
}
