//! Links that wait for their next connection, so that short connections need no handshake.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use orch_model::AllocId;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use super::link::MeshLink;

/// How long a caller keeps a link without a connection.
pub(super) const KEEP_FOR: Duration = Duration::from_secs(30);
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
const MAX_LINKS_PER_PAIR: usize = 128;
/// The callee's node drops the oldest handshakes of a source that has too many, so the rest of a burst waits here.
const MAX_HANDSHAKES_PER_PAIR: usize = 128;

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
    handshakes: Mutex<BTreeMap<Pair, Weak<Semaphore>>>,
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

    /// The places for the handshakes of new links.
    pub(super) fn handshakes_of(&self, pair: Pair) -> Arc<Semaphore> {
        let mut handshakes = self.handshakes.lock();
        if let Some(places) = handshakes.get(&pair).and_then(Weak::upgrade) {
            return places;
        }
        handshakes.retain(|_, places| places.strong_count() > 0);
        let places = Arc::new(Semaphore::new(MAX_HANDSHAKES_PER_PAIR));
        handshakes.insert(pair, Arc::downgrade(&places));
        places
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
