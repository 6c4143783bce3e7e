//! What the driver `podman` does beyond the cases in `tests/compare/drivers`.

use std::io;
use std::process::Command;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orch_driver::{Driver as _, TaskPort};
use orch_driver_docker::{Config, Gc, podman_config};
use orch_tests::engine::{DEADLINE, Engine, IMAGE, PASSWORD, REGISTRY, USER};
use orch_tests::wait_for;
use serde_json::{Value, json};

use crate::node::{Node, config, eventually, shell, stdout};

fn with(mut config: Value, options: &Value) -> Value {
    config.as_object_mut().unwrap().extend(options.as_object().unwrap().clone());
    config
}

#[tokio::test]
async fn podman_applies_the_options_of_task_and_plugin_and_leaves_containers_to_their_driver() {
    let engine = Engine::podman();
    let node = Node::new(&engine);
    let plugin = json!({
        "socket": [{"name": "main", "socket_path": engine.endpoint()}], "dns_servers": ["10.9.8.7"],
        "extra_labels": ["task_name"], "gc": {"container": false}, "allow_privileged": true,
    });
    let driver = node.driver_with(podman_config(&config(plugin)).unwrap());
    let script = "cat /proc/self/oom_score_adj; grep NoNewPrivs /proc/self/status; grep -o size=3072k /proc/mounts; \
                  grep nameserver /etc/resolv.conf; ip -o address | grep -o 10.88.0.77; echo end; sleep 1000";
    let options = json!({
        "socket": "main", "network_mode": "bridge", "ipv4_address": "10.88.0.77", "oom_score_adj": 900, "shm_size": "3m",
        "security_opt": ["no-new-privileges"], "labels": {"team": "a"},
        "ports": ["a"], "port_map": {"b": 82},
    });
    let mut spec = node.spec(with(shell(script), &options));
    let port = |label: &str, host| TaskPort {
        label: label.to_owned(),
        host_ip: [127, 0, 0, 1].into(),
        host,
        inside: 81,
        forwarding: Default::default(),
    };
    spec.ports = vec![port("a", 20_001), port("b", 20_002)];
    let handle = driver.start(spec.clone()).await.unwrap();
    let output =
        eventually("the output", async || Some(stdout(&spec.logs)).filter(|output| output.ends_with("end\n"))).await;
    assert_eq!(output, "900\nNoNewPrivs:\t1\nsize=3072k\nnameserver 10.9.8.7\n10.88.0.77\nend\n");
    assert_eq!(driver.address(&handle.id).await.unwrap(), Some([10, 88, 0, 77].into()));
    assert!(driver.stats(&handle.id).await.unwrap().memory_rss > 0);
    let name = format!("web-{}", spec.id.alloc_id);
    let format = r#"{{.Config.Labels.team}} {{index .Config.Labels "com.hashicorp.nomad.task_name"}}"#;
    assert_eq!(engine.docker(&["inspect", "-f", format, &name]), "a web");
    assert_eq!(engine.docker(&["port", &name, "81/tcp"]), "127.0.0.1:20001");
    assert_eq!(engine.docker(&["port", &name, "82/udp"]), "127.0.0.1:20002");

    driver.confine(&handle.id, &[0]).await.unwrap();
    spec.id.task = "joined".to_owned();
    let ipc = std::fs::read_link("/proc/self/ns/ipc").unwrap();
    let script = format!("ip address | grep 10.88.0.77 && readlink /proc/self/ns/ipc | grep -Fx {ipc:?}");
    spec.config = config(with(shell(&script), &json!({"network_mode": "task:web", "ipc_mode": "host"})));
    assert!(node.run(&driver, spec).await.1.success());
    assert_eq!(engine.docker(&["exec", &name, "grep", "Cpus_allowed_list", "/proc/1/status"]), "Cpus_allowed_list:\t0");

    let docker = node.driver_with(Config { endpoint: engine.endpoint(), gc: Gc::default(), ..Config::default() });
    assert_eq!(docker.list().await.unwrap(), []);
    driver.destroy(&handle.id).await.unwrap();
    assert!(engine.docker(&["ps", "-a", "--format", "{{.Names}}"]).contains(&format!("forgotten-{name}")));
}

