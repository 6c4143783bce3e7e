//! Services that run only on the leader. They start when this server wins leadership, and stop when it loses it.

use std::sync::Arc;
use std::time::Duration;

use orch_node_api::calls::NodeTransport;
use orch_state::OLDEST_SHARED_RULES;
use orch_thread_safe::ThreadSafe;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

pub use self::autoscaling::RunningAutoscaler;
use self::failure_detection::brake::BrakeRequests;
pub use self::server_health::HealthHistory;
pub use self::tasks::TaskRuns;
use crate::config::{AutopilotConfig, Config};
use crate::consensus::{Consensus, Leadership, Store};
use crate::federation::Federation;
use crate::keyring::Keyring;
use crate::sessions::load::LoadReports;
use crate::sessions::reports::SilenceReports;
use crate::transport::channels::Channels;

pub mod deployments;
pub mod failure_detection;
pub mod gc;
pub mod pools;
pub mod scheduling;
pub mod timekeeping;
pub mod volume_moves;

mod attachments;
mod autoscaling;
mod regions;
mod server_health;
mod tasks;
#[cfg(test)]
pub(crate) mod testing;

/// Pause between attempts of a new leader to confirm its leadership.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(500);

const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Dependencies of the leader's services.
#[derive(Debug, Clone, ThreadSafe)]
pub struct LeaderContext {
    pub consensus: Arc<dyn Consensus>,
    pub store: Arc<Store>,
    pub keyring: Arc<Keyring>,
    pub config: Arc<Config>,
    pub silence_reports: Arc<SilenceReports>,
    pub brake: Arc<BrakeRequests>,
    pub task_runs: Arc<TaskRuns>,
    pub processors: Arc<scheduling::Processors>,
    pub server_health: Arc<HealthHistory>,
    pub load: Arc<LoadReports>,
    pub autoscaler: Arc<RunningAutoscaler>,
    pub timekeeping: Arc<timekeeping::Timekeeping>,
}

impl LeaderContext {
    /// The autopilot settings that apply now.
    fn autopilot(&self) -> AutopilotConfig {
        self.store.snapshot().meta().autopilot.map_or(self.config.autopilot, |stored| stored.config)
    }
}

/// Runs the leader's services whenever this server leads, until `shutdown`.
pub async fn run(
    context: LeaderContext,
    nodes: Arc<dyn NodeTransport>,
    channels: Arc<Channels>,
    federation: Arc<Federation>,
    shutdown: CancellationToken,
) {
    let lead = |term, leadership| lead(&context, &nodes, &channels, &federation, term, leadership, &shutdown);
    while_leading(context.consensus.leadership(), &shutdown, lead).await;
}

/// Calls `lead` with the term, again and again for as long as this server leads.
///
/// It waits for a state and not for a change: a server can win the next term without being seen as a follower in between.
pub(crate) async fn while_leading<F: Future<Output = ()>>(
    mut leadership: watch::Receiver<Leadership>,
    shutdown: &CancellationToken,
    lead: impl Fn(u64, watch::Receiver<Leadership>) -> F,
) {
    loop {
        let leading = async { leadership.wait_for(|now| now.is_self).await.map(|now| now.term) };
        let Some(Ok(term)) = shutdown.run_until_cancelled(leading).await else { return };
        lead(term, leadership.clone()).await;
    }
}

