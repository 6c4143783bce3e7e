//! The services that one client follows, and what it has got of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use orch_model::NodeId;
use orch_proto::v1::{FollowServices, ServiceChanges};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::ServiceFeed;
use super::revision::{FrameBuilder, Revision};
use super::topics::Request;

/// Services that one client may follow; further ones get no answer.
const MAX_NAMES: usize = 100_000;

/// The newest revisions that a subscription has not taken yet.
#[derive(Debug, Default)]
pub(super) struct Mailbox {
    unsent: Mutex<Unsent>,
    filled: Notify,
}

#[derive(Debug, Default)]
struct Unsent {
    services: BTreeMap<String, Revision>,
    list: Option<Bytes>,
    held_hosts: Option<Bytes>,
}

impl Mailbox {
    pub(super) fn put(&self, name: &str, revision: &Revision) {
        self.unsent.lock().services.insert(name.to_owned(), revision.clone());
        self.filled.notify_one();
    }

    pub(super) fn put_held_hosts(&self, hosts: &Bytes) {
        self.unsent.lock().held_hosts = Some(hosts.clone());
        self.filled.notify_one();
    }

    pub(super) fn put_list(&self, list: &Bytes) {
        self.unsent.lock().list = Some(list.clone());
        self.filled.notify_one();
    }
}

/// What a client has of a service.
#[derive(Debug)]
enum Sent {
    /// The version from an earlier session; 0 for none.
    Version(u64),
    Revision(Revision),
}

/// One client's view of the feed. Dropping it unsubscribes from all services.
#[derive(Debug)]
pub struct Subscription<'a> {
    feed: &'a ServiceFeed,
    node: NodeId,
    mailbox: Arc<Mailbox>,
    sent: Mutex<BTreeMap<String, Sent>>,
}

impl<'a> Subscription<'a> {
    /// A client that follows nothing yet.
    pub fn new(feed: &'a ServiceFeed, node: NodeId) -> Self {
        Self { feed, node, mailbox: Arc::default(), sent: Mutex::default() }
    }

    /// Changes what the client follows.
    pub fn follow(&self, FollowServices { added, removed, list }: FollowServices) {
        let mut sent = self.sent.lock();
        removed.iter().for_each(|name| drop(sent.remove(name)));
        let room = MAX_NAMES.saturating_sub(sent.len());
        let added: Vec<_> = added.into_iter().take(room).collect();
        sent.extend(added.iter().map(|(name, version)| (name.clone(), Sent::Version(*version))));
        let added = added.into_iter().map(|(name, _)| name).collect();
        self.feed.request(Request { mailbox: Arc::clone(&self.mailbox), removed, added, follows_list: list });
    }

    /// Waits for changes, and returns their frames: none if the client has them already.
    pub async fn next_frames(&self) -> Vec<ServiceChanges> {
        self.mailbox.filled.notified().await;
        let Unsent { services, list, held_hosts } = std::mem::take(&mut *self.mailbox.unsent.lock());
        let mut frames = FrameBuilder::default();
        let mut sent = self.sent.lock();
        for (name, new) in services {
            let Some(sent) = sent.get_mut(&name) else { continue };
            match sent {
                Sent::Version(version) if *version == new.version => {}
                Sent::Version(_) => frames.add(self.node, &name, None, &new),
                Sent::Revision(old) => frames.add(self.node, &name, Some(old), &new),
            }
            *sent = Sent::Revision(new);
        }
        list.into_iter().for_each(|list| frames.set_list(list));
        held_hosts.into_iter().for_each(|hosts| frames.set_held_hosts(hosts));
        frames.finish()
    }
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        let removed = std::mem::take(self.sent.get_mut()).into_keys().collect();
        let mailbox = Arc::clone(&self.mailbox);
        self.feed.request(Request { mailbox, removed, added: Vec::new(), follows_list: false });
    }
}
