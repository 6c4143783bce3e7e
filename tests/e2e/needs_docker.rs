//! Jobs that combine several task drivers, with a real Docker engine.

mod checks;
mod compose;
mod csi;
mod isolation;
mod networks;
mod podman;
mod programs;

use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use orch_tests::api::Alloc;
use orch_tests::engine::{Engine, IMAGE};
use orch_tests::{Agent, Api, Cluster, Role, address, http, processes, wait_for};

use super::{SOON, wait_no_processes};

/// Compiling a WebAssembly component takes long in a debug build.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(120);
/// Lines of the page, one about each of the three other tasks.
const PAGE_LINES: [&str; 3] = ["store: stored by store of mixed", "cache: +PONG", "front: answered by a component"];

#[test]
fn a_container_two_binaries_and_a_component_survive_restarts_and_updates_as_one_job() {
    let engine = Engine::start();
    // Containers and agents must share a network. No other test sees it.
    engine.enter_network();
    engine.docker(&["tag", IMAGE, "busybox:1.36"]);
    let cluster = Cluster::empty();
    let mut agent = cluster.agent("both", address::claim(), Role::Both, "");
    agent.configure(&engine.agent_hcl());
    agent.start();
    let api = agent.api().with_timeout(SOON);
    api.wait_nodes(1, SOON);

    let example = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join("examples/mixed.hcl");
    let text = std::fs::read_to_string(example).unwrap();
    cluster.run_job_on(&agent, &text);
    let first = wait_running(&api);
    wait_for_page(&api, &first);

    // The component is the only task in which no command can run.
    for (task, command, expected) in [
        ("store", "cat /local/www/index.html; hostname >&2; exit 3", "stored by store of mixed\n"),
        ("cache", "ls /; exit 3", "alloc\n"),
        ("page", "echo $NOMAD_TASK_NAME; exit 3", "page\n"),
    ] {
        let run =
            agent.cli().run(["alloc", "exec", "-i=false", "-t=false", "-task", task, &first.id, "sh", "-c", command]);
        assert_eq!(run.status, Some(3), "{task}: {run:?}");
        assert!(run.stdout.contains(expected), "{task}: {run:?}");
    }

    // The example in the README.
    let ping = "redis-cli -h $NOMAD_IP_cache -p $NOMAD_PORT_cache ping";
    let output = agent.cli().ok(["alloc", "exec", "-job", "-task", "cache", "mixed", "sh", "-c", ping]);
    assert_eq!(output, "PONG\n");
    assert_port_forward_works(&agent);

    let before = containers(&engine);
    let tasks = processes::of_alloc(&first.id);
    agent.kill();
    agent.start();
    wait_for("the agent has restored the tasks", SOON, || {
        let now = api.allocs("mixed")?;
        ensure!(now.len() == 1 && now[0].runs() && now[0].restarts == 0, "{now:?}\n{}", agent.log());
        Ok(())
    });
    wait_for_page(&api, &first);
    assert_eq!(containers(&engine), before, "the restart of the agent replaced the container");
    assert_eq!(processes::of_alloc(&first.id), tasks, "the restart of the agent replaced tasks");

    agent.cli().ok(["alloc", "restart", &first.id]);
    wait_for("every task has restarted", COMPILE_TIMEOUT, || {
        let now = api.allocs("mixed")?;
        ensure!(now.len() == 1 && now[0].runs() && now[0].restarts == 4, "{now:?}");
        Ok(())
    });
    wait_for_page(&api, &first);

    let changed = text.replace("stored by {{", "now stored by {{");
    assert_ne!(changed, text);
    cluster.run_job_on(&agent, &changed);
    wait_for("the changed template replaces the allocation", SOON, || {
        let now = api.allocs("mixed")?;
        ensure!(now.iter().any(|alloc| alloc.id == first.id && alloc.desired == "stop"), "{now:?}");
        Ok(())
    });
    let second = wait_running(&api);
    wait_for("the page shows the change", COMPILE_TIMEOUT, || {
        let body = get_page(&api, &second)?;
        ensure!(body.contains("store: now stored by store of mixed"), "{body}");
        Ok(())
    });

    agent.cli().ok(["job", "stop", "-purge", "mixed"]);
    wait_no_processes(&[first, second]);
    wait_for("all containers are removed", SOON, || {
        let left = containers(&engine);
        ensure!(left.is_empty(), "{left}");
        Ok(())
    });
    agent.cli().ok(["system", "gc"]);
    wait_for("mounts and cgroups are removed", SOON, || {
        let mounts = processes::mounts(&agent.data_dir());
        let groups = processes::cgroups(cluster.cgroup_parent());
        ensure!(mounts.is_empty() && groups.len() <= 12, "{mounts:?} {groups:?}");
        Ok(())
    });
}

/// Requests the page through a forwarded local port.
fn assert_port_forward_works(agent: &Agent) {
    let local = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let ports = format!("{}:page", local.port());
    let mut forward = agent.cli().command(["alloc", "port-forward", "-job", "mixed", &ports]).spawn().unwrap();
    let body = wait_for("the forwarded port responds", SOON, || http::get(local, "/", SOON));
    forward.kill().unwrap();
    forward.wait().unwrap();
    assert!(body.contains(PAGE_LINES[0]), "{body}");
}

fn wait_running(api: &Api) -> Alloc {
    api.wait_running("mixed", 1, COMPILE_TIMEOUT).remove(0)
}

fn containers(engine: &Engine) -> String {
    engine.docker(&["ps", "-a", "-q", "--no-trunc"])
}

fn get_page(api: &Api, alloc: &Alloc) -> Result<String> {
    http::get(api.port(&alloc.id, "page")?, "/", SOON)
}

/// Waits until the page has the responses of all other tasks.
#[track_caller]
fn wait_for_page(api: &Api, alloc: &Alloc) {
    wait_for("the page shows all other tasks", COMPILE_TIMEOUT, || {
        let body = get_page(api, alloc)?;
        ensure!(PAGE_LINES.iter().all(|line| body.contains(line)), "{body}");
        Ok(())
    });
}
