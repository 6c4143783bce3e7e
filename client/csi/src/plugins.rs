//! The running tasks of plugins: their directories, their health, and what they say about themselves.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orch_model::csi::calls::CsiFailure;
use orch_model::csi::{NodeService, PluginReport, PluginRole, check_id};
use orch_model::{AllocId, Timestamp};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::grpc::{SOCKET_NAME, Socket};
use crate::messages::{
    CONTROLLER_FEATURES, Capabilities, Empty, HAS_CONTROLLER, HAS_TOPOLOGY, NODE_FEATURES, NodeInfo, PluginInfo,
    ProbeResponse, amount,
};

const CALL_TIMEOUT: Duration = Duration::from_secs(120);
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// Intervals of probes while a plugin is not healthy, and while it is.
const FAST_PROBES: Duration = Duration::from_millis(100);
const SLOW_PROBES: Duration = Duration::from_secs(30);

/// A task that is a plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PluginTask {
    pub id: String,
    pub role: PluginRole,
    pub alloc_id: AllocId,
    /// Its position in the group.
    pub position: usize,
    /// Where the task sees [`PluginDirs::volumes`]; `None` if it sees the host's files.
    pub volumes_inside: Option<PathBuf>,
}

/// The directories of a plugin's task on the host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PluginDirs {
    /// Contains the socket of this task.
    pub socket: PathBuf,
    /// Contains the mounts of all tasks of the plugin, so that a task can unmount what its predecessor has mounted.
    pub volumes: PathBuf,
}

/// A plugin's task that can be called.
#[derive(Debug, Clone)]
pub(crate) struct Plugin {
    pub(crate) socket: Socket,
    pub(crate) report: PluginReport,
    task: PluginTask,
    volumes: PathBuf,
}

impl Plugin {
    /// A path below the plugin's volumes, as its task sees it.
    pub(crate) fn path_in_task(&self, relative: &Path) -> String {
        self.task.volumes_inside.as_ref().unwrap_or(&self.volumes).join(relative).to_string_lossy().into_owned()
    }
}

/// The plugins of a node.
#[derive(Debug)]
pub struct Plugins {
    dir: PathBuf,
    /// Oldest first.
    running: watch::Sender<Vec<Plugin>>,
}

impl Plugins {
    pub(crate) fn new(dir: &Path) -> Self {
        // The table of mounts has paths without symbolic links. `dir` itself is created with the first plugin.
        let parent = dir.parent().and_then(|parent| parent.canonicalize().ok());
        let dir = parent.zip(dir.file_name()).map_or_else(|| dir.to_owned(), |(parent, name)| parent.join(name));
        Self { dir, running: watch::Sender::default() }
    }

    pub(crate) fn volumes_dir(&self, plugin: &str) -> PathBuf {
        self.dir.join("volumes").join(plugin)
    }

    fn dirs(&self, task: &PluginTask) -> PluginDirs {
        // Short, because a task without a file system of its own binds the socket by this path.
        let name = format!("{:.8}-{}", task.alloc_id.to_string(), task.position);
        PluginDirs { socket: self.dir.join(name), volumes: self.volumes_dir(&task.id) }
    }

    /// Creates the directories of a task that is about to start. Blocks.
    pub fn prepare(&self, task: &PluginTask) -> io::Result<PluginDirs> {
        check_id(&task.id).map_err(|why| io::Error::other(format!("the plugin's id {why}")))?;
        let dirs = self.dirs(task);
        std::fs::create_dir_all(&dirs.socket)?;
        std::fs::create_dir_all(&dirs.volumes)?;
        // The plugin may run as any user. The state directory above it admits only the agent's user.
        std::fs::set_permissions(&dirs.socket, std::os::unix::fs::PermissionsExt::from_mode(0o777))?;
        let _there_was_none = std::fs::remove_file(dirs.socket.join(SOCKET_NAME));
        if task.volumes_inside.is_some() {
            orch_host::mounts::share(&dirs.volumes)?;
        }
        Ok(dirs)
    }

    /// Removes the socket of a task that has ended for good. Blocks.
    pub fn clean_up(&self, task: &PluginTask) {
        let _only_takes_space = orch_host::mounts::remove_tree(&self.dirs(task).socket);
    }

