//! What a seed tries: features, jobs, and the steps of the operator and the world.
//!
//! Each seed uses only a part of the features and of the kinds of steps. With all of them at once, two rare ones would
//! seldom meet, and frequent ones would undo what they have prepared.

use std::collections::BTreeSet;

use orch_model::seed::Seed;

use crate::jobs::JobKind;

/// Number of phases with steps, each followed by a recovery.
pub(crate) const ROUNDS: u32 = 2;

/// Length of a phase with steps.
pub(crate) const ROUND_MS: u64 = 180_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Scenario {
    pub(crate) seed: u64,
    /// In each region, at the start.
    pub(crate) nodes: u64,
    pub(crate) features: BTreeSet<Feature>,
    pub(crate) steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) round: u32,
    /// Time since the start of the round.
    pub(crate) at_ms: u64,
    pub(crate) action: Action,
    /// Decides its details, so that they stay the same when shrinking removes other steps.
    pub(crate) dice: u64,
}

/// A condition that lasts for a whole scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Feature {
    /// Messages are late or lost, and proposals are repeated.
    LossyNetwork,
    /// Tasks fail, and become unhealthy, at random.
    FailingTasks,
    /// Tasks take their whole `kill_timeout` to stop.
    SlowStops,
    /// The leader collects garbage after minutes.
    GarbageCollection,
    /// Groups have `disconnect` blocks.
    Disconnect,
    /// Two namespaces use the same names.
    Tenants,
    Regions,
    /// The leader scales the pool of nodes.
    ScaledPool,
    /// A detach by the storage plugin cuts the node off, and the plugin's job says so.
    FencingPlugin,
    /// Calls to the storage plugin fail, with and without effect.
    FailingPlugin,
    /// Proposals about jobs and nodes may lack an ID, as during an upgrade, so that their commands have to recognise a
    /// repetition.
    OldServers,
    /// Groups have addresses in the mesh, from a range so small that its counter wraps.
    Mesh,
    /// Two sources of each tenant follow folders of one repository. Their jobs have the names of the users' own.
    GitOps,
    /// The revisions of an application rename, move and drop its data. With `GitOps` they are commits, and else submissions.
    AppData,
    /// Each tenant has a notifier, whose receiver sometimes fails.
    Notifiers,
    /// Jobs have routes for a few host names.
    Routes,
    /// Clocks are set, disks fill, and all servers restart at once.
    Endurance,
    /// Users dispatch more batch work than there is room for.
    Backlog,
}

/// With the percentage of seeds that has each.
const FEATURES: [(Feature, u64); 11] = [
    (Feature::LossyNetwork, 50),
    (Feature::FailingTasks, 50),
    (Feature::SlowStops, 50),
    (Feature::GarbageCollection, 70),
    (Feature::Disconnect, 40),
    (Feature::Tenants, 30),
    (Feature::Regions, 15),
    (Feature::ScaledPool, 10),
    (Feature::FencingPlugin, 50),
    (Feature::FailingPlugin, 50),
    (Feature::OldServers, 15),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Fault(Fault),
    User(UserAction),
    Rollout(RolloutAction),
    HostVolume(HostVolumeAction),
    Csi(CsiAction),
    Variable(VariableAction),
    MaintainMesh,
    ChangeIntentions,
    ChangeService,
    Source(SourceAction),
    App(AppAction),
    Notifier(NotifierAction),
    Backlog(BacklogAction),
    SaveBackup,
    RestoreBackup,
    /// Once the round has settled: a dry run, and then the real command.
    Rehearse(Rehearsal),
}

/// A fault of machines, network or servers, or a new machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A client machine crashes and restarts.
    ClientCrash,
    /// A client machine restarts, and cannot reach the servers afterwards.
    RebootWithoutLink,
    /// The tasks of an allocation fail.
    TaskFailure,
    /// The regions cannot reach each other for a while.
    RegionsCut,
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
    /// The clocks of all servers jump forward, or are corrected.
    ClockStep,
    /// The disk of a node is full for a while.
    FullDisk,
    /// All servers restart, and have no quorum for a while.
    Blackout,
}

