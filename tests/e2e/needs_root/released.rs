//! The client of the secured cluster in `tests/released/4437104d`, which has an allocation on the bridge.

use std::net::Ipv4Addr;

use anyhow::ensure;
use orch_tests::lan::{Lan, shell};
use orch_tests::{Agent, Api, Cluster, processes, wait_for};

use super::site::{CURL, wait_for_output};
use crate::SOON;
use crate::released::secured::{allocs_with_status, check_scheduling, promote_web};
use crate::released::{Release, SECURED};

/// The addresses that the agents had. Each test has a network of its own.
const SERVER: Ipv4Addr = Ipv4Addr::new(127, 77, 1, 1);
const CLIENT: Ipv4Addr = Ipv4Addr::new(127, 77, 1, 2);

/// Adds the running `server` and the old client to `cluster`. The client is not started.
fn add_agents(cluster: &mut Cluster, server: Agent) -> Api {
    let api = SECURED.manager(&server);
    cluster.clients.push(SECURED.client(cluster, CLIENT, &server, "network_interface = \"lan\""));
    cluster.servers.push(server);
    api
}

/// Waits until the same allocations run again, and the client has read all its records.
fn wait_returned(cluster: &Cluster, api: &Api) {
    // The server's state says that they run all along, so only the processes tell.
    wait_for("all allocations have a process", SOON, || {
        let mut missing = SECURED.known_allocs();
        missing.retain(|id| processes::of_alloc(id).is_empty());
        ensure!(missing.is_empty(), "{missing:?}");
        Ok(())
    });
    // The request goes through the server to the client, whose certificate had expired.
    for (child, expected) in [("launched", "dumped\n"), ("dispatched", "a.png\npixels\n")] {
        let alloc = api.allocs(SECURED.known(child)).unwrap().remove(0);
        wait_for_output(expected, || api.stdout(&alloc.id, "main"));
    }
    wait_for_output(&SECURED.known_allocs().join(" "), || Ok(allocs_with_status(api, "running").join(" ")));
    let log = cluster.clients[0].log();
    assert!(!log.contains("unreadable record") && !log.contains("local state is damaged"), "{log}");
}

/// Waits until the forwarded port of `shop` serves the variable. Its file was in memory, so it is rendered anew.
fn wait_shop_serves() {
    wait_for_output("under-the-second-key", || shell(&format!("{CURL} http://{}:8000/password", Lan::ADDRESS)));
}

#[test]
fn a_rebooted_client_runs_its_allocations_and_completes_the_deployment() {
    let _lan = Lan::enter().unwrap();
    let mut cluster = Cluster::empty();
    let mut server = SECURED.server(&cluster, SERVER);
    server.start();
    let api = add_agents(&mut cluster, server);
    cluster.clients[0].start();
    wait_returned(&cluster, &api);
    wait_shop_serves();
    // A reboot empties the bridge, so the allocation gets the first address, and its service follows.
    wait_for_output("\"172.26.64.2\"", || Ok(api.get("/v1/service/shop-inside")?[0]["Address"].to_string()));

    promote_web(&api);
    wait_for_output("\"successful\"", || Ok(api.get("/v1/job/web/deployment")?["Status"].to_string()));
    let web = api.wait_running("web", 2, SOON);
    assert!(web.iter().any(|alloc| alloc.id == SECURED.known("canary")), "{web:?}");
    for alloc in web {
        wait_for_output("version 1", || Ok(api.stdout(&alloc.id, "main")?.lines().last().unwrap_or_default().into()));
    }
}

#[test]
fn a_client_returns_to_a_new_server_with_the_backup() {
    let _lan = Lan::enter().unwrap();
    let mut cluster = Cluster::empty();
    let mut server = Release::empty_server(&cluster, SERVER);
    SECURED.restore_backup(&mut server);
    SECURED.recover_keys(&server);
    let api = add_agents(&mut cluster, server);
    cluster.clients[0].start();
    wait_returned(&cluster, &api);
    wait_shop_serves();
    wait_for_output("8000", || Ok(api.get("/v1/service/shop")?[0]["Port"].to_string()));
    check_scheduling(&api);
}

#[test]
fn without_a_reboot_the_bridge_is_restored_from_its_record() {
    let _lan = Lan::enter().unwrap();
    let mut cluster = Cluster::empty();
    let mut server = SECURED.server(&cluster, SERVER);
    server.start();
    let api = add_agents(&mut cluster, server);
    let shop = wait_for("the server answers", SOON, || api.allocs("shop")).remove(0);
    let client = &mut cluster.clients[0];
    // Network namespaces and the boot ID outlive an upgrade of the agent, but an archive has neither.
    let namespace = format!("{}/client/networks/{}", client.data_dir().display(), shop.id);
    shell(&format!("unshare --net={namespace} true")).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            processes::isolate_mounts().unwrap();
            let boot_id = SECURED.file("../boot_id");
            shell(&format!("mount --bind '{}' /proc/sys/kernel/random/boot_id", boot_id.display())).unwrap();
            client.start();
        });
    });
    wait_returned(&cluster, &api);
    // The archive lacks the interface, too. Only the record has this address: an empty bridge would assign 172.26.64.2.
    shell(&format!(
        "ip link add shop up master orch type veth peer name eth0 netns {namespace}
         inside='nsenter --net={namespace} ip'
         $inside address add 172.26.64.3/20 dev eth0
         $inside link set eth0 up
         $inside route add default via 172.26.64.1"
    ))
    .unwrap();
    wait_shop_serves();
    assert_eq!(api.get("/v1/service/shop-inside").unwrap()[0]["Address"], "172.26.64.3");
}
