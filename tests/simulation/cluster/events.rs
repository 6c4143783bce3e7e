//! Events of the simulation.

use super::*;

#[derive(Debug, Clone)]
pub(super) enum Event {
    /// A proposal reaches the log.
    Commit {
        id: Option<ProposalId>,
        command: Command,
        proposer: Proposer,
    },
    /// A proposer learns the outcome; `None` after a timeout, when the command may or may not be committed.
    Answer {
        command: Command,
        proposer: Proposer,
        outcome: Option<(StateIndex, Reply)>,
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
    /// Users end what does not end by itself, so that the cluster can settle.
    Finish,
    SweepDeployments,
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
    /// Ignored unless the allocation is still in this turn.
    Task {
        client: usize,
        alloc: AllocId,
        turn: u64,
        change: TaskChange,
    },
    Repair(Damage),
}

impl Event {
    /// The time until its next occurrence, if it recurs for the whole run.
    pub(super) const fn interval_ms(&self) -> Option<u64> {
        match self {
            Self::LeaderTick => Some(500),
            Self::ControllerTick | Self::SendSessionReport(_) | Self::ClientTick(_) => Some(1000),
            Self::CollectGarbage => Some(20_000),
            Self::SweepDeployments => Some(60_000),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum TaskChange {
    Start,
    /// The tasks finish, crash or are stopped.
    Exit(ClientStatus),
    /// The checks of its services begin to fail, or pass again.
    Checks {
        are_passing: bool,
    },
    Health {
        deployment: DeploymentId,
        is_healthy: bool,
    },
}

/// Temporary damage, repaired by a later event.
#[derive(Debug, Clone, Copy)]
pub(super) enum Damage {
    ClientDown(usize),
    Partition(usize),
    ServerDown(usize),
    FullDisk(usize),
}

/// Sender of a proposal, which receives the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Proposer {
    User,
    /// A controller or another region, which does not wait for the outcome.
    Controller,
    Worker {
        term: u64,
        token: u64,
    },
    /// A pass of the queue.
    Queue {
        term: u64,
    },
    /// A loop of the leader, which goes on when it has the outcome.
    Task {
        term: u64,
        task: LeaderTask,
    },
    DeploymentWatcher {
        term: u64,
        id: DeploymentId,
    },
    /// Other parts of the leader, which repeat the proposal until it is committed.
    Leader {
        term: u64,
    },
    /// A client with updates of allocations, or a new description.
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
