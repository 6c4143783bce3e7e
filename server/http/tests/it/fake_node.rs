//! A local node in memory.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream};
use hyper_util::rt::TokioIo;
use orch_api::allocation::AllocHoldRequest;
use orch_api::job_logs::NodeLogQuery;
use orch_api::service::CheckResult;
use orch_api::{AllocResourceUsage, Blob, FileInfo, HostStats, NodeMetadata, PartHealth, StreamFrame};
use orch_http::AccessMode;
use orch_http::local::{
    AllocControl, ByteStream, Connection, CopyRound, DeletedVolumeData, Disposal, ExecRequest, ExecSession, FileAccess,
    FrameStream, HostVolumeImportResponse, HostVolumeInfo, HostVolumeReport, HostVolumeRequest, InUse,
    InteractiveAccess, LogRequest, NodeIdentity, NodeTrashQuery, NodeVolumes, PortRequest, Position, RestartTarget,
    ServerLink, TrashListing, UsageReports, VolumeArchives, VolumeMoves,
};
use orch_http::{Body, Error, Kind, LocalNode, Request, Response};
use orch_model::allocation::{ScheduleOverride, SchedulePause};
use orch_model::csi::calls::{CsiFailure, CsiReply, CsiRequest};
use orch_model::node::NodeDescription;
use orch_model::{AllocId, Allocation, HostVolumeId, NodeId, StateIndex};
use orch_node_api::job_logs::{LineFilter, LogLineStream};

use super::fake_task::FakeTask;

/// A client with one allocation, whose one file is `alloc/logs/app.stdout.0`.
pub struct FakeNode {
    pub id: NodeId,
    pub alloc: AllocId,
    pub healthy: bool,
    /// Its task `app`.
    pub task: FakeTask,
    /// The server that it has a session with; without one it answers itself.
    pub server: Option<SocketAddr>,
    /// Whether that server asks for tokens.
    pub access_mode: Option<AccessMode>,
}

const FILE: &[u8] = b"hello\n";

impl FakeNode {
    fn check(&self, alloc: AllocId, path: &str) -> Result<(), Error> {
        if alloc != self.alloc {
            return Err(Error::not_found(format!("Unknown allocation \"{alloc}\"")));
        }
        match path.trim_start_matches('/') {
            "" | "alloc/logs/app.stdout.0" => Ok(()),
            path if path.starts_with("..") => Err(Error::invalid("Path escapes the alloc directory")),
            path if path.starts_with("app/secrets") => {
                Err(Error::new(Kind::Forbidden, "Reading secret file prohibited"))
            }
            path => Err(Error::no_such_file(format!("{path}: no such file or directory"))),
        }
    }

    fn frame() -> StreamFrame {
        StreamFrame {
            offset: 6,
            data: Blob(Bytes::from_static(FILE)),
            file: "alloc/logs/app.stdout.0".into(),
            file_event: String::new(),
        }
    }
}

impl LocalNode for FakeNode {}

impl NodeIdentity for FakeNode {
    fn node_id(&self) -> NodeId {
        self.id
    }
    fn local_token(&self) -> Result<(orch_model::ids::Secret<String>, std::path::PathBuf), Error> {
        Err(Error::internal("this node has no disk"))
    }
    fn own_view(&self) -> (Arc<NodeDescription>, Vec<Allocation>) {
        (Arc::default(), Vec::new())
    }
    fn keeps_identity(&self, _: &str, _: bool) -> bool {
        true
    }
    fn metadata(&self) -> NodeMetadata {
        NodeMetadata::default()
    }
    fn apply_metadata(&self, dynamic: BTreeMap<String, Option<String>>) -> Result<NodeMetadata, Error> {
        Ok(NodeMetadata { meta: [("id".into(), self.id.to_string())].into(), dynamic, ..NodeMetadata::default() })
    }
}

#[async_trait]
impl ServerLink for FakeNode {
    fn access_mode(&self) -> Option<AccessMode> {
        self.access_mode
    }
    async fn is_cut_off(&self) -> bool {
        false
    }
    fn servers(&self) -> Vec<String> {
        vec!["127.0.0.1:4647".into()]
    }
    async fn set_servers(&self, _addresses: Vec<String>) -> Result<(), Error> {
        Ok(())
    }
    async fn tunnel(&self, request: Request) -> Result<Response, Error> {
        match self.server {
            Some(server) => ask(server, request).await,
            None => Ok(Response::new(Body::from(format!("a server answers {}", request.uri())))),
        }
    }
    async fn health(&self) -> PartHealth {
        if self.healthy { PartHealth::well() } else { PartHealth::unwell("no known servers") }
    }
    fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        BTreeMap::new()
    }
}

