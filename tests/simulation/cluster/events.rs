//! Events of the simulation.

use super::*;

#[derive(Debug)]
pub(super) enum Event {
    /// A proposal reaches the log.
    Commit {
        id: Option<ProposalId>,
        command: Command,
        proposer: Proposer,
    },
    /// The queued plans are committed as one log entry.
    CommitPlans,
    /// A worker receives the result of its plan and the number of placements in it, or `None` if the proposal failed.
    PlanDone {
        term: u64,
        token: u64,
        result: Option<(PlanResult, usize)>,
    },
    /// A worker of the leader runs the scheduler.
    RunWorker {
        term: u64,
        token: u64,
    },
    /// The leader processes state changes and starts workers.
    ProcessChanges,
    LeaderTick,
    ControllerTick,
    /// The timer of the deployment watcher expires.
    WatcherTimer {
        at: u64,
    },
    /// The deployment watcher learns whether an action that it requested succeeded.
    WatcherActionDone {
        term: u64,
        id: DeploymentId,
        done: bool,
    },
    /// Users end what does not end by itself, so that the cluster can settle.
    Finish,
    RetryConflicts,
    /// A server sends the leader a report of silent clients.
    SendSessionReport(usize),
    /// The leader receives such a report.
    SessionReport {
        server: usize,
        silent: Vec<SilentSession>,
    },
    CollectGarbage,
    ClientTick(usize),
    /// A client receives its allocations.
    SyncClient(usize),
    TasksStart {
        client: usize,
        alloc: AllocId,
        run: u64,
    },
    /// The tasks of an allocation end, because they finish, crash or are stopped.
    TasksExit {
        client: usize,
        alloc: AllocId,
        run: u64,
        status: ClientStatus,
    },
    /// A client has determined the health of an allocation for a deployment.
    HealthDetermined {
        client: usize,
        alloc: AllocId,
        run: u64,
        deployment: DeploymentId,
        is_healthy: bool,
    },
    /// A client learns that its updates are committed.
    UpdatesAcked {
        client: usize,
        updates: Vec<AllocUpdate>,
    },
    /// A client's request for a session ends; without an epoch, it failed.
    SessionOpened {
        client: usize,
        server: usize,
        epoch: Option<u64>,
    },
    InjectFault,
    UserAction,
    Repair(Damage),
}

/// Temporary damage, repaired by a later event.
#[derive(Debug, Clone, Copy)]
pub(super) enum Damage {
    ClientDown(usize),
    Partition(usize),
    ServerDown(usize),
}

/// Sender of a proposal, which receives the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proposer {
    User,
    Worker {
        term: u64,
        token: u64,
    },
    FailureDetector {
        term: u64,
    },
    DeploymentWatcher {
        term: u64,
        id: DeploymentId,
    },
    /// Other parts of the leader, which repeat the proposal until it is committed.
    Leader {
        term: u64,
    },
    /// A client with updates of allocations.
    Client {
        client: usize,
    },
    /// A server that registers the node of a new session.
    Session {
        client: usize,
        server: usize,
    },
    /// None: the entry repeats another, as after a retry.
    Duplicate,
}
