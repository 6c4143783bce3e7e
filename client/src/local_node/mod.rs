//! The node as seen by the HTTP API: files, logs, statistics and commands of its allocations.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::alloc::registry::AllocView;
use crate::alloc::runner::HoldRequest;
use async_trait::async_trait;
use bytes::Bytes;
use orch_api::allocation::AllocHoldRequest;
use orch_api::job_logs::NodeLogQuery;
use orch_api::service::CheckResult;
use orch_api::usage::NodeUsageReport;
use orch_api::{AllocResourceUsage, FileInfo, HostStats, NodeMetadata, PartHealth};
use orch_failure::ErrorChain;
use orch_model::allocation::{ClientStatus, ScheduleOverride, SchedulePause};
use orch_model::csi::calls::{CsiFailure, CsiReply, CsiRequest};
use orch_model::ids::Secret;
use orch_model::node::NodeDescription;
use orch_model::sizing::JobHistory;
use orch_model::{AllocId, Allocation, HostVolumeId, JobKey, NodeId, StateIndex};
use orch_node_api::job_logs::{LineFilter, LogLineStream};
use orch_node_api::local::{
    ByteStream, Connection, CopyRound, DeletedVolumeData, Disposal, ExecRequest, ExecSession, FrameStream,
    HostVolumeImportResponse, HostVolumeInfo, HostVolumeReport, HostVolumeRequest, InUse, LogRequest, NodeTrashQuery,
    PortRequest, Position, RestartTarget, TrashListing,
};
use orch_node_api::{Error, LocalNode, Request, Response};

mod dir_watch;
mod disks;
mod error;
mod exec;
mod files;
mod forward;
mod handle;
mod leave;
mod logs;
mod pause;
mod pipes;
mod port_forward;
mod usage_report;
mod volume_archives;
mod volume_moves;
mod volumes;

pub use self::handle::Handle;
pub(crate) use self::handle::HandleChannels;

use self::error::RequestError;
use self::files::{AllocFiles, blocking};
use crate::alloc::runner::{AllocCommand, TaskRequestError};
use crate::event_loop::{CollectOutcome, LoopRequest};
use crate::node::identity;

impl Handle {
    fn files(&self, alloc: AllocId) -> Result<AllocFiles, RequestError> {
        let (_, dir) = self.view_with_dir(alloc)?;
        Ok(AllocFiles::new(&dir))
    }

    async fn open_log(&self, alloc: AllocId, request: LogRequest) -> Result<FrameStream, RequestError> {
        let (view, dir) = self.view_with_dir(alloc)?;
        logs::open(self.registry.clone(), &self.dir_watches, &dir, &view, request).await
    }

    async fn measure(&self, alloc: AllocId, task: Option<&str>) -> Result<AllocResourceUsage, RequestError> {
        Ok(self.task_meter.measure_alloc(&self.view(alloc)?, task).await?)
    }

    async fn check_results(&self, alloc: AllocId) -> Result<Vec<CheckResult>, RequestError> {
        match self.view(alloc)?.request(|reply| AllocCommand::CheckResults { reply }).await {
            Err(TaskRequestError::AllocEnded) => Ok(Vec::new()),
            results => Ok(results?),
        }
    }

    async fn restart_tasks(&self, alloc: AllocId, which: RestartTarget) -> Result<(), RequestError> {
        let (task, dead) = match which {
            RestartTarget::Task(name) => (Some(name), false),
            RestartTarget::Running => (None, false),
            RestartTarget::All => (None, true),
        };
        Ok(self.view(alloc)?.request(|reply| AllocCommand::Restart { task, dead, reply }).await??)
    }

    async fn signal_tasks(&self, alloc: AllocId, task: Option<&str>, signal: &str) -> Result<(), RequestError> {
        let view = self.view(alloc)?;
        if orch_host::signals::number(signal).is_none() {
            return Err(RequestError::InvalidSignal(signal.to_owned()));
        }
        let (task, signal) = (task.map(str::to_owned), signal.to_owned());
        Ok(view.request(|reply| AllocCommand::Signal { task, signal, reply }).await??)
    }

    async fn hold_tasks(
        &self,
        alloc: AllocId,
        task: Option<String>,
        hold: Option<HoldRequest>,
    ) -> Result<(), RequestError> {
        Ok(self.view(alloc)?.request(|reply| AllocCommand::Hold { task, hold, reply }).await??)
    }

    async fn task_schedule(
        &self,
        alloc: AllocId,
        task: &str,
        wanted: Option<ScheduleOverride>,
    ) -> Result<SchedulePause, RequestError> {
        let (view, task) = (self.view(alloc)?, task.to_owned());
        if let Some(wanted) = wanted {
            return Ok(view.request(|reply| AllocCommand::OverrideSchedule { task, wanted, reply }).await??);
        }
        let tasks = view.alloc.task_group().map_or(&[][..], |group| &group.tasks);
        match tasks.iter().position(|known| known.name == task) {
            Some(index) => Ok(view.tasks.get(index).map(|state| state.paused).unwrap_or_default()),
            None => Err(TaskRequestError::UnknownTask(task).into()),
        }
    }

