use std::collections::BTreeMap;

use bollard::models::{MountType, PortBinding};
use orch_driver::{LogSpec, Propagation, TaskDevice, TaskDirs, TaskLimits, TaskMount, TaskPort};
use orch_model::job::DnsConfig;
use orch_model::{MebiBytes, Mhz};
use serde_json::{Value, json};

use super::*;
use crate::config::AllowedModes;

fn spec() -> TaskSpec {
    let alloc = PathBuf::from("/data/alloc/1");
    TaskSpec {
        id: TaskId { task: "web/a".to_owned(), run: 3, ..TaskId::default() },
        namespace: "default".to_owned(),
        job_id: "shop/dispatch-1-2".to_owned(),
        job_name: "shop".to_owned(),
        group: "front".to_owned(),
        env: BTreeMap::from([("A".to_owned(), "1=2".to_owned())]),
        limits: TaskLimits { cpu: Mhz(500), node_cpu: Mhz(4_000), memory: MebiBytes(64), ..TaskLimits::default() },
        dirs: TaskDirs {
            task: alloc.join("web"),
            local: alloc.join("web/local"),
            secrets: alloc.join("web/secrets"),
            shared: alloc.join("alloc"),
        },
        logs: LogSpec { dir: alloc.join("alloc/logs"), max_files: 2, max_file_bytes: 1 << 20, disabled: false },
        ports: vec![
            TaskPort {
                label: "http".to_owned(),
                host_ip: "10.0.0.7".parse().unwrap(),
                host: 20_000,
                inside: 80,
                forwarding: Default::default(),
            },
            TaskPort {
                label: "admin".to_owned(),
                host_ip: "::1".parse().unwrap(),
                host: 20_001,
                inside: 20_001,
                forwarding: Default::default(),
            },
        ],
        ..TaskSpec::default()
    }
}

fn identity() -> NodeIdentity {
    NodeIdentity { node_id: "node-1".to_owned(), node_name: "rack7".to_owned(), dirs: None }
}

fn plan_on(node: &Config, spec: &TaskSpec, config: Value) -> Result<ContainerPlan, Error> {
    let task = TaskConfig::read(&serde_json::from_value(config).unwrap()).unwrap();
    container(spec, &task, NodeContext { config: node, identity: &identity(), cores: 2 })
}

fn plan(spec: &TaskSpec, config: Value) -> ContainerCreateBody {
    plan_on(&Config::default(), spec, config).unwrap().body
}

fn host(config: Value) -> HostConfig {
    plan(&spec(), config).host_config.unwrap()
}

fn refusal(node: &Config, config: Value) -> String {
    let error = plan_on(node, &spec(), config).unwrap_err();
    assert!(!error.is_recoverable());
    error.to_string()
}

fn open_node() -> Config {
    Config { volumes_enabled: true, ..Config::default() }
}

fn strings<const N: usize>(list: [&str; N]) -> Option<Vec<String>> {
    Some(list.map(str::to_owned).into())
}

#[test]
fn the_process_is_configured_by_the_task() {
    let mut spec = spec();
    spec.user = Some("1000:2".to_owned());
    let body = plan(
        &spec,
        json!({"image": "web:1", "command": "/bin/web", "args": ["-p", 80], "entrypoint": ["/init"], "work_dir": "/srv",
            "tty": true, "interactive": true, "init": true, "hostname": "h", "healthchecks": {"disable": true}}),
    );
    assert_eq!(body.image.as_deref(), Some("web:1"));
    assert_eq!(body.entrypoint, strings(["/init"]));
    assert_eq!(body.cmd, strings(["/bin/web", "-p", "80"]));
    assert_eq!(body.env, strings(["A=1=2"]));
    assert_eq!((body.user.as_deref(), body.working_dir.as_deref()), (Some("1000:2"), Some("/srv")));
    assert_eq!((body.tty, body.open_stdin, body.hostname.as_deref()), (Some(true), Some(true), Some("h")));
    assert_eq!(body.healthcheck.unwrap().test, strings(["NONE"]));
    assert_eq!(body.host_config.unwrap().init, Some(true));
    let bare = plan(&spec, json!({"image": "https://127.0.0.1:5000/web:1", "args": ["serve"]}));
    assert_eq!(bare.image.as_deref(), Some("127.0.0.1:5000/web:1"), "the engine rejects names with https://");
    assert_eq!((bare.cmd, bare.entrypoint, bare.healthcheck), (strings(["serve"]), None, None));
}

