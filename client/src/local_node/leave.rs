//! Leaving the cluster.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;
use tracing::{info, warn};

use super::Handle;
use crate::config::ShutdownDrain;
use crate::event_loop::LoopRequest;

/// How long to look for a server that drains the node.
const DRAIN_START_TIMEOUT: Duration = Duration::from_secs(15);

impl Handle {
    /// Makes the node leave the cluster when the agent stops: the servers replace its allocations without waiting for
    /// it to return. If the configuration says so, it is drained first.
    ///
    /// Remaining tasks keep running, except those that must not run without contact to the servers. If the agent is
    /// started again, it stops those that were replaced.
    pub async fn leave(&self) {
        if let Some(drain) = self.context.config.drain_on_shutdown {
            self.drain(drain).await;
        }
        self.leaving.store(true, Ordering::Relaxed);
    }

    /// Waits until the allocations and the volumes have moved to other nodes, or the deadline has passed.
    async fn drain(&self, drain: ShutdownDrain) {
        let volumes = &self.context.storage.volumes;
        volumes.expect_departures();
        let begun = timeout(DRAIN_START_TIMEOUT, self.exchange(|reply| LoopRequest::Drain { drain, reply })).await;
        if !matches!(begun, Ok(Some(()))) {
            warn!("no server drains this node: stopping the agent while its tasks run");
            return;
        }
        info!("draining this node before the agent stops");
        let limit = self.context.config.drain_timeout().unwrap_or(Duration::MAX);
        let drained = async {
            self.exchange(|reply| LoopRequest::AwaitEmpty { drain, reply }).await;
            // The last round of a move begins only when the volume's users have ended.
            let mut description = self.channels.description.subscribe();
            let has_left = description.wait_for(|node| !node.dynamic_volumes().any(|id| volumes.leaves_in_drain(id)));
            let _sender_is_in_self = has_left.await.is_ok();
        };
        if timeout(limit, drained).await.is_err() {
            warn!("the node was not drained in time: stopping the agent while tasks run or volumes move");
        }
    }
}
