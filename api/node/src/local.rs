//! [`LocalNode`]: what the HTTP API needs of the client agent, with its request types.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::Stream;
use orch_api::allocation::AllocHoldRequest;
use orch_api::job_logs::NodeLogQuery;
use orch_api::service::CheckResult;
use orch_api::usage::NodeUsageReport;
pub use orch_api::volume::{
    DeletedVolumeData, HostVolumeImportResponse, HostVolumeInfo, HostVolumeReport, HostVolumeRequest, InUse,
};
pub use orch_api::volume_trash::{NodeTrashQuery, TrashListing};
use orch_api::{AllocResourceUsage, FileInfo, HostStats, NodeMetadata, PartHealth, StreamFrame};
use orch_model::allocation::{ScheduleOverride, SchedulePause};
use orch_model::csi::calls::{CsiFailure, CsiReply, CsiRequest};
use orch_model::ids::Secret;
use orch_model::node::NodeDescription;
use orch_model::sizing::JobHistory;
pub use orch_model::units::TerminalSize;
use orch_model::{AllocId, Allocation, HostVolumeId, JobKey, NodeId, StateIndex};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::error::{Error, Kind};
use crate::job_logs::{LineFilter, LogLineStream};
use crate::{Request, Response};

/// The contents of a file, in chunks.
pub type ByteStream = Pin<Box<dyn Stream<Item = Result<Bytes, Error>> + Send>>;

/// Frames of a file or log. The HTTP API adds heartbeats.
pub type FrameStream = Pin<Box<dyn Stream<Item = Result<StreamFrame, Error>> + Send>>;

