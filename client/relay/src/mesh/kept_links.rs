//! Links that wait for their next connection, so that short connections need no handshake.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_model::AllocId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::link::MeshLink;

/// How long a caller keeps a link without a connection.
pub(super) const KEEP_FOR: Duration = Duration::from_secs(30);
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
const MAX_LINKS_PER_PAIR: usize = 128;

/// Links are kept by allocations, not by addresses, which another allocation may get.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pair {
    pub(super) caller: AllocId,
    pub(super) callee: AllocId,
}

#[derive(Debug)]
struct KeptLink {
    since: Instant,
    link: Box<MeshLink>,
}

#[derive(Debug, Default)]
pub(super) struct KeptLinks {
    /// Oldest first.
    links: Mutex<BTreeMap<Pair, Vec<KeptLink>>>,
    added: Notify,
}

impl KeptLinks {
    pub(super) fn keep(&self, pair: Pair, link: Box<MeshLink>) {
        let mut links = self.links.lock();
        let of_pair = links.entry(pair).or_default();
        if of_pair.len() < MAX_LINKS_PER_PAIR {
            of_pair.push(KeptLink { since: Instant::now(), link });
        }
        self.added.notify_one();
    }

    /// Takes the link that was used last, so that those of a past burst expire.
    pub(super) fn take(&self, pair: Pair) -> Option<Box<MeshLink>> {
        let KeptLink { link, .. } = self.links.lock().get_mut(&pair)?.pop()?;
        link.is_current().then_some(link)
    }

    pub(super) fn close(&self, pair: Pair) {
        self.links.lock().remove(&pair);
    }

    /// Closes expired links. Never returns, and is not woken while no link is kept.
    pub(super) async fn sweep(&self) {
        loop {
            if self.links.lock().is_empty() {
                self.added.notified().await;
            }
            tokio::time::sleep(SWEEP_INTERVAL).await;
            self.links.lock().retain(|_, of_pair| {
                of_pair.retain(|KeptLink { since, link }| since.elapsed() < KEEP_FOR && link.is_current());
                !of_pair.is_empty()
            });
        }
    }
}