/// An API request of a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UserAction {
    RegisterJob(JobKind),
    /// Registers a stopped job as it was.
    StartJob,
    StopJob,
    PurgeJob,
    EvaluateJob,
    RetryJob,
    StopAlloc,
    EvaluateNode,
    SetEligibility,
    DrainNode,
    DispatchJob,
    ConfigureScheduler,
    CollectGarbage,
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HostVolumeAction {
    Create,
    Delete,
    RestoreFromTrash,
    Move,
    CancelMove,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CsiAction {
    Create,
    Deregister,
    Delete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VariableAction {
    Put,
    Delete,
    Lock,
    Renew,
    Unlock,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SourceAction {
    /// A commit that adds, changes, moves or removes a job, or that has a mistake.
    Push,
    Apply,
    Sync,
    Pause,
    Resume,
    Delete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AppAction {
    Edit,
    Submit,
    /// Two commands submit different files at once.
    Race,
    Stop,
    Remove,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NotifierAction {
    Add,
    Mute,
    Delete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BacklogAction {
    Dispatch,
    Weigh,
    Hold,
    Resume,
    Cancel,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rehearsal {
    Restore,
    Drain,
}

/// Actions with their weights.
type Menu = [(Action, u64)];

const FAULTS: &Menu = &[
    (Action::Fault(Fault::ClientCrash), 2),
    (Action::Fault(Fault::RebootWithoutLink), 2),
    (Action::Fault(Fault::TaskFailure), 3),
    (Action::Fault(Fault::RegionsCut), 2),
    (Action::Fault(Fault::ClientLoss), 1),
    (Action::Fault(Fault::ClientJoin), 1),
    (Action::Fault(Fault::Partition), 3),
    (Action::Fault(Fault::FullPartition), 1),
    (Action::Fault(Fault::LeaderChange), 2),
    (Action::Fault(Fault::ServerDown), 1),
    (Action::Fault(Fault::NoQuorum), 1),
    (Action::Fault(Fault::MissedChanges), 1),
    (Action::Fault(Fault::ServerPause), 1),
    (Action::Fault(Fault::SlowDetector), 1),
    (Action::Fault(Fault::Overload), 1),
];

const REQUESTS: &Menu = &[
    (Action::User(UserAction::StartJob), 3),
    (Action::User(UserAction::StopJob), 3),
    (Action::User(UserAction::PurgeJob), 1),
    (Action::User(UserAction::EvaluateJob), 1),
    (Action::User(UserAction::RetryJob), 1),
    (Action::User(UserAction::StopAlloc), 3),
    (Action::User(UserAction::EvaluateNode), 1),
    (Action::User(UserAction::SetEligibility), 4),
    (Action::User(UserAction::DrainNode), 2),
    (Action::User(UserAction::ConfigureScheduler), 2),
    (Action::User(UserAction::CollectGarbage), 3),
    (Action::Rollout(RolloutAction::PauseDeployment), 1),
    (Action::Rollout(RolloutAction::ResumeDeployment), 2),
    (Action::Rollout(RolloutAction::PromoteDeployment), 2),
    (Action::Rollout(RolloutAction::FailDeployment), 1),
    (Action::Rollout(RolloutAction::SetAllocHealth), 1),
    (Action::Rollout(RolloutAction::RevertJob), 2),
    (Action::Rollout(RolloutAction::SetJobStability), 1),
    (Action::Rollout(RolloutAction::ScaleJob), 2),
    (Action::Rollout(RolloutAction::RescheduleAllocs), 1),
];

const HOST_VOLUMES: &Menu = &[
    (Action::HostVolume(HostVolumeAction::Delete), 2),
    (Action::HostVolume(HostVolumeAction::RestoreFromTrash), 2),
    (Action::HostVolume(HostVolumeAction::Move), 6),
    (Action::HostVolume(HostVolumeAction::CancelMove), 2),
];

const CSI_VOLUMES: &Menu = &[(Action::Csi(CsiAction::Deregister), 2), (Action::Csi(CsiAction::Delete), 2)];

const VARIABLES: &Menu = &[
    (Action::Variable(VariableAction::Put), 3),
    (Action::Variable(VariableAction::Delete), 1),
    (Action::Variable(VariableAction::Lock), 5),
    (Action::Variable(VariableAction::Renew), 3),
    (Action::Variable(VariableAction::Unlock), 1),
];

const SOURCES: &Menu = &[
    (Action::Source(SourceAction::Push), 24),
    (Action::Source(SourceAction::Apply), 12),
    (Action::Source(SourceAction::Sync), 5),
    (Action::Source(SourceAction::Pause), 1),
    (Action::Source(SourceAction::Resume), 6),
    (Action::Source(SourceAction::Delete), 1),
    (Action::User(UserAction::StopJob), 3),
];

const APPS: &Menu = &[
    (Action::App(AppAction::Edit), 24),
    (Action::App(AppAction::Submit), 24),
    (Action::App(AppAction::Race), 6),
    (Action::App(AppAction::Stop), 2),
    (Action::App(AppAction::Remove), 2),
];

const NOTIFIERS: &Menu = &[
    (Action::Notifier(NotifierAction::Add), 4),
    (Action::Notifier(NotifierAction::Mute), 1),
    (Action::Notifier(NotifierAction::Delete), 1),
];

const BACKLOG: &Menu = &[
    (Action::Backlog(BacklogAction::Dispatch), 16),
    (Action::Backlog(BacklogAction::Weigh), 1),
    (Action::Backlog(BacklogAction::Hold), 1),
    (Action::Backlog(BacklogAction::Resume), 3),
    (Action::Backlog(BacklogAction::Cancel), 1),
];

impl Scenario {
    pub(crate) fn of(number: u64) -> Self {
        let seed = &mut Seed::of(uuid::Uuid::nil(), number);
        let chosen = FEATURES.into_iter().filter(|(_, percent)| seed.below(100) < *percent);
        // By number: one more draw would change the course of every seed, and the manual cites some.
        let mesh = (number % 100 >= 80).then_some(Feature::Mesh);
        let gitops = (number % 100 >= 90 || (30..35).contains(&(number % 100))).then_some(Feature::GitOps);
        let notifiers = (70..80).contains(&(number % 100)).then_some(Feature::Notifiers);
        let routes = (60..70).contains(&(number % 100)).then_some([Feature::Routes, Feature::Tenants]);
        let backlog = (35..45).contains(&(number % 100)).then_some([Feature::Backlog, Feature::Tenants]);
        let features: BTreeSet<_> = chosen
            .map(|(feature, _)| feature)
            .chain(mesh)
            .chain(gitops)
            .chain((25..35).contains(&(number % 100)).then_some(Feature::AppData))
            .chain(notifiers)
            .chain((45..60).contains(&(number % 100)).then_some(Feature::Endurance))
            .chain(routes.into_iter().chain(backlog).flatten())
            .collect();
        let menu = random_menu(&features, seed);
        let longest_pause = draw(&[(3000, 1), (6000, 1), (15_000, 1)], seed);
        let mut steps = Vec::new();
        for round in 0..ROUNDS {
            let mut at_ms = 3000;
            while at_ms < ROUND_MS {
                steps.push(Step { round, at_ms, action: draw(&menu, seed), dice: seed.next_u64() });
                // Some commands come at once after another.
                let limit = if seed.below(4) == 0 { 200 } else { longest_pause };
                at_ms += 1 + seed.below(limit);
            }
            let rehearsal = if seed.below(2) == 0 { Rehearsal::Restore } else { Rehearsal::Drain };
            steps.push(Step { round, at_ms: ROUND_MS, action: Action::Rehearse(rehearsal), dice: seed.next_u64() });
        }
        Self { seed: number, nodes: 2 + seed.below(4), features, steps }
    }
}

fn random_menu(features: &BTreeSet<Feature>, seed: &mut Seed) -> Vec<(Action, u64)> {
    let count = 1 + seed.below(5);
    let kinds: Vec<_> = (0..count).map(|_| draw(&JobKind::WEIGHTS, seed)).collect();
    let mut menu: Vec<_> =
        kinds.iter().map(|kind| (Action::User(UserAction::RegisterJob(*kind)), 12 / count)).collect();
    let mut optional = [FAULTS, REQUESTS].concat();
    if kinds.contains(&JobKind::HostVolume) {
        menu.push((Action::HostVolume(HostVolumeAction::Create), 4));
        optional.extend(HOST_VOLUMES);
    }
    if kinds.contains(&JobKind::CsiVolume) {
        menu.push((Action::Csi(CsiAction::Create), 4));
        optional.extend(CSI_VOLUMES);
    }
    if kinds.contains(&JobKind::Parameterized) {
        menu.push((Action::User(UserAction::DispatchJob), 3));
    }
    if seed.below(4) == 0 {
        menu.extend(VARIABLES);
    }
    let has_mesh = features.contains(&Feature::Mesh);
    if has_mesh {
        menu.extend([(Action::MaintainMesh, 1), (Action::ChangeIntentions, 4), (Action::ChangeService, 4)]);
    }
    if features.contains(&Feature::AppData) {
        menu.extend(APPS);
    } else if features.contains(&Feature::GitOps) {
        menu.extend(SOURCES);
    }
    if features.contains(&Feature::Endurance) {
        menu.extend(
            [(Fault::ClockStep, 3), (Fault::FullDisk, 2), (Fault::Blackout, 1)]
                .map(|(it, weight)| (Action::Fault(it), weight)),
        );
    }
    if features.contains(&Feature::Notifiers) {
        menu.extend(NOTIFIERS);
    }
    if features.contains(&Feature::Backlog) {
        menu.extend(BACKLOG);
    }
    if seed.below(5) < 2 || has_mesh {
        menu.extend([(Action::SaveBackup, 3), (Action::RestoreBackup, 1)]);
    }
    let percent = 20 + seed.below(60);
    menu.extend(optional.into_iter().filter(|_| seed.below(100) < percent));
    menu
}

fn draw<T: Copy>(weighted: &[(T, u64)], seed: &mut Seed) -> T {
    let mut lot = seed.below(weighted.iter().map(|(_, weight)| weight).sum());
    for (item, weight) in weighted {
        if lot < *weight {
            return *item;
        }
        lot -= weight;
    }
    unreachable!("the lot is below the sum of the weights")
}