#[test]
fn name_and_labels_identify_the_task() {
    let node = Config { extra_labels: vec!["*_id".to_owned(), "node_*".to_owned()], ..Config::default() };
    let config = json!({"image": "i", "labels": [{"team": "a"}, {"io.orch.node_id": "forged"}]});
    let planned = plan_on(&node, &spec(), config).unwrap();
    assert_eq!(planned.name, "web_a-00000000-0000-0000-0000-000000000000");
    let labels = planned.body.labels.unwrap();
    for (name, value) in [
        ("team", Some("a")),
        ("io.orch.node_id", Some("node-1")),
        ("com.hashicorp.nomad.alloc_id", Some("00000000-0000-0000-0000-000000000000")),
        ("com.hashicorp.nomad.job_id", Some("shop/dispatch-1-2")),
        ("com.hashicorp.nomad.parent_job_id", Some("shop")),
        ("com.hashicorp.nomad.node_name", Some("rack7")),
        ("com.hashicorp.nomad.namespace", None),
    ] {
        assert_eq!(labels.get(name).map(String::as_str), value, "{name}");
    }
    let label = task_label(Some(&labels), "node-1").unwrap();
    assert_eq!((label.id, label.logs), (spec().id, spec().logs));
    assert_eq!(task_label(Some(&labels), "node-2"), None, "the container belongs to node-1");
}

#[test]
fn the_highest_memory_limit_applies_without_swap() {
    const MIB: i64 = 1 << 20;
    let limits = |memory_max: Option<u64>, hard: u64| {
        let mut spec = spec();
        spec.limits.memory_max = memory_max.map(MebiBytes);
        let host = plan(&spec, json!({"image": "i", "memory_hard_limit": hard})).host_config.unwrap();
        (host.memory, host.memory_swap, host.memory_reservation)
    };
    assert_eq!(limits(None, 0), (Some(64 * MIB), Some(64 * MIB), None));
    assert_eq!(limits(Some(128), 0), (Some(128 * MIB), Some(128 * MIB), Some(64 * MIB)));
    assert_eq!(limits(Some(128), 256), (Some(256 * MIB), Some(256 * MIB), Some(64 * MIB)));
    assert!(refusal(&Config::default(), json!({"image": "i", "memory_hard_limit": 32})).contains("32 MiB"));
}

#[test]
fn other_limits_come_from_the_task_or_the_node() {
    let mut reserved = spec();
    reserved.limits.cpuset_cores = vec![1, 3];
    let config = json!({"image": "i", "cpu_hard_limit": true, "cpuset_cpus": "0", "pids_limit": 9, "shm_size": 4096,
        "oom_score_adj": 100, "ulimit": {"nofile": "10:20", "core": "0"}, "sysctl": {"net.core.somaxconn": 16}});
    let host = plan(&reserved, config.clone()).host_config.unwrap();
    assert_eq!((host.cpu_shares, host.cpu_quota, host.cpu_period), (Some(500), Some(25_000), Some(100_000)));
    assert_eq!(host.cpuset_cpus.as_deref(), Some("1,3"));
    assert_eq!((host.pids_limit, host.shm_size, host.oom_score_adj), (Some(9), Some(4096), Some(100)));
    let ulimits: Vec<_> = host.ulimits.unwrap().into_iter().map(|limit| (limit.name.unwrap(), limit.soft)).collect();
    assert_eq!(ulimits, [("core".to_owned(), Some(0)), ("nofile".to_owned(), Some(10))]);
    assert_eq!(host.sysctls.unwrap()["net.core.somaxconn"], "16");
    assert_eq!(plan(&spec(), config).host_config.unwrap().cpuset_cpus.as_deref(), Some("0"));
    let node = Config { pids_limit: Some(5), oom_score_adj: 7, ..Config::default() };
    let host = plan_on(&node, &spec(), json!({"image": "i"})).unwrap().body.host_config.unwrap();
    assert_eq!((host.pids_limit, host.oom_score_adj), (Some(5), Some(7)));
    assert!(refusal(&node, json!({"image": "i", "pids_limit": 6})).contains("pids_limit"));
}

