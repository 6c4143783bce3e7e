//! The task specification for the driver.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use orch_driver::{FsIsolation, LogSpec, Progress, TaskId, TaskLimits, TaskNetwork, TaskPort, TaskSpec, resolver};
use orch_model::allocation::EventKind;
use orch_model::driver::Permission;
use orch_model::job::{DnsConfig, LogConfig, Task};
use orch_model::{Allocation, MebiBytes};
use serde_json::Value;

use super::{PrepareError, PreparedTask, TaskSetup};
use crate::alloc::dir::AllocDir;
use crate::alloc::hooks::allocation::hostname;
use crate::alloc::hooks::env;
use crate::alloc::hooks::interpolate::Variables;
use crate::alloc::own_network;
use crate::alloc::ports::{LabelledPort, ports_of_task};
use crate::config::Config;

/// Combines the results of all hooks.
pub(super) fn build(setup: &TaskSetup, prepared: PreparedTask) -> Result<TaskSpec, PrepareError> {
    let TaskSetup { alloc, dir, run, reporter, .. } = setup;
    let task = setup.task()?;
    let group = setup.group()?;
    let dns = group.networks.first().and_then(|network| network.dns.as_ref());
    let dns = dns.map(|dns| dns_config(dns, &prepared.variables));
    if let Some((_, problem)) = dns.iter().flat_map(DnsConfig::problems).next() {
        return Err(PrepareError::Invalid(format!("in the block `dns`, {problem}")));
    }
    let network = task_network(setup, &prepared.variables)?;
    let provided = if network.is_some() { provided_resolver(setup, dns.as_ref()) } else { host_resolver(setup, task)? };
    // A container may leave the group's network.
    let has_own_network = network.is_some() && task.config.contains_key("network_mode");
    let dns = with_defaults(dns, provided.filter(|_| !has_own_network), &prepared.config);
    let job = &alloc.job;
    let reporter = reporter.clone();
    Ok(TaskSpec {
        id: TaskId { alloc_id: alloc.id, task: task.name.clone(), run: *run },
        namespace: job.namespace.to_string(),
        job_id: job.id.to_string(),
        job_name: job.name.clone(),
        group: group.name.clone(),
        config: prepared.config,
        admitted: admitted(task),
        user: prepared.user,
        denied_uids: prepared.denied_uids,
        limits: limits(setup, task)?,
        dirs: dir.task(&task.name),
        logs: log_spec(dir, task.log_config.as_ref()),
        mounts: prepared.mounts,
        devices: prepared.devices,
        ports: ports(alloc, task, &setup.context.config),
        network,
        dns,
        env: prepared.variables.env,
        stop: orch_driver::StopSpec {
            signal: Some(task.kill_signal.clone()).filter(|signal| !signal.is_empty()),
            timeout: Some(task.kill_timeout.to_std().min(setup.context.config.max_kill_timeout)),
        },
        progress: Progress::new(move |text| reporter.event(EventKind::Driver(text.into()))),
    })
}

/// Servers send a task only if it may have all that it requests.
fn admitted(task: &Task) -> BTreeSet<Permission> {
    task.requests().into_iter().map(|request| request.permission).collect()
}

