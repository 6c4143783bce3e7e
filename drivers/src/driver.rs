//! The trait that every driver implements.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use orch_host::cgroup::TaskCgroup;
use orch_model::AllocId;
use orch_model::driver::Permission;

use crate::capabilities::Capabilities;
use crate::download::{DownloadGuard, FetchFrom, ProgramCheck};
use crate::error::Error;
use crate::exec::{ExecSession, ExecSpec};
use crate::handle::{ExitStatus, TaskHandle, TaskStats};
use crate::spec::{TaskId, TaskSpec};

/// Runs tasks of one kind on this machine.
///
/// The suite `orch_driver::conformance` checks for every driver that:
/// - `start` returns when the task is running, not when it ends, and leaves nothing behind if it fails;
/// - a run is started only once, and the runs of one task do not affect each other;
/// - a handle outlives the agent: `recover` finds the task again or reports that it is gone;
/// - `stop` may be repeated, and nothing of the task is running once it returns;
/// - `wait` returns the same status to every caller until `destroy`, even after the task has ended.
#[async_trait]
pub trait Driver: Send + Sync + std::fmt::Debug {
    /// The driver's name in job files.
    fn name(&self) -> &'static str;

    /// The features that the driver supports.
    fn capabilities(&self) -> Capabilities;

    /// What the node's configuration permits to tasks beyond their isolation.
    fn permissions(&self) -> BTreeSet<Permission> {
        BTreeSet::new()
    }

    /// Whether the driver works on this node, with attributes for the node. Returns within a second.
    async fn fingerprint(&self) -> Fingerprint;

    /// Checks a task's `config` without starting anything.
    fn validate(&self, config: &BTreeMap<String, serde_json::Value>) -> Result<(), Error>;

    /// Whether the agent may drop the future of [`start`](Self::start) to cancel it, as while an image is pulled: the
    /// driver then cleans up.
    fn gives_up_starts(&self) -> bool {
        false
    }

    /// Whether [`Self::prefetch`] does anything.
    fn downloads(&self) -> bool {
        false
    }

    /// Gets what [`Self::start`] would download, such as an image. The first start of the task then uses it as it is.
    /// Returns `None` if it is not where `from` allows to look.
    ///
    /// `spec` has no environment, network, mounts or devices yet. The call may be dropped at any time.
    async fn prefetch(&self, spec: &TaskSpec, from: FetchFrom) -> Result<Option<DownloadGuard>, Error> {
        let _unused = (spec, from);
        Ok(None)
    }

    /// Whether [`Self::check_program`] does anything.
    fn checks_programs(&self) -> bool {
        false
    }

    /// Does the slow work on the task's program that [`Self::start`] would do, such as compiling it, and fails if the
    /// program cannot start. The task's artifacts are in place; otherwise `spec` is as for [`Self::prefetch`].
    async fn check_program(&self, spec: &TaskSpec) -> Result<ProgramCheck, Error> {
        let _unused = spec;
        Ok(ProgramCheck::Passed)
    }

    /// Says whether the node is without a server. Then no start should wait for the network, and no download be removed.
    fn set_cut_off(&self, is_cut_off: bool) {
        let _unused = is_cut_off;
    }

    /// Starts a task and returns when it is running.
    async fn start(&self, spec: TaskSpec) -> Result<TaskHandle, Error>;

    /// Finds a task again after a restart of the agent.
    ///
    /// [`Error::UnknownTask`] means that the task is gone for good and nothing of it is running.
    async fn recover(&self, handle: &TaskHandle) -> Result<(), Error>;

    /// Waits until the task ends.
    async fn wait(&self, task: &TaskId) -> Result<ExitStatus, Error>;

    /// Stops the task: sends `signal`, and kills everything that is left after `timeout`. Returns when nothing is
    /// running.
    async fn stop(&self, task: &TaskId, signal: Option<&str>, timeout: Duration) -> Result<(), Error>;

    /// Sends a signal by name, for example `SIGHUP`.
    async fn signal(&self, task: &TaskId, signal: &str) -> Result<(), Error>;

    /// Runs a command inside a running task. Only for drivers with [`Capabilities::exec`].
    async fn exec(&self, task: &TaskId, spec: ExecSpec) -> Result<ExecSession, Error> {
        let _unused = (task, spec);
        Err(Error::Unsupported { driver: self.name(), operation: "commands inside tasks" })
    }

    /// The command that the image of a running task declares as its health check, if any.
    async fn health_command(&self, task: &TaskId) -> Result<Option<Vec<String>>, Error> {
        let _unused = task;
        Ok(None)
    }

