//! Upstreams to services with a sidecar, between machines.

use std::fs;
use std::time::Duration;

use anyhow::ensure;
use nix::sys::signal::Signal;
use orch_tests::api::Alloc;
use orch_tests::lan::{Capture, shell};
use orch_tests::{Agent, processes, wait_for};
use serde_json::Value;

use super::networks::{APPLICATION, DATABASE, connect_to_upstream, relay};
use super::site::{CURL, Site, in_task, wait_for_output};
use crate::SOON;

/// What the database answers to a caller in the mesh: the address that it sees.
const LOOPBACK: &str = "127.0.0.1";

/// The database on the first client, and its caller on the second.
fn start_site(first_client: &str) -> (Site, Alloc) {
    let mut site = Site::start();
    site.add_client(first_client);
    site.add_client("");
    site.run("db", "c2", "127.0.0.1 9001", DATABASE);
    let app = site.run("app", "c3", ":: 80", APPLICATION);
    (site, app)
}

fn query(app: &Alloc, path: &str) -> anyhow::Result<String> {
    in_task(app, &format!("{CURL} --max-time 30 http://127.0.0.1:5432{path}"))
}

fn state_file(agent: &Agent, name: &str) -> anyhow::Result<String> {
    Ok(fs::read_to_string(agent.data_dir().join("client").join(name))?)
}

#[test]
fn upstreams_are_encrypted_between_nodes() {
    let (site, app) = start_site("ports { mesh = 4750 }");
    wait_for_output(LOOPBACK, || query(&app, "/"));
    let instance = &site.cluster.api().get("/v1/service/count-db").unwrap()[0];
    assert_eq!(instance["MeshEndpoint"], "10.77.0.2:4750");

    let capture = Capture::start().unwrap();
    site.machines[1].shell(&format!("{CURL} http://10.77.0.2:{}/a-plain-secret", instance["Port"])).unwrap();
    assert!(capture.has_seen("a-plain-secret"), "the capture sees plain text between the nodes");
    assert_eq!(query(&app, "/an-encrypted-secret").unwrap(), LOOPBACK);
    assert!(!capture.has_seen("an-encrypted-secret"));
    assert!(shell(&format!("{CURL} http://10.77.0.2:4750/")).is_err());

    let neighbour = site.run("neighbour", "c2", ":: 80", APPLICATION);
    wait_for_output(LOOPBACK, || query(&neighbour, "/"));

    let relay = relay(&site.cluster.clients[0]).unwrap();
    let socket_maker = shell(&format!("pgrep -P {relay}")).unwrap();
    let privileges = |pid: &str| shell(&format!("awk '/^(Uid|CapPrm)/ {{ print $2 }}' /proc/{pid}/status")).unwrap();
    assert_eq!(privileges(&relay.to_string()), "65534\n0000000000000000");
    assert_eq!(privileges(&socket_maker), "65534\n0000000000200000", "only CAP_SYS_ADMIN");
    processes::signal(socket_maker.parse().unwrap(), Signal::SIGKILL);
    assert_eq!(query(&app, "/").unwrap(), LOOPBACK, "the call waits for the next relay");
}

#[test]
fn a_node_whose_mesh_port_is_taken_says_so_and_is_not_called_until_it_is_free() {
    let mut site = Site::start();
    site.add_client("");
    site.add_client("");
    let other_program = site.machines[0].within(|| std::net::TcpListener::bind("0.0.0.0:4650")).unwrap();
    site.run("db", "c2", "127.0.0.1 9001", DATABASE);
    let app = site.run("app", "c3", ":: 80", APPLICATION);
    wait_for_output("true", || Ok(site.cluster.clients[0].log().contains("set another ports.mesh").to_string()));
    // The caller tries the port, not the published one.
    other_program.set_nonblocking(true).unwrap();
    let call = std::thread::spawn(move || query(&app, "/"));
    wait_for("the caller opens a link", SOON, || Ok(other_program.accept().map(drop)?));
    drop(other_program);
    assert_eq!(call.join().unwrap().unwrap(), LOOPBACK);
}

#[test]
fn calls_go_on_through_a_rotation_of_the_authority_and_end_with_a_revocation() {
    let (site, app) = start_site("");
    wait_for_output(LOOPBACK, || query(&app, "/"));
    let mut kept = connect_to_upstream(&app);
    let former = site.cluster.cli().ok(["tls", "ca", "show"]);
    let count_trusting_former = || {
        let trusts_former = |client| {
            let saved: Value = serde_json::from_str(&state_file(client, "mesh.json")?)?;
            anyhow::Ok(saved["trust"]["roots"].as_str().is_some_and(|roots| roots.contains(former.trim())))
        };
        site.cluster.clients.iter().map(|client| trusts_former(client).map(u8::from)).sum::<anyhow::Result<u8>>()
    };
    wait_for_output("2", || Ok(count_trusting_former()?.to_string()));

    site.cluster.cli().ok(["tls", "ca", "rotate"]);
    wait_for("both nodes trust only the next authority", Duration::from_secs(60), || {
        assert_eq!(query(&app, "/").unwrap(), LOOPBACK);
        assert_eq!(kept.send("GET", "/", b"").unwrap().status, 200);
        ensure!(count_trusting_former()? == 0);
        Ok(())
    });
    assert_eq!(query(&app, "/").unwrap(), LOOPBACK);

    site.cluster.cli().ok(["node", "revoke", &app.node_id]);
    wait_for("the connection of the revoked node ends", SOON, || {
        ensure!(kept.send("GET", "/", b"").is_err());
        Ok(())
    });
}

#[test]
fn new_agents_and_relays_open_links_without_a_server() {
    let (mut site, app) = start_site("");
    wait_for_output(LOOPBACK, || query(&app, "/"));
    wait_for("the nodes have saved what they know", SOON, || {
        let services = state_file(&site.cluster.clients[1], "services.json")?;
        ensure!(services.contains("10.77.0.2:4650") && services.contains("passing"), "{services}");
        for client in &site.cluster.clients {
            ensure!(state_file(client, "mesh.json")?.contains("BEGIN CERTIFICATE"));
        }
        Ok(())
    });

    site.cluster.servers[0].kill();
    for (machine, client) in site.machines.iter().zip(&mut site.cluster.clients) {
        client.kill();
        processes::signal(relay(client).unwrap(), Signal::SIGKILL);
        machine.within(|| client.spawn());
    }
    wait_for_output(LOOPBACK, || query(&app, "/"));
}