/// The node of this agent.
///
/// Paths are relative to the allocation directory, with or without a leading slash. Methods with a path fail with
/// `NotFound` if it does not exist, `Invalid` if it leads out of the directory, and `Forbidden` for a task's `secrets`
/// and `private` directories. Methods with an allocation that is not on this node fail with `NotFound` and the message
/// `Unknown allocation "…"`.
#[async_trait]
pub trait LocalNode: Send + Sync + 'static {
    /// ID of this node.
    fn node_id(&self) -> NodeId;

    /// Whether the allocation has a directory on this node.
    fn has_alloc(&self, alloc: AllocId) -> bool;

    /// Whether the servers ask for tokens, so that this agent must do so, too.
    fn requires_tokens(&self) -> bool;

    /// An allocation that has a directory on this node.
    fn alloc(&self, id: AllocId) -> Option<Arc<Allocation>>;

    /// Whether the agent has been without a server for longer than a change of the leader takes. If it has lost its
    /// session only now, this waits for the next.
    async fn is_cut_off(&self) -> bool;

    /// The token that may read on this node while no server can check others, and its file. The first call creates it.
    fn local_token(&self) -> Result<(Secret<String>, PathBuf), Error>;

    /// The node with its allocations, as this agent knows them.
    fn own_view(&self) -> (Arc<NodeDescription>, Vec<Allocation>);

    /// Decides whether this agent keeps its identity against the one that has said hello to a server with it.
    /// If it does not, it takes a new one.
    fn keeps_identity(&self, other_instance: &str, other_has_moved: bool) -> bool;

    /// Lists a directory, sorted by name.
    async fn list(&self, alloc: AllocId, path: &str) -> Result<Vec<FileInfo>, Error>;

    /// Describes a file or directory.
    async fn stat(&self, alloc: AllocId, path: &str) -> Result<FileInfo, Error>;

    /// Reads a file from `offset` to its end, or at most `limit` bytes.
    async fn read(&self, alloc: AllocId, path: &str, offset: u64, limit: Option<u64>) -> Result<ByteStream, Error>;

    /// Streams a file in frames of at most 64 KiB, each with the offset after it. With `follow`, the stream continues
    /// when the file grows.
    async fn stream(&self, alloc: AllocId, path: &str, from: Position, follow: bool) -> Result<FrameStream, Error>;

    /// Streams the log of a task across its rotated files, in frames of at most 64 KiB.
    ///
    /// With `Origin::End`, the offset counts backwards from the end of the latest file. Without `follow`, the stream
    /// ends at the current end of the log; with it, once the task has ended and everything was read.
    async fn logs(&self, alloc: AllocId, request: LogRequest) -> Result<FrameStream, Error>;

    /// Streams this node's part of the merged log of a job, kept logs included. `filter` stands for `query.grep`.
    fn job_logs(&self, query: NodeLogQuery, filter: LineFilter) -> LogLineStream;

    /// Measures the resource usage of an allocation, or only that of `task`.
    async fn alloc_stats(&self, alloc: AllocId, task: Option<&str>) -> Result<AllocResourceUsage, Error>;

    /// The latest results of the allocation's health checks. Empty once it has ended.
    async fn checks(&self, alloc: AllocId) -> Result<Vec<CheckResult>, Error>;

    /// Restarts tasks.
    async fn restart(&self, alloc: AllocId, which: RestartTarget) -> Result<(), Error>;

    /// Sends a signal such as `SIGHUP` to a task, or to all running ones.
    async fn signal(&self, alloc: AllocId, task: Option<&str>, signal: &str) -> Result<(), Error>;

    /// Overrides the schedule of a task, if `wanted` says how. Returns whether the task is paused.
    ///
    /// Errors: `NotFound` for an unknown task, `Invalid` if it has no schedule, `Conflict` if it has ended.
    async fn schedule(
        &self,
        alloc: AllocId,
        task: &str,
        wanted: Option<ScheduleOverride>,
    ) -> Result<SchedulePause, Error>;

    /// Lets a task, or all running ones, hold off restarts and updates. Without a request, ends their holds.
    ///
    /// Errors: `Invalid` for a bad request, `NotFound` for an unknown task, `Conflict` if it is not running.
    async fn hold(&self, alloc: AllocId, task: Option<&str>, request: Option<&AllocHoldRequest>) -> Result<(), Error>;

    /// Runs a command inside a running task.
    ///
    /// Errors: `NotFound` for an unknown task, `Conflict` if it is not running, `NotImplemented` if its driver has no
    /// support, `Invalid` if the command cannot be started, `Forbidden` if the node has disabled this.
    async fn exec(&self, alloc: AllocId, request: ExecRequest) -> Result<ExecSession, Error>;

    /// Connects to a port of an allocation.
    ///
    /// Errors: `NotFound` for an unknown port or task, `Conflict` if no task is running, `Unavailable` if the port does
    /// not respond.
    async fn connect_port(&self, alloc: AllocId, request: PortRequest) -> Result<Connection, Error>;

    /// Archives the data that a replacement on another node takes over: `alloc/data`, and `local` of each task, as a
    /// tar archive with paths relative to the allocation directory.
    ///
    /// Errors: `Conflict` while the allocation is running. If archiving fails later, the stream ends with an error.
    async fn snapshot(&self, alloc: AllocId) -> Result<ByteStream, Error>;

    /// Removes the directory of a terminal allocation. `Conflict` if it is still running.
    async fn gc_alloc(&self, alloc: AllocId) -> Result<(), Error>;

    /// Removes the directories of all terminal allocations.
    async fn gc(&self) -> Result<(), Error>;

    /// Creates a dynamic host volume, or registers the existing directory `request.host_path` as one. The node lists it
    /// from then on.
    ///
    /// Idempotent by volume ID. Errors: `Invalid` for an unknown plugin, invalid parameters or a missing directory;
    /// `Conflict` if the node has another volume of that name.
    async fn create_host_volume(&self, request: HostVolumeRequest) -> Result<HostVolumeInfo, Error> {
        Err(no_host_volumes(&request.name))
    }

    /// Deletes a dynamic host volume. The directory of a registered volume is kept. Unknown volumes count as deleted.
    ///
    /// The trash keeps `definition` for a restore. Errors: `Conflict` if the directory is in use, has a mount in it, or
    /// serves another volume.
    async fn delete_host_volume(
        &self,
        id: HostVolumeId,
        _definition: Option<HostVolumeRequest>,
        _disposal: Disposal,
    ) -> Result<DeletedVolumeData, Error> {
        Err(no_host_volumes(&id.to_string()))
    }

    /// Describes a dynamic host volume to servers that have forgotten it. `Conflict` if this node does not have it.
    async fn report_host_volume(&self, id: HostVolumeId) -> Result<HostVolumeReport, Error> {
        Err(no_host_volumes(&id.to_string()))
    }

    /// Lists entries of the node's trash.
    async fn list_trash(&self, query: NodeTrashQuery) -> Result<TrashListing, Error> {
        Err(no_host_volumes(&query.volume))
    }

    /// Erases entries of the node's trash, and returns them.
    async fn empty_trash(&self, query: NodeTrashQuery) -> Result<TrashListing, Error> {
        Err(no_host_volumes(&query.volume))
    }

    /// Makes the entry of the trash with the request's ID a volume. Idempotent.
    ///
    /// Errors: `Conflict` if there is no such entry, or if the node has another volume of that name.
    async fn restore_host_volume(&self, request: HostVolumeRequest) -> Result<HostVolumeInfo, Error> {
        Err(no_host_volumes(&request.name))
    }

    /// Archives the files of a dynamic host volume. If that fails later, the stream ends with an error.
    ///
    /// Errors: `Conflict` if this node does not have it, or if it is in use and `in_use` refuses that.
    async fn export_host_volume(&self, id: HostVolumeId, _in_use: InUse) -> Result<ByteStream, Error> {
        Err(no_host_volumes(&id.to_string()))
    }

    /// Fills a dynamic host volume from an archive. After an error, it is empty again.
    ///
    /// Errors: `Conflict` if it is in use or not empty; `Invalid` for a wrong archive.
    async fn import_host_volume(
        &self,
        id: HostVolumeId,
        _archive: ByteStream,
    ) -> Result<HostVolumeImportResponse, Error> {
        Err(no_host_volumes(&id.to_string()))
    }

    /// Prepares this node to take a volume in the move with the ID `move_id`. Returns what it has of its files already.
    async fn prepare_volume_copy(&self, request: HostVolumeRequest, _move_id: StateIndex) -> Result<Bytes, Error> {
        Err(no_host_volumes(&request.name))
    }

    /// Streams how a volume differs from the copy that has answered `known`. The last round needs it to be unused.
    async fn volume_changes(&self, id: HostVolumeId, _known: Bytes, _round: CopyRound) -> Result<ByteStream, Error> {
        Err(no_host_volumes(&id.to_string()))
    }

    /// Brings a prepared copy up to date. After the last round, the node lists the volume.
    async fn update_volume_copy(
        &self,
        id: HostVolumeId,
        _changes: ByteStream,
        _round: CopyRound,
    ) -> Result<HostVolumeInfo, Error> {
        Err(no_host_volumes(&id.to_string()))
    }

    /// Gives up a volume that is on another node in the state with the index `seen`. A complete copy goes into the trash.
    async fn drop_volume_copy(&self, id: HostVolumeId, _seen: StateIndex) -> Result<(), Error> {
        Err(no_host_volumes(&id.to_string()))
    }

    /// Makes a call to a CSI plugin of this node.
    async fn call_csi(&self, request: CsiRequest) -> Result<CsiReply, CsiFailure> {
        Err(CsiFailure::undecided(format!("this agent does not run the CSI plugin {:?}", request.plugin_id)))
    }

    /// Measures the resource usage of the machine.
    async fn host_stats(&self) -> Result<HostStats, Error>;

    /// Measures all running allocations, and lists the recent requests of the node's ingress proxy.
    async fn usage(&self) -> NodeUsageReport;

    /// The past usage of a job and its children on this node; `None` if nothing was measured.
    fn usage_history(&self, job: &JobKey) -> Option<JobHistory>;

    /// Metadata of the node.
    fn metadata(&self) -> NodeMetadata;

    /// Sets keys of the node's metadata, and removes those without a value. The change outlasts restarts of the agent.
    ///
    /// Errors: `Invalid` for a malformed key, or too much metadata.
    fn apply_metadata(&self, changes: BTreeMap<String, Option<String>>) -> Result<NodeMetadata, Error>;

    /// RPC addresses of the known servers.
    fn servers(&self) -> Vec<String>;

    /// Replaces the servers that the client has learned. The configured ones stay.
    async fn set_servers(&self, addresses: Vec<String>) -> Result<(), Error>;

    /// Forwards a request to a server over the client's session. Bodies are streamed.
    ///
    /// Errors: `Unavailable` without a session.
    async fn tunnel(&self, request: Request) -> Result<Response, Error>;

    /// Health of the client agent.
    async fn health(&self) -> PartHealth;

    /// Counters for `agent info`, by group and name.
    fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>>;
}

