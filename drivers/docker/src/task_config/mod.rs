//! Parses the `config` block of a task. Checks that need the engine or the node's settings are made later, in `plan`
//! and `prepare`.

pub(crate) mod mounts;

use std::collections::BTreeMap;
use std::time::Duration;

use bollard::models::{DeviceMapping, ResourcesUlimits};
use orch_driver::{ConfigReader, Error};
use orch_model::ids::Secret;
use serde_json::Value;

use self::mounts::TaskMountConfig;
use crate::config::{Logging, caps, count, oom_score};
use crate::dialect::PodmanOptions;

/// Valid keys in the `config` block of a task.
pub const OPTIONS: &[&str] = orch_model::driver::DOCKER.options;

/// The `config` block of a task.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct TaskConfig {
    /// Empty for the one image in `load`.
    pub(crate) image: String,
    /// For example `linux/arm64`; empty for the engine's own platform.
    pub(crate) platform: String,
    /// Archive in the task's directory to load the image from.
    pub(crate) load: Option<String>,
    pub(crate) force_pull: bool,
    /// Whether the tag `latest` is pulled before each start. Never with Podman, where it often names an image of the node.
    pub(crate) pull_latest: bool,
    pub(crate) image_pull_timeout: Option<Duration>,
    pub(crate) auth: Option<TaskAuth>,
    pub(crate) auth_soft_fail: bool,
    pub(crate) container_exists_attempts: Option<u32>,
    pub(crate) process: Process,
    pub(crate) limits: Limits,
    pub(crate) privileges: Privileges,
    pub(crate) network: Network,
    pub(crate) storage: Storage,
    pub(crate) logging: Option<Logging>,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) healthchecks_disabled: bool,
    pub(crate) podman: PodmanOptions,
}

/// Registry credentials of a task.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct TaskAuth {
    pub(crate) username: String,
    pub(crate) password: Secret<String>,
    pub(crate) email: Option<String>,
    pub(crate) server_address: Option<String>,
}