#[test]
fn ports_are_published_on_those_of_the_group() {
    let config = json!({"image": "i", "ports": ["http"], "port_map": {"admin": 9000}});
    let body = plan(&spec(), config);
    assert_eq!(body.exposed_ports, strings(["80/tcp", "80/udp", "9000/tcp", "9000/udp"]));
    let bindings = body.host_config.unwrap().port_bindings.unwrap();
    let binding = |ip: &str, port: &str| {
        Some(vec![PortBinding { host_ip: Some(ip.to_owned()), host_port: Some(port.to_owned()) }])
    };
    assert_eq!(bindings["80/udp"], binding("10.0.0.7", "20000"));
    assert_eq!(bindings["9000/tcp"], binding("::1", "20001"));
    assert_eq!(
        refusal(&Config::default(), json!({"image": "i", "ports": ["metrics"]})),
        "Port \"metrics\" not found, check network block"
    );
    assert_eq!(host(json!({"image": "i"})).port_bindings, None);
}

#[test]
fn a_port_is_published_for_its_protocol_and_on_ipv6_if_it_asks() {
    let mut spec = spec();
    spec.ports[0].forwarding =
        orch_driver::Forwarding { protocol: orch_model::job::PortProtocol::Udp, is_on_ipv6: true };
    let body = plan(&spec, json!({"image": "i", "ports": ["http"]}));
    assert_eq!(body.exposed_ports, strings(["80/udp"]));
    let bindings = body.host_config.unwrap().port_bindings.unwrap().remove("80/udp").flatten().unwrap();
    assert_eq!(Vec::from_iter(bindings.into_iter().filter_map(|binding| binding.host_ip)), ["10.0.0.7", "::"]);
}

#[test]
fn the_groups_dns_block_overrides_the_tasks_dns_options() {
    let config = json!({"image": "i", "network_mode": "shop", "network_aliases": ["web"], "ipv4_address": "10.1.0.9",
        "dns_servers": ["1.1.1.1"], "dns_search_domains": ["a"], "dns_options": ["ndots:2"],
        "extra_hosts": ["db:10.0.0.1"], "mac_address": "02:42:ac:11:00:09"});
    let body = plan(&spec(), config.clone());
    let endpoint = &body.networking_config.unwrap().endpoints_config.unwrap()["shop"];
    assert_eq!(endpoint.aliases, strings(["web"]));
    assert_eq!(endpoint.mac_address.as_deref(), Some("02:42:ac:11:00:09"));
    assert_eq!(endpoint.ipam_config.as_ref().unwrap().ipv4_address.as_deref(), Some("10.1.0.9"));
    let host = body.host_config.unwrap();
    assert_eq!((host.network_mode.as_deref(), &host.dns), (Some("shop"), &strings(["1.1.1.1"])));
    assert_eq!((host.dns_search, host.dns_options), (strings(["a"]), strings(["ndots:2"])));
    assert_eq!(host.extra_hosts, strings(["db:10.0.0.1"]));
    let mut group = spec();
    group.dns = Some(DnsConfig { servers: vec!["9.9.9.9".to_owned()], ..DnsConfig::default() });
    let host = plan(&group, config).host_config.unwrap();
    assert_eq!((host.dns, host.dns_search), (strings(["9.9.9.9"]), None));
    let joined = plan(&group, json!({"image": "i", "network_mode": "container:other"})).host_config.unwrap();
    assert_eq!(joined.dns, None, "the engine rejects DNS servers with another container's network");
}

