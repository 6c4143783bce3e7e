//! The container of a task of `podman`: the container that `docker` would create, adapted to Podman. Without I/O.

use std::path::PathBuf;

use bollard::models::{HostConfig, HostConfigLogConfig, MountType};
use orch_driver::{Error, Propagation, TaskId, TaskSpec};

use super::plugin::FILE_LOG_DRIVER;
use crate::config::{Config, Logging};
use crate::plan::{self, ContainerPlan, NodeContext};
use crate::task_config::TaskConfig;

/// The names in `security_opt` that need no `allow_privileged`: the names that Docker has too, except `seccomp`.
const UNPRIVILEGED_SECURITY_OPTIONS: [&str; 3] = ["apparmor", "label", "no-new-privileges"];

/// Plans the container, and completes `task` with what follows from the allocation and the node.
pub(crate) fn plan_container(
    spec: &TaskSpec,
    task: &mut TaskConfig,
    node: NodeContext<'_>,
) -> Result<ContainerPlan, Error> {
    check_restrictions(task, node.config).map_err(Error::permanent)?;
    complete_network(spec, task, node.config).map_err(Error::permanent)?;
    let mut plan = plan::container(spec, task, node)?;
    check_sources(spec, task)?;
    let host = plan.body.host_config.get_or_insert_default();
    if let Some(network) = spec.network.as_ref().filter(|_| task.network.mode.is_none()) {
        // Unlike Docker, Podman enters a namespace that it has not created.
        host.network_mode = Some(format!("ns:{}", network.namespace.display()));
        let hostname = task.network.hostname.clone().or_else(|| network.hostname.clone());
        plan.body.hostname = Some(hostname.unwrap_or_else(|| spec.id.alloc_id.default_hostname()));
    }
    // The name of the default network differs from its mode.
    if let Some(endpoints) =
        plan.body.networking_config.as_mut().and_then(|networking| networking.endpoints_config.as_mut())
        && let Some(settings) = endpoints.remove("bridge")
    {
        endpoints.insert("podman".to_owned(), settings);
        host.network_mode = Some("podman".to_owned());
    }
    bind_recursively(host, spec);
    open_tmpfs(host);
    refuse_commas(host).map_err(Error::permanent)?;
    memory(host, task).map_err(Error::permanent)?;
    host.log_config = Some(logging(spec, task, node.config));
    Ok(plan)
}

/// Podman includes the mounts below a source only for `Binds`. A restarted CSI plugin has to see its predecessor's
/// mounts.
fn bind_recursively(host: &mut HostConfig, spec: &TaskSpec) {
    for mount in &spec.mounts {
        let propagation = match mount.propagation {
            Propagation::Private => continue,
            Propagation::HostToTask => "rslave",
            Propagation::Bidirectional => "rshared",
        };
        let [source, target] = [&mount.host_path, &mount.task_path].map(|path| path.to_string_lossy());
        // `Binds` have no way to quote a colon.
        if !source.contains(':') && !target.contains(':') {
            host.mounts.get_or_insert_default().retain(|other| other.target.as_deref() != Some(&target));
            let access = if mount.read_only { "ro" } else { "rw" };
            host.binds.get_or_insert_default().push(format!("{source}:{target}:{access},{propagation}"));
        }
    }
}

/// Through Docker's API, Podman takes a missing mode for 000.
fn open_tmpfs(host: &mut HostConfig) {
    for mount in host.mounts.iter_mut().flatten().filter(|mount| mount.typ == Some(MountType::TMPFS)) {
        mount.tmpfs_options.get_or_insert_default().mode.get_or_insert(0o1777);
    }
}

/// Podman joins the fields of a mount with commas and splits them again, so a path could add a field such as `src=/`.
fn refuse_commas(host: &HostConfig) -> Result<(), String> {
    let mut paths = host.mounts.iter().flatten().flat_map(|mount| [&mount.source, &mount.target]).flatten();
    match paths.find(|path| path.contains(',')) {
        Some(path) => Err(format!("Podman cannot mount {path:?}: it has a comma")),
        None => Ok(()),
    }
}

/// Through Docker's API, Podman would create a missing path of the host, and a database would start empty.
fn check_sources(spec: &TaskSpec, task: &TaskConfig) -> Result<(), Error> {
    let of_volumes = task.storage.volumes.iter().filter_map(|volume| volume.split(':').next()).map(PathBuf::from);
    let of_mounts = plan::bind_sources(spec, &task.storage).filter(|(_, is_created)| !is_created);
    let mut of_host = of_volumes.chain(of_mounts.map(|(source, _)| source)).filter(|source| {
        source.is_absolute() && !source.starts_with(&spec.dirs.task) && !source.starts_with(&spec.dirs.shared)
    });
    match of_host.find(|source| source.try_exists().is_ok_and(|exists| !exists)) {
        Some(source) => Err(Error::StartFailed {
            message: format!("volumes: {} does not exist", source.display()),
            recoverable: true,
        }),
        None => Ok(()),
    }
}