#[async_trait]
impl AllocControl for FakeNode {
    fn has_alloc(&self, alloc: AllocId) -> bool {
        alloc == self.alloc
    }
    fn alloc(&self, id: AllocId) -> Option<Arc<Allocation>> {
        let job = Arc::new(orch_model::testing::job("web", 1));
        (id == self.alloc).then(|| Arc::new(orch_model::testing::alloc(id.as_uuid().as_u128(), &job)))
    }
    async fn checks(&self, _: AllocId) -> Result<Vec<CheckResult>, Error> {
        let check = CheckResult { id: "c1".into(), status: "success".into(), ..CheckResult::default() };
        Ok(vec![check])
    }
    async fn restart(&self, _: AllocId, which: RestartTarget) -> Result<(), Error> {
        match which {
            RestartTarget::Task(name) if name != "app" => Err(Error::not_found("unknown task")),
            RestartTarget::Task(_) | RestartTarget::Running | RestartTarget::All => Ok(()),
        }
    }
    async fn signal(&self, _: AllocId, _: Option<&str>, _: &str) -> Result<(), Error> {
        Ok(())
    }
    async fn schedule(&self, _: AllocId, task: &str, wanted: Option<ScheduleOverride>) -> Result<SchedulePause, Error> {
        match (task, wanted) {
            ("app", Some(ScheduleOverride::Run)) => Ok(SchedulePause::ForceRun),
            ("app", Some(ScheduleOverride::Pause)) => Ok(SchedulePause::ForcePause),
            ("app", Some(ScheduleOverride::Scheduled) | None) => Ok(SchedulePause::No),
            _ => Err(Error::not_found("unknown task")),
        }
    }
    async fn hold(&self, alloc: AllocId, _: Option<&str>, _: Option<&AllocHoldRequest>) -> Result<(), Error> {
        self.check(alloc, "")
    }
    async fn snapshot(&self, alloc: AllocId) -> Result<ByteStream, Error> {
        self.check(alloc, "")?;
        Ok(stream::iter([Ok(Bytes::from_static(b"a tar ")), Ok(Bytes::from_static(b"archive"))]).boxed())
    }
    async fn gc_alloc(&self, _: AllocId) -> Result<(), Error> {
        Ok(())
    }
    async fn gc(&self) -> Result<(), Error> {
        Ok(())
    }
}

#[async_trait]
impl FileAccess for FakeNode {
    async fn list(&self, alloc: AllocId, path: &str) -> Result<Vec<FileInfo>, Error> {
        self.check(alloc, path)?;
        Ok(vec![FileInfo { name: "alloc".into(), is_dir: true, ..FileInfo::default() }])
    }
    async fn stat(&self, alloc: AllocId, path: &str) -> Result<FileInfo, Error> {
        self.check(alloc, path)?;
        Ok(FileInfo { name: "app.stdout.0".into(), size: 6, ..FileInfo::default() })
    }
    async fn read(&self, alloc: AllocId, path: &str, offset: u64, _: Option<u64>) -> Result<ByteStream, Error> {
        self.check(alloc, path)?;
        let rest = FILE.get(usize::try_from(offset).unwrap()..).unwrap_or_default();
        Ok(stream::iter([Ok(Bytes::from_static(rest))]).boxed())
    }
    async fn stream(&self, alloc: AllocId, path: &str, _: Position, _: bool) -> Result<FrameStream, Error> {
        self.check(alloc, path)?;
        Ok(stream::iter([Ok(Self::frame())]).boxed())
    }
    async fn logs(&self, alloc: AllocId, request: LogRequest) -> Result<FrameStream, Error> {
        self.check(alloc, "")?;
        let first = stream::iter([Ok(Self::frame())]);
        if !request.follow {
            return Ok(first.boxed());
        }
        let later = stream::once(async {
            tokio::time::sleep(Duration::from_millis(2500)).await;
            Ok(Self::frame())
        });
        Ok(first.chain(later).boxed())
    }
    fn job_logs(&self, query: NodeLogQuery, filter: LineFilter) -> LogLineStream {
        super::job_logs::lines_of(self, &query, &filter)
    }
}