/// The program that runs in the container.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Process {
    pub(crate) entrypoint: Vec<String>,
    pub(crate) command: Option<String>,
    pub(crate) args: Vec<String>,
    pub(crate) work_dir: Option<String>,
    pub(crate) init: bool,
    pub(crate) interactive: bool,
    pub(crate) tty: bool,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Limits {
    pub(crate) cpu_hard_limit: bool,
    /// Microseconds.
    pub(crate) cpu_cfs_period: Option<i64>,
    pub(crate) cpuset_cpus: Option<String>,
    /// A limit in cores.
    pub(crate) cpus: Option<f64>,
    pub(crate) memory_hard_limit: Option<MemoryLimit>,
    pub(crate) oom_score_adj: Option<i64>,
    pub(crate) pids_limit: Option<i64>,
    /// Bytes.
    pub(crate) shm_size: Option<i64>,
    pub(crate) ulimits: Vec<ResourcesUlimits>,
    pub(crate) sysctl: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemoryLimit {
    MebiBytes(u64),
    Unlimited,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Privileges {
    pub(crate) privileged: bool,
    pub(crate) cap_add: Vec<String>,
    pub(crate) cap_drop: Vec<String>,
    pub(crate) cgroupns: Option<CgroupNs>,
    pub(crate) devices: Vec<DeviceMapping>,
    pub(crate) group_add: Vec<String>,
    pub(crate) ipc_mode: Option<String>,
    pub(crate) pid_mode: Option<String>,
    pub(crate) userns_mode: Option<String>,
    pub(crate) uts_mode: Option<String>,
    pub(crate) runtime: Option<String>,
    pub(crate) security_opt: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CgroupNs {
    Host,
    Private,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Network {
    pub(crate) mode: Option<String>,
    pub(crate) aliases: Vec<String>,
    pub(crate) ipv4_address: Option<String>,
    pub(crate) ipv6_address: Option<String>,
    pub(crate) mac_address: Option<String>,
    pub(crate) hostname: Option<String>,
    pub(crate) dns_servers: Vec<String>,
    pub(crate) dns_search_domains: Vec<String>,
    pub(crate) dns_options: Vec<String>,
    pub(crate) extra_hosts: Vec<String>,
    pub(crate) ports: Vec<String>,
    pub(crate) port_map: BTreeMap<String, u16>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Storage {
    pub(crate) volumes: Vec<String>,
    pub(crate) volume_driver: Option<String>,
    pub(crate) mounts: Vec<TaskMountConfig>,
    /// Mount options by path.
    pub(crate) tmpfs: BTreeMap<String, String>,
    /// Whether `/alloc`, `/local` and `/secrets` stay as the image has them.
    pub(crate) hides_task_dirs: bool,
    pub(crate) readonly_rootfs: bool,
    pub(crate) storage_opt: BTreeMap<String, String>,
}

impl TaskConfig {
    pub(crate) fn read(config: &BTreeMap<String, Value>) -> Result<Self, Error> {
        let mut reader = ConfigReader::new(config, OPTIONS);
        let read = read(&mut reader);
        reader.finish(read)
    }
}

fn read(reader: &mut ConfigReader<'_>) -> TaskConfig {
    if reader.has("isolation") {
        reader.refuse("isolation", "is only for Windows");
    }
    if reader.boolean("advertise_ipv6_address") {
        reader.refuse("advertise_ipv6_address", "is not supported: services use the addresses of their ports");
    }
    TaskConfig {
        image: reader.required_text("image"),
        platform: reader.text("platform").unwrap_or_default(),
        load: text(reader, "load"),
        force_pull: reader.boolean("force_pull"),
        pull_latest: reader.boolean_or("pull_latest", true),
        image_pull_timeout: reader.duration("image_pull_timeout").filter(|timeout| !timeout.is_zero()),
        auth: auth(reader),
        auth_soft_fail: reader.boolean("auth_soft_fail"),
        container_exists_attempts: count(reader, "container_exists_attempts"),
        process: process(reader),
        limits: limits(reader),
        privileges: privileges(reader),
        network: network(reader),
        storage: storage(reader),
        logging: logging(reader),
        labels: reader.text_map("labels"),
        healthchecks_disabled: reader
            .block("healthchecks", &["disable"], |checks| checks.boolean("disable"))
            .unwrap_or_default(),
        podman: PodmanOptions::default(),
    }
}

fn auth(reader: &mut ConfigReader<'_>) -> Option<TaskAuth> {
    reader.block("auth", &["username", "password", "email", "server_address"], |auth| TaskAuth {
        username: auth.text("username").unwrap_or_default(),
        password: Secret::new(auth.text("password").unwrap_or_default()),
        email: text(auth, "email"),
        server_address: text(auth, "server_address"),
    })
}

fn process(reader: &mut ConfigReader<'_>) -> Process {
    Process {
        entrypoint: reader.texts("entrypoint"),
        command: text(reader, "command"),
        args: reader.texts("args"),
        work_dir: text(reader, "work_dir"),
        init: reader.boolean("init"),
        interactive: reader.boolean("interactive"),
        tty: reader.boolean("tty"),
    }
}

pub(crate) fn cfs_period(reader: &mut ConfigReader<'_>) -> Option<i64> {
    let period = reader.integer("cpu_cfs_period").filter(|period| *period != 0);
    if let Some(period) = period.filter(|period| !(1_000..=1_000_000).contains(period)) {
        reader.refuse("cpu_cfs_period", format_args!("must be from 1000 to 1000000 microseconds, not {period}"));
    }
    period
}

fn limits(reader: &mut ConfigReader<'_>) -> Limits {
    Limits {
        cpu_hard_limit: reader.boolean("cpu_hard_limit"),
        cpu_cfs_period: cfs_period(reader),
        cpuset_cpus: text(reader, "cpuset_cpus"),
        cpus: cpus(reader),
        memory_hard_limit: memory_limit(reader),
        oom_score_adj: oom_score(reader),
        pids_limit: natural(reader, "pids_limit"),
        shm_size: natural(reader, "shm_size"),
        ulimits: ulimits(reader),
        sysctl: reader.text_map("sysctl"),
    }
}

pub(crate) fn cpus(reader: &mut ConfigReader<'_>) -> Option<f64> {
    let text = text(reader, "cpus")?;
    let cores = text.trim().parse().ok().filter(|cores| (0.01..=100_000.0).contains(cores));
    if cores.is_none() {
        reader.refuse("cpus", format_args!("must be a number of cores from 0.01 on, not {text:?}"));
    }
    if reader.boolean("cpu_hard_limit") {
        reader.refuse("cpus", "and cpu_hard_limit both limit the CPU: set only one of them");
    }
    cores
}

pub(crate) fn memory_limit(reader: &mut ConfigReader<'_>) -> Option<MemoryLimit> {
    if reader.integer("memory_hard_limit")? == -1 {
        return Some(MemoryLimit::Unlimited);
    }
    natural(reader, "memory_hard_limit").and_then(|mib| u64::try_from(mib).ok()).map(MemoryLimit::MebiBytes)
}

/// `nofile = "1024"` sets the soft and the hard limit, `"1024:4096"` sets them separately.
pub(crate) fn ulimits(reader: &mut ConfigReader<'_>) -> Vec<ResourcesUlimits> {
    let mut ulimits = Vec::new();
    for (name, value) in reader.text_map("ulimit") {
        let (soft, hard) = value.split_once(':').unwrap_or((&value, &value));
        let soft = soft.trim().parse::<i64>();
        let hard = hard.trim().parse::<i64>();
        match (soft, hard) {
            (Ok(soft), Ok(hard)) if hard == -1 || (soft <= hard && soft != -1) => {
                ulimits.push(ResourcesUlimits { name: Some(name), soft: Some(soft), hard: Some(hard) });
            }
            _ => reader.refuse(
                "ulimit",
                format_args!("{name} must be a number, or soft:hard with soft not above hard, not {value:?}"),
            ),
        }
    }
    ulimits
}

fn privileges(reader: &mut ConfigReader<'_>) -> Privileges {
    let cgroupns = match text(reader, "cgroupns").as_deref() {
        None => None,
        Some("host") => Some(CgroupNs::Host),
        Some("private") => Some(CgroupNs::Private),
        Some(other) => {
            reader.refuse("cgroupns", format_args!("must be host or private, not {other:?}"));
            None
        }
    };
    let devices = reader.blocks("devices", &["host_path", "container_path", "cgroup_permissions"], |device| {
        let host = device.required_text("host_path");
        let permissions = text(device, "cgroup_permissions").unwrap_or_else(|| "rwm".to_owned());
        if !permissions.chars().all(|letter| "rwm".contains(letter)) {
            device.refuse("cgroup_permissions", format_args!("must consist of r, w and m, not {permissions:?}"));
        }
        DeviceMapping {
            path_in_container: Some(text(device, "container_path").unwrap_or_else(|| host.clone())),
            path_on_host: Some(host),
            cgroup_permissions: Some(permissions),
        }
    });
    Privileges {
        privileged: reader.boolean("privileged"),
        cap_add: caps(reader, "cap_add"),
        cap_drop: caps(reader, "cap_drop"),
        cgroupns,
        devices,
        group_add: reader.texts("group_add"),
        ipc_mode: text(reader, "ipc_mode"),
        pid_mode: text(reader, "pid_mode"),
        userns_mode: text(reader, "userns_mode"),
        uts_mode: text(reader, "uts_mode"),
        runtime: text(reader, "runtime"),
        security_opt: reader.texts("security_opt"),
    }
}

fn network(reader: &mut ConfigReader<'_>) -> Network {
    let network = Network {
        mode: text(reader, "network_mode"),
        aliases: reader.texts("network_aliases"),
        ipv4_address: text(reader, "ipv4_address"),
        ipv6_address: text(reader, "ipv6_address"),
        mac_address: text(reader, "mac_address"),
        hostname: text(reader, "hostname"),
        dns_servers: reader.texts("dns_servers"),
        dns_search_domains: reader.texts("dns_search_domains"),
        dns_options: reader.texts("dns_options"),
        extra_hosts: reader.texts("extra_hosts"),
        ports: reader.texts("ports"),
        port_map: reader.port_map("port_map"),
    };
    if !network.mode.as_deref().is_some_and(is_user_defined) {
        for (key, given) in [
            ("network_aliases", !network.aliases.is_empty()),
            ("ipv4_address", network.ipv4_address.is_some()),
            ("ipv6_address", network.ipv6_address.is_some()),
        ] {
            if given {
                reader.refuse(key, "needs a network_mode with the name of a user-defined network");
            }
        }
    }
    network
}

/// Whether `mode` is the name of a user-defined network of the engine.
fn is_user_defined(mode: &str) -> bool {
    !["default", "bridge", "host", "none", "nat"].contains(&mode) && !mode.starts_with("container:")
}

fn storage(reader: &mut ConfigReader<'_>) -> Storage {
    let mut mounts = mounts::read(reader, "mount");
    mounts.extend(mounts::read(reader, "mounts"));
    Storage {
        volumes: reader.texts("volumes"),
        volume_driver: text(reader, "volume_driver"),
        mounts,
        tmpfs: mounts::tmpfs_paths(reader),
        hides_task_dirs: !reader.boolean_or("mount_task_dirs", true),
        readonly_rootfs: reader.boolean("readonly_rootfs"),
        storage_opt: reader.text_map("storage_opt"),
    }
}

fn logging(reader: &mut ConfigReader<'_>) -> Option<Logging> {
    reader.block("logging", &["type", "driver", "config"], |logging| {
        let kind = text(logging, "type");
        let driver = text(logging, "driver");
        if kind.is_some() && driver.is_some() && kind != driver {
            logging.refuse("driver", "and type are the same option: set only one of them");
        }
        Logging { driver: kind.or(driver).unwrap_or_default(), options: logging.text_map("config") }
    })
}

/// Reads a string; `None` if it is empty.
pub(crate) fn text(reader: &mut ConfigReader<'_>, key: &str) -> Option<String> {
    reader.text(key).filter(|text| !text.is_empty())
}

/// Reads a number that must not be negative; `None` if it is 0.
pub(crate) fn natural(reader: &mut ConfigReader<'_>, key: &str) -> Option<i64> {
    let number = reader.integer(key)?;
    if number < 0 {
        reader.refuse(key, format_args!("must not be negative: {number}"));
    }
    (number > 0).then_some(number)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(value: Value) -> Result<TaskConfig, Error> {
        TaskConfig::read(&serde_json::from_value(value).unwrap())
    }

    #[test]
    fn only_the_image_is_required() {
        let config = read(json!({"image": "redis:7"})).unwrap();
        assert_eq!(config, TaskConfig { image: "redis:7".to_owned(), pull_latest: true, ..TaskConfig::default() });
        let empty =
            json!({"image": "redis:7", "command": "", "labels": [], "mount": [], "pids_limit": 0, "load": null});
        assert_eq!(read(empty).unwrap(), config);
    }

    #[test]
    fn every_known_key_is_read() {
        let mut all: BTreeMap<String, Value> =
            OPTIONS.iter().map(|key| ((*key).to_owned(), Value::Array(vec![3.into()]))).collect();
        let message = TaskConfig::read(&all).unwrap_err().to_string();
        // A list with a number is only valid for keys that take a list of strings.
        let lists = [
            "args",
            "cap_add",
            "cap_drop",
            "dns_options",
            "dns_search_domains",
            "dns_servers",
            "entrypoint",
            "extra_hosts",
            "group_add",
            "network_aliases",
            "ports",
            "security_opt",
            "tmpfs",
            "volumes",
        ];
        for key in OPTIONS {
            let is_rejected = message.contains(&format!("{key} ")) || message.contains(&format!("{key}[0] "));
            assert!(is_rejected || lists.contains(key), "nothing reads {key}: {message}");
            all.insert((*key).to_owned(), Value::Object(serde_json::Map::new()));
        }
        let message = TaskConfig::read(&all).unwrap_err().to_string();
        for key in lists {
            assert!(message.contains(&format!("{key} must be a list of strings, not a map")), "{key}: {message}");
        }
    }

    #[test]
    fn the_error_lists_all_mistakes_with_their_position() {
        let message = read(json!({
            "imgae": "redis", "ulimit": {"nofile": "many", "core": "5:3"}, "cgroupns": "shared", "port_map": {"http": 0},
            "cpu_cfs_period": 5, "oom_score_adj": -2000, "isolation": "hyperv", "advertise_ipv6_address": true,
            "network_aliases": ["a"], "devices": [{"cgroup_permissions": "x"}], "logging": {"type": "a", "driver": "b"},
            "auth": {"user": "x"}, "healthchecks": {"disable": 3}, "pids_limit": -1, "image_pull_timeout": "soon",
            "mount": [{"type": "bind", "target": "/x", "tmpfs_options": {}}, {"type": "nfs"},
                {"type": "bind", "target": "/x", "source": "y", "bind_options": {"propagation": "public"}}],
        }))
        .unwrap_err()
        .to_string();
        for part in [
            "imgae is not a known key: did you mean image?",
            "image is required",
            "ulimit nofile must be a number",
            "ulimit core must be a number",
            "cgroupns must be host or private",
            "port_map http must be a port number",
            "cpu_cfs_period must be from 1000",
            "oom_score_adj must be between",
            "isolation is only for Windows",
            "advertise_ipv6_address is not supported",
            "network_aliases needs a network_mode",
            "devices[0].host_path is required",
            "devices[0].cgroup_permissions must consist of r, w and m",
            "logging.driver and type are the same",
            "auth.user is not a known key: there are username",
            "healthchecks.disable must be true or false",
            "pids_limit must not be negative",
            "image_pull_timeout must be a duration",
            "mount[0].tmpfs_options is not valid for this type",
            "mount[0].source is required",
            "mount[1].type must be volume, bind or tmpfs",
            "mount[1].target is required",
            "mount[2].bind_options.propagation must be private",
        ] {
            assert!(message.contains(part), "{part:?} in {message:?}");
        }
    }
}
