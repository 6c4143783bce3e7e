//! Running containers: ports, volumes and output, also across restarts of the agent.

use std::time::Duration;

use orch_driver::{Driver, Error, TaskPort};
use orch_driver_docker::{Config, Gc};
use serde_json::json;

use crate::node::{Node, eventually, shell, stdout};
use orch_tests::engine::{IMAGE, shared};

fn ports() -> Vec<TaskPort> {
    vec![TaskPort {
        label: "http".to_owned(),
        host_ip: "127.0.0.1".parse().unwrap(),
        host: 23_456,
        inside: 80,
        forwarding: Default::default(),
    }]
}

#[tokio::test]
async fn a_server_is_reachable_on_its_port_and_survives_a_restart_of_the_agent() {
    let node = Node::new(shared());
    let driver = node.driver();
    let mut spec = node.spec(json!({
        "image": IMAGE, "command": "httpd", "args": ["-f", "-h", "/local/www"], "ports": ["http"], "init": true,
        "labels": {"team": "a"}, "volumes": ["data:/data"],
    }));
    spec.ports = ports();
    std::fs::create_dir(spec.dirs.local.join("www")).unwrap();
    std::fs::write(spec.dirs.local.join("www/index.html"), "served").unwrap();
    let dirs = spec.dirs.clone();
    let id = spec.id.clone();
    driver.start(spec).await.unwrap();
    let url = "http://127.0.0.1:23456/";
    let fetch = async || node.engine.in_network(&["/bin/busybox", "wget", "-q", "-O-", url]);
    assert_eq!(eventually("the server", fetch).await, "served");
    assert!(dirs.task.join("data").is_dir(), "the missing source of a volume was not created");
    // A restarted agent finds the task and stops it.
    drop(driver);
    let driver = node.driver();
    let handle = driver.list().await.unwrap().into_iter().find(|handle| handle.id == id).unwrap();
    driver.recover(&handle).await.unwrap();
    assert_eq!(fetch().await.as_deref(), Some("served"));
    driver.stop(&id, None, Duration::from_secs(10)).await.unwrap();
    assert_eq!(driver.wait(&id).await.unwrap().signal, Some(15), "the default signal is SIGTERM");
    assert_eq!(fetch().await, None);
    driver.destroy(&id).await.unwrap();
}

#[tokio::test]
async fn no_output_is_lost_or_repeated_across_restarts_of_the_agent() {
    let node = Node::new(shared());
    let mut driver = node.driver();
    let lines = 25_000;
    let script = format!("i=0; while [ $i -lt {lines} ]; do echo line $i; i=$((i+1)); done; echo end");
    let mut spec = node.spec(shell(&script));
    // Large enough for all of the output, so that the engine does not rotate its log.
    spec.config.insert("logging".to_owned(), json!({"config": {"max-size": "100m"}}));
    spec.logs.max_file_bytes = 100_000;
    let logs = spec.logs.clone();
    let handle = driver.start(spec).await.unwrap();
    let mut restarts = 0;
    let mut seen = 0;
    while !stdout(&logs).ends_with("end\n") {
        eventually("more output", async || {
            let text = stdout(&logs);
            (text.len() > seen + 40_000 || text.ends_with("end\n")).then_some(())
        })
        .await;
        seen = stdout(&logs).len();
        drop(driver);
        driver = node.driver();
        driver.recover(&handle).await.unwrap();
        restarts += 1;
    }
    assert!(driver.wait(&handle.id).await.unwrap().success());
    let expected: String = (0..lines).map(|line| format!("line {line}\n")).chain(["end\n".to_owned()]).collect();
    let written = stdout(&logs);
    let differs = written.lines().zip(expected.lines()).find(|(left, right)| left != right);
    assert_eq!(differs, None, "after {restarts} restarts");
    assert_eq!(written.len(), expected.len());
    assert!(restarts > 1, "the task exited before the agent was restarted twice");
    driver.destroy(&handle.id).await.unwrap();
}

#[tokio::test]
async fn a_burst_of_output_is_complete_when_the_exit_is_reported() {
    let node = Node::new(shared());
    let lines = 190_000;
    let mut spec = node.spec(shell(&format!("awk 'BEGIN {{ for (i = 0; i < {lines}; i++) print \"line \" i }}'")));
    spec.logs.max_file_bytes = 10 << 20;
    let (_, status, written) = node.run(&node.driver(), spec).await;
    assert!(status.success(), "{status:?}");
    let differs = written.lines().zip(0..lines).find(|(line, number)| *line != format!("line {number}"));
    assert_eq!((differs, written.lines().count()), (None, lines));
}