/// Leads until the end of `term`, until a backup is restored, or until the clock must step.
async fn lead(
    context: &LeaderContext,
    nodes: &Arc<dyn NodeTransport>,
    channels: &Arc<Channels>,
    federation: &Arc<Federation>,
    term: u64,
    mut leadership: watch::Receiver<Leadership>,
    shutdown: &CancellationToken,
) {
    // Decisions need the complete state, including everything that earlier leaders have committed.
    while let Err(error) = context.consensus.read_barrier().await {
        // Applying a long log can take longer than the timeout of the barrier.
        warn!(raft.term = term, %error, "elected leader, but the state is not up to date yet");
        let lost = leadership.wait_for(|now| !now.is_self || now.term != term);
        tokio::select! {
            () = shutdown.cancelled() => return,
            _ = lost => return,
            () = tokio::time::sleep(CONFIRM_INTERVAL) => {}
        }
    }
    info!(raft.term = term, "leadership acquired");
    let mut restored = context.store.restored();
    let ended = shutdown.child_token();
    let services = TaskTracker::new();
    services.spawn(tasks::repeat(tasks::members(), context.clone(), ended.clone()));
    // That task raises the rules of an upgraded cluster. Until then, no other command is accepted.
    let prepare = async {
        context.store.wait_rules(OLDEST_SHARED_RULES).await;
        while let Err(error) = timekeeping::settle(context, term).await {
            warn!(raft.term = term, %error, "cannot commit a step of the clock: retrying");
            tokio::time::sleep(CONFIRM_INTERVAL).await;
        }
    };
    let is_ready = tokio::select! {
        () = prepare => true,
        () = shutdown.cancelled() => false,
        _ = leadership.wait_for(|now| !now.is_self || now.term != term) => false,
    };
    if !is_ready {
        return ended.cancel();
    }
    let (scheduling, plan_applier) = scheduling::start(context);
    services.spawn(plan_applier.run(ended.clone()));
    services.spawn(scheduling.run(ended.clone()));
    services.spawn(deployments::watch(context.clone(), ended.clone()));
    services.spawn(ended.clone().run_until_cancelled_owned(deployments::analyse(context.clone(), term)));
    services.spawn(autoscaling::run(context.clone(), term, ended.clone()));
    for (pool, policy) in context.config.autoscaler.pools.iter().filter(|_| !context.config.autoscaler.is_off) {
        let scale = pools::scale(context.clone(), term, pool.clone(), policy.clone());
        services.spawn(ended.clone().run_until_cancelled_owned(scale));
    }
    services.spawn(ended.clone().run_until_cancelled_owned(attachments::run(context.clone(), Arc::clone(nodes), term)));
    services.spawn(ended.clone().run_until_cancelled_owned(volume_moves::run(
        context.clone(),
        Arc::clone(nodes),
        term,
    )));
    services.spawn(failure_detection::run(context.clone(), term, ended.clone()));
    services.spawn(ended.clone().run_until_cancelled_owned(regions::run(Arc::clone(federation))));
    for task in
        tasks::all(Arc::clone(nodes), Arc::clone(channels)).into_iter().chain(tasks::configured(&context.config))
    {
        services.spawn(tasks::repeat(task, context.clone(), ended.clone()));
    }
    services.close();
    let lost = leadership.wait_for(|now| !now.is_self || now.term != term);
    // The services keep data that was derived from the replaced state, or from the former time.
    let restart = tokio::select! {
        () = shutdown.cancelled() => None,
        _ = lost => None,
        changed = restored.changed() => changed.ok().map(|()| "a backup was restored"),
        () = timekeeping::watch(context, term) => Some("the clock must step"),
    };
    ended.cancel();
    if tokio::time::timeout(STOP_TIMEOUT, services.wait()).await.is_err() {
        warn!(raft.term = term, "leader services did not stop in time");
    }
    context.task_runs.clear();
    context.autoscaler.forget_pools();
    match restart {
        Some(reason) => info!(raft.term = term, reason, "restarting leader services"),
        None => info!(raft.term = term, "leadership lost"),
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use parking_lot::Mutex;

    use super::*;

    #[tokio::test]
    async fn a_leader_that_wins_the_next_term_at_once_leads_in_it() {
        let in_term = |term| Leadership { term, leader: None, leader_addr: None, is_self: true };
        let leadership = watch::Sender::new(in_term(2));
        let terms = &Mutex::new(Vec::new());
        let lead = |term, mut leadership: watch::Receiver<Leadership>| async move {
            terms.lock().push(term);
            drop(leadership.wait_for(|now| now.term != term).await);
        };
        let shutdown = CancellationToken::new();
        let mut leading = std::pin::pin!(while_leading(leadership.subscribe(), &shutdown, lead));
        assert!(leading.as_mut().now_or_never().is_none());
        leadership.send_replace(in_term(3));
        assert!(leading.now_or_never().is_none());
        assert_eq!(*terms.lock(), [2, 3]);
    }
}
