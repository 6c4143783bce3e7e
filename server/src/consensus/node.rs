//! [`RaftNode`]: openraft on top of this server's log, state and network, as an implementation of [`Consensus`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::impls::ProgressResponder;
use openraft::raft::ReadPolicy;
use openraft::{ChangeMembers, Config, RaftMetrics, SnapshotPolicy};
use orch_failure::ErrorChain;
use orch_model::RaftId;
use orch_state::{Command, Entry};
use orch_thread_safe::ThreadSafe;
use orch_wal::{Log, LogDisk};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, warn};

use super::addresses::MemberAddresses;
use super::applied_file::AppliedFile;
use super::forward::ProposeError;
use super::network::Network;
use super::read_barrier::ReadBarriers;
use super::restart::Freshness;
use super::snapshots::Snapshots;
use super::state_machine::StateMachine;
use super::storage::Storage;
use super::store::Store;
use super::types::{EntryResult, Member, Proposal, TypeConfig};
use super::{Committed, Consensus, ConsensusError, Leadership, MemberStatus};
use crate::config::RaftOptions;
use crate::data_dir::Identity;
use crate::metrics;
use crate::transport::Channels;

/// How long a proposal or a read barrier waits for a leader and its response.
pub(super) const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between attempts to reach the leader.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Size limit of a log entry. The largest contain a plan that must be applied as a whole.
const MAX_ENTRY_BYTES: usize = 8 << 20;
/// Longest election timeout in milliseconds, before it is multiplied by [`RaftOptions::multiplier`].
const ELECTION_TIMEOUT_MAX: u64 = 650;

type Raft = openraft::Raft<TypeConfig, StateMachine>;

#[derive(Debug, ThreadSafe)]
pub struct RaftNode {
    pub(super) raft: Raft,
    /// `None` after the node has stopped.
    log: Mutex<Option<Log>>,
    store: Arc<Store>,
    pub(super) snapshots: Snapshots,
    pub(super) applied_file: AppliedFile,
    pub(super) freshness: watch::Sender<Freshness>,
    pub(super) identity: Arc<Identity>,
    pub(super) channels: Arc<Channels>,
    pub(super) addresses: Arc<MemberAddresses>,
    barriers: ReadBarriers,
    pub(super) leadership: watch::Sender<Leadership>,
    /// A leader without a quorum for this long no longer counts as leader. It is twice the election timeout: the others
    /// may have elected a new leader by then, and load alone does not delay responses that long.
    pub(super) quorum_timeout: Duration,
    pub(super) options: RaftOptions,
    /// The bytes of memory that this process may use.
    pub(super) memory: u64,
    /// Time of the last request from the leader.
    pub(super) leader_heard: Mutex<Option<Instant>>,
    /// Cancelled when the log or the Raft core has failed and the process must end.
    pub(super) failed: CancellationToken,
    pending_proposals: AtomicUsize,
    /// Held during a change of the members. Raft refuses a change while another is in progress.
    membership_turn: tokio::sync::Mutex<()>,
    pub(crate) follower_reserves: super::reserve::FollowerReserves,
}

/// Refuses commands that are too large for one log entry.
pub(super) fn check_size(bytes: usize) -> Result<(), ConsensusError> {
    if bytes <= MAX_ENTRY_BYTES {
        return Ok(());
    }
    Err(ConsensusError::TooLarge(format!(
        "the request needs a log entry of {bytes} bytes, and at most {MAX_ENTRY_BYTES} are allowed: make it smaller, or \
         send it in parts"
    )))
}

/// Counts a proposal as pending until it is dropped.
struct PendingProposal<'a>(&'a AtomicUsize);