#[tokio::test]
async fn output_that_is_lost_in_a_rotation_is_marked_as_missing() {
    let node = Node::new(shared());
    let lines = 300_000;
    let mut config = shell(&format!("awk 'BEGIN {{ for (i = 0; i < {lines}; i++) print i }}'"));
    config["logging"] = json!({"config": {"max-size": "2m"}});
    let mut spec = node.spec(config);
    spec.logs.max_file_bytes = 10 << 20;
    let (_, status, written) = node.run(&node.driver(), spec).await;
    assert!(status.success(), "{status:?}");
    let mut next = Some(0);
    for line in written.lines() {
        match line.parse::<u32>() {
            Ok(number) => {
                assert!(next.is_none_or(|next| next == number), "{next:?} is missing before {number}");
                next = Some(number + 1);
            }
            Err(_) => {
                assert!(line.contains("output is missing here"), "{line}");
                next = None;
            }
        }
    }
    assert!(next.is_none_or(|next| next == lines), "{next:?} is missing at the end");
}

#[tokio::test]
async fn no_line_is_repeated_when_the_engine_rotates_its_log() {
    let node = Node::new(shared());
    // So small that the engine may discard lines before they are read.
    let mut config = shell("i=0; while [ $i -lt 40000 ]; do echo $i; i=$((i+1)); done");
    config["logging"] = json!({"config": {"max-size": "100k"}});
    let (_, _, written) = node.run(&node.driver(), node.spec(config)).await;
    let numbers: Vec<u32> = written.lines().filter_map(|line| line.parse().ok()).collect();
    let repeated = numbers.windows(2).find(|pair| pair[0] >= pair[1]);
    assert_eq!((repeated, numbers.last()), (None, Some(&39_999)));
}

/// The engine of the tests has a mount namespace of its own.
#[tokio::test]
async fn sources_in_the_shared_directory_reach_an_engine_that_does_not_see_the_mounts_of_the_agent() {
    let node = Node::new(shared());
    let mut config = shell("cat /file /own > /new/copy");
    config["volumes"] = json!(["../alloc/new/deep:/new", "local/link:/file", "local/own:/own"]);
    let spec = node.spec(config);
    let dirs = spec.dirs.clone();
    let name = format!("web-{}", spec.id.alloc_id);
    std::fs::write(dirs.shared.join("file"), "shared ").unwrap();
    std::fs::write(dirs.local.join("own"), "own").unwrap();
    std::os::unix::fs::symlink(dirs.shared.join("file"), dirs.local.join("link")).unwrap();
    let driver = node.driver();
    let handle = driver.start(spec).await.unwrap();
    let binds = node.engine.docker(&["inspect", "--format", "{{.HostConfig.Binds}}", &name]);
    assert!(binds.contains("/private/mounts/0:/new") && binds.contains("/private/mounts/1:/file"), "{binds}");
    assert!(driver.wait(&handle.id).await.unwrap().success());
    assert_eq!(std::fs::read_to_string(dirs.shared.join("new/deep/copy")).unwrap(), "shared own");
    assert_eq!(orch_host::mounts::unmount_below(&dirs.task.join("private")).unwrap(), 0);
}

/// CVE-2026-14896: a symbolic link got around `volumes.enabled = false`.
#[tokio::test]
async fn volumes_and_links_out_of_the_allocation_have_to_be_enabled() {
    let node = Node::new(shared());
    let driver = node.driver();
    let outside = tempfile::tempdir().unwrap();
    let spec_with = |volume: &str| {
        let mut config = shell("echo found > /v/file");
        config["volumes"] = json!([volume]);
        node.spec(config)
    };
    let spec = spec_with("local/link:/v");
    std::os::unix::fs::symlink(outside.path(), spec.dirs.local.join("link")).unwrap();
    for spec in [spec.clone(), spec_with(&format!("{}:/v", outside.path().display()))] {
        let refused = driver.start(spec).await.unwrap_err();
        assert!(refused.to_string().contains("volumes { enabled = true }"), "{refused}");
    }
    assert!(!outside.path().join("file").exists());
    let open = node.driver_with(Config { volumes_enabled: true, ..node.config() });
    let (_, status, _) = node.run(&open, spec).await;
    assert!(status.success() && outside.path().join("file").exists(), "{status:?}");
}

