use std::path::PathBuf;
use std::time::Duration;

use bollard::models::HostConfig;
use orch_driver::{TaskDirs, TaskSpec};
use orch_model::MebiBytes;
use orch_model::job::Task;
use serde_json::{Value, from_value, json};

use super::*;
use crate::NodeIdentity;
use crate::plan::{ContainerPlan, NodeContext, task_label};

/// Plans a task that servers have admitted as it is.
fn plan(plugin: &Value, task: Value) -> Result<ContainerPlan, String> {
    plan_interpolated(plugin, &task, task.clone())
}

/// Plans a task that servers have admitted as `written`.
fn plan_interpolated(plugin: &Value, written: &Value, mut task: Value) -> Result<ContainerPlan, String> {
    let written = Task { driver: "podman".into(), config: from_value(written.clone()).unwrap(), ..Task::default() };
    let admitted = written.requests().into_iter().map(|request| request.permission).collect();
    let config = podman_config(&from_value(plugin.clone()).unwrap()).unwrap().for_task(&admitted);
    task["image"] = json!("redis");
    let path = |name: &str| PathBuf::from("/data/1").join(name);
    let dirs =
        TaskDirs { task: path("web"), local: path("web/local"), secrets: path("web/secrets"), shared: path("alloc") };
    let mut spec = TaskSpec { dirs, ..TaskSpec::default() };
    (spec.limits.memory, spec.logs.max_file_bytes) = (MebiBytes(64), 100);
    let node = NodeContext { config: &config, identity: &NodeIdentity::default(), cores: 2 };
    let planned =
        read_task(&from_value(task).unwrap(), &config).and_then(|mut it| plan_container(&spec, &mut it, node));
    planned.map_err(|error| error.to_string())
}

fn host(plugin: &Value, task: Value) -> HostConfig {
    plan(plugin, task).unwrap().body.host_config.unwrap()
}

#[test]
fn a_node_can_take_the_host_away_from_tasks_of_podman() {
    let strict = json!({"allow_privileged": false, "volumes": {"enabled": false}});
    for task in [
        json!({"privileged": true}),
        json!({"cap_add": ["SYS_ADMIN"]}),
        json!({"ipc_mode": "host"}),
        json!({"userns": "ns:/proc/1/ns/user"}),
        json!({"network_mode": "ns:/run/netns/other"}),
        json!({"network_mode": "slirp4netns:allow_host_loopback=true"}),
        json!({"security_opt": ["unmask=ALL"]}),
        json!({"security_opt": ["seccomp=/etc/shadow"]}),
        json!({"volumes": ["/etc:/host"]}),
        json!({"volumes": ["local:/a:O,upperdir=/etc,workdir=/tmp"]}),
    ] {
        let message = plan(&strict, task.clone()).unwrap_err();
        assert!(message.contains("plugin \"podman\"") || message.contains("allow_caps"), "{message}");
        // On a node that says nothing, only a task that was stored with the setting has it.
        plan_interpolated(&json!({}), &json!({}), task.clone()).unwrap_err();
        plan(&json!({}), task).unwrap();
    }
    let usual =
        json!({"userns": "host", "network_mode": "task:db", "selinux_opts": ["disable"], "volumes": ["local:/a:ro"]});
    plan(&strict, usual).unwrap();
    plan(&strict, json!({"security_opt": ["seccomp=unconfined"]})).unwrap();
}

#[test]
fn options_that_need_a_special_host_reach_podman() {
    let task = json!({
        "apparmor_profile": "web", "selinux_opts": ["type:web_t"], "userns": "keep-id:uid=200", "memory_swap": "1g",
        "memory_swappiness": 10, "memory_reservation": "32m", "os": "linux", "arch": "arm", "variant": "v7",
        "network_mode": "backend", "ipv6_address": "fd00::7", "cpu_hard_limit": true, "cpu_cfs_period": 50_000,
    });
    let ContainerPlan { platform, body, .. } = plan(&json!({"volumes": {"selinuxlabel": "z"}}), task).unwrap();
    let host = body.host_config.unwrap();
    assert_eq!(host.security_opt.unwrap(), ["label=type:web_t", "apparmor=web"]);
    assert_eq!((host.userns_mode.as_deref(), platform.as_str()), (Some("keep-id:uid=200"), "linux/arm/v7"));
    assert_eq!([host.memory_swap, host.memory_swappiness, host.memory_reservation], [1 << 30, 10, 32 << 20].map(Some));
    assert_eq!((host.cpu_period, host.binds.unwrap()[0].as_str()), (Some(50_000), "/data/1/alloc:/alloc:z"));
    let endpoint = body.networking_config.unwrap().endpoints_config.unwrap().remove("backend").unwrap();
    assert_eq!(endpoint.ipam_config.unwrap().ipv6_address.as_deref(), Some("fd00::7"));
}

