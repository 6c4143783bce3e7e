//! What a node does for its volumes at its start and from time to time: it finds plugins, has them restore volumes,
//! and tidies copies and the trash.

use std::sync::Arc;
use std::time::Duration;

use orch_failure::ErrorChain;
use orch_volumes::plugins::Created;
use tracing::{debug, info, warn};

use super::{HostVolumes, plugin_order};
use crate::node::DescriptionSender;
use crate::state::StoredVolume;

use crate::clock::Clock;

const INTERVAL: Duration = Duration::from_secs(30);

/// Whether the agent has just started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Round {
    First,
    Later,
}

/// Never returns.
pub(crate) async fn repeat(volumes: Arc<HostVolumes>, description: DescriptionSender, clock: Clock) {
    let rounds = async {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let (shared, clock, description) = (Arc::clone(&volumes), clock.clone(), description.clone());
            let round = move || {
                shared.keep_up(Round::Later, &clock);
                // In every round, because a disk may be mounted or lost at any time.
                shared.publish(&description);
            };
            if let Err(error) = tokio::task::spawn_blocking(round).await {
                warn!(%error, "upkeep of host volumes panicked");
            }
        }
    };
    let mut gate = volumes.gate.subscribe();
    let work = async {
        while gate.changed().await.is_ok() {
            volumes.publish(&description);
        }
    };
    tokio::join!(rounds, work);
}

impl HostVolumes {
    /// Blocks.
    pub(crate) fn keep_up(&self, round: Round, clock: &Clock) {
        // Not at the start, which the removal of many files would delay.
        if round == Round::Later {
            self.remove_spare_copies();
            self.trash.tidy(clock.proven(self.trash.retention), &self.measure_disk);
        }
        self.find_programs();
        self.restore(round);
    }

    /// Asks new and changed programs for their versions.
    fn find_programs(&self) {
        let known = self.programs.lock().clone();
        let found = self.plugins.programs().into_iter().map(|(name, changed)| {
            let same = known.get(&name).filter(|(time, _)| *time == changed);
            let version = same.and_then(|(_, version)| version.clone()).or_else(|| {
                let version = self.plugins.version(&name);
                if let Err(error) = &version
                    && same.is_none()
                {
                    warn!(plugin = name, %error, "host volume plugin unusable");
                }
                version.ok()
            });
            (name, (changed, version))
        });
        let found = found.collect();
        *self.programs.lock() = found;
    }

    fn restore(&self, round: Round) {
        let waiting = self.unrestored.lock().clone();
        for &id in waiting.keys() {
            let _turn = self.changing.lock();
            let Some(volume) = self.dynamic.lock().get(&id).cloned() else { continue };
            let Some(order) = plugin_order(id, &volume) else { continue };
            match self.plugins.restore(&order, &volume.path).map_err(|error| ErrorChain(&error).to_string()) {
                Ok(Created { path, bytes }) => {
                    info!(volume_id = %id, volume = volume.name, "host volume restored");
                    self.dynamic.lock().insert(id, StoredVolume { path, bytes, ..volume });
                    self.unrestored.lock().remove(&id);
                }
                Err(error) => {
                    if round == Round::First {
                        warn!(volume_id = %id, volume = volume.name, error, "host volume unavailable: retrying");
                    } else {
                        debug!(volume_id = %id, error, "host volume still unavailable");
                    }
                    self.unrestored.lock().entry(id).and_modify(|last| *last = error);
                }
            }
        }
    }
}
