//! Finds the settings of a task that need a [`Permission`].
//!
//! Values are read as leniently as the drivers read them. What a driver refuses unless its node allows it, such as
//! `privileged` with Docker, needs no entry here.

use std::collections::BTreeMap;

use serde_json::Value;

use super::permission::{Permission, Request, USUAL_CAPABILITIES};
use crate::data_store::DataStore;
use crate::interpolation::replace_variables;

/// With these, a user of the node reaches no files, processes or traffic of others.
const HARMLESS_CAPABILITIES: [&str; 3] = ["audit_write", "net_bind_service", "sys_chroot"];
const HARMLESS_SECURITY_OPTIONS: [(&str, &str); 5] = [
    ("apparmor", "docker-default"),
    ("no-new-privileges", ""),
    ("no-new-privileges", "false"),
    ("no-new-privileges", "true"),
    ("seccomp", "builtin"),
];
/// Beginnings of the names below `/dev` that lead to no disk, memory or console of the node.
const HARMLESS_DEVICES: [&str; 23] = [
    "accel", "apex_", "dri", "dvb", "full", "fuse", "gpio", "kfd", "kvm", "net/tun", "null", "nvidia", "random",
    "serial/", "snd", "ttyACM", "ttyAMA", "ttyS", "ttyUSB", "urandom", "vchiq", "video", "zero",
];
/// The user and the group that own no files.
const NOBODY: [&str; 4] = ["", "nobody", "nogroup", "65534"];

/// The settings of a task, before variables are replaced.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Settings<'a> {
    pub(crate) config: &'a BTreeMap<String, Value>,
    pub(crate) user: &'a str,
}

impl<'a> Settings<'a> {
    fn items(self, key: &str) -> &'a [Value] {
        self.config.get(key).map_or(&[], |value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice))
    }

    /// The value of a key, or the items of its list.
    fn texts(self, key: &str) -> Vec<String> {
        self.items(key).iter().filter_map(text).collect()
    }

    /// A request for each value of `key` that `needs` the permission.
    fn requests(self, key: &str, permission: Permission, needs: impl Fn(&str) -> bool) -> Vec<Request> {
        let values = self.texts(key).into_iter().filter(|value| needs(value));
        values.map(|value| Request::new(permission, key, &value)).collect()
    }
}

/// `None` for an empty text, and for a list or a block.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::String(_) | Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

fn has_variable(text: &str) -> bool {
    text.contains("${")
}

/// The keys of a block can have variables too, and then any value may be meant for any key.
fn has_variable_key(block: &Value) -> bool {
    block.as_object().is_some_and(|fields| fields.keys().any(|key| has_variable(key)))
}

fn capability_name(written: &str) -> String {
    let name = written.trim().to_uppercase().to_lowercase();
    name.strip_prefix("cap_").unwrap_or(&name).to_owned()
}

/// A sandbox shows `/etc` of the node, and its users are those of the node.
pub(super) fn of_sandbox(task: Settings<'_>) -> Vec<Request> {
    let mut requests = Vec::new();
    for name in task.texts("cap_add").iter().map(|written| capability_name(written)) {
        let permission = match USUAL_CAPABILITIES.into_iter().find(|usual| *usual == name) {
            Some(usual) if !HARMLESS_CAPABILITIES.contains(&usual) => Permission::Capability(usual),
            None if name == "all" || has_variable(&name) => Permission::ListedCapabilities,
            Some(_) | None => continue,
        };
        requests.push(Request::new(permission, "cap_add", &name));
    }
    let may_be_host = |mode: &str| mode == "host" || has_variable(mode);
    requests.extend(task.requests("pid_mode", Permission::HostPid, may_be_host));
    requests.extend(task.requests("ipc_mode", Permission::HostIpc, may_be_host));
    // An image takes the place of the node's files. A variable may be empty.
    let has_image = task.texts("image").iter().any(|image| !replace_variables(image, |_| Some("")).is_empty());
    // Any other user may own files there, or be in a group that reads those of root.
    let is_nobody = task.user.split(':').all(|name| NOBODY.contains(&name));
    if !has_image && !is_nobody {
        requests.push(Request::new(Permission::SystemGroups, "user", task.user));
    }
    requests
}

