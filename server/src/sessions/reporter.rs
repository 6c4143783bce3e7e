//! Reports the silent sessions of this server to the leader, and closes all sessions when the leader cannot be reached.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_host::clock::Anchor;
use orch_model::NodeId;
use orch_model::node::NodeStatus;
use orch_proto::v1::peers_client::PeersClient;
use orch_proto::v1::{SessionBeat, SessionDigestRequest};
use orch_state::State;
use orch_tls::AgentTls;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::reports::SilenceReports;
use super::{Sessions, SilentSession};
use crate::clock::{agree, wall_clock};
use crate::consensus::{Consensus, Leadership, RaftNode};
use crate::data_dir::Identity;
use crate::metrics;
use crate::transport::Channels;
use crate::transport::channels::Purpose;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Tolerance on top of the heartbeat interval before a session is reported as silent.
const TOLERANCE: Duration = Duration::from_millis(500);

/// Time without contact with the leader after which this server closes its sessions. The clients then connect to other
/// servers.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);

/// How often clients are told the time if it does not step. Each byte counts on a metered link.
const TIME_INTERVAL: Duration = Duration::from_hours(24);

/// Reports silent sessions to the leader every second.
///
/// It measures time with [`Sessions::heartbeat_clock`], so that pauses of this server do not count as silence.
#[derive(Debug)]
pub struct SilenceReporter {
    identity: Arc<Identity>,
    node: Arc<RaftNode>,
    sessions: Arc<Sessions>,
    reports: Arc<SilenceReports>,
    /// Not shared with the rest of the server: connections are driven by the tokio runtime that created them.
    channels: Channels,
    beat_interval: Duration,
    shutdown: CancellationToken,
    /// Sessions that the state assigns to this server but that do not exist here, for example after a restart: node and
    /// epoch, with the time when they were first missed.
    missing: BTreeMap<(NodeId, u64), Duration>,
    leader_clock: parking_lot::Mutex<super::leader_clock::LeaderClock>,
}

impl SilenceReporter {
    pub fn new(
        identity: Arc<Identity>,
        node: Arc<RaftNode>,
        sessions: Arc<Sessions>,
        reports: Arc<SilenceReports>,
        beat_interval: Duration,
        shutdown: CancellationToken,
        tls: Arc<AgentTls>,
    ) -> Self {
        let channels = Channels::new(tls);
        let (missing, leader_clock) = Default::default();
        Self { identity, node, sessions, reports, channels, beat_interval, shutdown, missing, leader_clock }
    }

    pub(super) const fn sessions(&self) -> &Arc<Sessions> {
        &self.sessions
    }