#[test]
fn a_task_has_its_directories_and_reads_its_logs() {
    let node = Config { selinux_label: Some("z".to_owned()), ..Config::default() };
    let host = plan_on(&node, &spec(), json!({"image": "i", "readonly_rootfs": true})).unwrap().body.host_config;
    let host = host.unwrap();
    let expected = strings([
        "/data/alloc/1/alloc:/alloc:z",
        "/data/alloc/1/web/local:/local:z",
        "/data/alloc/1/web/secrets:/secrets:z",
        "/data/alloc/1/alloc/logs:/alloc/logs:ro,z",
    ]);
    assert_eq!((host.binds, host.readonly_rootfs), (expected, Some(true)));
}

#[test]
fn volumes_outside_the_allocation_have_to_be_enabled() {
    let config = |volume: &str| json!({"image": "i", "volumes": [volume]});
    let planned = plan_on(&Config::default(), &spec(), config("local/./data/../x:/data:ro")).unwrap();
    let binds = planned.body.host_config.unwrap().binds.unwrap();
    assert_eq!(binds.last().unwrap(), "/data/alloc/1/web/local/x:/data:ro");
    assert_eq!(planned.confined_sources, [PathBuf::from("/data/alloc/1/web/local/x")], "links in it are checked later");
    for outside in ["/etc:/data", "../../2/web:/data", "local/../../../x:/data"] {
        let message = refusal(&Config::default(), config(outside));
        assert!(message.contains("outside the allocation"), "{outside}: {message}");
    }
    let planned = plan_on(&open_node(), &spec(), config("/etc:/data:ro")).unwrap();
    assert_eq!(planned.body.host_config.unwrap().binds.unwrap().last().unwrap(), "/etc:/data:ro");
    assert!(planned.confined_sources.is_empty());
    for invalid in ["/etc", ":/data", "x:data"] {
        assert!(refusal(&open_node(), config(invalid)).contains("must be source:/target"), "{invalid}");
    }
    let driver = json!({"image": "i", "volumes": ["name:/data"], "volume_driver": "nfs"});
    assert!(refusal(&Config::default(), driver.clone()).contains("volume"));
    let host = plan_on(&open_node(), &spec(), driver).unwrap().body.host_config.unwrap();
    assert_eq!(host.binds.unwrap().last().unwrap(), "name:/data");
}

#[test]
fn volumes_binds_and_tmpfs_are_mounted() {
    let config = json!({"image": "i", "mount": [
        {"target": "/v", "source": "data", "volume_options": {"no_copy": true, "labels": {"a": "b"},
            "driver_config": {"name": "nfs", "options": {"o": "x"}}}},
        {"type": "bind", "target": "/b", "source": "local/b", "readonly": true, "bind_options": [{"propagation": "rslave"}]},
    ], "mounts": [{"type": "tmpfs", "target": "/t", "tmpfs_options": {"size": 1_000_000, "mode": 0o700}}]});
    let mut with_volume = spec();
    with_volume.mounts = vec![TaskMount {
        host_path: "/srv/data".into(),
        task_path: "/data".into(),
        read_only: true,
        propagation: Propagation::HostToTask,
        copies_image: false,
        sub_path: Default::default(),
    }];
    let host = plan_on(&open_node(), &with_volume, config.clone()).unwrap().body.host_config.unwrap();
    let [own, volume, bind, tmpfs] = &host.mounts.unwrap()[..] else { panic!("four mounts") };
    assert_eq!(
        (own.source.as_deref(), own.target.as_deref(), own.read_only),
        (Some("/srv/data"), Some("/data"), Some(true))
    );
    assert_eq!(own.bind_options.as_ref().unwrap().propagation.unwrap().as_ref(), "rslave");
    assert_eq!((volume.typ, volume.source.as_deref()), (Some(MountType::VOLUME), Some("data")));
    assert_eq!(volume.volume_options.as_ref().unwrap().driver_config.as_ref().unwrap().name.as_deref(), Some("nfs"));
    assert_eq!((bind.typ, bind.read_only), (Some(MountType::BIND), Some(true)));
    assert_eq!(bind.source.as_deref(), Some("/data/alloc/1/web/local/b"));
    assert_eq!(tmpfs.tmpfs_options.as_ref().unwrap().size_bytes, Some(1_000_000));
    assert!(refusal(&Config::default(), config).contains("driver_config"));
}

