//! The `config` of a task of the driver `podman`.

use std::collections::BTreeMap;

use bollard::models::DeviceMapping;
use orch_driver::{ConfigReader, Error};
use orch_model::ids::Secret;
use serde_json::Value;

use super::plugin;
use crate::config::{Config, caps, oom_score};
use crate::dialect::PodmanOptions;
use crate::size;
use crate::task_config::{
    Limits, Network, Privileges, Process, Storage, TaskAuth, TaskConfig, cfs_period, cpus, memory_limit, mounts,
    natural, text, ulimits,
};

/// Valid keys in the `config` block of a task.
pub const PODMAN_OPTIONS: &[&str] = orch_model::driver::PODMAN.options;

/// Options that the Docker-compatible API has no place for, with the alternative.
const UNSUPPORTED: [(&str, &str); 3] = [
    ("init_path", "set init_path in Podman's containers.conf"),
    ("static_ips", "use ipv4_address and ipv6_address"),
    ("static_macs", "Podman chooses the hardware address"),
];

pub(crate) fn read_task(config: &BTreeMap<String, Value>, node: &Config) -> Result<TaskConfig, Error> {
    let mut reader = ConfigReader::new(config, PODMAN_OPTIONS);
    let is_list = config.get("entrypoint").is_some_and(Value::is_array);
    let entrypoint = if is_list { reader.texts("entrypoint") } else { Vec::from_iter(text(&mut reader, "entrypoint")) };
    let task = read(&mut reader, entrypoint, node);
    reader.finish(task)
}

fn read(reader: &mut ConfigReader<'_>, entrypoint: Vec<String>, node: &Config) -> TaskConfig {
    for (key, advice) in UNSUPPORTED {
        if reader.has(key) {
            reader.refuse(key, format_args!("is not supported: {advice}"));
        }
    }
    if let Some(name) = text(reader, "socket").filter(|name| *name != node.socket_name) {
        reader.refuse("socket", format_args!("names {name:?}, but the socket of this node is {:?}", node.socket_name));
    }
    let (image, load) = image(reader);
    let auth = reader.block("auth", &["username", "password", "tls_verify"], |auth| {
        let [username, password] = ["username", "password"].map(|key| auth.text(key).unwrap_or_default());
        (
            TaskAuth { username, password: Secret::new(password), ..TaskAuth::default() },
            auth.boolean_or("tls_verify", true),
        )
    });
    TaskConfig {
        image,
        load,
        platform: platform(reader),
        force_pull: reader.boolean("force_pull"),
        image_pull_timeout: reader.duration("image_pull_timeout").filter(|timeout| !timeout.is_zero()),
        podman: PodmanOptions { is_registry_insecure: matches!(auth, Some((_, false))), ..own_options(reader) },
        auth: auth.map(|(auth, _)| auth),
        auth_soft_fail: reader.boolean("auth_soft_fail"),
        process: Process {
            entrypoint,
            command: text(reader, "command"),
            args: reader.texts("args"),
            work_dir: text(reader, "working_dir"),
            init: reader.boolean("init"),
            tty: reader.boolean("tty"),
            interactive: reader.boolean("interactive"),
        },
        limits: limits(reader),
        privileges: privileges(reader),
        network: network(reader),
        storage: Storage {
            volumes: reader.texts("volumes"),
            mounts: mounts::read(reader, "mount"),
            tmpfs: mounts::tmpfs_paths(reader),
            hides_task_dirs: !reader.boolean_or("mount_task_dirs", true),
            readonly_rootfs: reader.boolean("readonly_rootfs"),
            ..Storage::default()
        },
        logging: plugin::logging(reader),
        labels: reader.text_map("labels"),
        ..TaskConfig::default()
    }
}

/// The name of the image, or an empty name and the archive that has the image.
fn image(reader: &mut ConfigReader<'_>) -> (String, Option<String>) {
    let image = reader.required_text("image");
    let Some(archive) = ["oci-archive:", "docker-archive:"].iter().find_map(|prefix| image.strip_prefix(prefix)) else {
        return (image.strip_prefix("docker://").unwrap_or(&image).to_owned(), None);
    };
    if archive.contains("://") {
        reader.refuse("image", "cannot be an archive at a URL: download it with an artifact block");
    }
    // The form that `${NOMAD_TASK_DIR}` expands to.
    let in_local = archive.strip_prefix("/local/").map(|rest| format!("local/{rest}"));
    (String::new(), Some(in_local.unwrap_or_else(|| archive.to_owned())))
}

