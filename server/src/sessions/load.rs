//! Brings the load that clients report to the services of the leader.
//!
//! Proxies report the traffic of metered services each second, and a held request at once. Clients report CPU and
//! memory every five seconds. Each server passes the reports on to the leader, which keeps them in memory: load never
//! enters the log. A cluster without scaling policies or canary analyses sends nothing.

use std::sync::Arc;
use std::time::Duration;

use orch_model::load::LoadReport;
use orch_proto::v1::peers_client::PeersClient;
use parking_lot::Mutex;
use tokio::sync::{Notify, broadcast};
use tracing::debug;

use crate::consensus::{Consensus as _, RaftNode};
use crate::data_dir::Identity;
use crate::transport::channels::Purpose;
use crate::transport::{Channels, envelope};

/// Time in which reports gather, unless requests wait for one of them.
const BATCH_INTERVAL: Duration = Duration::from_millis(200);
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
/// Reports that wait to be sent; further ones are dropped. The leader takes their absence for lost data.
const MAX_UNSENT: usize = 50_000;
/// Batches that a service of the leader may fall behind.
const MAX_UNREAD: usize = 1_024;

/// The reports of this server's clients, and on the leader the reports of all clients.
#[derive(Debug)]
pub struct LoadReports {
    unsent: Mutex<Vec<LoadReport>>,
    filled: Notify,
    urgent: Notify,
    arrived: broadcast::Sender<Arc<[LoadReport]>>,
}

impl Default for LoadReports {
    fn default() -> Self {
        let arrived = broadcast::Sender::new(MAX_UNREAD);
        Self { unsent: Mutex::default(), filled: Notify::new(), urgent: Notify::new(), arrived }
    }
}

impl LoadReports {
    /// Takes the report of a client.
    pub fn put(&self, report: LoadReport) {
        let is_urgent = report.load.is_urgent();
        let mut unsent = self.unsent.lock();
        if unsent.len() < MAX_UNSENT {
            unsent.push(report);
        }
        self.filled.notify_one();
        if is_urgent {
            self.urgent.notify_one();
        }
    }

    /// Hands reports to the services of the leader. Without them, as on a follower, they are dropped.
    pub fn deliver(&self, reports: Vec<LoadReport>) {
        drop(self.arrived.send(reports.into()));
    }

    pub fn subscribe(&self) -> broadcast::Receiver<Arc<[LoadReport]>> {
        self.arrived.subscribe()
    }

    /// Sends reports to the leader until the future is dropped. None is repeated: the next ones are newer.
    pub async fn forward(&self, identity: &Identity, node: &RaftNode, channels: &Channels) {
        loop {
            self.filled.notified().await;
            drop(tokio::time::timeout(BATCH_INTERVAL, self.urgent.notified()).await);
            let reports = std::mem::take(&mut *self.unsent.lock());
            let leadership = node.leadership().borrow().clone();
            if reports.is_empty() {
                continue;
            }
            if leadership.is_self {
                self.deliver(reports);
            } else if let Some((id, addr)) = leadership.leader.zip(leadership.leader_addr) {
                let sent = async {
                    let channel = channels.to(&addr, Purpose::General).map_err(|error| error.to_string())?;
                    let request = envelope::seal(identity, id.0, &reports).map_err(|error| error.to_string())?;
                    PeersClient::new(channel).report_load(request).await.map_err(|status| status.message().to_owned())
                };
                if let Err(error) = tokio::time::timeout(SEND_TIMEOUT, sent).await.unwrap_or(Err("timeout".to_owned()))
                {
                    debug!(error, "cannot pass reports of load on to the leader");
                }
            }
        }
    }
}
