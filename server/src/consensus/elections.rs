//! Elections that outlast slow disks.
//!
//! A server stores its vote before it answers, and openraft waits for that answer only as long as the shortest election
//! timeout. With a slower disk, no election would ever end. So after two failed elections, this module takes over: it
//! waits longer with each term, and *canvasses*: it asks for the votes itself, with patience. Then it starts openraft's
//! election, whose requests are answered at once, because the votes are stored already.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::alias::VoteOf;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::network::RPCOption;
use openraft::network::v2::RaftNetworkV2 as _;
use openraft::raft::VoteRequest;
use openraft::{RaftMetrics, RaftNetworkFactory as _, ServerState};
use tracing::warn;

use super::log_store::LogStore;
use super::network::Network;
use super::node::RaftNode;
use super::types::TypeConfig;

/// From this many terms without a committed entry on, elections are slowed down. Two of them have failed.
const FIRST_SLOW_TERM: u64 = 3;

/// The longest pause between two elections, before jitter, and the longest wait for a vote.
const MAX_PAUSE: Duration = Duration::from_secs(10);

impl RaftNode {
    /// Slows elections down while they fail. Returns when Raft has stopped.
    pub(super) async fn pace_elections(&self) {
        let mut roles = self.raft.server_metrics();
        while roles.changed().await.is_ok() {
            let term = roles.borrow_and_update().vote.leader_id.term;
            if term.saturating_sub(applied_term(&self.raft.metrics().borrow_watched())) < FIRST_SLOW_TERM {
                continue;
            }
            self.raft.runtime_config().elect(false);
            self.elect_slowly(term).await;
            self.raft.runtime_config().elect(true);
        }
    }

    /// Returns when a leader of `first_term` or a later one has committed an entry, or Raft has stopped.
    async fn elect_slowly(&self, first_term: u64) {
        let mut has_warned = false;
        let mut term = first_term;
        loop {
            let idle_terms = term.saturating_sub(applied_term(&self.raft.metrics().borrow_watched()));
            let pause = pause_after(idle_terms, self.quorum_timeout / 2).mul_f64(rand::random_range(1.0..2.0));
            let has_moved_on = |now: &RaftMetrics<TypeConfig>| now.current_term > term || applied_term(now) >= term;
            let now = match self.raft.wait(Some(pause)).metrics(has_moved_on, "election").await {
                Ok(now) => now,
                Err(openraft::metrics::WaitError::ShuttingDown) => return,
                Err(openraft::metrics::WaitError::Timeout(..)) => {
                    let now = self.raft.metrics().borrow_watched().clone();
                    if now.current_leader.is_none() && !std::mem::replace(&mut has_warned, true) {
                        warn!(raft.term = term, "elections keep failing: waiting longer for votes; check the disks");
                    }
                    self.canvass(&now).await;
                    continue;
                }
            };
            if applied_term(&now) >= now.current_term {
                return;
            }
            term = now.current_term;
        }
    }

    /// Starts an election if a quorum has stored its vote for it. Servers that hear a leader refuse, as in a pre-vote.
    async fn canvass(&self, now: &RaftMetrics<TypeConfig>) {
        let membership = now.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        if now.state == ServerState::Leader || !voters.contains(&now.id) {
            return;
        }
        let Some(last_log_id) = self.log().and_then(|log| LogStore::new(log).last_log_id().ok()) else { return };
        let vote = VoteOf::<TypeConfig>::new(now.current_term + 1, now.id);
        let mut network = Network::new(self.channels.clone(), self.identity.clone(), self.addresses.clone());
        let mut answers = FuturesUnordered::new();
        for (id, member) in membership.nodes().filter(|(id, _)| **id != now.id && voters.contains(id)) {
            let mut peer = network.new_client(*id, member).await;
            answers.push(async move {
                let answer = peer.vote(VoteRequest::new(vote, last_log_id), RPCOption::new(MAX_PAUSE)).await;
                (*id, answer.is_ok_and(|answer| answer.is_granted_to(&vote)))
            });
        }
        let mut granted = BTreeSet::from([now.id]);
        let is_majority = |granted: &BTreeSet<u64>, of: &BTreeSet<u64>| granted.intersection(of).count() > of.len() / 2;
        while !membership.get_joint_config().iter().all(|config| is_majority(&granted, config)) {
            match answers.next().await {
                Some((id, true)) => drop(granted.insert(id)),
                Some((_, false)) => {}
                None => return,
            }
        }
        // In a later term, another server has canvassed meanwhile.
        if self.raft.metrics().borrow_watched().current_term == now.current_term {
            // It fails only if Raft has stopped, which the caller's wait reports.
            drop(self.raft.trigger().elect(false).await);
        }
    }
}

/// The term of the last applied entry.
fn applied_term(metrics: &RaftMetrics<TypeConfig>) -> u64 {
    metrics.last_applied.map_or(0, |id| id.leader_id.term)
}

/// The pause before the next election, which doubles with each term in which nothing was committed.
fn pause_after(idle_terms: u64, election_timeout: Duration) -> Duration {
    let doublings = idle_terms.saturating_sub(FIRST_SLOW_TERM).min(8);
    election_timeout.saturating_mul(1 << doublings).min(MAX_PAUSE)
}

#[cfg(test)]
mod tests;