pub(super) fn of_docker(task: Settings<'_>) -> Vec<Request> {
    let mut requests = of_any_container(task);
    requests.extend(task.requests("network_mode", Permission::Unconfined, may_join_other_network));
    for device in task.items("devices") {
        let path = if has_variable_key(device) { Some(device.to_string()) } else { text(&device["host_path"]) };
        if let Some(path) = path.filter(|path| !is_harmless_device(path)) {
            requests.push(Request::new(Permission::Unconfined, "devices", &path));
        }
    }
    requests
}

/// Unless its node says otherwise, Podman's driver allows privileges and paths of the node to the tasks that request them here.
pub(super) fn of_podman(task: Settings<'_>) -> Vec<Request> {
    use Permission::{Privileged, Unconfined, Volumes};
    let is_of_others = |mode: &str| mode.starts_with("container:") || mode.starts_with("ns:") || has_variable(mode);
    let mut requests = [
        of_any_container(task),
        task.requests("selinux_opts", Unconfined, |_| true),
        task.requests("apparmor_profile", Unconfined, |_| true),
        task.requests("privileged", Privileged, |flag| flag != "false"),
        task.requests("cap_add", Privileged, |name| !USUAL_CAPABILITIES.contains(&capability_name(name).as_str())),
        task.requests("devices", Privileged, |entry| !is_harmless_device(source_of(entry))),
        task.requests("ipc_mode", Privileged, |mode| mode == "host" || is_of_others(mode)),
        task.requests("userns", Privileged, is_of_others),
        task.requests("network_mode", Privileged, may_join_other_network),
        task.requests("security_opt", Privileged, |option| {
            !["apparmor", "label", "no-new-privileges", "seccomp"].contains(&security_option(option).0)
        }),
        task.requests(
            "security_opt",
            Volumes,
            |option| matches!(security_option(option), ("seccomp", profile) if profile != "unconfined"),
        ),
        task.requests("volumes", Volumes, |entry| {
            // Options such as `upperdir=` name paths of the node.
            let has_path = entry.splitn(3, ':').nth(2).is_some_and(|options| options.contains('='));
            has_path || leaves_allocation(source_of(entry))
        }),
        task.requests("image", Volumes, is_archive_of_node),
    ]
    .concat();
    for mount in task.items("mount") {
        let source = text(&mount["source"]).unwrap_or_default();
        let has_driver = mount["volume_options"].to_string().contains("driver_config");
        if has_driver || (mount["type"] == "bind" && leaves_allocation(&source)) {
            requests.push(Request::new(Volumes, "mount", &source));
        }
    }
    requests
}

fn of_any_container(task: Settings<'_>) -> Vec<Request> {
    let mut requests = task.requests("security_opt", Permission::Unconfined, |option| {
        !HARMLESS_SECURITY_OPTIONS.contains(&security_option(option))
    });
    // A volume of the engine belongs to no namespace, so its name is all that another tenant needs.
    for mount in task.items("mount").iter().chain(task.items("mounts")) {
        if has_variable_key(mount) {
            requests.push(Request::new(Permission::Volumes, "mount", &mount.to_string()));
        } else if let Some(name) = text(&mount["source"])
            && mount["type"] != "bind"
            && mount["type"] != "tmpfs"
        {
            requests.push(Request::new(Permission::Volumes, "the engine's volume", &name));
        }
    }
    requests
}

/// A mount in the settings of a container.
pub(crate) struct EngineMount {
    /// `None` if it ends with the allocation.
    pub(crate) store: Option<DataStore>,
    pub(crate) target: String,
    pub(crate) is_read_only: bool,
}