#[tokio::test]
async fn a_foreign_container_keeps_its_name_and_a_running_one_of_the_task_is_adopted() {
    let node = Node::new(shared());
    let driver = node.driver();
    let spec = node.spec(shell("exit 3"));
    let name = format!("web-{}", spec.id.alloc_id);
    let foreign = node.engine.docker(&["create", "--name", &name, IMAGE, "sh"]);
    let mut short = spec.clone();
    short.config.insert("container_exists_attempts".to_owned(), json!(1));
    let refused = driver.start(short).await.unwrap_err();
    assert!(refused.to_string().contains("not this node's") && refused.is_recoverable(), "{refused}");
    assert_eq!(node.engine.docker(&["inspect", "-f", "{{.Id}}", &name]), foreign);
    node.engine.docker(&["rm", &foreign]);
    // As if the agent had crashed after the start and before it saved the handle.
    let mut forever = spec.clone();
    forever.config = serde_json::from_value(shell("sleep 1000")).unwrap();
    driver.start(forever.clone()).await.unwrap();
    let before = node.engine.docker(&["inspect", "-f", "{{.Id}}", &name]);
    let next = node.driver_with(Config { container_exists_attempts: 1, ..node.config() });
    next.start(forever.clone()).await.unwrap();
    assert_eq!(node.engine.docker(&["inspect", "-f", "{{.Id}}", &name]), before);
    next.destroy(&forever.id).await.unwrap();
}

#[tokio::test]
async fn containers_of_destroyed_tasks_are_kept_if_the_node_is_configured_so() {
    let node = Node::new(shared());
    let gc = Gc { container: false, image: false, ..Gc::default() };
    let driver = node.driver_with(Config { gc, ..node.config() });
    let spec = node.spec(shell("exit 3"));
    let id = spec.id.clone();
    node.run(&driver, spec).await;
    assert_eq!(driver.list().await.unwrap(), []);
    assert!(matches!(driver.destroy(&id).await, Err(Error::UnknownTask(_))));
    let name = format!("forgotten-web-{}.0", id.alloc_id);
    assert_eq!(node.engine.docker(&["inspect", "-f", "{{.State.ExitCode}}", &name]), "3");
    node.engine.docker(&["rm", &name]);
}

#[tokio::test]
async fn a_container_with_its_whole_directory_does_not_reach_the_files_of_the_agent() {
    let node = Node::new(shared());
    let mut config =
        shell("ls /t/private; ln -s /etc/passwd /t/private/hosts || mv /t/private /t/other || ls /t/local");
    config["volumes"] = json!([".:/t"]);
    let spec = node.spec(config);
    std::fs::create_dir(spec.dirs.task.join("private")).unwrap();
    for file in ["private/token", "local/own"] {
        std::fs::write(spec.dirs.task.join(file), "").unwrap();
    }
    assert_eq!(node.run(&node.driver(), spec).await.2, "own\n");
}

#[tokio::test]
async fn only_a_privileged_task_gets_a_disk_or_the_network_of_another_allocation() {
    let node = Node::new(shared());
    let driver = node.driver();
    let other = driver.start(node.spec(shell("sleep 1000"))).await.unwrap();
    let id = node.engine.docker(&["inspect", "--format", "{{.Id}}", &format!("web-{}", other.id.alloc_id)]);
    // A loop device, which is not opened.
    let in_dev = tempfile::tempdir_in("/dev").unwrap();
    let devices = in_dev.path();
    assert!(
        std::process::Command::new("mknod")
            .arg(devices.join("disk"))
            .args(["b", "7", "200"])
            .status()
            .unwrap()
            .success()
    );
    for (option, value, problem) in [
        ("network_mode", json!(format!("container:{}", &id[..8])), "belongs to another allocation"),
        ("devices", json!([{ "host_path": devices }]), "is or contains a disk"),
    ] {
        let mut config = shell("true");
        config[option] = value;
        let refused = driver.start(node.spec(config.clone())).await.unwrap_err().to_string();
        assert!(refused.contains(problem), "{refused}");
        let privileged = node.driver_with(Config { allow_privileged: true, ..node.config() });
        assert!(node.run(&privileged, node.spec(config)).await.1.success(), "{option}");
    }
}