    pub(super) async fn run(mut self) {
        let mut ticks = tokio::time::interval(REPORT_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut leadership = self.node.leadership();
        let mut previous = leadership.borrow_and_update().clone();
        let mut last_contact = self.sessions.heartbeat_clock.now();
        let mut told_time = Anchor::at(wall_clock().into());
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                changed = leadership.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let now = leadership.borrow_and_update().clone();
                    if lost_quorum(&previous, &now) && self.sessions.connected() > 0 {
                        warn!(raft.term = now.term, "lost quorum as leader: closing client sessions");
                        self.sessions.close_all();
                    }
                    previous = now;
                    continue;
                }
                _ = ticks.tick() => {}
            }
            self.sessions.heartbeat_clock.tick();
            let now = wall_clock();
            if told_time.age() >= TIME_INTERVAL || !agree(told_time.now().into(), now) {
                told_time = Anchor::at(now.into());
                self.sessions.tell_time(now);
            }
            let silent = self.silent_sessions();
            metrics::blocking_queries(self.node.store().waiting());
            metrics::apply_lag(self.node.apply_lag());
            let is_reported = {
                let mut report = std::pin::pin!(self.report(silent));
                loop {
                    tokio::select! {
                        is_reported = &mut report => break is_reported,
                        // Waiting for the leader is not a pause of this server, so the clock must go on.
                        _ = ticks.tick() => self.sessions.heartbeat_clock.tick(),
                        changed = leadership.changed() => {
                            if changed.is_ok() {
                                leadership.mark_changed();
                            }
                            break false;
                        }
                    }
                }
            };
            if is_reported {
                last_contact = self.sessions.heartbeat_clock.now();
            } else if self.sessions.heartbeat_clock.now().saturating_sub(last_contact) >= CONTACT_TIMEOUT
                && self.sessions.connected() > 0
            {
                warn!("cannot reach the leader: closing client sessions");
                self.sessions.close_all();
            }
        }
    }

    /// The silent and missing sessions of this server. Also ends sessions that are no longer current.
    fn silent_sessions(&mut self) -> Vec<SilentSession> {
        let state = self.node.store().snapshot();
        let own = self.identity.raft_id();
        self.sessions.retain_current(|node, epoch| match state.node(node) {
            Some(node) if node.session.epoch == epoch => node.session.server == own && !is_given_up(node.status),
            Some(node) => node.session.epoch < epoch,
            None => true,
        });
        self.update_missing(&state);
        let now = self.sessions.heartbeat_clock.now();
        let missing = self.missing.iter().map(|((node_id, epoch), since)| SilentSession {
            node_id: *node_id,
            epoch: *epoch,
            silent: now.saturating_sub(*since),
            allowance: state.node(node_id).map_or(Duration::ZERO, |node| node.described.silence_allowance()),
            restarting: false,
            dropped: true,
        });
        self.sessions.silent(self.beat_interval + TOLERANCE).into_iter().chain(missing).collect()
    }

    fn update_missing(&mut self, state: &State) {
        let own = self.identity.raft_id();
        let now = self.sessions.heartbeat_clock.now();
        let epochs = self.sessions.epochs();
        let missing = state
            .nodes()
            .filter(|node| node.session.server == own && !is_given_up(node.status))
            .map(|node| (node.id, node.session.epoch))
            .filter(|(node, epoch)| epochs.get(node) != Some(epoch));
        self.missing = missing.map(|key| (key, self.missing.get(&key).copied().unwrap_or(now))).collect();
    }

    /// Sends a report. Returns `false` if the leader did not receive it.
    async fn report(&self, silent: Vec<SilentSession>) -> bool {
        let leadership = self.node.leadership().borrow().clone();
        if leadership.is_self {
            self.reports.put(self.identity.raft_id(), silent);
            return true;
        }
        let Some(addr) = leadership.leader_addr else { return false };
        let Ok(channel) = self.channels.to(&addr, Purpose::Heartbeat) else { return false };
        let sessions = silent
            .into_iter()
            .map(|silence| SessionBeat {
                node_id: silence.node_id.as_uuid().as_bytes().to_vec(),
                epoch: silence.epoch,
                silent_ms: u32::try_from(silence.silent.as_millis()).unwrap_or(u32::MAX),
                allowance_ms: u32::try_from(silence.allowance.as_millis()).unwrap_or(u32::MAX),
                restarting: silence.restarting,
                dropped: silence.dropped,
            })
            .collect();
        let request = SessionDigestRequest {
            cluster_id: self.identity.cluster_id_text(),
            from: self.identity.raft_id().0,
            sessions,
            clock: self.leader_clock.lock().reading(leadership.term),
            reserve_left: self.node.reserve_left(),
        };
        let sent = std::time::Instant::now();
        let response = tokio::time::timeout(CONTACT_TIMEOUT, PeersClient::new(channel).session_digest(request)).await;
        let Ok(Ok(reply)) = response else { return false };
        self.leader_clock.lock().answered(leadership.term, sent, reply.into_inner());
        true
    }
}

/// Whether the leader has given the node up. It must open a new session then, even if its connection still works.
pub(super) const fn is_given_up(status: NodeStatus) -> bool {
    matches!(status, NodeStatus::Down | NodeStatus::Disconnected)
}

/// Whether this server has stopped leading within its term because it lost its quorum.
///
/// Another server may already lead, and would soon give up clients that stay here.
fn lost_quorum(before: &Leadership, now: &Leadership) -> bool {
    before.is_self && !now.is_self && before.term == now.term
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stepping_down_within_a_term_means_a_lost_quorum() {
        let leads = Leadership { term: 3, is_self: true, ..Leadership::default() };
        let follows = |term| Leadership { term, ..Leadership::default() };
        assert!(lost_quorum(&leads, &follows(3)));
        assert!(!lost_quorum(&leads, &follows(4)));
        assert!(!lost_quorum(&follows(3), &follows(3)));
    }
}