/// The resource limits. Tasks with reserved cores get their full capacity.
fn limits(setup: &TaskSetup, task: &Task) -> Result<TaskLimits, PrepareError> {
    let ask = task.ask().map_err(|error| PrepareError::Invalid(error.to_string()))?;
    let node = Arc::clone(&setup.context.node.description.borrow());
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

fn ports(alloc: &Allocation, task: &Task, config: &Config) -> Vec<TaskPort> {
    let port = |port: LabelledPort| TaskPort {
        host_ip: port.listen_ip(config),
        forwarding: orch_driver::Forwarding { protocol: port.protocol, is_on_ipv6: port.is_on_ipv6(config) },
        label: port.label,
        host: port.host_port,
        inside: port.task_port,
    };
    ports_of_task(alloc, &task.name).into_iter().map(port).collect()
}

/// The network for the task's specification.
fn task_network(setup: &TaskSetup, variables: &Variables) -> Result<Option<TaskNetwork>, PrepareError> {
    let group = setup.group()?;
    let Some(network) = own_network(group) else { return Ok(None) };
    // In the mesh, DNS answers for them, after services of the same name.
    let tasks = group.tasks.iter().filter(|_| setup.alloc.mesh_ip.is_none());
    let names = tasks.map(|task| task.name.clone()).filter(|name| is_label(name)).collect();
    Ok(Some(setup.context.networks.task_network(
        setup.alloc.id,
        hostname(network, variables)?,
        setup.alloc.full_name(),
        names,
    )))
}

/// Whether a name is one label of a host name. A task named `example.com` must not hide that site.
fn is_label(name: &str) -> bool {
    (1..=63).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// The resolver settings that the group's network provides. `own` is the job's `dns` block.
fn provided_resolver(setup: &TaskSetup, own: Option<&DnsConfig>) -> Option<DnsConfig> {
    let networks = &setup.context.networks;
    let alloc = &setup.alloc;
    let mut provided = networks.resolver(alloc.id)?;
    let namespace = alloc.job.namespace.to_string();
    if networks.serves_names(alloc.id) && own.is_none_or(|own| own.servers.is_empty()) && is_label(&namespace) {
        if provided.searches.is_empty() {
            provided.searches = resolver::searches_of_host();
        }
        if alloc.mesh_ip.is_some() {
            provided.searches.splice(..0, [format!("{namespace}.svc.cluster.local"), "svc.cluster.local".to_owned()]);
            provided.options.push("ndots:1".to_owned());
            // Not the zone below: it knows no scopes, so a project whose `db` is gone would get a stranger's.
            return Some(provided);
        }
        // Last, so that a service hides no machine. With the namespace, so that a bare name never leads to another tenant.
        provided.searches.push(format!("{namespace}.service.nomad"));
    }
    Some(provided)
}

/// The agent's DNS server for an isolated task without a group network, if it listens where resolvers can ask it.
fn host_resolver(setup: &TaskSetup, task: &Task) -> Result<Option<DnsConfig>, PrepareError> {
    let isolation = super::driver(&setup.context, task)?.capabilities().fs_isolation;
    let is_reachable = |ip: IpAddr| match isolation {
        FsIsolation::None => false,
        FsIsolation::Chroot => true,
        FsIsolation::Image => !ip.is_loopback(),
    };
    let usable = setup
        .context
        .config
        .dns_addresses
        .iter()
        .filter(|address| address.port() == 53 && !address.ip().is_unspecified());
    let found = usable.map(SocketAddr::ip).find(|ip| is_reachable(*ip));
    Ok(found.map(|ip| DnsConfig { servers: vec![ip.to_string()], ..DnsConfig::default() }))
}

/// Fills in what the job leaves open, in the group's `dns` block or else in the `config` of a container.
fn with_defaults(
    dns: Option<DnsConfig>,
    provided: Option<DnsConfig>,
    config: &BTreeMap<String, Value>,
) -> Option<DnsConfig> {
    let option = |key: &str| -> Vec<String> {
        let items = config.get(key).and_then(Value::as_array).into_iter().flatten();
        items.filter_map(Value::as_str).map(str::to_owned).collect()
    };
    let Some(provided) = provided.filter(|_| option("dns_servers").is_empty()) else { return dns };
    // The driver takes the result in place of the container's options, so they must be part of it.
    let dns = dns.unwrap_or_else(|| DnsConfig {
        servers: Vec::new(),
        searches: option("dns_search_domains"),
        options: option("dns_options"),
    });
    let or = |own: Vec<String>, other| if own.is_empty() { other } else { own };
    Some(DnsConfig {
        servers: or(dns.servers, provided.servers),
        searches: or(dns.searches, provided.searches),
        options: or(dns.options, provided.options),
    })
}

fn dns_config(dns: &DnsConfig, variables: &Variables) -> DnsConfig {
    let interpolate = |texts: &[String]| texts.iter().map(|text| variables.interpolate(text)).collect();
    DnsConfig {
        servers: interpolate(&dns.servers),
        searches: interpolate(&dns.searches),
        options: interpolate(&dns.options),
    }
}

/// As much of a task as its driver needs for [`Driver::prefetch`](orch_driver::Driver::prefetch).
pub(super) fn for_download(
    setup: &TaskSetup,
    config: BTreeMap<String, serde_json::Value>,
) -> Result<TaskSpec, PrepareError> {
    let task = setup.task()?;
    let job = &setup.alloc.job;
    let reporter = setup.reporter.clone();
    Ok(TaskSpec {
        id: TaskId { alloc_id: setup.alloc.id, task: task.name.clone(), run: setup.run },
        namespace: job.namespace.to_string(),
        job_id: job.id.to_string(),
        job_name: job.name.clone(),
        group: setup.group()?.name.clone(),
        config,
        admitted: admitted(task),
        user: None,
        denied_uids: Vec::new(),
        limits: limits(setup, task)?,
        dirs: setup.dir.task(&task.name),
        logs: log_spec(&setup.dir, task.log_config.as_ref()),
        mounts: Vec::new(),
        devices: Vec::new(),
        ports: Vec::new(),
        network: None,
        dns: None,
        env: BTreeMap::new(),
        stop: orch_driver::StopSpec::default(),
        progress: Progress::new(move |text| reporter.event(EventKind::Driver(text.into()))),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn dns_options_of_a_container_are_combined_with_the_provided_name_server() {
        let dns = |server: &str, search: &str, option: &str| {
            let [servers, searches, options] =
                [server, search, option].map(|text| text.split_whitespace().map(str::to_owned).collect());
            Some(DnsConfig { servers, searches, options })
        };
        for (of_group, config, expected) in [
            (None, json!({}), dns("127.0.0.11", "provided", "")),
            (None, json!({"dns_search_domains": ["lan"]}), dns("127.0.0.11", "lan", "")),
            (None, json!({"dns_options": ["ndots:2"], "dns_servers": []}), dns("127.0.0.11", "provided", "ndots:2")),
            (dns("", "group", ""), json!({"dns_search_domains": ["lan"]}), dns("127.0.0.11", "group", "")),
            // The driver applies all of them.
            (None, json!({"dns_servers": ["192.0.2.53"], "dns_search_domains": ["lan"]}), None),
        ] {
            let options = serde_json::from_value(config.clone()).unwrap();
            assert_eq!(with_defaults(of_group, dns("127.0.0.11", "provided", ""), &options), expected, "{config}");
        }
    }
}
