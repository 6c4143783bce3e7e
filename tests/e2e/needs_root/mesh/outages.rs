//! Calls while instances, agents, servers and machines come and go.

use std::time::Duration;

use anyhow::ensure;
use nix::sys::signal::Signal;
use orch_tests::lan::shell;
use orch_tests::steady_load::SteadyLoad;
use orch_tests::stop::StopFlag;
use orch_tests::{http, processes, wait_for};

use super::jobs::{HTTP, Job};
use super::member::Answer;
use super::{edge, orch, state_file, two_nodes};
use crate::SOON;
use crate::needs_root::networks::relay;
use crate::needs_root::site::wait_for_output;

const ROLLING: &str = r#"
shutdown_delay = "1s"
update { min_healthy_time = "100ms" }
migrate { min_healthy_time = "100ms" }"#;

/// Lets a node start the group again without a server.
const KEEP: &str = "disconnect {\n lost_after = \"24h\"\n replace = false\n}";

#[test]
fn no_request_fails_in_ten_deployments_and_a_drain() {
    let mut site = two_nodes("");
    site.add_client("");
    let job = Job { nodes: "c2|c3|c4", ..Job::pair("api") }.meta(&[HTTP]).group(ROLLING);
    job.run(&site);
    let web = Job::caller("web", "c4").run(&site);
    let [by_request, by_connection] = [80, 81].map(|port| web.address("api", port));
    let load = web.within(|| SteadyLoad::start(by_request, "/", 100, 4));
    let stop = StopFlag::default();
    let connect_repeatedly = || {
        while !stop.is_set() {
            http::get(by_connection, "/", SOON).unwrap();
            std::thread::sleep(Duration::from_millis(20));
        }
    };
    std::thread::scope(|scope| {
        let _stop = stop.set_on_drop();
        scope.spawn(|| web.within(connect_repeatedly));
        for version in 1..=10 {
            job.clone().version(&version.to_string()).submit(&site);
            job.wait_deployment(&site, version, "successful");
        }
        let moved = job.wait_ready(&site).into_iter().find(|one| one.alloc.node_id != web.alloc.node_id).unwrap().alloc;
        orch(&site, &format!("node drain -enable -yes {}", moved.node_id));
        crate::wait_no_processes(&[moved]);
        job.wait_ready(&site);
    });
    let period = load.period();
    load.finish();
    assert!(period.answered > 0 && period.failures.is_empty(), "{period}");
    assert_eq!(web.call("api").unwrap().version, "10");
}

#[test]
fn connections_outlive_agents_and_known_calls_outlive_servers_and_a_reboot() {
    let mut site = two_nodes("");
    orch(&site, "intention create -deny -port 81 web db");
    let db = Job::callee("db", "c2").group(KEEP).run(&site);
    let web = Job::callee("web", "c3").group(KEEP).run(&site);
    let assert_calls = || {
        for answer in [web.call("db"), web.call(&db.ip), Answer::on_flow(&web.flow("db"))].map(Result::unwrap) {
            assert_eq!((&answer.caller, &answer.instance), (&web.ip, &db.ip));
        }
        assert!(web.is_reset("db:81"));
    };
    assert_calls();
    let mut kept = web.connect("db", 80);
    for position in [0, 1] {
        site.cluster.clients[position].kill();
        assert_calls();
        site.start_client(position);
        assert_calls();

        // Another RPC port replaces the relay in the same way as another version. The first is still there at the rollback.
        for change in ["s/= 4647/= 4747/", "s/= 4747/= 4647/"] {
            let client = &mut site.cluster.clients[position];
            let former = shell(&format!("ls {}/client/relay/*.sock", client.data_dir().display())).unwrap();
            client.terminate();
            shell(&format!("sed -i '{change}' {}/agent.hcl", client.dir.display())).unwrap();
            site.start_client(position);
            wait_for_output("false", || Ok(std::fs::exists(&former)?.to_string()));
            assert_calls();
            Answer::on(&mut kept).unwrap();
        }
    }
    wait_for("the caller's node has saved the callee", SOON, || {
        let saved = state_file(&site.cluster.clients[1], "services.json")?;
        ensure!(saved.contains(&db.alloc.id) && saved.contains("passing"), "{saved}");
        Ok(())
    });

    site.cluster.servers[0].kill();
    assert_calls();
    let address = web.address("db", 80).to_string();
    site.cluster.clients.iter_mut().for_each(orch_tests::Agent::kill);
    while let Some(pid) = relay(&site.cluster.clients[1]) {
        processes::signal(pid, Signal::SIGKILL);
    }
    assert!(web.is_reset(&address), "without a relay, the call must not reach the caller's own port");

    for (machine, client) in site.machines.iter().zip(&site.cluster.clients) {
        processes::wipe(&client.dir, site.cluster.cgroup_parent()).unwrap();
        machine.shell("nft flush ruleset; ip link delete orch").unwrap();
    }
    for (machine, client) in site.machines.iter().zip(&mut site.cluster.clients) {
        machine.within(|| client.boot()).unwrap();
    }
    for member in [&db, &web] {
        wait_for_output("false", || Ok(processes::of_alloc(&member.alloc.id).is_empty().to_string()));
    }
    // Without a server, the caller's node does not hear that the callee is starting again, and holds no call for it.
    wait_for_output("false", || Ok(db.shell("ss -Hltn sport 80")?.is_empty().to_string()));
    assert_calls();
}

#[test]
fn an_edge_node_gets_only_its_rules_and_holds_no_idle_link() {
    let site = two_nodes("client { heartbeat_interval = \"270s\" }");
    orch(&site, "intention create -deny relevant-caller centre");
    orch(&site, "intention create -deny unrelated-caller office");
    Job::callee("centre", "c2").run(&site);
    Job::caller("till", "c3").run(&site).call("centre").unwrap();
    let links = || site.machines[1].shell("ss -Hnto state established dport 4650");
    // The kernel shows another timer until the last bytes are acknowledged.
    wait_for("the link waits for its first probe", SOON, || {
        let link = links()?;
        ensure!(link.contains("keepalive,4min"), "{link}");
        Ok(())
    });

    Job::caller("office", "c2").run(&site).call("centre").unwrap();
    let count =
        |source| Ok(edge(&site.cluster.api().get("/v1/orch/mesh")?, source, "centre")["Connections"].to_string());
    wait_for_output("1", || count("office"));
    assert_eq!(count("till").unwrap(), "null");
    wait_for_output("", links);
    let saved = state_file(&site.cluster.clients[1], "services.json").unwrap();
    assert!(saved.contains("relevant-caller") && !saved.contains("unrelated-caller"), "{saved}");
}