    async fn collect(&self, alloc: AllocId) -> Result<(), RequestError> {
        match self.request(|reply| LoopRequest::Collect { alloc: Some(alloc), reply }).await? {
            CollectOutcome::Collected => Ok(()),
            CollectOutcome::StillRunning => Err(RequestError::AllocNotEnded),
            CollectOutcome::UnknownAlloc => Err(RequestError::UnknownAlloc(alloc)),
        }
    }
}

#[async_trait]
impl LocalNode for Handle {
    fn node_id(&self) -> NodeId {
        self.id()
    }

    fn has_alloc(&self, alloc: AllocId) -> bool {
        self.view_with_dir(alloc).is_ok()
    }

    fn requires_tokens(&self) -> bool {
        self.context.servers.requires_tokens.load(Ordering::Relaxed)
    }

    fn alloc(&self, id: AllocId) -> Option<Arc<Allocation>> {
        self.view_with_dir(id).ok().map(|(view, _)| view.alloc)
    }

    async fn list(&self, alloc: AllocId, path: &str) -> Result<Vec<FileInfo>, Error> {
        Ok(self.files(alloc)?.list(path).await?)
    }

    async fn stat(&self, alloc: AllocId, path: &str) -> Result<FileInfo, Error> {
        Ok(self.files(alloc)?.stat(path).await?)
    }

    async fn read(&self, alloc: AllocId, path: &str, offset: u64, limit: Option<u64>) -> Result<ByteStream, Error> {
        Ok(self.files(alloc)?.read(path, offset, limit).await?)
    }

    async fn stream(&self, alloc: AllocId, path: &str, from: Position, follow: bool) -> Result<FrameStream, Error> {
        Ok(self.files(alloc)?.stream(path, from, follow).await?)
    }

    async fn logs(&self, alloc: AllocId, request: LogRequest) -> Result<FrameStream, Error> {
        Ok(self.open_log(alloc, request).await?)
    }

    fn job_logs(&self, query: NodeLogQuery, filter: LineFilter) -> LogLineStream {
        self.job_logs.stream(query, filter)
    }

    async fn alloc_stats(&self, alloc: AllocId, task: Option<&str>) -> Result<AllocResourceUsage, Error> {
        Ok(self.measure(alloc, task).await?)
    }

    async fn checks(&self, alloc: AllocId) -> Result<Vec<CheckResult>, Error> {
        Ok(self.check_results(alloc).await?)
    }

    async fn restart(&self, alloc: AllocId, which: RestartTarget) -> Result<(), Error> {
        Ok(self.restart_tasks(alloc, which).await?)
    }

    async fn signal(&self, alloc: AllocId, task: Option<&str>, signal: &str) -> Result<(), Error> {
        Ok(self.signal_tasks(alloc, task, signal).await?)
    }

    async fn schedule(
        &self,
        alloc: AllocId,
        task: &str,
        wanted: Option<ScheduleOverride>,
    ) -> Result<SchedulePause, Error> {
        Ok(self.task_schedule(alloc, task, wanted).await?)
    }

    async fn hold(&self, alloc: AllocId, task: Option<&str>, request: Option<&AllocHoldRequest>) -> Result<(), Error> {
        let hold = request.map(HoldRequest::parse).transpose().map_err(Error::invalid)?;
        Ok(self.hold_tasks(alloc, task.map(str::to_owned), hold).await?)
    }

    async fn is_cut_off(&self) -> bool {
        self.context.servers.probe.notify_one();
        self.session().await.is_none()
    }

    fn local_token(&self) -> Result<(Secret<String>, PathBuf), Error> {
        identity::local_token(&self.context.config.state_dir)
            .map_err(|error| Error::internal(ErrorChain(&error).to_string()))
    }

    fn own_view(&self) -> (Arc<NodeDescription>, Vec<Allocation>) {
        let current =
            |view: AllocView| Allocation { client_status: view.status, tasks: view.tasks, ..(*view.alloc).clone() };
        (self.description(), self.registry.all().into_iter().map(current).collect())
    }

    fn keeps_identity(&self, other_instance: &str, other_has_moved: bool) -> bool {
        self.context.node.instance.keeps_identity(other_instance, other_has_moved)
    }

    async fn exec(&self, alloc: AllocId, request: ExecRequest) -> Result<ExecSession, Error> {
        Ok(self.start_exec(alloc, request).await?)
    }

    async fn connect_port(&self, alloc: AllocId, request: PortRequest) -> Result<Connection, Error> {
        Ok(self.connect(alloc, request).await?)
    }

    async fn snapshot(&self, alloc: AllocId) -> Result<ByteStream, Error> {
        Ok(self.pack_data(alloc).await?)
    }

