//! Builds the engine's specification of a task's container, without I/O.

mod labels;
mod limits;
mod network;
mod privileges;
mod storage;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::path::PathBuf;

use bollard::models::{ContainerCreateBody, HealthConfig, HostConfig, HostConfigLogConfig};
use orch_driver::{Error, TaskId, TaskSpec};
use orch_model::AllocId;

use crate::NodeIdentity;
use crate::config::{Config, Logging};
use crate::reference::Reference;
use crate::task_config::TaskConfig;

pub(crate) use labels::{NODE_ID_LABEL, TaskLabel, task_label};
pub(crate) use limits::cpuset;
pub(crate) use storage::{ENABLE_VOLUMES, bind_sources, enable_volumes};

/// Log drivers that write rotated files.
const FILE_LOG_DRIVERS: [&str; 2] = ["json-file", "local"];

/// The node on which the container will run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeContext<'a> {
    pub(crate) config: &'a Config,
    pub(crate) identity: &'a NodeIdentity,
    /// Number of CPU cores.
    pub(crate) cores: u32,
}

/// A container to create.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ContainerPlan {
    pub(crate) name: String,
    pub(crate) platform: String,
    pub(crate) body: ContainerCreateBody,
    /// Mount sources that must be inside the allocation's directories, even after links in them are resolved.
    pub(crate) confined_sources: Vec<PathBuf>,
}

/// Plans the container for `spec`, whose parsed `config` is `task`.
///
/// # Errors
/// The node does not allow an option, or options contradict each other. Not recoverable.
pub(crate) fn container(spec: &TaskSpec, task: &TaskConfig, node: NodeContext<'_>) -> Result<ContainerPlan, Error> {
    let mut host_config = HostConfig { log_config: Some(logging(spec, task, node.config)), ..HostConfig::default() };
    limits::apply(&mut host_config, spec, &task.limits, node).map_err(refused)?;
    privileges::apply(&mut host_config, spec, &task.privileges, node.config).map_err(refused)?;
    let confined_sources = storage::apply(&mut host_config, spec, &task.storage, node.config).map_err(refused)?;
    let exposed = network::apply(&mut host_config, spec, &task.network).map_err(refused)?;
    host_config.init = Some(task.process.init);
    let body = ContainerCreateBody {
        image: Some(Reference::parse(&task.image).to_string()),
        // The engine refuses these options for a container that joins another container's network.
        hostname: task.network.hostname.clone().filter(|_| !network::joins_allocation(spec, &task.network)),
        user: spec.user.clone().filter(|user| !user.is_empty()),
        env: Some(spec.env.iter().map(|(name, value)| format!("{name}={value}")).collect()),
        entrypoint: some_of(task.process.entrypoint.clone()),
        cmd: some_of(task.process.command.iter().chain(&task.process.args).cloned().collect()),
        working_dir: task.process.work_dir.clone(),
        stop_signal: spec.stop.signal.as_ref().map(|signal| signal.to_uppercase()),
        stop_timeout: spec.stop.timeout.and_then(|timeout| i64::try_from(timeout.as_millis().div_ceil(1000)).ok()),
        tty: Some(task.process.tty),
        open_stdin: Some(task.process.interactive),
        healthcheck: task
            .healthchecks_disabled
            .then(|| HealthConfig { test: Some(vec!["NONE".to_owned()]), ..HealthConfig::default() }),
        labels: Some(labels::labels(spec, task, node)),
        exposed_ports: some_of(exposed),
        networking_config: network::endpoint(&task.network).filter(|_| !network::joins_allocation(spec, &task.network)),
        host_config: Some(host_config),
        ..ContainerCreateBody::default()
    };
    Ok(ContainerPlan { name: name(&spec.id), platform: task.platform.clone(), body, confined_sources })
}

/// Name of a task's container. The engine takes letters, digits and `_.-`, and only a letter or digit first.
pub(crate) fn name(id: &TaskId) -> String {
    let escape = |byte: u8| match byte {
        b'/' => "_".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b"_.-".contains(&byte) => char::from(byte).to_string(),
        // A character is replaced by its code, so that the tasks `a b` and `a_b` of one group get different names.
        _ => format!("_{byte:02x}"),
    };
    let task: String = id.task.bytes().map(escape).collect();
    let prefix = if task.starts_with(|first: char| first.is_ascii_alphanumeric()) { "" } else { "task" };
    format!("{prefix}{task}-{}", id.alloc_id)
}

/// Name of the container whose network the containers of an allocation join.
pub(crate) fn holder_name(alloc: AllocId) -> String {
    format!("network-{alloc}")
}

fn logging(spec: &TaskSpec, task: &TaskConfig, node: &Config) -> HostConfigLogConfig {
    let Logging { driver, mut options } = match &task.logging {
        // Options without a driver apply to the node's log driver.
        Some(own) if own.driver.is_empty() => {
            Logging { driver: node.logging.driver.clone(), options: own.options.clone() }
        }
        Some(own) => own.clone(),
        None => node.logging.clone(),
    };
    if FILE_LOG_DRIVERS.contains(&driver.as_str()) {
        // The files have to hold all output that is written while the agent is down.
        options.entry("max-size".to_owned()).or_insert_with(|| spec.logs.max_file_bytes.to_string());
        options.entry("max-file".to_owned()).or_insert_with(|| "2".to_owned());
    }
    HostConfigLogConfig { typ: Some(driver), config: Some(options.into_iter().collect()) }
}

fn refused(message: String) -> Error {
    Error::StartFailed { message, recoverable: false }
}

/// The engine's API takes `None` for an empty list.
fn some_of<T>(list: Vec<T>) -> Option<Vec<T>> {
    (!list.is_empty()).then_some(list)
}

pub(crate) fn some_map(map: &std::collections::BTreeMap<String, String>) -> Option<HashMap<String, String>> {
    (!map.is_empty()).then(|| map.clone().into_iter().collect())
}
