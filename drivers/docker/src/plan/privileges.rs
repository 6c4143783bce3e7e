use bollard::models::{DeviceMapping, HostConfig, HostConfigCgroupnsModeEnum};
use orch_driver::{TaskDevice, TaskSpec};
use orch_host::capabilities;

use super::some_of;
use crate::config::{Config, matches};
use crate::dialect::Dialect;
use crate::task_config::{CgroupNs, Privileges};

/// Environment variable with the NVIDIA devices of a task.
const NVIDIA_DEVICES: &str = "NVIDIA_VISIBLE_DEVICES";

pub(super) fn apply(
    container: &mut HostConfig,
    spec: &TaskSpec,
    task: &Privileges,
    node: &Config,
) -> Result<(), String> {
    let plugin = node.dialect.name();
    if task.privileged && !node.allow_privileged {
        return Err(format!(
            "privileged containers are not allowed on this node: set allow_privileged in plugin {plugin:?}"
        ));
    }
    let modes = [
        ("pid", &task.pid_mode, &node.allowed_modes.pid),
        ("ipc", &task.ipc_mode, &node.allowed_modes.ipc),
        ("userns", &task.userns_mode, &node.allowed_modes.userns),
        ("uts", &task.uts_mode, &node.allowed_modes.uts),
    ];
    for (kind, mode, allowed) in modes {
        let Some(mode) = mode.as_deref().filter(|mode| is_shared(mode)) else { continue };
        if !node.allow_privileged && !allowed.iter().any(|glob| matches(glob, mode)) {
            let keys = match node.dialect {
                Dialect::Docker => format!("allow_privileged or allowed_modes.{kind}"),
                Dialect::Podman => "allow_privileged".to_owned(),
            };
            return Err(format!("{kind}_mode {mode:?} is not allowed on this node: set {keys} in plugin {plugin:?}"));
        }
    }
    container.privileged = Some(task.privileged);
    container.pid_mode = task.pid_mode.clone();
    container.ipc_mode = task.ipc_mode.clone();
    container.userns_mode = task.userns_mode.clone();
    container.uts_mode = task.uts_mode.clone();
    container.cgroupns_mode = task.cgroupns.map(|mode| match mode {
        CgroupNs::Host => HostConfigCgroupnsModeEnum::HOST,
        CgroupNs::Private => HostConfigCgroupnsModeEnum::PRIVATE,
    });
    (container.cap_add, container.cap_drop) = capabilities(task, node)?;
    container.devices = some_of(task.devices.iter().cloned().chain(spec.devices.iter().map(device)).collect());
    container.group_add = some_of(task.group_add.clone());
    container.security_opt = some_of(task.security_opt.clone());
    container.runtime = runtime(spec, task, node)?;
    Ok(())
}

/// Gives the container a device that the scheduler has assigned to the task.
fn device(TaskDevice { host_path, task_path }: &TaskDevice) -> DeviceMapping {
    DeviceMapping {
        path_on_host: Some(host_path.to_string_lossy().into_owned()),
        path_in_container: Some(task_path.to_string_lossy().into_owned()),
        cgroup_permissions: Some("rw".to_owned()),
    }
}

/// Whether a namespace mode shares the namespace of the host, of another container, or one at a path.
fn is_shared(mode: &str) -> bool {
    mode == "host" || mode.starts_with("container:") || mode.starts_with("ns:")
}

type CapabilityNames = Option<Vec<String>>;

/// Capabilities to add to and drop from the engine's default set.
///
/// A task can only add capabilities that the node allows. Default ones that the node does not allow are dropped.
fn capabilities(task: &Privileges, node: &Config) -> Result<(CapabilityNames, CapabilityNames), String> {
    let allows = |name: &str| node.allow_caps.iter().any(|allowed| allowed == "all" || allowed == name);
    let refused: Vec<&str> = task.cap_add.iter().map(String::as_str).filter(|name| !allows(name)).collect();
    if !refused.is_empty() {
        return Err(format!(
            "cap_add has capabilities that are not allowed on this node: {}; allow_caps has {}",
            refused.join(", "),
            node.allow_caps.join(", ")
        ));
    }
    let mut drop = task.cap_drop.clone();
    if !task.privileged {
        let surplus = capabilities::USUAL.iter().filter(|name| !allows(name) && !drop.iter().any(|own| own == *name));
        let surplus: Vec<String> = surplus.map(|name| (*name).to_owned()).collect();
        drop.extend(surplus);
    }
    let upper_case = |names: &[String]| some_of(names.iter().map(|name| name.to_ascii_uppercase()).collect());
    Ok((upper_case(&task.cap_add), upper_case(&drop)))
}

fn runtime(spec: &TaskSpec, task: &Privileges, node: &Config) -> Result<Option<String>, String> {
    if let Some(runtime) = &task.runtime {
        if !node.allow_runtimes.contains(runtime) {
            let allowed = node.allow_runtimes.join(", ");
            return Err(format!("runtime {runtime:?} is not allowed on this node: allow_runtimes has {allowed}"));
        }
        return Ok(Some(runtime.clone()));
    }
    let has_nvidia_device = spec.env.get(NVIDIA_DEVICES).is_some_and(|devices| !devices.is_empty());
    Ok(has_nvidia_device.then(|| node.nvidia_runtime.clone()))
}