#[async_trait]
impl InteractiveAccess for FakeNode {
    async fn exec(&self, alloc: AllocId, request: ExecRequest) -> Result<ExecSession, Error> {
        self.check(alloc, "")?;
        self.task.exec(&request)
    }
    async fn connect_port(&self, alloc: AllocId, request: PortRequest) -> Result<Connection, Error> {
        self.check(alloc, "")?;
        self.task.connect(&request)
    }
}

#[async_trait]
impl UsageReports for FakeNode {
    async fn alloc_stats(&self, _: AllocId, _: Option<&str>) -> Result<AllocResourceUsage, Error> {
        Ok(AllocResourceUsage::default())
    }
    async fn host_stats(&self) -> Result<HostStats, Error> {
        Ok(HostStats { uptime: 7, ..HostStats::default() })
    }
    async fn usage(&self) -> orch_api::usage::NodeUsageReport {
        super::usage::report_of(self)
    }
    fn usage_history(&self, job: &orch_model::JobKey) -> Option<orch_model::sizing::JobHistory> {
        Some(super::sizing::history_of(self, job))
    }
    fn timeline(&self, query: &orch_model::timeline::TimelineQuery) -> orch_model::timeline::NodeTimeline {
        super::stats::timeline_of(query)
    }
}

#[async_trait]
impl NodeVolumes for FakeNode {
    async fn create_host_volume(&self, _: HostVolumeRequest) -> Result<HostVolumeInfo, Error> {
        Err(no_host_volumes())
    }
    async fn delete_host_volume(
        &self,
        _: HostVolumeId,
        _: Option<HostVolumeRequest>,
        _: Disposal,
    ) -> Result<DeletedVolumeData, Error> {
        Err(no_host_volumes())
    }
    async fn report_host_volume(&self, _: HostVolumeId) -> Result<HostVolumeReport, Error> {
        Err(no_host_volumes())
    }
    async fn list_trash(&self, _: NodeTrashQuery) -> Result<TrashListing, Error> {
        Err(no_host_volumes())
    }
    async fn empty_trash(&self, _: NodeTrashQuery) -> Result<TrashListing, Error> {
        Err(no_host_volumes())
    }
    async fn restore_host_volume(&self, _: HostVolumeRequest) -> Result<HostVolumeInfo, Error> {
        Err(no_host_volumes())
    }
    async fn call_csi(&self, _: CsiRequest) -> Result<CsiReply, CsiFailure> {
        Err(CsiFailure::undecided("this node has no CSI plugins".to_owned()))
    }
}

#[async_trait]
impl VolumeArchives for FakeNode {
    async fn export_host_volume(&self, _: HostVolumeId, _: InUse) -> Result<ByteStream, Error> {
        Err(no_host_volumes())
    }
    async fn import_host_volume(&self, _: HostVolumeId, _: ByteStream) -> Result<HostVolumeImportResponse, Error> {
        Err(no_host_volumes())
    }
}

#[async_trait]
impl VolumeMoves for FakeNode {
    async fn prepare_volume_copy(&self, _: HostVolumeRequest, _: StateIndex) -> Result<Bytes, Error> {
        Err(no_host_volumes())
    }
    async fn volume_changes(&self, _: HostVolumeId, _: Bytes, _: CopyRound) -> Result<ByteStream, Error> {
        Err(no_host_volumes())
    }
    async fn update_volume_copy(&self, _: HostVolumeId, _: ByteStream, _: CopyRound) -> Result<HostVolumeInfo, Error> {
        Err(no_host_volumes())
    }
    async fn drop_volume_copy(&self, _: HostVolumeId, _: StateIndex) -> Result<(), Error> {
        Err(no_host_volumes())
    }
}

fn no_host_volumes() -> Error {
    Error::new(Kind::NotImplemented, "this node has no host volumes")
}

/// Sends a request to another agent, over a connection that may switch protocols.
pub async fn ask(agent: SocketAddr, request: Request) -> Result<Response, Error> {
    let stream = tokio::net::TcpStream::connect(agent).await.map_err(|_| Error::not_found("No path to node"))?;
    let (mut sender, driver) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(driver.with_upgrades());
    Ok(sender.send_request(request).await.unwrap().map(Body::new))
}
