//! Takes over the ephemeral disk of the previous allocation: by moving it on the same node, by downloading it from
//! another.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use orch_client_rules::succession::PreviousAlloc;
use orch_failure::{Backoff, ErrorChain};
use orch_model::AllocId;
use orch_model::allocation::{Diagnosis, EventCode, EventKind};
use orch_node_api::Body;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tokio_util::io::{StreamReader, SyncIoBridge};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::AllocRunner;
use super::machine::{AllocInput, TaskInput};
use crate::alloc::dir::{AllocDir, snapshot};
use crate::alloc::note::Note;
use crate::context::Context;
use crate::error::Error;
use crate::session::tunnel;

/// How long to wait for data that still exists, before starting without it.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Time between two attempts. It grows after failures, because each attempt may copy much.
const RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Why the data could not be downloaded.
pub(crate) enum DownloadError {
    /// The previous allocation is still running.
    NotEnded,
    /// This node has the newest disk.
    IsHere,
    /// A retry may succeed.
    Temporary(String),
    Permanent(String),
}

impl AllocRunner {
    /// Takes over the data of the previous allocation, before any task starts. On failure, the tasks start without it.
    ///
    /// Returns `false` if the agent stops meanwhile. Its next start tries again.
    pub(super) async fn migrate_data(&mut self, detach: &CancellationToken) -> bool {
        let Some(previous) = self.previous.take() else { return true };
        if self.desired.borrow().stop.is_some() {
            return true;
        }
        self.report().await;
        let (obstacle, mut obstacles) = watch::channel(Diagnosis::default());
        let migration = Migration {
            obstacle,
            is_moving: AtomicBool::new(false),
            context: Arc::clone(&self.context),
            dir: self.dir.clone(),
            tasks: self.machine.tasks().iter().map(|member| member.name.clone()).collect(),
        };
        let mut desired = self.desired.clone();
        let is_moving = || migration.is_moving.load(Ordering::Relaxed);
        let mut running = std::pin::pin!(migration.run(previous));
        let outcome = loop {
            tokio::select! {
                () = detach.cancelled() => return false,
                outcome = &mut running => break Some(outcome),
                // A move on this node goes on in its thread, and the next allocation must find the data in one place.
                Ok(_) = desired.wait_for(|desired| desired.stop.is_some() && !is_moving()) => break None,
                Ok(()) = obstacles.changed() => {}
            }
            let awaited = obstacles.borrow_and_update().clone();
            self.note_for_all(&Note::wait(awaited));
            self.report().await;
        };
        let message = match outcome {
            Some(Ok(message)) => message,
            Some(Err(error)) => {
                warn!(alloc_id = %self.alloc.id, error, "allocation starts without the data of the previous one");
                error
            }
            None => return true,
        };
        self.note_setup(&message);
        true
    }

    /// Tells the tasks' events of each volume that has only the name of the one that the instance has written to.
    pub(super) fn note_other_volumes(&mut self) {
        let Some(inheritance) = self.alloc.inherits.clone() else { return };
        let Some(former) = inheritance.data.location else { return };
        for name in &inheritance.other_volumes {
            self.note_setup(&format!(
                "Starting on another volume {name:?}: it lacks what allocation {} wrote on node {}",
                former.alloc.short(),
                former.node.short()
            ));
        }
    }

    fn note_setup(&mut self, message: &str) {
        self.note_for_all(&EventKind::TaskSetup(message.into()).into());
    }

    fn note_for_all(&mut self, note: &Note) {
        let now = self.clock.now();
        for index in 0..self.queues.len() {
            self.machine.step(now, AllocInput::Task(index, TaskInput::Note(note.clone())));
        }
    }
}

/// One migration, independent of the runner so that it can be cancelled.
struct Migration {
    context: Arc<Context>,
    dir: AllocDir,
    tasks: Vec<String>,
    /// Why the last attempt has failed, as an event of the tasks.
    obstacle: watch::Sender<Diagnosis>,
    /// Whether a disk of this node is being moved. Unlike a download, that cannot be cancelled.
    is_moving: AtomicBool,
}

impl Migration {
    /// Returns the message of the tasks' event, also on failure.
    async fn run(&self, previous: PreviousAlloc) -> Result<String, String> {
        match previous {
            PreviousAlloc::Local(id) => self.take_over(id).await,
            PreviousAlloc::Unavailable(id) => Err(unavailable(id)),
            PreviousAlloc::Trashed => {
                Err("Starting with an empty disk: `orch volume trash list` shows that of an earlier run".to_owned())
            }
            PreviousAlloc::Remote(id) => self.fetch(id, None).await,
            PreviousAlloc::Either { local, remote } => self.fetch(remote, Some(local)).await,
        }
    }