impl<'a> PendingProposal<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for PendingProposal<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl RaftNode {
    /// Opens log and snapshots in `dir` and starts the node. It stays passive until it is a member of a cluster.
    pub async fn start(
        disk: Arc<dyn LogDisk>,
        dir: &Path,
        options: &RaftOptions,
        identity: Arc<Identity>,
        channels: Arc<Channels>,
        failed: CancellationToken,
    ) -> Result<Arc<Self>, ConsensusError> {
        let stopped = |error: &dyn std::fmt::Display| ConsensusError::Stopped(error.to_string());
        let log_failed = failed.clone();
        let on_fatal: orch_wal::OnFatal = Arc::new(move |error| {
            error!(%error, "raft log failed: stopping this server");
            log_failed.cancel();
        });
        let dir = dir.to_owned();
        let owner = Arc::clone(&identity);
        let Storage { log, entries, machine, store, snapshots, applied_file, freshness } =
            tokio::task::spawn_blocking(move || Storage::open(disk, &dir, &owner, on_fatal))
                .await
                .map_err(|error| ConsensusError::Internal(error.to_string()))?
                .map_err(ConsensusError::Stopped)?;
        let addresses = Arc::new(MemberAddresses::default());
        let network = Network::new(Arc::clone(&channels), Arc::clone(&identity), Arc::clone(&addresses));
        let own_id = identity.raft_id().0;
        let config = Arc::new(raft_config(options)?);
        let raft = Raft::new(own_id, config, network, entries, machine).await.map_err(|error| stopped(&error))?;
        if raft.voter_ids().eq([own_id]) {
            // The only voter can lead at once, without waiting for the election timeout.
            raft.trigger().elect(false).await.map_err(|error| stopped(&error))?;
        }
        Ok(Arc::new(Self {
            raft,
            log: Mutex::new(Some(log)),
            store,
            snapshots,
            applied_file,
            freshness: watch::Sender::new(freshness),
            identity,
            channels,
            addresses,
            barriers: ReadBarriers::default(),
            leadership: watch::Sender::new(Leadership::default()),
            quorum_timeout: Duration::from_millis(2 * ELECTION_TIMEOUT_MAX * timing_factor(options)),
            options: options.clone(),
            leader_heard: Mutex::default(),
            failed,
            memory: orch_host::cgroup::own_memory(),
            pending_proposals: AtomicUsize::new(0),
            membership_turn: tokio::sync::Mutex::default(),
            follower_reserves: Default::default(),
        }))
    }

    async fn wait_for_membership_turn(&self) -> Result<tokio::sync::MutexGuard<'_, ()>, ConsensusError> {
        let turn = tokio::time::timeout(LEADER_TIMEOUT, self.membership_turn.lock()).await;
        turn.map_err(|_| ConsensusError::Busy("another change of the cluster's servers is still in progress".into()))
    }

    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    pub fn addresses(&self) -> &MemberAddresses {
        &self.addresses
    }

    /// Forms a cluster of `members`. All of them must have promised to form it.
    pub async fn initialise(&self, members: BTreeMap<u64, Member>) -> Result<(), ConsensusError> {
        match self.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(openraft::errors::InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(ConsensusError::Internal(error.to_string())),
        }
    }

    /// Whether this server has log entries or belongs to a cluster.
    pub async fn is_initialised(&self) -> Result<bool, ConsensusError> {
        self.raft.is_initialized().await.map_err(|error| ConsensusError::Stopped(error.to_string()))
    }

    /// Appends `entry` to the log if this server leads, and waits for its result until `deadline`.
    ///
    /// With `term`, it fails unless the server leads in that term.
    pub(super) async fn append(
        &self,
        entry: Arc<Entry>,
        term: Option<u64>,
        deadline: Instant,
    ) -> Result<EntryResult, ProposeError> {
        let _pending = PendingProposal::new(&self.pending_proposals);
        let failed = |error: ConsensusError| ProposeError::Failed(error);
        let encoded =
            entry.encode().map_err(|error| failed(ConsensusError::Internal(ErrorChain(&error).to_string())))?;
        check_size(encoded.len()).map_err(failed)?;
        self.check_reserve(&entry.command, encoded.len()).map_err(failed)?;
        let stopped = |error: &dyn std::fmt::Display| failed(ConsensusError::Stopped(error.to_string()));
        let (responder, response) = ProgressResponder::complete_only();
        let mut write = self.raft.write(Proposal::new(entry, encoded)).responder(responder);
        if let Some(term) = term {
            // A new leader reports that it leads before its own vote is durable. Until then, `as_leader` fails.
            let is_settled = |metrics: &RaftMetrics<TypeConfig>| !metrics.state.is_leader() || metrics.vote.committed;
            let timeout = deadline.saturating_duration_since(Instant::now());
            drop(self.raft.wait(Some(timeout)).metrics(is_settled, "the leader's vote is durable").await);
            let leader = self.raft.as_leader().map_err(|_| ProposeError::NotLeader)?;
            if leader.leader_id().term != term {
                return Err(ProposeError::NotLeader);
            }
            write = write.with_leader(leader.to_committed_leader_id());
        }
        let began = Instant::now();
        write.await.map_err(|error| stopped(&error))?;
        // Without a quorum, openraft keeps the write pending for as long as this server leads.
        match tokio::time::timeout_at(deadline.into(), response).await {
            Ok(Ok(Ok(response))) => {
                metrics::committed(began.elapsed());
                Ok(response.data)
            }
            Ok(Ok(Err(ClientWriteError::ForwardToLeader(_)))) => Err(ProposeError::NotLeader),
            Ok(Ok(Err(error))) => {
                debug!(%error, "lost leadership during a proposal");
                Err(ProposeError::Lost)
            }
            Ok(Err(_)) => Err(stopped(&"the raft core has stopped")),
            Err(_) => Err(ProposeError::Lost),
        }
    }

    /// The log index that a linearizable read must wait for, confirmed by a quorum. Fails unless this server leads.
    pub(crate) async fn read_index(&self) -> Result<u64, ConsensusError> {
        self.barriers
            .read_index(|| async {
                match self.raft.get_read_log_id(ReadPolicy::ReadIndex).await {
                    Ok((read, _)) => Ok(read.index()),
                    Err(RaftError::APIError(
                        LinearizableReadError::ForwardToLeader(_) | LinearizableReadError::QuorumNotEnough(_),
                    )) => Err(ConsensusError::NoLeader),
                    Err(error) => Err(ConsensusError::Stopped(error.to_string())),
                }
            })
            .await
    }

    /// Stops openraft, then syncs and closes the log.
    pub async fn stop(&self) {
        if let Err(error) = self.raft.shutdown().await {
            warn!(%error, "raft core did not stop cleanly");
        }
        let Some(log) = self.log.lock().take() else { return };
        let (sender, receiver) = tokio::sync::oneshot::channel();
        log.sync(Box::new(move |result| drop(sender.send(result))));
        if !matches!(receiver.await, Ok(Ok(()))) {
            warn!("cannot sync the raft log before shutdown");
        }
        let applied_file = self.applied_file.clone();
        let close = move || {
            if let Err(error) = applied_file.close() {
                warn!(%error, "cannot record how far the raft log is applied");
            }
            // Tasks of openraft may outlive its core. Their handles would keep the directory locked.
            log.close();
        };
        drop(tokio::task::spawn_blocking(close).await);
    }

    pub(super) fn log(&self) -> Option<Log> {
        self.log.lock().clone()
    }

    /// Statistics for `agent-info`.
    pub fn stats(&self) -> BTreeMap<String, String> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        BTreeMap::from([
            ("term".into(), metrics.current_term.to_string()),
            ("state".into(), format!("{:?}", metrics.state)),
            ("last_log_index".into(), metrics.last_log_index.unwrap_or_default().to_string()),
            ("applied_index".into(), self.store.applied().to_string()),
            ("snapshot_index".into(), metrics.snapshot.map_or(0, |id| id.index).to_string()),
            ("log_bytes".into(), self.log().map_or(0, |log| log.bytes()).to_string()),
            ("commands_pending".into(), self.apply_lag().to_string()),
            ("rules".into(), self.store.snapshot().rules().to_string()),
        ])
    }

    /// Number of log entries that this server has not applied yet.
    pub fn apply_lag(&self) -> u64 {
        let last = self.raft.metrics().borrow_watched().last_log_index;
        last.unwrap_or_default().saturating_sub(self.store.applied())
    }
}

