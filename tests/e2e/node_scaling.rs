//! Node pools that grow and shrink with their work, and `orch simulate`.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::time::Duration;

use anyhow::ensure;
use orch_tests::{Api, Cluster, Role, address, wait_for};

const SOON: Duration = Duration::from_secs(90);
const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/pool");

#[track_caller]
fn wait_for_nodes(api: &Api, count: usize) {
    wait_for(&format!("the pool has {count} nodes"), SOON, || {
        let nodes = api.get("/v1/node/pool/workers/nodes")?;
        ensure!(nodes.as_array().map_or(0, Vec::len) == count, "{nodes}");
        Ok(())
    });
}

#[test]
fn the_example_starts_and_stops_agents_with_the_work() {
    let cluster = Cluster::empty();
    let ip = address::claim();
    let cgroups = cluster.dir().join("cgroups.hcl");
    std::fs::write(&cgroups, format!("client {{\n cgroup_parent = {:?}\n}}\n", cluster.cgroup_parent())).unwrap();
    let config = include_str!("../../examples/pool/server.hcl")
        .replace("\"examples/pool/", &format!("\"{EXAMPLE}/"))
        .replace("127.0.0.1", &ip.to_string())
        .replace(
            "/tmp/orch-workers",
            &format!("{}/workers\", \"-config={}", cluster.dir().display(), cgroups.display()),
        )
        .replace("\"10s\"", "\"2s\"");
    let mut server = cluster.agent("server", ip, Role::Both, "");
    server.configure(&config);
    server.start();
    let api = server.api();
    let cli = server.cli();
    api.wait_nodes(1, SOON);
    cli.ok(["node", "pool", "apply", &format!("{EXAMPLE}/workers.hcl")]);
    cli.ok(["job", "run", "-detach", &format!("{EXAMPLE}/job.hcl")]);
    api.wait_running("crunch", 5, SOON);
    wait_for_nodes(&api, 3);

    let lost = cli.run(["simulate", "-lose", "pool=workers", "-add", "2:pool=workers"]);
    assert_eq!(lost.status, Some(2), "{lost:?}");
    assert!(
        lost.stdout.starts_with("1 allocation would find no room") && lost.stdout.contains("new-1, new-2"),
        "{lost:?}"
    );

    cli.ok(["job", "scale", "-detach", "crunch", "2"]);
    wait_for_nodes(&api, 1);
    api.wait_running("crunch", 2, SOON);
    cli.ok(["job", "stop", "crunch"]);
    wait_for_nodes(&api, 0);
}

#[test]
fn a_webhook_gets_the_size_and_one_that_hangs_is_named() {
    let cluster = Cluster::empty();
    let ip = address::claim();
    let webhook = TcpListener::bind((ip, 0)).unwrap();
    let url = format!("http://{}/size", webhook.local_addr().unwrap());
    let target =
        format!("target \"webhook\" {{\n url = {url:?}\n headers = {{ X-Key = \"k\" }}\n timeout = \"1s\"\n}}");
    let config = format!("autoscaler {{\n pool \"default\" {{\n min = 2\n max = 3\n {target}\n}}\n}}\n");
    let mut server = cluster.agent("server", ip, Role::Both, "");
    server.configure(&config);
    server.start();
    wait_for("the webhook is named", SOON, || {
        let info = server.cli().run(["node", "pool", "info", "default"]).stdout;
        ensure!(info.contains("the webhook has not answered within 1s"), "{info}");
        Ok(())
    });
    let lines: Vec<_> = BufReader::new(webhook.accept().unwrap().0).lines().map_while(Result::ok).collect();
    assert!(lines[0].starts_with("POST /size ") && lines.contains(&"x-key: k".to_owned()), "{lines:?}");
    assert!(lines.last().unwrap().starts_with(r#"{"Pool":"default","Size":2,"#), "{lines:?}");
}
