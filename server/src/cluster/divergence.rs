//! Takes this server out of its cluster when its state differs from the leader's.
//!
//! Such a server has a sound log, but has computed another state from it. So it continues to vote and store entries
//! until the leader has removed it and no other server depends on its log any more. Then its process ends, and the next
//! start rejoins the cluster ([`rejoin`]).
//!
//! The leader logs its digest of the state every 10,000 entries, and each server compares its own. To rejoin, a
//! diverged server moves its log and snapshots aside (`*.diverged-<date>`), and takes a new Raft id.

use std::time::Duration;

use orch_model::StateIndex;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::Departure;
use crate::consensus::Consensus;
use crate::data_dir::rejoin::{self, RejoinCause, RejoinRecord, RejoinStage};
use crate::metrics;

/// Attempts to be removed from the cluster. After the last one, the process ends as a member.
const LEAVE_ATTEMPTS: u32 = 20;

const LEAVE_INTERVAL: Duration = Duration::from_millis(500);

/// Waits for this server's state to diverge, and makes it leave the cluster.
#[derive(Debug)]
pub struct DivergenceWatcher {
    pub departure: Departure,
    /// The record found at startup.
    pub record: Option<RejoinRecord>,
    /// Cancelled to stop serving clients and other servers.
    pub serving: CancellationToken,
    /// Cancelled when the process must end.
    pub failed: CancellationToken,
}

impl DivergenceWatcher {
    /// Runs until `shutdown`, or until this server has left the cluster and its process must end.
    pub async fn run(self, shutdown: CancellationToken) {
        tokio::select! {
            () = shutdown.cancelled() => {}
            () = self.watch() => {}
        }
    }

    async fn watch(self) {
        let record = match self.record.clone().filter(|record| record.stage == RejoinStage::Found) {
            Some(record) => record,
            None => {
                let Some(index) = self.wait_for_divergence().await else { return };
                metrics::diverged();
                error!(
                    raft.index = index.0,
                    "state diverged from the leader's: leaving the cluster, the next start installs the leader's state"
                );
                let record = self.new_record(index);
                self.store(record.clone()).await;
                record
            }
        };
        self.serving.cancel();
        self.departure.node.store().wake_all();
        for _ in 0..LEAVE_ATTEMPTS {
            match self.departure.leave().await {
                Ok(()) => {
                    info!("removed from the cluster after divergence");
                    self.store(RejoinRecord { stage: RejoinStage::Left, ..record }).await;
                    break;
                }
                Err(reason) => warn!(reason, "not removed from the cluster yet"),
            }
            tokio::time::sleep(LEAVE_INTERVAL).await;
        }
        self.failed.cancel();
    }

    /// Waits for a checkpoint at which this server's digest differs from the leader's.
    async fn wait_for_divergence(&self) -> Option<StateIndex> {
        let mut changes = self.departure.node.store().subscribe();
        loop {
            match changes.recv().await {
                Ok(change) => {
                    if let Some(index) = change.diverged {
                        return Some(index);
                    }
                }
                // A divergence that was missed shows again at the next checkpoint.
                Err(broadcast::error::RecvError::Lagged(_)) => {}
                Err(broadcast::error::RecvError::Closed) => return None,
            }
        }
    }

    fn new_record(&self, index: StateIndex) -> RejoinRecord {
        let own = &self.departure.config.rpc_advertise;
        let members = self.departure.node.members().into_iter().map(|status| status.member.rpc_addr);
        RejoinRecord {
            cause: RejoinCause::Diverged,
            index,
            found: rejoin::file_time(),
            servers: members.filter(|addr| addr != own).collect(),
            stage: RejoinStage::Found,
        }
    }

    async fn store(&self, record: RejoinRecord) {
        let dir = self.departure.config.data_dir.clone();
        match tokio::task::spawn_blocking(move || rejoin::store(&dir, &record)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => error!(%error, "cannot record the divergence: empty this server's data directory"),
            Err(error) => error!(%error, "recording the divergence was interrupted"),
        }
    }
}