fn timing_factor(options: &RaftOptions) -> u64 {
    options.multiplier.clamp(1, 10)
}

fn raft_config(options: &RaftOptions) -> Result<Config, ConsensusError> {
    let factor = timing_factor(options);
    let config = Config {
        cluster_name: "orch".into(),
        heartbeat_interval: 100 * factor,
        election_timeout_min: 300 * factor,
        election_timeout_max: ELECTION_TIMEOUT_MAX * factor,
        enable_pre_vote: Some(true),
        // A restarted leader must win an election: only a committed entry of a new term shows what it had
        // committed before.
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_threshold.max(16)),
        // `purge_log` purges by bytes, not by number of entries.
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: 256,
        // Writes stall meanwhile if a majority connects anew, as when a CA is retired. The default begins at 200 ms.
        backoff: "10ms 20ms ...1s".into(),
        install_snapshot_timeout: 60_000,
        // Without it, the leader panics if a follower returns with an old copy of its data directory.
        allow_log_reversion: Some(true),
        ..Config::default()
    };
    config.validate().map_err(|error| ConsensusError::Internal(error.to_string()))
}

#[async_trait]
impl Consensus for RaftNode {
    async fn propose(&self, command: Command) -> Result<Committed, ConsensusError> {
        let name = command.name();
        let began = Instant::now();
        let result = self.propose_until(began + LEADER_TIMEOUT, command).await;
        metrics::proposed(name, began.elapsed(), result.is_err());
        result
    }