#[tokio::test]
async fn the_output_of_podman_is_complete_across_a_restart_and_a_new_log_file() {
    let engine = Engine::podman();
    let node = Node::new(&engine);
    // The last part fills Podman's file, which then starts again.
    let script = "step() { until [ -e /local/$1 ]; do sleep 0.02; done; }; \
                  printf 'a\\na\\n'; step 1; printf 'a\\nb'; step 2; seq 100";
    let spec = node.spec(with(shell(script), &json!({"logging": {"options": {"max-size": "4k"}}})));
    let wait_output = async |expected: &str| {
        eventually(expected, async || (stdout(&spec.logs) == expected).then_some(())).await;
    };
    let first = node.driver();
    let handle = first.start(spec.clone()).await.unwrap();
    wait_output("a\na\n").await;
    drop(first);
    std::fs::write(spec.dirs.local.join("1"), "").unwrap();
    let driver = node.driver();
    driver.recover(&handle).await.unwrap();
    wait_output("a\na\na\nb").await;
    std::fs::write(spec.dirs.local.join("2"), "").unwrap();
    assert!(driver.wait(&handle.id).await.unwrap().success());
    let numbers: String = (1..=100).map(|number| format!("{number}\n")).collect();
    assert_eq!(stdout(&spec.logs), format!("a\na\na\nb{numbers}"));
    let kept = engine.docker(&["logs", &format!("web-{}", spec.id.alloc_id)]);
    assert!(kept.ends_with("100") && !kept.starts_with('a'), "Podman has not replaced its file: {kept}");
}

#[tokio::test]
async fn podman_takes_images_from_archives_the_node_and_registries() {
    let engine = Engine::podman();
    let node = Node::new(&engine);
    let driver = node.driver();
    let spec = |options: Value| node.spec(with(shell("true"), &options));
    let refusal = async |options: Value| driver.start(spec(options)).await.unwrap_err().to_string();

    let name = format!("{REGISTRY}/private:1");
    let mut push = Command::new("podman");
    push.args(["--url", &engine.endpoint(), "push", "--tls-verify=false", "--creds", &format!("{USER}:{PASSWORD}")]);
    push.args([IMAGE, &name]);
    wait_for("the registry takes the image", DEADLINE, || {
        let output = push.output()?;
        Ok(output.status.success().then_some(()).ok_or_else(|| io::Error::other(format!("{output:?}")))?)
    });
    let pull = |password: &str, tls_verify: bool| {
        let auth = json!({"username": USER, "password": password, "tls_verify": tls_verify});
        json!({"image": format!("docker://{name}"), "auth": auth, "arch": "amd64"})
    };
    // A login of Podman's user is not for tasks.
    let login = BASE64_STANDARD.encode(format!("{USER}:{PASSWORD}"));
    std::fs::write(engine.dir.join("auth.json"), json!({"auths": {REGISTRY: {"auth": login}}}).to_string()).unwrap();
    let anonymous = json!({"image": name, "auth": {"tls_verify": false}});
    assert!(refusal(anonymous).await.starts_with(&format!("Failed to pull {name}")));
    // A request that says nothing about logins does get it.
    let url = format!("http://podman/v4.0.0/libpod/images/pull?tlsVerify=false&reference={name}");
    let socket = engine.dir.join("docker.sock");
    let bare = Command::new("curl").args(["-sS", "-XPOST", &url, "--unix-socket"]).arg(socket).output().unwrap();
    assert!(String::from_utf8_lossy(&bare.stdout).contains("\"images\""), "{bare:?}");
    engine.docker(&["rmi", &name]);

    assert!(refusal(pull(PASSWORD, true)).await.contains("HTTPS"));
    assert!(node.run(&driver, spec(pull(PASSWORD, false))).await.1.success());
    let forced = with(pull("wrong", false), &json!({"force_pull": true}));
    assert!(refusal(forced).await.starts_with(&format!("Failed to pull {name}")));

    // No registry has it.
    engine.docker(&["tag", IMAGE, "localhost/built:latest"]);
    assert!(node.run(&driver, spec(json!({"image": "localhost/built"}))).await.1.success());

    let loaded = spec(json!({"image": "docker-archive:/local/image.tar"}));
    let archive = loaded.dirs.local.join("image.tar").display().to_string();
    engine.docker(&["save", "-o", &archive, "localhost/built:latest"]);
    engine.docker(&["rmi", "localhost/built:latest"]);
    assert!(node.run(&driver, loaded).await.1.success());
    let confined = node.driver_with(Config { volumes_enabled: false, ..node.config() });
    let outside = confined.start(spec(json!({"image": format!("docker-archive:{archive}")}))).await.unwrap_err();
    assert!(outside.to_string().ends_with("it is not in the task's directory"), "{outside}");
}
