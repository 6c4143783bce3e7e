//! The sticky disks of allocations that have ended, for their successors on other nodes.

use std::io;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use orch_client_rules::disks::sender_of_disk;
use orch_client_rules::{DiskHolder, rules_10};
use orch_model::{AllocId, Allocation};
use orch_node_api::local::ByteStream;

use super::Handle;
use super::error::RequestError;
use crate::alloc::dir::snapshot;
use crate::alloc::runner::{DownloadError, request_snapshot};
use crate::alloc::{has_data, task_names};
use crate::event_loop::LoopRequest;

type Archive = BoxStream<'static, io::Result<Bytes>>;

impl Handle {
    /// Archives the data that a terminal allocation leaves.
    pub(super) async fn pack_data(&self, alloc: AllocId) -> Result<ByteStream, RequestError> {
        let view = self.view(alloc)?;
        if view.runner.is_some() {
            return Err(RequestError::AllocNotEnded);
        }
        let archive = if view.alloc.inherits.is_some() {
            let views = self.registry.all();
            let others = views.iter().map(|other| &*other.alloc);
            let sender = sender_of_disk(&view.alloc, others, &|alloc| has_data(&self.context.config.alloc_dir, alloc));
            self.pack_own(sender.id)?
        } else {
            self.pack_under_rules_10(&view.alloc).await?
        };
        let requests = self.channels.requests.clone();
        let sent = async move {
            let _agent_stops = requests.send(LoopRequest::DiskSent(alloc)).await;
            None
        };
        let archive = archive.chain(stream::once(sent).filter_map(std::future::ready));
        Ok(Box::pin(archive.map_err(|source| unreadable(source).into())))
    }

    /// Servers of rules 10 may ask for an allocation that never began, and expect the data of its predecessor.
    async fn pack_under_rules_10(&self, asked: &Allocation) -> Result<Archive, RequestError> {
        let find = |id| self.registry.get(id).map(|view| (view.alloc, view.tasks));
        match rules_10::disk_holder(Some(asked.id), &|alloc| has_data(&self.context.config.alloc_dir, alloc), &find) {
            DiskHolder::Local(holder) => self.pack_own(holder.id),
            DiskHolder::Unknown(id) if asked.has_migrating_disk() => self.relay(id).await,
            DiskHolder::Unknown(_) | DiskHolder::Nobody => self.pack_own(asked.id),
        }
    }

    fn pack_own(&self, alloc: AllocId) -> Result<Archive, RequestError> {
        let (view, dir) = self.view_with_dir(alloc)?;
        // Its tasks may still write.
        if view.runner.is_some() {
            return Err(RequestError::AllocNotEnded);
        }
        Ok(snapshot::pack(dir, task_names(&view.alloc), &self.context.servers.streams).boxed())
    }

    /// Passes on the data of a third node, which only this one may ask for.
    async fn relay(&self, alloc: AllocId) -> Result<Archive, RequestError> {
        match request_snapshot(&self.context, alloc, false).await {
            Ok(archive) => Ok(archive.boxed()),
            Err(DownloadError::NotEnded) => Err(RequestError::AllocNotEnded),
            Err(DownloadError::Temporary(error)) => Err(unreadable(io::Error::other(error))),
            Err(DownloadError::Permanent(_) | DownloadError::IsHere) => Err(RequestError::UnknownAlloc(alloc)),
        }
    }
}

fn unreadable(source: io::Error) -> RequestError {
    RequestError::File { path: "cannot read the allocation's data".to_owned(), source }
}
