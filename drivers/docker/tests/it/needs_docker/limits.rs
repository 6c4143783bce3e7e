//! Resource limits and privileges of containers.

use std::fs;

use orch_driver::Driver;
use orch_model::MebiBytes;
use serde_json::json;

use crate::node::{Node, eventually, shell};
use orch_tests::engine::{IMAGE, shared};

#[tokio::test]
async fn a_task_that_exceeds_its_memory_is_reported_as_oom_killed() {
    let node = Node::new(shared());
    let driver = node.driver();
    // containerd misses a kill before it watches the cgroup, and one that it reads after the cgroup is removed. So the
    // variable is doubled only after the start, and the container lives until the engine knows of the kill.
    let mut spec = node.spec(shell(
        "until [ -e /local/started ]; do sleep 0.05; done; (x=0123456789; while :; do x=$x$x; done); code=$?; \
         until [ -e /local/noticed ]; do sleep 0.05; done; exit $code",
    ));
    spec.limits.memory = MebiBytes(16);
    let local = spec.dirs.local.clone();
    let handle = driver.start(spec).await.unwrap();
    fs::write(local.join("started"), "").unwrap();
    let kills = ["events", "--since", "1h", "--until", "0s", "--filter", "event=oom"];
    eventually("the engine's OOM event", async || (!node.engine.docker(&kills).is_empty()).then_some(())).await;
    fs::write(local.join("noticed"), "").unwrap();
    let status = driver.wait(&handle.id).await.unwrap();
    driver.destroy(&handle.id).await.unwrap();
    assert!(status.oom_killed, "{status:?}");
    assert_eq!((status.message.as_str(), status.success()), ("OOM Killed", false));
}

/// What the kernel makes of a soft memory limit: newer ones accept and ignore it.
fn kept_soft_limit(bytes: &str) -> String {
    let group = format!("/sys/fs/cgroup/memory/orch-docker-test-{}", std::process::id());
    let file = format!("{group}/memory.soft_limit_in_bytes");
    fs::create_dir(&group).unwrap();
    fs::write(&file, bytes).unwrap();
    let kept = fs::read_to_string(&file).unwrap();
    fs::remove_dir(&group).unwrap();
    kept.trim().to_owned()
}

#[tokio::test]
async fn limits_apply_and_those_that_the_host_refuses_are_lowered_with_a_warning() {
    let node = Node::new(shared());
    let driver = node.driver();
    let mut config = shell(
        "cd /sys/fs/cgroup; cat memory/memory.limit_in_bytes memory/memory.soft_limit_in_bytes cpu/cpu.shares cpu/cpu.cfs_quota_us pids/pids.max cpuset/cpuset.cpus; \
         cat /proc/sys/net/core/somaxconn; df -k /dev/shm | tail -1 | awk '{print $2}'; ulimit -n; ulimit -c",
    );
    config["cpu_hard_limit"] = json!(true);
    config["pids_limit"] = json!(33);
    config["shm_size"] = json!(1 << 20);
    config["ulimit"] = json!({"nofile": "100:10000000", "core": 0});
    config["oom_score_adj"] = json!(-900);
    config["sysctl"] = json!({"net.core.somaxconn": "77"});
    let mut spec = node.spec(config);
    spec.limits.memory_max = Some(MebiBytes(128));
    spec.limits.cpuset_cores = vec![0];
    let (handle, status, written) = node.run(&driver, spec).await;
    assert!(status.success(), "{status:?}");
    let cores = std::thread::available_parallelism().unwrap().get();
    let quota = (512 * 100_000 * cores / 4_000).to_string();
    let lines: Vec<&str> = written.lines().collect();
    assert_eq!(lines, ["134217728", &kept_soft_limit("67108864"), "512", &quota, "33", "0", "77", "1024", "100", "0"]);
    let warnings = handle.warnings.join("\n");
    assert!(warnings.contains("ulimit nofile") && warnings.contains("-900"), "{warnings}");
}

#[tokio::test]
async fn user_capabilities_and_mounts_are_those_of_the_config() {
    let node = Node::new(shared());
    let driver = node.driver();
    let mut config = shell(
        "grep CapEff /proc/self/status; id -u; hostname; touch /x 2>&1; grep ' /t ' /proc/mounts | cut -d' ' -f3; cat /proc/1/comm",
    );
    config["cap_drop"] = json!(["all"]);
    config["readonly_rootfs"] = json!(true);
    config["hostname"] = json!("inside");
    config["mount"] = json!([{"type": "tmpfs", "target": "/t", "tmpfs_options": {"size": 65536}}]);
    config["init"] = json!(true);
    let mut spec = node.spec(config);
    spec.user = Some("nobody".to_owned());
    let (_, status, written) = node.run(&driver, spec).await;
    let lines: Vec<&str> = written.lines().collect();
    let expected =
        ["CapEff:\t0000000000000000", "65534", "inside", "touch: /x: Read-only file system", "tmpfs", "docker-init"];
    assert_eq!(lines, expected, "{status:?}");
    let refused = driver.start(node.spec(json!({"image": IMAGE, "privileged": true}))).await.unwrap_err();
    assert!(refused.to_string().contains("allow_privileged") && !refused.is_recoverable(), "{refused}");
}

#[tokio::test]
async fn a_container_can_be_moved_to_other_cores_unless_its_config_selects_some() {
    let node = Node::new(shared());
    let driver = node.driver();
    for (selected, expected) in [(None, "1"), (Some("0"), "0")] {
        let mut config = shell("sleep 1000");
        if let Some(selected) = selected {
            config["cpuset_cpus"] = json!(selected);
        }
        let handle = driver.start(node.spec(config)).await.unwrap();
        // The same has to hold after a restart of the agent.
        let driver = node.driver();
        driver.recover(&handle).await.unwrap();
        driver.confine(&handle.id, &[1]).await.unwrap();
        let label = format!("label=com.hashicorp.nomad.alloc_id={}", handle.id.alloc_id);
        let container = node.engine.docker(&["ps", "-q", "--filter", &label]);
        let cores = node.engine.docker(&["inspect", "-f", "{{.HostConfig.CpusetCpus}}", &container]);
        assert_eq!(cores, expected);
        driver.destroy(&handle.id).await.unwrap();
    }
}