/// CVE-2026-14891: tasks joined namespaces of the host without `allow_privileged`.
#[test]
fn privileges_have_to_be_allowed_by_the_node() {
    let closed = Config::default();
    for (config, part) in [
        (json!({"image": "i", "privileged": true}), "allow_privileged"),
        (json!({"image": "i", "pid_mode": "host"}), "pid_mode"),
        (json!({"image": "i", "ipc_mode": "host"}), "allowed_modes.ipc"),
        (json!({"image": "i", "ipc_mode": "container:other"}), "allowed_modes.ipc"),
        (json!({"image": "i", "uts_mode": "host"}), "uts_mode"),
        (json!({"image": "i", "userns_mode": "host"}), "userns_mode"),
        (json!({"image": "i", "cap_add": ["net_admin", "chown"]}), "net_admin"),
        (json!({"image": "i", "cap_add": ["all"]}), "all"),
        (json!({"image": "i", "runtime": "crun"}), "crun"),
    ] {
        let message = refusal(&closed, config.clone());
        assert!(message.contains(part), "{config}: {message}");
    }
    let mut open = Config { allow_privileged: true, allow_caps: vec!["all".to_owned()], ..Config::default() };
    open.allow_runtimes.push("crun".to_owned());
    let config = json!({"image": "i", "privileged": true, "pid_mode": "host", "cap_add": ["CAP_NET_ADMIN"],
        "cap_drop": ["mknod"], "runtime": "crun", "cgroupns": "private", "security_opt": ["no-new-privileges"],
        "group_add": ["audio"], "devices": [{"host_path": "/dev/fuse"}]});
    let host = plan_on(&open, &spec(), config).unwrap().body.host_config.unwrap();
    assert_eq!(
        (host.privileged, host.pid_mode.as_deref(), host.runtime.as_deref()),
        (Some(true), Some("host"), Some("crun"))
    );
    assert_eq!((host.cap_add, host.cap_drop), (strings(["NET_ADMIN"]), strings(["MKNOD"])));
    assert_eq!(host.devices.unwrap()[0].path_in_container.as_deref(), Some("/dev/fuse"));
    assert_eq!((host.security_opt, host.group_add), (strings(["no-new-privileges"]), strings(["audio"])));
}

#[test]
fn default_capabilities_that_the_node_does_not_allow_are_dropped() {
    let node = Config { allow_caps: vec!["chown".to_owned(), "kill".to_owned()], ..Config::default() };
    let host = plan_on(&node, &spec(), json!({"image": "i", "cap_drop": ["chown"]})).unwrap().body.host_config.unwrap();
    let dropped = host.cap_drop.unwrap();
    assert!(dropped.contains(&"NET_RAW".to_owned()) && dropped.contains(&"CHOWN".to_owned()), "{dropped:?}");
    assert!(!dropped.contains(&"KILL".to_owned()), "{dropped:?}");
}

#[test]
fn allowed_modes_permit_a_shared_namespace_without_privileges() {
    let allowed_modes = AllowedModes { pid: vec!["ho*".to_owned()], ..AllowedModes::default() };
    let node = Config { allowed_modes, ..Config::default() };
    assert!(plan_on(&node, &spec(), json!({"image": "i", "pid_mode": "host"})).is_ok());
}

#[test]
fn assigned_devices_are_added_to_those_of_the_configuration() {
    let mut spec = spec();
    spec.devices = vec![TaskDevice { host_path: "/dev/video2".into(), task_path: "/dev/cameras/left".into() }];
    let host = plan(&spec, json!({"image": "i", "devices": [{"host_path": "/dev/fuse"}]})).host_config.unwrap();
    let paths = host.devices.unwrap().into_iter().map(|device| (device.path_on_host, device.path_in_container));
    let expected = [("/dev/fuse", "/dev/fuse"), ("/dev/video2", "/dev/cameras/left")];
    assert!(paths.eq(expected.map(|(host, inside)| (Some(host.to_owned()), Some(inside.to_owned())))));
}