pub(crate) fn engine_mounts(config: &BTreeMap<String, Value>) -> Vec<EngineMount> {
    let task = Settings { config, user: "" };
    let of_node = |path: &str| {
        let trimmed = if path == "/" { path } else { path.trim_end_matches('/') };
        leaves_allocation(path).then(|| DataStore::Path(trimmed.to_owned()))
    };
    // With a driver, the source in the short form is the name of a volume.
    let has_driver = !task.texts("volume_driver").is_empty();
    let mut mounts = Vec::new();
    for entry in task.texts("volumes") {
        let mut parts = entry.splitn(3, ':');
        let [source, target, options] = std::array::from_fn(|_| parts.next().unwrap_or_default());
        mounts.push(EngineMount {
            store: of_node(source).or_else(|| has_driver.then(|| DataStore::EngineVolume(source.to_owned()))),
            target: target.to_owned(),
            is_read_only: options.split(',').any(|option| option == "ro"),
        });
    }
    for mount in task.items("mount").iter().chain(task.items("mounts")) {
        let store = match text(&mount["source"]) {
            Some(source) if mount["type"] == "bind" => of_node(&source),
            Some(source) if mount["type"] != "tmpfs" => Some(DataStore::EngineVolume(source)),
            Some(_) | None => None,
        };
        let is_read_only = text(&mount["readonly"]).is_some_and(|flag| flag == "true");
        mounts.push(EngineMount { store, target: text(&mount["target"]).unwrap_or_default(), is_read_only });
    }
    mounts
}

/// Whether the settings of a container mount anything writable that outlasts the allocation.
pub(crate) fn has_writable_mount(config: &BTreeMap<String, Value>) -> bool {
    engine_mounts(config).iter().any(|mount| mount.store.is_some() && !mount.is_read_only)
}

fn security_option(option: &str) -> (&str, &str) {
    option.split_once(['=', ':']).unwrap_or((option, ""))
}

fn source_of(entry: &str) -> &str {
    entry.split_once(':').map_or(entry, |(source, _)| source)
}

fn is_harmless_device(path: &str) -> bool {
    let is_known =
        path.strip_prefix("/dev/").is_some_and(|name| HARMLESS_DEVICES.iter().any(|it| name.starts_with(it)));
    is_known && !path.contains("..") && !has_variable(path)
}

fn may_join_other_network(mode: &str) -> bool {
    let is_own = mode.starts_with("task:") || (mode.starts_with("container:") && mode.ends_with("-${NOMAD_ALLOC_ID}"));
    !is_own && (mode.contains(':') || has_variable(mode))
}

fn is_archive_of_node(image: &str) -> bool {
    let Some(path) = ["oci-archive:", "docker-archive:"].iter().find_map(|prefix| image.strip_prefix(prefix)) else {
        return false;
    };
    let in_local = ["/local/", "${NOMAD_TASK_DIR}/"].iter().find_map(|prefix| path.strip_prefix(prefix));
    let path = in_local.unwrap_or(path);
    path.starts_with("../") || leaves_allocation(path)
}