    async fn propose_in_term(&self, term: u64, command: Command) -> Result<Committed, ConsensusError> {
        let name = command.name();
        let began = Instant::now();
        let result = self.propose_once(term, began + LEADER_TIMEOUT, command).await;
        metrics::proposed(name, began.elapsed(), result.is_err());
        result
    }

    fn pending_proposals(&self) -> usize {
        self.pending_proposals.load(Ordering::Relaxed)
    }

    async fn read_barrier(&self) -> Result<(), ConsensusError> {
        let deadline = Instant::now() + LEADER_TIMEOUT;
        loop {
            let now = self.leadership.borrow().clone();
            let index = match (now.leader_with_addr(), now.is_self) {
                (_, true) => self.read_index().await,
                (Some(leader), false) => self.barriers.read_index(|| self.forward_read_index(leader)).await,
                (None, false) => Err(ConsensusError::NoLeader),
            };
            match index {
                Ok(index) if self.store.wait_applied(index, deadline).await => return Ok(()),
                Ok(_) | Err(ConsensusError::NoLeader) if Instant::now() >= deadline => {
                    return Err(ConsensusError::NoLeader);
                }
                Ok(_) | Err(ConsensusError::NoLeader) => tokio::time::sleep(RETRY_INTERVAL).await,
                Err(error) => return Err(error),
            }
        }
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    fn has_leader_contact(&self) -> bool {
        self.leader_contact().known
    }

    fn members(&self) -> Vec<MemberStatus> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        metrics
            .membership_config
            .nodes()
            .map(|(id, member)| MemberStatus {
                id: RaftId(*id),
                member: member.clone(),
                voter: voters.contains(id),
                leader: metrics.current_leader == Some(*id),
                matched: metrics
                    .replication
                    .as_ref()
                    .and_then(|progress| progress.get(id))
                    .and_then(|matched| matched.as_ref().map(|log_id| log_id.index)),
                last_heard: metrics
                    .heartbeat
                    .as_ref()
                    .and_then(|heard| heard.get(id))
                    .and_then(|at| Instant::now().checked_sub(at.as_ref()?.elapsed())),
            })
            .collect()
    }

    async fn add_learner(&self, id: RaftId, member: Member) -> Result<(), ConsensusError> {
        let _turn = self.wait_for_membership_turn().await?;
        let known = self.members().into_iter().find(|status| status.id == id);
        let result = match known {
            Some(status) if status.member == member => return Ok(()),
            Some(_) => {
                let change = ChangeMembers::SetNodes(BTreeMap::from([(id.0, member)]));
                self.raft.change_membership(change, true).await
            }
            None => self.raft.add_learner(id.0, member, false).await,
        };
        result.map(|_| ()).map_err(membership_error)
    }

    async fn promote(&self, ids: Vec<RaftId>) -> Result<(), ConsensusError> {
        let _turn = self.wait_for_membership_turn().await?;
        let ids: BTreeSet<u64> = ids.into_iter().map(|id| id.0).collect();
        let change = ChangeMembers::AddVoterIds(ids);
        self.raft.change_membership(change, true).await.map(|_| ()).map_err(membership_error)
    }

    async fn remove(&self, id: RaftId) -> Result<(), ConsensusError> {
        let _turn = self.wait_for_membership_turn().await?;
        let ids = BTreeSet::from([id.0]);
        let voter = self.members().iter().any(|status| status.id == id && status.voter);
        if voter {
            let change = ChangeMembers::RemoveVoters(ids.clone());
            self.raft.change_membership(change, true).await.map_err(membership_error)?;
        }
        let change = ChangeMembers::RemoveNodes(ids);
        self.raft.change_membership(change, true).await.map(|_| ()).map_err(membership_error)
    }

    async fn transfer_leadership(&self, to: RaftId) -> Result<(), ConsensusError> {
        self.raft.trigger().transfer_leader(to.0).await.map_err(|error| ConsensusError::Stopped(error.to_string()))
    }
}

fn membership_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ConsensusError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => ConsensusError::NoLeader,
        RaftError::APIError(error) => ConsensusError::Busy(error.to_string()),
        RaftError::Fatal(error) => ConsensusError::Stopped(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_multiplier_stretches_heartbeats_and_election_timeouts() {
        let timing = |multiplier| {
            let config = raft_config(&RaftOptions { multiplier, ..RaftOptions::default() }).unwrap();
            [config.heartbeat_interval, config.election_timeout_min, config.election_timeout_max]
        };
        assert_eq!([1, 10].map(timing), [[100, 300, 650], [1000, 3000, 6500]]);
    }
}