#[test]
fn tasks_with_nvidia_devices_use_the_nvidia_runtime() {
    let mut spec = spec();
    spec.env.insert("NVIDIA_VISIBLE_DEVICES".to_owned(), "0".to_owned());
    assert_eq!(plan(&spec, json!({"image": "i"})).host_config.unwrap().runtime.as_deref(), Some("nvidia"));
}

#[test]
fn the_log_driver_of_the_task_overrides_that_of_the_node() {
    let log = |config: Value| host(config).log_config.unwrap();
    let default = log(json!({"image": "i"}));
    assert_eq!(default.typ.as_deref(), Some("json-file"));
    let options = default.config.unwrap();
    assert_eq!((options["max-size"].as_str(), options["max-file"].as_str()), ("1048576", "2"));
    let own = log(json!({"image": "i", "logging": {"driver": "syslog", "config": [{"tag": "x"}]}}));
    assert_eq!((own.typ.as_deref(), own.config.unwrap().len()), (Some("syslog"), 1));
    let options = log(json!({"image": "i", "logging": {"config": {"max-size": "9m"}}}));
    assert_eq!((options.typ.as_deref(), options.config.unwrap()["max-size"].as_str()), (Some("json-file"), "9m"));
}

/// Asserts that `pointer` in the request to the engine has the value `expected` after a change, and not before.
#[track_caller]
fn assert_changes(before: &ContainerPlan, after: &ContainerPlan, pointer: &str, expected: &Value) {
    assert_ne!(json!(before.body).pointer(pointer), Some(expected), "{pointer}");
    assert_eq!(json!(after.body).pointer(pointer), Some(expected), "{pointer}");
}

#[test]
fn rare_options_of_a_task_reach_the_engine() {
    let node = Config { allow_privileged: true, ..open_node() };
    let planned = |keys: &Value| {
        let mut config = json!({"image": "i", "cpu_hard_limit": true, "network_mode": "shop"});
        config.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
        plan_on(&node, &spec(), config).unwrap()
    };
    let device = json!({"host_path": "/dev/a", "container_path": "/dev/b", "cgroup_permissions": "r"});
    let address = "/NetworkingConfig/EndpointsConfig/shop/IPAMConfig/IPv6Address";
    for (keys, pointer, expected) in [
        (json!({"cgroupns": "host"}), "/HostConfig/CgroupnsMode", json!("host")),
        (json!({"ipc_mode": "host"}), "/HostConfig/IpcMode", json!("host")),
        (json!({"userns_mode": "host"}), "/HostConfig/UsernsMode", json!("host")),
        (json!({"uts_mode": "host"}), "/HostConfig/UTSMode", json!("host")),
        (json!({"cpu_cfs_period": 5000}), "/HostConfig/CpuPeriod", json!(5000)),
        (json!({"tmpfs": ["/run:exec,uid=7", "/t"]}), "/HostConfig/Tmpfs", json!({"/run": "exec,uid=7", "/t": ""})),
        (json!({"storage_opt": {"size": "1G"}}), "/HostConfig/StorageOpt/size", json!("1G")),
        (json!({"logging": {"type": "syslog"}}), "/HostConfig/LogConfig/Type", json!("syslog")),
        (json!({"ipv6_address": "fd00::9"}), address, json!("fd00::9")),
        (
            json!({"devices": [device]}),
            "/HostConfig/Devices/0",
            json!({"PathOnHost": "/dev/a", "PathInContainer": "/dev/b", "CgroupPermissions": "r"}),
        ),
    ] {
        assert_changes(&planned(&json!({})), &planned(&keys), pointer, &expected);
    }
    assert_eq!(planned(&json!({"platform": "linux/arm64"})).platform, "linux/arm64");
}

