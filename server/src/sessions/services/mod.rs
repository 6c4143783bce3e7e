//! Pushes changes of services, and of the records of the mesh, to the clients that follow them.
//!
//! One task per server keeps a `Revision` of each followed service, and hands each new one to its subscriptions. A
//! subscription sends the difference from the revision that it sent last. So nothing queues up for a slow client: it
//! skips revisions.
//!
//! Each instance is encoded once for all clients. A new session begins with the versions that its node has, and gets
//! only the services that have changed since.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

pub use self::subscription::Subscription;
use self::topics::{Request, Topics};
use crate::consensus::Store;

mod revision;
mod subscription;
#[cfg(test)]
mod tests;
mod topics;

/// Pause after changes were passed on, in which further ones gather.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);

/// Longest wait for a change. Nothing depends on it, but the store needs a deadline.
const IDLE_WAIT: Duration = Duration::from_secs(3600);

/// The services that the clients of this server follow.
#[derive(Debug, Default)]
pub struct ServiceFeed {
    requests: Mutex<Vec<Request>>,
    /// Notified when `requests` is extended.
    requested: Notify,
}

impl ServiceFeed {
    fn request(&self, request: Request) {
        self.requests.lock().push(request);
        self.requested.notify_one();
    }

    /// Serves subscriptions until the future is dropped.
    pub async fn run(&self, store: &Store) {
        let mut topics = Topics::default();
        loop {
            // Before the state is read: a client that comes from another server must not get older instances than it has.
            let requests = std::mem::take(&mut *self.requests.lock());
            let state = store.snapshot();
            let began = Instant::now();
            let has_changes = topics.refresh(&state, began);
            requests.into_iter().for_each(|request| topics.apply(request, &state));
            let scopes = topics.scopes();
            let index = scopes.iter().map(|scope| state.scope_index(scope)).max().unwrap_or_default();
            drop(state);
            if has_changes {
                // Large services that change all the time get half of a core at most.
                tokio::time::sleep(BATCH_INTERVAL.max(began.elapsed())).await;
            }
            let deadline = topics.deadline().unwrap_or_else(|| Instant::now() + IDLE_WAIT);
            tokio::select! {
                () = store.wait(&scopes, index, deadline), if !topics.is_empty() => {}
                () = self.requested.notified() => {}
            }
        }
    }
}
