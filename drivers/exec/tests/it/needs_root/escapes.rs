//! Attempts of a task to leave its sandbox.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

use orch_driver::{Driver as _, ExecSpec, TaskSpec};
use orch_driver_exec::Config;
use orch_supervisor::testing::{TestNode, shell};
use serde_json::{Value, json};

use crate::node::{new_node, probe, with_probe};

fn as_root(mut spec: TaskSpec) -> TaskSpec {
    spec.user = Some("root".to_owned());
    spec
}

/// Runs a task as `nobody` and as root and returns their outputs.
async fn outputs(node: &TestNode, config: Value) -> [String; 2] {
    let driver = node.driver(Config::default()).await;
    let as_nobody = node.output(&driver, with_probe(node.spec(config.clone()))).await;
    let as_root = node.output(&driver, as_root(with_probe(node.spec(config)))).await;
    [as_nobody, as_root].map(|text| text.trim().to_owned())
}

#[tokio::test]
async fn mounts_and_new_namespaces_are_refused_even_to_root() {
    let node = new_node();
    for what in ["mount", "unmount", "user-namespace"] {
        assert_eq!(outputs(&node, probe(&[what])).await, ["refused: \"EPERM\""; 2], "{what}");
    }
    node.close().await;
}

#[tokio::test]
async fn raw_sockets_need_a_capability() {
    let node = new_node();
    for what in ["raw-socket", "packet-socket"] {
        assert_eq!(outputs(&node, probe(&[what])).await, ["refused: \"EPERM\""; 2], "{what}");
        let mut config = probe(&[what]);
        config["cap_add"] = json!(["net_raw"]);
        for output in outputs(&node, config).await {
            assert!(output.starts_with("allowed"), "{what}: {output}");
        }
    }
    node.close().await;
}

/// CVE-2021-3283: tasks of `exec` shared the process IDs of the host.
#[tokio::test]
async fn processes_of_the_host_cannot_be_seen_signalled_or_traced() {
    let node = new_node();
    let own = std::process::id().to_string();
    for what in ["kill", "trace"] {
        for output in outputs(&node, probe(&[what, &own])).await {
            assert!(["refused: \"ESRCH\"", "refused: \"EPERM\""].contains(&output.as_str()), "{what}: {output}");
        }
    }
    let listed = outputs(&node, shell("set -- /proc/[0-9]*; echo $#")).await;
    // Process 1 and the shell.
    assert_eq!(listed, ["2"; 2]);
    node.close().await;
}

#[tokio::test]
async fn a_task_in_the_hosts_process_namespace_cannot_signal_its_processes() {
    let node = new_node();
    let mut config = probe(&["kill", &std::process::id().to_string()]);
    config["pid_mode"] = json!("host");
    assert_eq!(outputs(&node, config).await, ["refused: \"EPERM\""; 2]);
    node.close().await;
}

#[tokio::test]
async fn disks_of_the_host_cannot_be_read() {
    let node = new_node();
    let [nobody, root] = outputs(&node, probe(&["disk"])).await;
    assert!(nobody.starts_with("refused") && root == "allowed: 0", "root may create the node: {nobody} {root}");
    // But the node does not work.
    let script = "mknod /tmp/disk b 8 0; head -c 1 /tmp/disk; echo $?";
    assert_eq!(outputs(&node, shell(script)).await, ["1"; 2]);
    for output in outputs(&node, probe(&["device"])).await {
        assert!(
            ["refused: \"EROFS\"", "refused: \"EPERM\"", "refused: \"EACCES\""].contains(&output.as_str()),
            "{output}"
        );
    }
    node.close().await;
}

#[tokio::test]
async fn files_of_the_host_and_of_other_allocations_cannot_be_read_or_written() {
    let node = new_node();
    let other = node.spec(shell("true"));
    let secret = other.dirs.secrets.join("key");
    std::fs::write(&secret, "secret").unwrap();
    let secret = secret.display();
    let script = format!(
        "cat /proc/timer_list /proc/keys; cat {secret} /proc/1/root{secret} /../../..{secret} ../../{}/web/secrets/key; \
         ls -d /root /home /var /alloc/../../web /proc/1/root/root; \
         for file in /etc/new /usr/new /proc/sys/kernel/hostname /proc/sysrq-trigger /sys/new /dev/new; do \
           (echo x > $file) && echo wrote $file; done; echo done",
        other.id.alloc_id
    );
    for output in outputs(&node, shell(&script)).await {
        assert_eq!(output, "done");
    }
    node.close().await;
}

#[tokio::test]
async fn executing_a_program_gains_no_privileges() {
    let node = new_node();
    let script = "grep -E '^(NoNewPrivs|Seccomp|CapInh|CapEff|CapBnd|CapAmb):' /proc/self/status | tr -d '\\n'";
    let [nobody, root] = outputs(&node, shell(script)).await;
    let plain = |text: &str| text.replace(['\t', ' '], "");
    let low_ports = "0000000000000400";
    let usual = "00000000a80405fb";
    let usual_without_raw = u64::from_str_radix(usual, 16).unwrap() & !(1 << 13);
    let bound = format!("{usual_without_raw:016x}");
    assert_eq!(
        plain(&nobody),
        format!("CapInh:{low_ports}CapEff:{low_ports}CapBnd:{bound}CapAmb:{low_ports}NoNewPrivs:1Seccomp:2")
    );
    assert_eq!(
        plain(&root),
        format!("CapInh:{low_ports}CapEff:{bound}CapBnd:{bound}CapAmb:{low_ports}NoNewPrivs:1Seccomp:2")
    );
    node.close().await;
}

#[tokio::test]
async fn abstract_sockets_of_the_host_refuse_connections() {
    let node = new_node();
    let name = format!("orch-test-{}", node.mark);
    let _listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    assert_eq!(outputs(&node, probe(&["abstract-socket", &name])).await, ["refused: \"EPERM\""; 2]);
    node.close().await;
}

#[tokio::test]
async fn links_that_a_task_leaves_do_not_redirect_mounts_of_the_next_run() {
    let node = new_node();
    let outside = tempfile::tempdir().unwrap();
    let driver = node.driver(Config::default()).await;
    let spec = as_root(node.spec(shell("echo ran")));
    for name in ["alloc", "dev"] {
        std::os::unix::fs::symlink(outside.path(), spec.dirs.task.join(name)).unwrap();
    }
    let error = orch_driver::Driver::start(&driver, spec).await.unwrap_err();
    assert!(error.to_string().contains("symbolic link"), "{error}");
    assert_eq!(std::fs::read_dir(outside.path()).unwrap().count(), 0);
    node.close().await;
}

/// CVE-2019-5736 began with the runtime's own binary running inside a container.
#[tokio::test]
async fn the_binary_of_the_supervisor_cannot_be_run_in_a_task() {
    let node = new_node();
    let driver = node.driver(Config::default()).await;
    let own = as_root(node.spec(json!({"command": "/proc/self/exe"})));
    let refused = driver.start(own).await.unwrap_err().to_string();
    assert!(refused.to_lowercase().contains("permission denied"), "{refused}");

    let running = driver.start(as_root(node.spec(shell("sleep 600")))).await.unwrap();
    let command = ExecSpec { command: vec!["/proc/self/exe".into()], terminal: None, env: Vec::new() };
    let Err(refused) = driver.exec(&running.id, command).await else { panic!("the command has started") };
    let refused = orch_failure::ErrorChain(&refused).to_string();
    assert!(refused.to_lowercase().contains("permission denied"), "{refused}");
    driver.destroy(&running.id).await.unwrap();
    node.close().await;
}