#[test]
fn each_key_of_a_mount_reaches_the_engine() {
    let driver = json!({"name": "nfs", "options": {"o": "x"}});
    for (mount, expected) in [
        (
            json!({"target": "/v", "source": "data", "volume_options": {"no_copy": true, "labels": {"a": "b"}, "driver_config": driver}}),
            json!({"Type": "volume", "Target": "/v", "Source": "data",
                "VolumeOptions": {"NoCopy": true, "Labels": {"a": "b"}, "DriverConfig": {"Name": "nfs", "Options": {"o": "x"}}}}),
        ),
        (
            json!({"type": "bind", "target": "/b", "source": "/srv", "readonly": true, "bind_options": {"propagation": "rslave"}}),
            json!({"Type": "bind", "Source": "/srv", "ReadOnly": true, "BindOptions": {"Propagation": "rslave"}}),
        ),
        (
            json!({"type": "tmpfs", "target": "/t", "tmpfs_options": {"size": 4096, "mode": 448}}),
            json!({"Type": "tmpfs", "TmpfsOptions": {"SizeBytes": 4096, "Mode": 448}}),
        ),
    ] {
        for option in ["mount", "mounts"] {
            let node = Config { allow_privileged: true, ..open_node() };
            let body = json!(plan_on(&node, &spec(), json!({"image": "i", option: [mount]})).unwrap().body);
            for (field, value) in expected.as_object().unwrap() {
                assert_eq!(body["HostConfig"]["Mounts"][0][field], *value, "{option} {mount}");
            }
        }
    }
}

#[test]
fn rare_options_of_the_plugin_decide_what_containers_get() {
    let mut spec = spec();
    spec.env.insert("NVIDIA_VISIBLE_DEVICES".to_owned(), "0".to_owned());
    let planned = |plugin: &Value, config: Value| {
        plan_on(&Config::read(&serde_json::from_value(plugin.clone()).unwrap()).unwrap(), &spec, config)
    };
    let plain = |plugin: &Value| planned(plugin, json!({"image": "i"})).unwrap();
    for (plugin, pointer, expected) in [
        (json!({"nvidia_runtime": "gpu"}), "/HostConfig/Runtime", "gpu"),
        (json!({"logging": {"type": "journald"}}), "/HostConfig/LogConfig/Type", "journald"),
        (json!({"logging": {"config": {"max-file": "7"}}}), "/HostConfig/LogConfig/Config/max-file", "7"),
    ] {
        assert_changes(&plain(&json!({})), &plain(&plugin), pointer, &json!(expected));
    }
    let uncollected = plain(&json!({"disable_log_collection": true})).body.labels;
    assert!(task_label(uncollected.as_ref(), "node-1").unwrap().logs.disabled);
    let kinds = ["pid", "ipc", "userns", "uts"];
    for (allowed, asked) in kinds.iter().flat_map(|allowed| kinds.map(|asked| (*allowed, asked))) {
        let plugin = json!({"allowed_modes": {allowed: ["host"]}});
        let option = format!("{asked}_mode");
        assert_eq!(planned(&plugin, json!({"image": "i", option: "host"})).is_ok(), allowed == asked, "{plugin}");
    }
}

#[test]
fn the_name_of_a_container_has_only_characters_that_the_engine_takes() {
    for (task, expected) in [("a_b.c-D", "a_b.c-D"), ("a \"b\"", "a_20_22b_22"), ("_a", "task_a"), ("é", "task_c3_a9")]
    {
        let id = TaskId { task: task.to_owned(), ..TaskId::default() };
        assert_eq!(name(&id), format!("{expected}-{}", id.alloc_id));
    }
}

#[test]
fn memory_can_be_unlimited_and_cpu_limited_in_cores() {
    let host = host(json!({"image": "web:1", "memory_hard_limit": -1, "cpus": 2.5}));
    assert_eq!((host.memory, host.memory_swap, host.memory_reservation), (None, None, Some(64 << 20)));
    assert_eq!((host.cpu_quota, host.cpu_period), (Some(250_000), Some(100_000)));
}
