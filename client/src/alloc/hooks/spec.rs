//! The task specification for the driver.

use std::net::Ipv4Addr;
use std::sync::Arc;

use orch_driver::{LogSpec, Progress, TaskId, TaskLimits, TaskPort, TaskSpec};
use orch_model::allocation::EventKind;
use orch_model::job::{DnsConfig, LogConfig, Task};
use orch_model::{Allocation, MebiBytes};

use super::interpolate::Variables;
use super::{PrepareError, PreparedTask, TaskSetup, env, network};
use crate::alloc::dir::AllocDir;
use crate::alloc::ports::{LabelledPort, ports_of};

/// Combines the results of all hooks.
pub(super) fn build(setup: &TaskSetup, prepared: PreparedTask) -> Result<TaskSpec, PrepareError> {
    let TaskSetup {
        context: _,
        alloc,
        dir,
        index: _,
        run,
        reporter,
        templates: _,
        identity: _,
        vault: _,
        network_turn: _,
        port_conflict: _,
    } = setup;
    let (task, group) = (setup.task()?, setup.group()?);
    let dns = group.networks.first().and_then(|network| network.dns.as_ref());
    let dns = dns.map(|dns| dns_config(dns, &prepared.variables));
    let network = network::of_task(setup, &prepared.variables)?;
    let dns = match network.as_ref().filter(|network| network.address.is_some()) {
        Some(_) => dns_on_bridge(dns, setup.context.networks.name_server()),
        None => dns,
    };
    let (job, reporter) = (&alloc.job, reporter.clone());
    Ok(TaskSpec {
        id: TaskId { alloc_id: alloc.id, task: task.name.clone(), run: *run },
        namespace: job.namespace.to_string(),
        job_id: job.id.to_string(),
        job_name: job.name.clone(),
        group: group.name.clone(),
        config: prepared.config,
        user: prepared.user,
        limits: limits(setup, task)?,
        dirs: dir.task(&task.name),
        logs: log_spec(dir, task.log_config.as_ref()),
        mounts: prepared.mounts,
        devices: prepared.devices,
        ports: ports(alloc),
        network,
        dns,
        env: prepared.variables.env,
        progress: Progress::new(move |text| reporter.event(EventKind::Driver(text.into()))),
    })
}

/// The resource limits. Tasks with reserved cores get their full capacity.
fn limits(setup: &TaskSetup, task: &Task) -> Result<TaskLimits, PrepareError> {
    let ask = task.ask().map_err(|error| PrepareError::Invalid(error.to_string()))?;
    let node = Arc::clone(&setup.context.description.borrow());
    let cores = setup.cores()?;
    // The scheduler decides whether the allocation may exceed its reserved memory.
    let memory_max = setup.alloc.oversubscribed.then(|| ask.memory_max.unwrap_or(node.resources.memory));
    Ok(TaskLimits {
        cpu: if cores.is_empty() { ask.cpu } else { env::cores_capacity(&node, cores.len()) },
        node_cpu: node.resources.cpu,
        memory: ask.memory,
        memory_max: memory_max.filter(|max| *max > ask.memory),
        cpuset_cores: cores,
    })
}

fn log_spec(dir: &AllocDir, config: Option<&LogConfig>) -> LogSpec {
    let default = LogConfig::default();
    let LogConfig { max_files, max_file_size_mb, disabled } = config.unwrap_or(&default);
    let mib = MebiBytes(u64::try_from(*max_file_size_mb).unwrap_or(0).max(1));
    LogSpec {
        dir: dir.logs(),
        max_files: u32::try_from(*max_files).unwrap_or(0).max(1),
        max_file_bytes: mib.0.saturating_mul(1 << 20),
        disabled: *disabled,
    }
}

fn ports(alloc: &Allocation) -> Vec<TaskPort> {
    let port = |port: LabelledPort| TaskPort {
        label: port.label,
        host_ip: port.host_ip,
        host: port.host_port,
        inside: port.task_port,
    };
    ports_of(alloc).map(port).collect()
}

/// Adds the name server of the agent, unless the job names others.
fn dns_on_bridge(dns: Option<DnsConfig>, own: Option<Ipv4Addr>) -> Option<DnsConfig> {
    let Some(own) = own else { return dns };
    let mut dns = dns.unwrap_or_default();
    if dns.servers.is_empty() {
        dns.servers.push(own.to_string());
    }
    Some(dns)
}

fn dns_config(dns: &DnsConfig, variables: &Variables) -> DnsConfig {
    let interpolate = |texts: &[String]| texts.iter().map(|text| variables.interpolate(text)).collect();
    DnsConfig {
        servers: interpolate(&dns.servers),
        searches: interpolate(&dns.searches),
        options: interpolate(&dns.options),
    }
}