fn no_host_volumes(which: &str) -> Error {
    let message = format!("volume {which:?}: this agent does not support dynamic host volumes");
    Error::new(Kind::NotImplemented, message)
}

/// Where the data of a deleted volume goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disposal {
    /// Into the trash, if its plugin has one.
    Trash,
    /// It is erased, with the copies that moves have left.
    Erase,
}

/// One pass over the files of a volume that moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyRound {
    /// ID of the move.
    pub move_id: StateIndex,
    /// Whether the users have stopped.
    pub is_last: bool,
}

/// Reference point of an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Origin {
    /// The start; the offset counts forwards.
    #[default]
    Start,
    /// The end; the offset counts backwards.
    End,
}

/// A position in a file or log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Position {
    /// Reference point of `offset`.
    pub origin: Origin,
    /// Offset in bytes.
    pub offset: u64,
}

/// An output stream of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogKind {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl LogKind {
    /// Its name in the API and in file names.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// A request for the log of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogRequest {
    /// Name of the task.
    pub task: String,
    /// The output stream.
    pub kind: LogKind,
    /// Where to start reading.
    pub from: Position,
    /// Whether to continue when the log grows.
    pub follow: bool,
}

/// Which tasks to restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestartTarget {
    /// The task of this name.
    Task(String),
    /// All running tasks.
    Running,
    /// All tasks, including those that have ended.
    All,
}

