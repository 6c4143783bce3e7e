//! Random faults, user actions and jobs.

use orch_model::job::{
    JobType, NetworkResource, ParameterizedJobConfig, PeriodicConfig, Port, ReschedulePolicy, UpdateStrategy,
};
use orch_model::seed::Seed;
use orch_model::{Job, Nanos, testing};

/// Number of different job IDs.
const JOBS: u64 = 10;

/// The ID of the parameterized job.
pub(crate) const TEMPLATE: &str = "job-8";

/// Environment variable of a task that holds its [`TaskBehaviour`].
const BEHAVIOUR: &str = "BEHAVIOUR";

/// The jobs that users submit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Workload {
    /// Jobs of all types.
    Plain,
    /// Jobs with policies and dependencies, in a pool that is scaled.
    Steered,
}

/// A fault of machines, network or servers, or a new machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A client machine crashes and restarts.
    ClientCrash,
    /// A client machine is lost for good.
    ClientLoss,
    /// A client machine joins.
    ClientJoin,
    /// A client cannot reach the servers for a while.
    Partition,
    /// No client can reach the servers for a while.
    FullPartition,
    LeaderChange,
    /// A server is down for a while.
    ServerDown,
    /// The servers have no quorum for a while: proposals are not committed, or their results are lost.
    NoQuorum,
    /// The leader falls behind the stream of state changes and rebuilds its queues from the state.
    MissedChanges,
    /// The process of a server is suspended for a while, as by live migration of its machine.
    ServerPause,
    /// The leader's failure detector gets no CPU time for a while.
    SlowDetector,
    /// The servers are overloaded: everything but heartbeats takes seconds.
    Overload,
}

impl Fault {
    pub(crate) fn random(seed: &mut Seed) -> Self {
        match seed.below(28) {
            0..4 => Self::ClientCrash,
            4 => Self::ClientLoss,
            5..7 => Self::ClientJoin,
            7..12 => Self::Partition,
            12 => Self::FullPartition,
            13..17 => Self::LeaderChange,
            17..19 => Self::ServerDown,
            19..21 => Self::NoQuorum,
            21 => Self::MissedChanges,
            22..24 => Self::ServerPause,
            24..26 => Self::SlowDetector,
            _ => Self::Overload,
        }
    }
}

/// An API request of a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UserAction {
    RegisterJob,
    StopJob,
    PurgeJob,
    EvaluateJob,
    StopAlloc,
    EvaluateNode,
    SetEligibility,
    DrainNode,
    DispatchJob,
    ConfigureScheduler,
    Rollout(RolloutAction),
}

/// An API request about deployments, job versions or counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RolloutAction {
    PauseDeployment,
    ResumeDeployment,
    PromoteDeployment,
    FailDeployment,
    SetAllocHealth,
    RevertJob,
    SetJobStability,
    ScaleJob,
    RescheduleAllocs,
}

impl UserAction {
    pub(crate) fn random(seed: &mut Seed) -> Self {
        match seed.below(42) {
            0..12 => Self::RegisterJob,
            12..14 => Self::StopJob,
            14 => Self::PurgeJob,
            15..17 => Self::EvaluateJob,
            17..20 => Self::StopAlloc,
            20 => Self::EvaluateNode,
            21..23 => Self::SetEligibility,
            23 => Self::ConfigureScheduler,
            24..27 => Self::DrainNode,
            27..30 => Self::DispatchJob,
            _ => Self::Rollout(RolloutAction::random(seed)),
        }
    }
}

impl RolloutAction {
    fn random(seed: &mut Seed) -> Self {
        match seed.below(18) {
            16.. => Self::PromoteDeployment,
            0..2 => Self::PauseDeployment,
            2..5 => Self::ResumeDeployment,
            5 => Self::FailDeployment,
            6..8 => Self::SetAllocHealth,
            8..10 => Self::RevertJob,
            10 => Self::SetJobStability,
            11..14 => Self::ScaleJob,
            _ => Self::RescheduleAllocs,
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
    let (min_healthy_time, healthy_deadline) = (secs(2, 5), secs(10, 20));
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

/// A random version of one of the jobs.
pub(crate) fn random_job(seed: &mut Seed) -> Job {
    numbered_job(seed.below(JOBS), seed)
}

/// A random version of one job. Its number decides its type.
pub(crate) fn numbered_job(number: u64, seed: &mut Seed) -> Job {
    let count = i64::try_from(seed.below(9)).unwrap();
    let mut job = testing::job(&format!("job-{number}"), count);
    let kind = match number {
        6 => JobType::System,
        7 => JobType::Sysbatch,
        1 | 4 | 8 | 9 => JobType::Batch,
        _ => JobType::Service,
    };
    job.r#type = kind.as_str().into();
    job.parameterized_job = (number == 8).then(ParameterizedJobConfig::default);
    job.periodic = (number == 9).then(|| PeriodicConfig {
        enabled: true,
        specs: vec!["*/20 * * * * * *".into()],
        spec_type: "cron".into(),
        prohibit_overlap: seed.below(2) == 0,
        ..PeriodicConfig::default()
    });
    job.all_at_once = seed.below(8) == 0;
    job.priority = 40 + 6 * i64::try_from(number).unwrap();
    let group = &mut job.task_groups[0];
    let resources = group.tasks[0].resources.as_mut().unwrap();
    resources.cpu = 300 * (1 + i64::try_from(seed.below(5)).unwrap());
    resources.memory_mb = 200 * (1 + i64::try_from(seed.below(4)).unwrap());
    // A new value replaces the running allocations; a new count alone does not.
    group.tasks[0].env.insert("VERSION".into(), seed.below(3).to_string());
    if matches!(kind, JobType::Service | JobType::System) {
        group.tasks[0].env.insert(BEHAVIOUR.into(), TaskBehaviour::random(seed).as_str().into());
        // Without a strategy, all allocations are replaced at once and no deployment is created.
        group.update = (number == 0 || seed.below(6) > 0).then(|| random_update_strategy(seed));
    }
    let runs_on_every_node = matches!(kind, JobType::System | JobType::Sysbatch);
    group.reschedule_policy = (!runs_on_every_node).then(|| ReschedulePolicy {
        delay: Some(Nanos::from_secs(5 + i64::try_from(seed.below(3) * 10).unwrap())),
        delay_function: "exponential".into(),
        max_delay: Some(Nanos::from_secs(60)),
        unlimited: Some(true),
        ..ReschedulePolicy::default()
    });
    if number == 0 {
        let port = Port { label: "http".into(), value: 8080, host_network: "default".into(), ..Port::default() };
        group.networks.push(NetworkResource { reserved_ports: vec![port], ..NetworkResource::default() });
    }
    if number == 3 {
        group.ephemeral_disk.get_or_insert_default().migrate = true;
    }
    if number == 2 {
        let mut second = job.task_groups[0].clone();
        second.name = "side".into();
        second.count = i64::try_from(seed.below(4)).unwrap();
        job.task_groups.push(second);
    }
    job
}