    async fn gc_alloc(&self, alloc: AllocId) -> Result<(), Error> {
        Ok(self.collect(alloc).await?)
    }

    async fn gc(&self) -> Result<(), Error> {
        self.request(|reply| LoopRequest::Collect { alloc: None, reply }).await?;
        Ok(())
    }

    async fn create_host_volume(&self, request: HostVolumeRequest) -> Result<HostVolumeInfo, Error> {
        Ok(self.create_volume(request).await?)
    }

    async fn delete_host_volume(
        &self,
        id: HostVolumeId,
        definition: Option<HostVolumeRequest>,
        disposal: Disposal,
    ) -> Result<DeletedVolumeData, Error> {
        Ok(self.delete_volume(id, definition, disposal).await?)
    }

    async fn report_host_volume(&self, id: HostVolumeId) -> Result<HostVolumeReport, Error> {
        let volumes = Arc::clone(&self.context.storage.volumes);
        Ok(blocking(move || Ok(volumes.report(id)?)).await?)
    }

    async fn list_trash(&self, query: NodeTrashQuery) -> Result<TrashListing, Error> {
        Ok(self.context.storage.volumes.list_trash(&query))
    }

    async fn empty_trash(&self, query: NodeTrashQuery) -> Result<TrashListing, Error> {
        Ok(self.change_volumes(move |volumes| Ok(volumes.empty_trash(&query))).await?)
    }

    async fn restore_host_volume(&self, request: HostVolumeRequest) -> Result<HostVolumeInfo, Error> {
        Ok(self.change_volumes(move |volumes| volumes.restore_from_trash(&request)).await?)
    }

    async fn export_host_volume(&self, id: HostVolumeId, in_use: InUse) -> Result<ByteStream, Error> {
        Ok(self.export(id, in_use).await?)
    }

    async fn import_host_volume(
        &self,
        id: HostVolumeId,
        archive: ByteStream,
    ) -> Result<HostVolumeImportResponse, Error> {
        Ok(self.import(id, archive).await?)
    }

    async fn prepare_volume_copy(&self, request: HostVolumeRequest, move_id: StateIndex) -> Result<Bytes, Error> {
        Ok(self.change_volumes(move |volumes| volumes.prepare_copy(&request, move_id)).await?.into())
    }

    async fn volume_changes(&self, id: HostVolumeId, known: Bytes, round: CopyRound) -> Result<ByteStream, Error> {
        Ok(self.send_changes(id, known, round).await?)
    }

    async fn update_volume_copy(
        &self,
        id: HostVolumeId,
        changes: ByteStream,
        round: CopyRound,
    ) -> Result<HostVolumeInfo, Error> {
        Ok(self.apply_changes(id, changes, round).await?)
    }

    async fn drop_volume_copy(&self, id: HostVolumeId, seen: StateIndex) -> Result<(), Error> {
        Ok(self.drop_copy(id, seen).await?)
    }

    async fn call_csi(&self, request: CsiRequest) -> Result<CsiReply, CsiFailure> {
        self.context.storage.csi.answer(request).await
    }

    async fn host_stats(&self) -> Result<HostStats, Error> {
        let meter = Arc::clone(&self.host_meter);
        Ok(blocking(move || Ok(meter.measure())).await?)
    }

    async fn usage(&self) -> NodeUsageReport {
        self.usage.report().await
    }

    fn usage_history(&self, job: &JobKey) -> Option<JobHistory> {
        self.context.measurements.usage_history.of_job(job, self.context.clock.now())
    }

    fn metadata(&self) -> NodeMetadata {
        self.context.node.metadata.read()
    }

    fn apply_metadata(&self, changes: BTreeMap<String, Option<String>>) -> Result<NodeMetadata, Error> {
        Ok(self.context.node.metadata.apply(changes, &self.channels.description).map_err(RequestError::from)?)
    }

    fn servers(&self) -> Vec<String> {
        self.channels.servers.borrow().clone()
    }

    async fn set_servers(&self, addresses: Vec<String>) -> Result<(), Error> {
        Ok(self.request(|reply| LoopRequest::SetServers { addresses, reply }).await?)
    }

    async fn tunnel(&self, request: Request) -> Result<Response, Error> {
        Ok(self.forward(request).await?)
    }

    async fn health(&self) -> PartHealth {
        if self.is_connected() { PartHealth::well() } else { PartHealth::unwell("no connection to a server") }
    }

    fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let counts = self.registry.counts();
        let total: u32 = counts.values().sum();
        let running = counts.get(&ClientStatus::Running).copied().unwrap_or(0);
        let client = BTreeMap::from([
            ("node_id".to_owned(), self.id().to_string()),
            ("connected".to_owned(), self.is_connected().to_string()),
            ("known_servers".to_owned(), self.servers().join(",")),
            ("num_allocations".to_owned(), total.to_string()),
            ("num_running".to_owned(), running.to_string()),
        ]);
        BTreeMap::from([("client".to_owned(), client)])
    }
}
