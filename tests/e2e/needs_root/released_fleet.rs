//! The clients, the volumes and the second region of the cluster in `tests/released/a712e19a`.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::ensure;
use orch_tests::api::{Alloc, text};
use orch_tests::lan::{Lan, shell};
use orch_tests::{Agent, Api, Cluster, Role, jobs, processes, storage, wait_for};
use serde_json::{Value, json};

use super::site::wait_for_output;
use crate::SOON;
use crate::released::federated::{WEST, start_from_backup, start_server};
use crate::released::secured::allocs_with_status;
use crate::released::{self, FEDERATED};

/// The addresses that the agents had. Each test has a network of its own.
const SERVER: Ipv4Addr = Ipv4Addr::new(127, 77, 1, 1);
const CLIENT: Ipv4Addr = Ipv4Addr::new(127, 77, 1, 2);
const EDGE: Ipv4Addr = Ipv4Addr::new(127, 77, 1, 3);
const EAST: Ipv4Addr = Ipv4Addr::new(127, 77, 1, 4);

/// Records of volumes and the plugin's job have this path, so each test mounts its own there.
const DISKS: &str = "/run/released/disks";

/// A sealed secret opens only at the path where it was written.
const EDGE_ALLOCS: &str = "/run/released/edge/alloc";

/// Gives this thread a network of its own, and the volumes and the plugin at their paths.
fn enter_machine() -> Lan {
    let lan = Lan::enter().unwrap();
    processes::isolate_mounts().unwrap();
    shell("mount -t tmpfs -o mode=755 none /run").unwrap();
    FEDERATED.unpack("disks", Path::new(DISKS));
    let plugin = storage::repository().join("tests/csi/plugin.py");
    let script = format!("#!/bin/sh\nexec '{}' '{}' \"$@\"\n", orch_tests::tools::python(), plugin.display());
    fs::write("/run/released/plugin", script).unwrap();
    // The archive does not keep owners.
    shell(&format!("chmod +x /run/released/plugin && cd {DISKS} && chown -R 65534 client/* edge/* storage/volumes/*"))
        .unwrap();
    lan
}

/// The client whose data is in `part`. It is not started.
fn client(cluster: &Cluster, part: &str, ip: Ipv4Addr, extra: &str) -> Agent {
    let common = "network_interface = \"lan\"\nnode_pool = \"shops\"";
    let hcl = format!("{}{common}\nhost_volumes_dir = \"{DISKS}/{part}\"\n{extra}", released::CLIENT);
    let agent = cluster.agent(&format!("{part}1"), ip, Role::Client { servers: vec![SERVER] }, &hcl);
    agent.configure(WEST);
    FEDERATED.unpack(part, &agent.data_dir());
    // With the serial number of another machine, it would wait to hear whether it is a copy.
    fs::remove_file(agent.data_dir().join("client/hardware-id")).unwrap();
    agent
}

fn storage_node(cluster: &Cluster) -> Agent {
    let agent = client(cluster, "client", CLIENT, "");
    // The storage remembers where its volume is mounted, and would take the new data directory for a second user.
    shell(&format!("sed -i 's|/run/released/client|{}|g' {DISKS}/storage/state.json", agent.data_dir().display()))
        .unwrap();
    agent
}

fn edge_node(cluster: &Cluster) -> Agent {
    let hcl = format!(
        r#"
heartbeat_interval       = "270s"
offline_secrets_key_file = "{DISKS}/secrets.key"
alloc_dir                = "{EDGE_ALLOCS}"
meta {{ ring = "test" }}"#
    );
    let agent = client(cluster, "edge", EDGE, &hcl);
    shell(&format!("mkdir /run/released/edge && mv {}/alloc {EDGE_ALLOCS}", agent.data_dir().display())).unwrap();
    agent
}

/// Adds `server`, starts both clients, and waits until the same allocations run again.
fn start_clients(cluster: &mut Cluster, server: Agent) -> Api {
    let api = FEDERATED.manager(&server);
    cluster.servers.push(server);
    cluster.clients = vec![storage_node(cluster), edge_node(cluster)];
    cluster.clients.iter_mut().for_each(Agent::start);
    // The server's state says that they run all along, so only the processes tell.
    wait_for("all allocations have a process", SOON, || {
        let mut missing = FEDERATED.known_allocs();
        missing.retain(|id| processes::of_alloc(id).is_empty());
        ensure!(missing.is_empty(), "{missing:?}");
        Ok(())
    });
    wait_for_output(&FEDERATED.known_allocs().join(" "), || Ok(allocs_with_status(&api, "running").join(" ")));
    for log in cluster.clients.iter().map(Agent::log) {
        assert!(!log.contains("unreadable record") && !log.contains("local state is damaged"), "{log}");
    }
    api
}