    /// Restricts a running task to the CPUs in `cores`, which is never empty. Does nothing to an ended task.
    ///
    /// The agent calls this for tasks without reserved cores whenever cores are reserved or released. Drivers whose
    /// tasks are not processes of this machine ignore it.
    async fn confine(&self, task: &TaskId, cores: &[u16]) -> Result<(), Error> {
        let _unused = (task, cores);
        Ok(())
    }

    /// The control group with all processes of a running task, through which the agent pauses it, or kills it without the
    /// driver. Empty if it has none on this machine.
    async fn cgroup(&self, task: &TaskId) -> Result<TaskCgroup, Error> {
        let _unused = task;
        Ok(TaskCgroup::empty())
    }

    /// The present resource usage of the task.
    async fn stats(&self, task: &TaskId) -> Result<TaskStats, Error>;

    /// The address at which the host reaches a running task; `None` if it has no network namespace of its own.
    async fn address(&self, task: &TaskId) -> Result<Option<IpAddr>, Error> {
        let _unused = task;
        Ok(None)
    }

    /// Creates a network for the tasks of an allocation, and returns the file of its namespace. Returns the same
    /// network as long as it exists.
    ///
    /// Only for drivers whose tasks cannot enter a network that the agent has created. Other drivers return `None`.
    async fn create_network(&self, alloc: AllocId, hostname: Option<&str>) -> Result<Option<PathBuf>, Error> {
        let _unused = (alloc, hostname);
        Ok(None)
    }

    /// Removes what [`create_network`](Self::create_network) has created. May be repeated.
    async fn remove_network(&self, alloc: AllocId) -> Result<(), Error> {
        let _unused = alloc;
        Ok(())
    }

    /// Removes the data that the driver keeps for an allocation's tasks from one run to the next, once all have ended for good.
    /// May be repeated.
    async fn remove_storage(&self, alloc: AllocId) -> Result<(), Error> {
        let _unused = alloc;
        Ok(())
    }

    /// Bytes that a running task keeps on disk outside the directories that it was given, for example in the writable
    /// layer of a container.
    async fn disk_usage(&self, task: &TaskId) -> Result<u64, Error> {
        let _unused = task;
        Ok(0)
    }

    /// Forgets a task and releases its resources. Kills it first if it is still running.
    async fn destroy(&self, task: &TaskId) -> Result<(), Error>;

    /// Every task of this node that the driver knows: running ones, and ended ones that were not destroyed.
    ///
    /// The agent adopts tasks from this list, and finds orphans in it.
    async fn list(&self) -> Result<Vec<TaskHandle>, Error>;

    /// Removes leftovers that carry this node's mark and belong to no task in [`list`](Self::list). Returns a
    /// description of each for the log.
    ///
    /// Called only after all tasks were recovered and a server has sent the node's allocations; before that, a leftover
    /// could be a task that is still wanted.
    async fn sweep(&self) -> Result<Vec<String>, Error> {
        Ok(Vec::new())
    }
}

/// Whether a driver works on this node, with attributes for the node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Fingerprint {
    /// Node attributes, for example `driver.raw_exec` = `1`.
    pub attributes: BTreeMap<String, String>,
    pub health: Health,
    /// The reason in a few words.
    pub description: String,
}

impl Fingerprint {
    /// A driver that works. Sets the node attribute `driver.<name>`, by which constraints find nodes that have it.
    pub fn healthy(driver: &str, description: impl Into<String>) -> Self {
        Self {
            attributes: BTreeMap::from([(format!("driver.{driver}"), "1".to_owned())]),
            health: Health::Healthy,
            description: description.into(),
        }
    }

    /// The attribute that names a directory of this machine in which the driver needs room, such as that of images.
    pub fn data_dir_attribute(driver: &str) -> String {
        format!("driver.{driver}.data_dir")
    }

    /// The attribute that lists the limits of tasks that the host cannot enforce, such as `memory,cpu`.
    pub fn unenforced_attribute(driver: &str) -> String {
        format!("driver.{driver}.unenforced")
    }

    /// A driver that this node does not have, because something is missing or it is disabled.
    pub fn undetected(reason: impl Into<String>) -> Self {
        Self { attributes: BTreeMap::new(), health: Health::Undetected, description: reason.into() }
    }
}

/// Whether a driver works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Health {
    /// Something that the driver needs is missing, or it is disabled.
    #[default]
    Undetected,
    /// Detected, but not working at the moment.
    Unhealthy,
    /// Working.
    Healthy,
}
