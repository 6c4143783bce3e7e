//! Follows openraft's metrics: who leads, whether a quorum still responds, and whether the core is alive.

use std::time::{Duration, Instant};

use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::{Instant as _, RaftMetrics, ServerState};
use orch_model::RaftId;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::Leadership;
use super::node::RaftNode;
use super::types::TypeConfig;

/// How often a leader checks that a quorum still responds.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A follower considers its leader lost after this many quorum timeouts without contact.
const LEADER_TIMEOUTS: u32 = 3;

/// Age of the last contact if there was none: the longest that the API can express.
const NEVER: Duration = Duration::from_nanos(i64::MAX.unsigned_abs());

/// Contact between this server and the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderContact {
    /// Whether this server leads, or has recently heard from the leader.
    pub known: bool,
    /// Time since the last contact.
    pub last: Duration,
}

type Metrics = RaftMetrics<TypeConfig>;

impl RaftNode {
    /// Updates [`Leadership`] until `shutdown`. If openraft's core ends before, the process must end as well: the core
    /// cannot be restarted.
    pub async fn run(&self, shutdown: CancellationToken) {
        tokio::join!(shutdown.run_until_cancelled(self.pace_elections()), self.follow_metrics(&shutdown));
    }

    async fn follow_metrics(&self, shutdown: &CancellationToken) {
        let mut metrics = self.raft.metrics();
        let mut server_metrics = self.raft.server_metrics();
        let mut role = None;
        loop {
            let now = metrics.borrow_watched().clone();
            if let Err(reason) = &now.running_state {
                if !shutdown.is_cancelled() {
                    error!(error = %reason, "raft core failed: stopping this server");
                    self.failed.cancel();
                }
                return;
            }
            self.observe(&now);
            if role != Some((now.state, now.current_term)) {
                role = Some((now.state, now.current_term));
                match now.state {
                    ServerState::Candidate => crate::metrics::election_started(),
                    ServerState::Leader => crate::metrics::election_won(),
                    ServerState::Follower | ServerState::Learner | ServerState::Shutdown => {}
                }
            }
            let is_alone = is_only_member(&now);
            // `metrics` changes three times for each write. A leader with a quorum only needs to know of a change of its role or
            // of the members, which openraft publishes in `server_metrics` a moment before `metrics`.
            let is_steady = self.leadership.borrow().is_self && agree(&server_metrics.borrow_and_update(), &now);
            let changed = async {
                if is_steady && server_metrics.changed().await.is_ok() { Ok(()) } else { metrics.changed().await }
            };
            tokio::select! {
                () = shutdown.cancelled() => return,
                changed = changed => if changed.is_err() {
                    self.failed.cancel();
                    return;
                },
                // Metrics do not change when followers stop responding.
                () = tokio::time::sleep(QUORUM_CHECK_INTERVAL), if now.state == ServerState::Leader && !is_alone => {}
            }
        }
    }

    fn observe(&self, metrics: &Metrics) {
        let membership = metrics.membership_config.membership();
        self.addresses.follow(membership.nodes().map(|(id, member)| (*id, member.rpc_addr.as_str())));
        // Ticks drive elections and heartbeats. A leader without other members needs neither, and saves the wakeups.
        self.raft.runtime_config().tick(!(metrics.state == ServerState::Leader && is_only_member(metrics)));
        let leads = metrics.state == ServerState::Leader && metrics.current_leader == Some(metrics.id);
        let is_self = leads && self.has_quorum(metrics);
        // Without a quorum, another server may have been elected.
        let leader = metrics.current_leader.filter(|_| is_self || !leads);
        let leader_addr = leader.and_then(|id| self.addresses.get(id));
        let now = Leadership { term: metrics.current_term, leader: leader.map(RaftId), leader_addr, is_self };
        self.leadership.send_if_modified(|known| {
            if *known == now {
                return false;
            }
            if known.is_self && leads && !is_self {
                warn!(raft.term = now.term, "lost quorum: not leading until a majority responds again");
            } else if known.leader != now.leader {
                info!(raft.term = now.term, leader = ?now.leader, "leader changed");
            }
            *known = now;
            true
        });
    }

    fn has_quorum(&self, metrics: &Metrics) -> bool {
        let acked = metrics.last_quorum_acked.map(|acked| acked.elapsed());
        is_only_voter(metrics) || acked.is_some_and(|ago| ago < self.quorum_timeout)
    }

    /// Contact with the leader.
    ///
    /// openraft names a leader until it learns of the next one, which a follower that is cut off never does.
    pub fn leader_contact(&self) -> LeaderContact {
        let now = self.leadership.borrow().clone();
        if now.is_self {
            return LeaderContact { known: true, last: Duration::ZERO };
        }
        let last = self.leader_heard.lock().map_or(NEVER, |at: Instant| at.elapsed());
        LeaderContact { known: now.leader.is_some() && last < LEADER_TIMEOUTS * self.quorum_timeout, last }
    }

    /// Records a request from the leader.
    pub(super) fn heard_leader(&self) {
        *self.leader_heard.lock() = Some(Instant::now());
    }
}

fn agree(server_metrics: &RaftServerMetrics<TypeConfig>, metrics: &Metrics) -> bool {
    server_metrics.vote == metrics.vote
        && server_metrics.state == metrics.state
        && server_metrics.current_leader == metrics.current_leader
        && server_metrics.membership_config == metrics.membership_config
}

fn is_only_voter(metrics: &Metrics) -> bool {
    metrics.membership_config.voter_ids().eq([metrics.id])
}

/// Whether the cluster has no other server, not even a learner.
fn is_only_member(metrics: &Metrics) -> bool {
    is_only_voter(metrics) && metrics.membership_config.nodes().count() == 1
}
