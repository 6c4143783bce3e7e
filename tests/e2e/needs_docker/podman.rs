//! The driver `podman` in an agent.

use anyhow::ensure;
use orch_tests::engine::{Engine, IMAGE};
use orch_tests::{Cluster, Role, address, http, wait_for};

use super::containers;
use crate::SOON;

#[test]
fn containers_of_podman_share_the_network_of_their_group_and_survive_the_agent() {
    let cluster = Cluster::empty();
    let engine = Engine::podman();
    engine.enter_network();
    engine.docker(&["tag", IMAGE, "docker.io/library/busybox:1.36"]);
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    agent.configure(&engine.agent_hcl());
    agent.start();
    let api = agent.api().with_timeout(SOON);
    cluster.run_job_on(&agent, include_str!("../../../examples/podman.hcl"));
    let alloc = api.wait_running("podman", 1, SOON).remove(0);
    let page = "hello from Podman\n";
    wait_for("the probe has printed the page", SOON, || {
        let output = api.stdout(&alloc.id, "probe")?;
        ensure!(output == page, "{output:?}");
        Ok(())
    });
    let started = || engine.docker(&["inspect", "-f", "{{.State.StartedAt}}", &format!("httpd-{}", alloc.id)]);
    let before = started();

    agent.kill();
    agent.start();
    let exec = ["alloc", "exec", "-i=false", "-t=false", "-task", "httpd", &alloc.id, "cat", "/local/index.html"];
    wait_for("the agent has restored the task", SOON, || {
        let run = agent.cli().run(exec);
        ensure!(run.stdout == page, "{run:?}");
        Ok(())
    });
    assert_eq!(http::get(api.port(&alloc.id, "http").unwrap(), "/", SOON).unwrap(), page);
    assert_eq!(started(), before);
    let stats = api.get(&format!("/v1/client/allocation/{}/stats", alloc.id)).unwrap();
    assert!(stats["Tasks"]["httpd"]["ResourceUsage"]["MemoryStats"]["RSS"].as_u64() > Some(0), "{stats}");

    agent.cli().ok(["job", "stop", "podman"]);
    wait_for("all containers are removed", SOON, || {
        let left = containers(&engine);
        ensure!(left.is_empty(), "{left}");
        Ok(())
    });
}