/// A request to run a command inside a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecRequest {
    /// Name of the task.
    pub task: String,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Whether to interpolate `${variable}` in `command` from the task's environment.
    pub fill: bool,
    /// Initial size of the command's terminal; `None` for no terminal.
    pub terminal: Option<TerminalSize>,
}

/// A command running inside a task. Dropping it kills the command.
pub struct ExecSession {
    /// Standard input. Shutting it down or dropping it signals its end to the command.
    pub stdin: Box<dyn AsyncWrite + Send + Unpin>,
    /// Standard output; with a terminal, all output.
    pub stdout: Box<dyn AsyncRead + Send + Unpin>,
    /// Standard error; with a terminal, empty.
    pub stderr: Box<dyn AsyncRead + Send + Unpin>,
    /// Control of the terminal, and the exit code.
    pub control: Box<dyn ExecControl>,
}

impl fmt::Debug for ExecSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExecSession").finish_non_exhaustive()
    }
}

/// Controls a command that runs inside a task. Dropping it kills the command.
#[async_trait]
pub trait ExecControl: Send {
    /// Resizes the terminal. Has no effect without one.
    async fn resize(&mut self, size: TerminalSize) -> Result<(), Error>;

    /// Waits for the command's exit and returns its exit code, which is 128 plus the signal if it was killed.
    /// Cancel-safe.
    async fn wait(&mut self) -> Result<i32, Error>;
}

/// A request to connect to a port of an allocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortRequest {
    /// The port's label, or its number on the host or inside the task. Other ports of the host are rejected.
    pub port: String,
    /// A task that must be running; `None` accepts any.
    pub task: Option<String>,
}

/// A bidirectional byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A connection to a port of an allocation.
pub type Connection = Box<dyn Duplex>;