/// Waits until the running allocation of `job` has printed `end` last, with its own ID in place of `ID`.
#[track_caller]
fn wait_printed(api: &Api, job: &str, end: &str) {
    wait_for(&format!("{job} has printed {end:?}"), SOON, || {
        let allocs = api.allocs(job)?;
        let alloc = allocs.iter().find(|alloc| alloc.runs()).ok_or_else(|| anyhow::anyhow!("{allocs:?}"))?;
        let printed = api.stdout(&alloc.id, "main")?.replace(&alloc.id, "ID");
        ensure!(printed.ends_with(end), "{printed}");
        Ok(())
    });
}

/// Each task has added its ID to its data a second time, and printed the data.
fn check_data(api: &Api) {
    let before_move = api.allocs("db").unwrap().into_iter().find(|alloc| !alloc.runs()).unwrap().id;
    wait_printed(api, "db", &format!("ID\n{before_move}\nID\nID\n"));
    wait_printed(api, "gallery", "ID\nID\nID\n");
    wait_printed(api, "shop", "EUR of-the-database\nID\nID\n");
}

#[test]
fn rebooted_clients_find_their_volumes_and_jobs_go_on_changing() {
    let _lan = enter_machine();
    let mut cluster = Cluster::empty();
    let server = start_server(&cluster, SERVER);
    let api = start_clients(&mut cluster, server);
    check_data(&api);

    // The new version takes the sticky disk over, and the completed migration does not run again.
    let first = api.allocs("shop").unwrap().into_iter().find(Alloc::runs).unwrap().id;
    api.put("/v1/var/kv/shop/currency", &json!({"Items": {"value": "CHF", "orch-kv": "true"}})).unwrap();
    wait_printed(&api, "shop", &format!("CHF of-the-database\n{first}\n{first}\nID\n"));
    assert_eq!(
        released::sorted(&api.get("/v1/job/shop/allocations").unwrap(), "TaskGroup"),
        ["main", "main", "migrate"]
    );

    let mut warehouse = jobs::sleeper("warehouse");
    warehouse["NodePool"] = json!("shops");
    warehouse["TaskGroups"][0]["Update"] = json!({"MinHealthyTime": 1});
    api.register(&warehouse).unwrap();
    api.wait_running("report", 1, SOON);

    // The plugin needs the stored secret for each of the calls.
    api.send("DELETE", "/v1/job/gallery", &Value::Null).unwrap();
    for volume in ["restored", "media"] {
        wait_for("the volume is released and deleted", SOON, || {
            let response = api.send("DELETE", &format!("/v1/volume/csi/{volume}/delete"), &Value::Null)?;
            ensure!(response.status == 200, "{}", response.text());
            Ok(())
        });
    }
    assert_eq!(shell(&format!("ls {DISKS}/storage/volumes")).unwrap(), "snap-monday");
}

#[test]
fn clients_return_with_their_volumes_to_a_new_server_with_the_backup() {
    let _lan = enter_machine();
    let mut cluster = Cluster::empty();
    let server = start_from_backup(&cluster, SERVER);
    check_data(&start_clients(&mut cluster, server));
}

#[test]
fn an_edge_node_starts_its_task_with_its_secret_while_no_server_answers() {
    let _lan = enter_machine();
    let mut cluster = Cluster::empty();
    cluster.clients.push(edge_node(&cluster));
    cluster.clients[0].start();
    let logs = format!("cat {EDGE_ALLOCS}/*/alloc/logs/main.stdout.0 | grep of-the");
    wait_for_output("of-the-till\nof-the-till", || shell(&logs));
}

#[test]
fn joined_regions_trust_each_other_replicate_and_end_their_rollout() {
    let _lan = Lan::enter().unwrap();
    let mut cluster = Cluster::empty();
    cluster.servers.push(start_server(&cluster, SERVER));
    let hcl = format!("{}authoritative_region = \"west\"", released::SERVER);
    let mut east = cluster.agent("east1", EAST, Role::Server { expect: 1, join: Vec::new() }, &hcl);
    east.configure(&format!("region = \"east\"\nacl {{ replication_token = {:?} }}\n", FEDERATED.known("management")));
    FEDERATED.unpack("east", &east.data_dir());
    east.start();
    cluster.servers.push(east);
    let west = FEDERATED.manager(&cluster.servers[0]);

    let copy = wait_for("the west passes a request on", SOON, || west.get("/v1/job/everywhere?region=east"));
    assert_eq!(copy["TaskGroups"][0]["Count"], 3);
    assert_eq!(west.send("PUT", "/v1/namespace/later", &json!({"Name": "later"})).unwrap().status, 200);
    wait_for("the east has replicated the namespace", SOON, || west.get("/v1/namespace/later?region=east"));

    let role = Role::Client { servers: vec![EAST] };
    let token = text(&west.put("/v1/orch/join-token?region=east", &json!({})).unwrap()["Token"]);
    let mut node = cluster.agent("client1", CLIENT, role, &format!("{}node_pool = \"shops\"", released::CLIENT));
    node.configure("region = \"east\"\n");
    node.wrap(&format!("env ORCH_JOIN_TOKEN={token}"));
    node.start();
    cluster.clients.push(node);
    wait_for_output("successful", || Ok(text(&west.get("/v1/orch/job/everywhere/regions")?[1]["Status"])));
}