    /// Reports and probes a running task until this future is dropped.
    ///
    /// Returns with the reason once the task has been unhealthy for `limit`.
    pub async fn supervise(&self, task: PluginTask, limit: Duration, now: &(dyn Fn() -> Timestamp + Sync)) -> String {
        let PluginDirs { socket, volumes } = self.dirs(&task);
        let blank =
            PluginReport { id: task.id.clone(), role: task.role, alloc_id: task.alloc_id, ..PluginReport::default() };
        let report = PluginReport { health_description: "starting".into(), update_time: now(), ..blank.clone() };
        let socket = Socket { dir: socket, timeout: CALL_TIMEOUT, refusals: Arc::default() };
        let mut plugin = Plugin { socket, report, task, volumes };
        let entry = PluginRegistration { plugins: self, task: plugin.task.clone() };
        entry.put(&plugin);
        let probed = Socket { timeout: PROBE_TIMEOUT, ..plugin.socket.clone() };
        let mut failing_since = Some(Instant::now());
        loop {
            let known = plugin.report.healthy.then(|| plugin.report.clone());
            let result = examine(&probed, known, &blank).await;
            let since = failing_since.filter(|_| result.is_err());
            failing_since = result.is_err().then(|| since.unwrap_or_else(Instant::now));
            let report = match result {
                Ok(report) => PluginReport { healthy: true, health_description: "healthy".into(), ..report },
                Err(failure) if failing_since.is_some_and(|since| since.elapsed() >= limit) => return failure.message,
                // One text for all failures of a start, because each change is written to the log of the servers.
                Err(_) if !plugin.report.healthy => plugin.report.clone(),
                Err(failure) => {
                    PluginReport { healthy: false, health_description: failure.message, ..plugin.report.clone() }
                }
            };
            if report.healthy != plugin.report.healthy {
                match report.healthy {
                    true => info!(plugin = report.id, provider = report.provider, "CSI plugin is healthy"),
                    false => warn!(plugin = report.id, error = report.health_description, "CSI plugin is unhealthy"),
                }
                plugin.report = PluginReport { update_time: now(), ..report };
                entry.put(&plugin);
            }
            tokio::time::sleep(if plugin.report.healthy { SLOW_PROBES } else { FAST_PROBES }).await;
        }
    }

    /// The reports of the plugins that need no task. Blocks.
    pub fn built_in() -> Vec<PluginReport> {
        crate::shares::reports()
    }

    /// Calls `publish` with the reports of all plugins, whenever they have changed. Never returns.
    pub async fn follow(&self, publish: impl Fn(Vec<PluginReport>)) {
        let mut changes = self.running.subscribe();
        let built_in = Self::built_in();
        loop {
            let reports =
                changes.borrow_and_update().iter().map(|plugin| &plugin.report).chain(&built_in).cloned().collect();
            publish(reports);
            let _sender_is_in_self = changes.changed().await;
        }
    }

    /// Waits until a plugin starts, ends, or changes its health.
    pub async fn changed(&self) {
        let _sender_is_in_self = self.running.subscribe().changed().await;
    }

    pub(crate) fn controller(&self, id: &str) -> Result<Plugin, CsiFailure> {
        self.healthy(id, PluginRole::controls)
    }

    pub(crate) fn node_plugin(&self, id: &str) -> Result<Plugin, CsiFailure> {
        self.healthy(id, PluginRole::mounts)
    }

    fn healthy(&self, id: &str, has_role: fn(PluginRole) -> bool) -> Result<Plugin, CsiFailure> {
        let running = self.running.borrow();
        let newest = running
            .iter()
            .rfind(|plugin| plugin.report.id == id && plugin.report.healthy && has_role(plugin.report.role));
        newest
            .cloned()
            .ok_or_else(|| CsiFailure::undecided(format!("the plugin {id:?} does not run there, or is not healthy")))
    }
}

/// A task's place among the running plugins, which it loses when the registration is dropped.
struct PluginRegistration<'a> {
    plugins: &'a Plugins,
    task: PluginTask,
}

impl PluginRegistration<'_> {
    fn put(&self, plugin: &Plugin) {
        self.plugins.running.send_modify(|running| match running.iter_mut().find(|plugin| plugin.task == self.task) {
            Some(known) => *known = plugin.clone(),
            None => running.push(plugin.clone()),
        });
    }
}

impl Drop for PluginRegistration<'_> {
    fn drop(&mut self) {
        self.plugins.running.send_modify(|running| running.retain(|plugin| plugin.task != self.task));
    }
}

/// Probes a plugin, and asks for its description unless that is `known`.
async fn examine(
    socket: &Socket,
    known: Option<PluginReport>,
    blank: &PluginReport,
) -> Result<PluginReport, CsiFailure> {
    let probe: ProbeResponse = socket.call("Identity/Probe", Empty {}).await?;
    if probe.ready.is_some_and(|ready| !ready.value) {
        return Err(CsiFailure::undecided("Probe: the plugin says that it is not ready"));
    }
    if let Some(known) = known {
        return Ok(known);
    }
    let info: PluginInfo = socket.call("Identity/GetPluginInfo", Empty {}).await?;
    let own: Capabilities = socket.call("Identity/GetPluginCapabilities", Empty {}).await?;
    let mut report = PluginReport {
        provider: info.name,
        version: info.vendor_version,
        has_controller: own.has(HAS_CONTROLLER),
        has_topology: own.has(HAS_TOPOLOGY),
        ..blank.clone()
    };
    if report.role.mounts() {
        let info: NodeInfo = socket.call("Node/NodeGetInfo", Empty {}).await?;
        let features: Capabilities = socket.call("Node/NodeGetCapabilities", Empty {}).await?;
        report.node = NodeService {
            id: info.node_id,
            max_volumes: amount(info.max_volumes_per_node),
            topology: info.accessible_topology.unwrap_or_default().segments,
            features: features.among(&NODE_FEATURES),
        };
    }
    if report.role.controls() && report.has_controller {
        let features: Capabilities = socket.call("Controller/ControllerGetCapabilities", Empty {}).await?;
        report.controller = features.among(&CONTROLLER_FEATURES);
    }
    Ok(report)
}
