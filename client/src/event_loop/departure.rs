//! Leaving the cluster: a drain of this node, and the stop of what must not run without the agent.

use std::collections::BTreeSet;

use orch_model::AllocId;
use orch_model::job::JobType;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::warn;

use super::{AllocEntry, EventLoop};
use crate::alloc::job_type;
use crate::alloc::runner::KillReason;
use crate::config::ShutdownDrain;
use crate::session::ClientMessage;

/// Requests of an agent that leaves the cluster, until they are answered.
#[derive(Debug, Default)]
pub(super) struct Departure {
    /// The drain that no server has confirmed yet.
    drain: Option<(ShutdownDrain, oneshot::Sender<()>)>,
    /// Waits until the node is empty, perhaps except for `system` and `sysbatch` jobs.
    empty: Option<(ShutdownDrain, oneshot::Sender<()>)>,
    /// Allocations whose successors on other nodes have yet to copy their ephemeral disks.
    awaited_disks: BTreeSet<AllocId>,
}

impl EventLoop {
    /// Asks the servers for a drain, in this session or the next one, and replies once it has begun.
    pub(super) fn drain(&mut self, drain: ShutdownDrain, reply: oneshot::Sender<()>) {
        let migrates = |entry: &&AllocEntry| entry.runner.is_some() && entry.alloc.has_migrating_disk();
        self.departure.awaited_disks = self.allocs.values().filter(migrates).map(|entry| entry.alloc.id).collect();
        self.departure.drain = Some((drain, reply));
        self.request_drain();
    }

    /// Sends the request for a drain, if one is pending.
    pub(super) fn request_drain(&self) {
        if let Some((drain, _)) = &self.departure.drain {
            // Without a session it is sent when the next one opens.
            self.send(ClientMessage::Drain(*drain));
        }
    }

    pub(super) fn drain_began(&mut self) {
        if let Some((_, reply)) = self.departure.drain.take() {
            let _requester_gone = reply.send(());
        }
    }

    pub(super) fn await_empty(&mut self, drain: ShutdownDrain, reply: oneshot::Sender<()>) {
        self.departure.empty = Some((drain, reply));
    }

    pub(super) fn disk_sent(&mut self, id: AllocId) {
        self.departure.awaited_disks.remove(&id);
    }

    /// Replies to the pending request once the allocations have ended, the servers know it, and their disks are copied.
    pub(super) fn reply_if_empty(&mut self) {
        let Some((drain, reply)) = self.departure.empty.take() else { return };
        let stays = |entry: &AllocEntry| match job_type(&entry.alloc) {
            JobType::System | JobType::Sysbatch => drain.ignore_system_jobs,
            JobType::Service | JobType::Batch => false,
        };
        let has_ended = |entry: &AllocEntry| {
            entry.runner.is_none() && entry.status().is_terminal() && !self.outbox.contains(entry.alloc.id)
        };
        let is_awaited = |entry: &AllocEntry| {
            let has_moved = entry.alloc.next.is_some_and(|next| !self.allocs.contains_key(&next));
            has_moved && self.departure.awaited_disks.contains(&entry.alloc.id)
        };
        if self.allocs.values().all(|entry| entry.removed || stays(entry) || has_ended(entry) && !is_awaited(entry)) {
            let _requester_gone = reply.send(());
        } else {
            self.departure.empty = Some((drain, reply));
        }
    }

    /// Stops the allocations that must not run without contact to the servers, because the agent will not be there to
    /// do it later.
    pub(super) async fn stop_online_only(&mut self) {
        self.stopped = true;
        for id in self.offline.limited() {
            if let Some(runner) = self.allocs.get(&id).and_then(|entry| entry.runner.as_ref()) {
                runner.stop(KillReason::Disconnected);
            }
        }
        let limit = self.context.config.stop_timeout();
        let ended = async {
            while !self.offline.limited().is_empty() {
                tokio::select! {
                    Some(update) = self.runners.updates.1.recv() => self.take_update(update),
                    Some(ended) = self.runners.tasks.join_next() => self.runner_ended(ended),
                }
            }
        };
        if timeout(limit, ended).await.is_err() {
            warn!("allocations that must not run without a server did not stop in time");
        }
    }
}