    async fn take_over(&self, id: AllocId) -> Result<String, String> {
        let source = AllocDir::new(&self.context.config.alloc_dir, id);
        // It may have passed its data on to an allocation that a restore has removed.
        if !source.shared().join("data").exists() && !self.dir.has_data(&self.tasks) {
            return Err(unavailable(id));
        }
        self.is_moving.store(true, Ordering::Relaxed);
        let dir = self.dir.clone();
        let tasks = self.tasks.clone();
        let moved = spawn_blocking(move || dir.take_data(&source, &tasks)).await;
        moved
            .map_err(|error| error.to_string())
            .and_then(|moved| moved.map_err(|error| ErrorChain(&error).to_string()))
            .map_err(|error| format!("Data of allocation {} could not be taken over: {error}", id.short()))?;
        Ok(format!("Took over the data of allocation {}", id.short()))
    }

    /// Downloads the disk that allocation `id` has or should have got, unless that of `local` turns out to be the newest.
    async fn fetch(&self, id: AllocId, local: Option<AllocId>) -> Result<String, String> {
        let began = Instant::now();
        let end = began + MIGRATION_TIMEOUT;
        let mut backoff = Backoff::new(RETRY_DELAY, MAX_RETRY_DELAY);
        let failed =
            |error| format!("Starting with an empty disk. Data of allocation {} was not migrated: {error}", id.short());
        loop {
            let (error, delay) = match self.download(id, local.is_some()).await {
                Ok(()) => {
                    info!(previous = %id, seconds = began.elapsed().as_secs(), "migrated data of the previous allocation");
                    return Ok(format!("Migrated the data of allocation {}", id.short()));
                }
                Err(DownloadError::IsHere) => return self.take_over(local.unwrap_or(id)).await,
                Err(DownloadError::Permanent(error)) => return Err(failed(error)),
                Err(DownloadError::NotEnded) => ("it has not ended".to_owned(), RETRY_DELAY),
                Err(DownloadError::Temporary(error)) => (error, backoff.next_delay()),
            };
            if Instant::now() >= end {
                return Err(failed(error));
            }
            let subject = format!("the data of allocation {}", id.short());
            let awaited = Diagnosis::new(EventCode::AwaitsMigration, subject).because(error);
            self.obstacle.send_if_modified(|last| std::mem::replace(last, awaited) != *last);
            tokio::time::sleep(delay).await;
        }
    }

    async fn download(&self, id: AllocId, has_disk: bool) -> Result<(), DownloadError> {
        let body = request_snapshot(&self.context, id, has_disk).await?;
        // The body is read by a blocking thread, which outlives this future if it is cancelled. Ending the body ends
        // the thread.
        let cancelled = CancellationToken::new();
        let _cancel_on_drop = cancelled.clone().drop_guard();
        let body = body.take_until(Box::pin(cancelled.cancelled_owned()));
        // Only a truncated archive is read this far.
        let body = body.chain(stream::iter([Err(ErrorKind::UnexpectedEof.into())]));
        let dir = self.dir.clone();
        let tasks = self.tasks.clone();
        let archive = SyncIoBridge::new(StreamReader::new(body));
        match spawn_blocking(move || snapshot::unpack(&dir, &tasks, archive)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(Error::Io { source, .. }))
                if matches!(source.kind(), ErrorKind::InvalidData | ErrorKind::InvalidFilename) =>
            {
                Err(DownloadError::Permanent(ErrorChain(&source).to_string()))
            }
            Ok(Err(error)) => Err(DownloadError::Temporary(ErrorChain(&error).to_string())),
            Err(error) => Err(DownloadError::Temporary(error.to_string())),
        }
    }
}

fn unavailable(id: AllocId) -> String {
    format!("Starting with an empty disk: the data of allocation {} is on another node, in use, or gone", id.short())
}

/// Asks for the data of an allocation of another node, which the servers give only to the node of its successor. If this
/// node `has_disk` of the instance, they send only a newer one.
pub(crate) async fn request_snapshot(
    context: &Context,
    id: AllocId,
    has_disk: bool,
) -> Result<impl Stream<Item = io::Result<Bytes>> + Send + Unpin + use<>, DownloadError> {
    let channel = context.servers.connected.borrow().clone();
    let no_session = || DownloadError::Temporary("this client has no connection to a server".to_owned());
    let mut request = http::Request::get(format!("/v1/client/allocation/{id}/snapshot"))
        .header("host", "orch")
        // With ACLs, servers give a node the data of allocations that it replaces.
        .header("x-orch-node", context.node.id.to_string())
        .header("x-nomad-token", context.node.description.borrow().secret_id.reveal());
    if has_disk {
        request = request.header("x-orch-has-disk", context.node.id.to_string());
    }
    let request = request.body(Body::empty()).map_err(|error| DownloadError::Permanent(error.to_string()))?;
    let response = tunnel(channel.ok_or_else(no_session)?, request, &context.servers.streams)
        .await
        .map_err(|error| DownloadError::Temporary(error.to_string()))?;
    let status = response.status();
    let mut body = response.into_body().into_data_stream();
    if !status.is_success() {
        let message = body.try_next().await.ok().flatten().unwrap_or_default();
        let error = format!("{status}: {}", String::from_utf8_lossy(&message).trim());
        return Err(match status.as_u16() {
            304 => DownloadError::IsHere,
            409 => DownloadError::NotEnded,
            408 | 429 | 500.. => DownloadError::Temporary(error),
            _ => DownloadError::Permanent(error),
        });
    }
    Ok(body.map_err(io::Error::other))
}