fn platform(reader: &mut ConfigReader<'_>) -> String {
    let [os, arch, variant] = ["os", "arch", "variant"].map(|key| {
        let part = text(reader, key)?;
        if !part.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-.".contains(letter)) {
            reader.refuse(key, format_args!("must be one word, not {part:?}"));
        }
        Some(part)
    });
    if variant.is_some() && arch.is_none() {
        reader.refuse("variant", "needs arch");
    }
    let os = os.or_else(|| arch.as_ref().map(|_| "linux".to_owned()));
    [os, arch, variant].into_iter().flatten().collect::<Vec<_>>().join("/")
}

fn own_options(reader: &mut ConfigReader<'_>) -> PodmanOptions {
    let memory_swappiness = reader.integer("memory_swappiness");
    if let Some(value) = memory_swappiness.filter(|value| !(0..=100).contains(value)) {
        reader.refuse("memory_swappiness", format_args!("must be from 0 to 100, not {value}"));
    }
    PodmanOptions {
        memory_reservation: bytes(reader, "memory_reservation"),
        memory_swap: bytes(reader, "memory_swap"),
        memory_swappiness,
        is_registry_insecure: false,
    }
}

fn limits(reader: &mut ConfigReader<'_>) -> Limits {
    Limits {
        cpu_hard_limit: reader.boolean("cpu_hard_limit"),
        cpu_cfs_period: cfs_period(reader),
        cpus: cpus(reader),
        memory_hard_limit: memory_limit(reader),
        oom_score_adj: oom_score(reader),
        pids_limit: if reader.integer("pids_limit") == Some(-1) { Some(-1) } else { natural(reader, "pids_limit") },
        shm_size: bytes(reader, "shm_size"),
        ulimits: ulimits(reader),
        sysctl: reader.text_map("sysctl"),
        ..Limits::default()
    }
}

/// A size such as `100m`; `None` if it is 0.
fn bytes(reader: &mut ConfigReader<'_>, key: &str) -> Option<i64> {
    let text = text(reader, key)?;
    let bytes = size::parse(&text).and_then(|bytes| i64::try_from(bytes).ok());
    if bytes.is_none() {
        reader.refuse(key, format_args!("must be a size such as \"100m\", not {text:?}"));
    }
    bytes.filter(|bytes| *bytes > 0)
}

fn privileges(reader: &mut ConfigReader<'_>) -> Privileges {
    let mut security_opt = reader.texts("security_opt");
    security_opt.extend(reader.texts("selinux_opts").iter().map(|option| format!("label={option}")));
    security_opt.extend(text(reader, "apparmor_profile").map(|profile| format!("apparmor={profile}")));
    Privileges {
        privileged: reader.boolean("privileged"),
        cap_add: caps(reader, "cap_add"),
        cap_drop: caps(reader, "cap_drop"),
        devices: reader.texts("devices").iter().filter_map(|entry| device(reader, entry)).collect(),
        group_add: reader.texts("group_add"),
        ipc_mode: text(reader, "ipc_mode"),
        userns_mode: text(reader, "userns"),
        security_opt,
        ..Privileges::default()
    }
}

/// `host[:container][:permissions]`
fn device(reader: &mut ConfigReader<'_>, entry: &str) -> Option<DeviceMapping> {
    let (host, container, permissions) = match entry.split(':').collect::<Vec<_>>()[..] {
        [host] => (host, host, "rwm"),
        [host, container] if container.starts_with('/') => (host, container, "rwm"),
        [host, permissions] => (host, host, permissions),
        [host, container, permissions] => (host, container, permissions),
        _ => ("", "", ""),
    };
    if host.is_empty() || permissions.is_empty() || !permissions.chars().all(|letter| "rwm".contains(letter)) {
        reader.refuse("devices", format_args!("must be host[:container][:permissions], not {entry:?}"));
        return None;
    }
    Some(DeviceMapping {
        path_on_host: Some(host.to_owned()),
        path_in_container: Some(container.to_owned()),
        cgroup_permissions: Some(permissions.to_owned()),
    })
}

fn network(reader: &mut ConfigReader<'_>) -> Network {
    Network {
        mode: text(reader, "network_mode"),
        ipv4_address: text(reader, "ipv4_address"),
        ipv6_address: text(reader, "ipv6_address"),
        hostname: text(reader, "hostname"),
        extra_hosts: reader.texts("extra_hosts"),
        ports: reader.texts("ports"),
        port_map: reader.port_map("port_map"),
        ..Network::default()
    }
}