/// Whether a path, relative to the task's directory, is meant to lead elsewhere. The driver confines all other paths, whatever
/// their variables and links turn out to be.
fn leaves_allocation(path: &str) -> bool {
    if path.starts_with('/') || path.starts_with("${") {
        return true;
    }
    let mut parts = Vec::new();
    for part in path.split('/').filter(|part| !["", "."].contains(part)) {
        if part == ".." && parts.last().is_some_and(|last| *last != "..") {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.first() == Some(&"..") && parts.get(1) != Some(&"alloc")
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    /// The names of the permissions that `find` asks for.
    fn needed(find: fn(Settings<'_>) -> Vec<Request>, config: &Value, user: &str) -> String {
        let requests = find(Settings { config: &from_value(config.clone()).unwrap(), user });
        requests.iter().map(|request| request.permission.name()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn only_writable_mounts_beyond_the_allocation_hold_lasting_data() {
        for (config, expected) in [
            (json!({"volumes": ["/srv/db:/data"]}), true),
            (json!({"volumes": ["/srv/db:/data:ro,z", "local/conf:/etc/conf"]}), false),
            (json!({"volumes": ["db:/data"], "volume_driver": "local"}), true),
            (json!({"mount": [{"source": "db", "target": "/data"}]}), true),
            (json!({"mount": [{"type": "bind", "source": "/srv", "readonly": true}, {"type": "tmpfs"}]}), false),
            (json!({"mounts": [{"type": "bind", "source": "local"}]}), false),
        ] {
            assert_eq!(has_writable_mount(&from_value(config.clone()).unwrap()), expected, "{config}");
        }
    }

    #[test]
    fn a_sandbox_needs_permission_for_what_reaches_others() {
        for (config, expected) in [
            (json!({"cap_add": ["net_bind_service"], "cap_drop": ["all"], "pid_mode": "private"}), ""),
            (
                json!({"cap_add": [" CAP_DAC_OVERRIDE", "Setuid", "chown", "fowner"]}),
                "dac_override setuid chown fowner",
            ),
            (json!({"cap_add": ["ALL", "${meta.cap}"]}), "listed_caps listed_caps"),
            (json!({"pid_mode": "host", "ipc_mode": "${A}"}), "host_pid host_ipc"),
        ] {
            assert_eq!(needed(of_sandbox, &config, ""), expected, "{config}");
        }
    }

    #[test]
    fn a_user_or_group_of_the_node_needs_permission_unless_an_image_hides_its_files() {
        for user in ["nobody:root", "42:42", "postgres", "www-data:nogroup", "1000:1000", "${A}"] {
            assert_eq!(needed(of_sandbox, &json!({}), user), "system_groups", "{user}");
            assert_eq!(needed(of_sandbox, &json!({"image": "${A}"}), user), "system_groups", "{user}");
            assert_eq!(needed(of_sandbox, &json!({"image": "local/root"}), user), "", "{user}");
        }
        for user in ["", "nobody", "65534:65534", "nobody:nogroup"] {
            assert_eq!(needed(of_sandbox, &json!({}), user), "", "{user}");
        }
    }

    #[test]
    fn both_engines_need_permission_for_named_volumes_and_other_profiles() {
        for (config, expected) in [
            (json!({"security_opt": ["no-new-privileges:true"], "cap_add": ["CHOWN"]}), ""),
            (json!({"mount": [{"target": "/a"}, {"type": "bind", "source": "local/a"}, {"type": "tmpfs"}]}), ""),
            (json!({"security_opt": ["seccomp=unconfined", "label:disable"]}), "unconfined unconfined"),
            (json!({"mount": [{"type": "volume", "source": "pgdata"}]}), "volumes"),
            (json!({"mount": {"source": 12}}), "volumes"),
            (json!({"mounts": [{"type": "${A}", "source": "pgdata"}]}), "volumes"),
            (json!({"mount": [{"type": "tmpfs", "${A}": "volume", "${B}": "pgdata"}]}), "volumes"),
        ] {
            assert_eq!(needed(of_docker, &config, ""), expected, "{config}");
            assert_eq!(needed(of_podman, &config, ""), expected, "{config}");
        }
    }

    #[test]
    fn only_usual_devices_are_free() {
        for (path, is_free) in [
            ("/dev/dri", true),
            ("/dev/sg0", false),
            ("/dev/dri/../mem", false),
            ("/dev/dri/${A}", false),
            ("/dev", false),
        ] {
            assert_eq!(needed(of_docker, &json!({"devices": [{"host_path": path}]}), "").is_empty(), is_free, "{path}");
            assert_eq!(
                needed(of_podman, &json!({"devices": [format!("{path}:/dev/a")]}), "").is_empty(),
                is_free,
                "{path}"
            );
        }
        assert_eq!(needed(of_docker, &json!({"devices": [{"${A}": "/dev/mem"}]}), ""), "unconfined");
        for (mode, expected) in [("container:other", "unconfined"), ("container:db-${NOMAD_ALLOC_ID}", ""), ("lan", "")]
        {
            assert_eq!(needed(of_docker, &json!({"network_mode": mode}), ""), expected, "{mode}");
        }
    }

    #[test]
    fn podman_needs_permission_for_privileges_and_paths_of_the_node() {
        for (config, expected) in [
            (json!({"privileged": false, "userns": "host", "network_mode": "task:db", "image": "${meta.image}"}), ""),
            (json!({"volumes": ["local/${A}:/a:ro", "../alloc/a:/b"], "image": "oci-archive:/local/a.tar"}), ""),
            (json!({"privileged": "${A}", "cap_add": ["sys_admin"]}), "privileged privileged"),
            (json!({"volumes": ["/etc:/a", "local/../../other:/b", "${A}:/c"]}), "volumes volumes volumes"),
            (json!({"mount": [{"type": "bind", "source": "/etc"}], "image": "oci-archive:/a.tar"}), "volumes volumes"),
            (json!({"apparmor_profile": "unconfined", "selinux_opts": ["disable"]}), "unconfined unconfined"),
        ] {
            assert_eq!(needed(of_podman, &config, ""), expected, "{config}");
        }
    }
}