#[test]
fn the_log_driver_of_podman_is_that_of_the_task_or_else_the_plugin() {
    let log = |plugin: &Value, task: Value| serde_json::to_value(host(plugin, task).log_config).unwrap();
    let file = json!({"Type": "k8s-file", "Config": {"max-size": "200"}});
    assert_eq!(log(&json!({}), json!({})), file);
    let plugin = json!({"logging": {"driver": "journald", "options": {"tag": "node"}}, "disable_log_collection": true});
    assert_eq!(log(&plugin, json!({})), json!({"Type": "journald", "Config": {"tag": "node"}}));
    assert_eq!(log(&plugin, json!({"logging": [{"driver": "nomad"}]})), file);
    let labels = plan(&plugin, json!({})).unwrap().body.labels;
    assert!(task_label(labels.as_ref(), "podman/").unwrap().logs.disabled);
}

#[test]
fn credentials_and_timeouts_of_podman_are_those_that_pulls_use() {
    let plugin = json!({"auth": {"config": "/auth.json", "helper": "ecr"}, "client_http_timeout": "7s"});
    let node = podman_config(&from_value(plugin).unwrap()).unwrap();
    assert_eq!((node.auth.config.clone(), node.auth.helper.as_deref()), (Some("/auth.json".into()), Some("ecr")));
    assert_eq!(node.engine_timeout, Duration::from_secs(7));
    let task = json!({"image": "redis", "auth_soft_fail": true, "image_pull_timeout": "9s"});
    let task = read_task(&from_value(task).unwrap(), &node).unwrap();
    assert_eq!((task.auth_soft_fail, task.image_pull_timeout), (true, Some(Duration::from_secs(9))));
}

#[test]
fn mistakes_in_options_of_podman_are_refused() {
    for (task, problem) in [
        (json!({"logging": {"options": {"path": "/etc/passwd"}}}), "logging.options may only have max-size"),
        (json!({"socket": "other"}), "the socket of this node is \"default\""),
        (json!({"devices": ["/dev/null:x"]}), "devices must be"),
        (json!({"memory_swap": "1m"}), "at least 64 MiB"),
        (json!({"shm_size": "much"}), "shm_size must be a size"),
        (json!({"arch": "arm&OS=x"}), "arch must be one word"),
        (json!({"network_mode": "host", "ipv4_address": "10.0.0.1"}), "need a network of Podman"),
    ] {
        let message = plan(&json!({}), task).unwrap_err();
        assert!(message.contains(problem), "{message}");
    }
}

#[test]
fn a_missing_path_of_the_host_is_not_created() {
    let message = plan(&json!({}), json!({"volumes": ["/no/such/path:/data"]})).unwrap_err();
    assert!(message.contains("/no/such/path does not exist"), "{message}");
    plan(&json!({}), json!({"volumes": ["/data/1/alloc/new:/data", "new:/other"]})).unwrap();
}

#[test]
fn podman_reads_mounts_and_limits_as_docker_does() {
    let bind = |source| json!([{"type": "bind", "source": source, "target": "/a", "bind_options": {"create": true}}]);
    let task = json!({"image": "redis", "mount": bind("local/a"), "cpus": 0.5, "memory_hard_limit": -1});
    let of_docker = crate::task_config::TaskConfig::read(&from_value(task.clone()).unwrap()).unwrap();
    let of_podman =
        read_task(&from_value(task.clone()).unwrap(), &podman_config(&Default::default()).unwrap()).unwrap();
    assert_eq!(format!("{:?}", of_podman.storage.mounts), format!("{:?}", of_docker.storage.mounts));
    let host = host(&json!({}), task);
    assert_eq!((host.memory, host.cpu_quota), (None, Some(50_000)));

    let in_memory = self::host(&json!({}), json!({"mount": [{"type": "tmpfs", "target": "/a"}]})).mounts.unwrap();
    assert_eq!(in_memory[0].tmpfs_options.as_ref().unwrap().mode, Some(0o1777));

    let strict = json!({"volumes": {"enabled": false}});
    for (source, cause) in [("/etc", "volumes"), ("local/a,src=/", "comma")] {
        let message = plan(&strict, json!({"mount": bind(source)})).unwrap_err();
        assert!(message.contains(cause), "{message}");
    }
}