/// Refuses the ways around `allow_privileged` and `volumes` that Docker does not have.
fn check_restrictions(task: &TaskConfig, node: &Config) -> Result<(), String> {
    if !node.volumes_enabled {
        // `upperdir=` and `workdir=` of an overlay are paths of the host.
        let has_path = |volume: &&String| volume.splitn(3, ':').nth(2).is_some_and(|options| options.contains('='));
        if let Some(volume) = task.storage.volumes.iter().find(has_path) {
            return Err(format!("volumes: the options of {volume:?} are not allowed: {}", plan::enable_volumes(node)));
        }
    }
    if node.allow_privileged {
        return Ok(());
    }
    let is_usual = |option: &&String| match option.split_once(['=', ':']).unwrap_or((option, "")) {
        // Podman reads a profile from the host, and its errors quote the file.
        ("seccomp", profile) => profile == "unconfined" || node.volumes_enabled,
        (name, _) => UNPRIVILEGED_SECURITY_OPTIONS.contains(&name),
    };
    let option = task.privileges.security_opt.iter().find(|option| !is_usual(option));
    // Options of slirp4netns and pasta can reach the host's loopback interface, and name its files.
    let is_plain = |mode: &&String| mode.split_once(':').is_none_or(|(kind, _)| ["container", "task"].contains(&kind));
    let mode = task.network.mode.iter().find(|mode| !is_plain(mode));
    match option.map(|option| ("security_opt", option)).or(mode.map(|mode| ("network_mode", mode))) {
        Some((key, value)) => {
            Err(format!("{key} {value:?} is not allowed on this node: set allow_privileged in plugin \"podman\""))
        }
        None => Ok(()),
    }
}

fn complete_network(spec: &TaskSpec, task: &mut TaskConfig, node: &Config) -> Result<(), String> {
    let network = &mut task.network;
    if let Some(name) = network.mode.as_deref().and_then(|mode| mode.strip_prefix("task:")) {
        network.mode = Some(format!("container:{}", plan::name(&TaskId { task: name.to_owned(), ..spec.id.clone() })));
    }
    let mode = network.mode.as_deref();
    let group = spec.network.as_ref().filter(|_| mode.is_none());
    let has_no_resolver = mode.is_some_and(|mode| mode == "none" || mode.starts_with("container:"));
    let is_foreign = |mode: &str| mode.contains(':') || ["none", "host", "slirp4netns", "pasta"].contains(&mode);
    if (network.ipv4_address.is_some() || network.ipv6_address.is_some())
        && (group.is_some() || mode.is_some_and(is_foreign))
    {
        return Err("ipv4_address and ipv6_address need a network of Podman: set network_mode to its name".to_owned());
    }
    if !has_no_resolver {
        network.dns_servers.clone_from(&node.dns_servers);
    }
    if let Some((group, hostname)) = group.zip(network.hostname.as_ref()) {
        network.extra_hosts.push(format!("{hostname}={}", group.own_address()));
    }
    Ok(())
}

fn memory(host: &mut HostConfig, task: &TaskConfig) -> Result<(), String> {
    let options = &task.podman;
    let limit = host.memory.unwrap_or(0);
    if options.memory_swap.is_some_and(|total| total < limit) {
        return Err(format!("memory_swap counts memory and swap, so it must be at least {} MiB", limit >> 20));
    }
    host.memory_reservation = options.memory_reservation.or(host.memory_reservation);
    host.memory_swap = options.memory_swap.or(host.memory_swap);
    host.memory_swappiness = options.memory_swappiness;
    Ok(())
}

fn logging(spec: &TaskSpec, task: &TaskConfig, node: &Config) -> HostConfigLogConfig {
    let Logging { driver, mut options } = task.logging.as_ref().unwrap_or(&node.logging).clone();
    if driver == FILE_LOG_DRIVER {
        // Podman keeps one file, which has to hold the output that is written while the agent is down.
        options.entry("max-size".to_owned()).or_insert_with(|| spec.logs.max_file_bytes.saturating_mul(2).to_string());
    }
    HostConfigLogConfig { typ: Some(driver), config: Some(options.into_iter().collect()) }
}
