//! Upstreams to services with a sidecar, between machines.

use std::time::Duration;

use anyhow::ensure;
use nix::sys::signal::Signal;
use orch_model::mesh::{MeshName, MeshTopic};
use orch_tests::api::Alloc;
use orch_tests::http::{self, Connection};
use orch_tests::lan::{Capture, shell};
use orch_tests::{processes, wait_for};
use serde_json::Value;

use super::jobs::Job;
use super::member::Answer;
use super::{assert_fails, orch, run_cases, state_file, two_nodes};
use crate::SOON;
use crate::needs_root::networks::{APPLICATION, DATABASE, connect_to_upstream, relay};
use crate::needs_root::site::{CURL, Site, in_task, wait_for_output};

/// What the database answers to a caller in the mesh: the address that it sees.
const LOOPBACK: &str = "127.0.0.1";

const OPEN_PORT_WARNING: &str = "open_sidecar_ports";

/// The database on the first client, and its caller on the second.
fn start_site(server: &str, first_client: &str) -> (Site, Alloc) {
    let mut site = Site::with_server(server);
    site.add_client(first_client);
    site.add_client("");
    site.run("db", "c2", "127.0.0.1 9001", DATABASE);
    let app = site.run("app", "c3", ":: 80", APPLICATION);
    (site, app)
}

fn query(app: &Alloc, path: &str) -> anyhow::Result<String> {
    in_task(app, &format!("{CURL} --max-time 30 http://127.0.0.1:5432{path}"))
}

#[test]
fn upstreams_are_encrypted_between_nodes() {
    let (site, app) = start_site("server { open_sidecar_ports = true }", "ports { mesh = 4750 }");
    wait_for_output(LOOPBACK, || query(&app, "/"));
    let instance = &site.cluster.api().get("/v1/service/count-db").unwrap()[0];
    assert_eq!(instance["MeshEndpoint"], "10.77.0.2:4750");

    assert!(with_sidecar("warned", "").submit(&site).contains(OPEN_PORT_WARNING));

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
    assert_eq!(privileges(&relay.to_string()), "65531\n0000000000000000");
    assert_eq!(privileges(&socket_maker), "65531\n0000000000202000", "only CAP_SYS_ADMIN and CAP_NET_RAW");
    let key = site.cluster.clients[0].data_dir().join("client/mesh.json");
    for command in [format!("kill -0 {relay}"), format!(": < /proc/{relay}/mem"), format!(": < {}", key.display())] {
        let as_user = |id| shell(&format!("setpriv --reuid {id} --regid {id} --clear-groups sh -c '{command}'"));
        assert!(as_user(0).is_ok() && as_user(65534).is_err(), "{command}");
    }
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
    other_program.set_nonblocking(true).unwrap();
    let call = std::thread::spawn(move || query(&app, "/"));
    wait_for("the caller opens a link", SOON, || Ok(other_program.accept().map(drop)?));
    drop(other_program);
    assert_eq!(call.join().unwrap().unwrap(), LOOPBACK);
}

#[test]
fn calls_go_on_through_a_rotation_of_the_authority_and_end_with_a_revocation() {
    let (site, app) = start_site("", "");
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
    let (mut site, app) = start_site("", "");
    wait_for_output(LOOPBACK, || query(&app, "/"));
    wait_for("the nodes have saved what they know", SOON, || {
        let services = state_file(&site.cluster.clients[1], "services.json")?;
        ensure!(services.contains("10.77.0.2:4650") && services.contains("passing"), "{services}");
        // Each node saves at its own time, and a callee admits no call without its intentions.
        let of_callee = state_file(&site.cluster.clients[0], "services.json")?;
        let intentions = Value::from(MeshTopic::Policy(MeshName::new("default", "count-db")).key());
        ensure!(of_callee.contains(&intentions.to_string()), "{of_callee}");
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

/// A callee on `c2` with a bridge network. `proxy` is HCL for that block of its sidecar.
fn with_sidecar(id: &'static str, proxy: &str) -> Job {
    let connect = format!("connect {{\n sidecar_service {{\n proxy {{\n{proxy}\n}}\n}}\n}}");
    Job { mode: "bridge", ..Job::callee(id, "c2").service(&connect) }
}

fn upstream(name: &str, port: u16) -> String {
    format!("upstreams {{\n destination_name = \"{name}\"\n local_bind_port = {port}\n}}\n")
}

#[test]
fn files_written_for_consul_join_the_mesh() {
    run_cases(
        &two_nodes(""),
        &[
            only_allowed_upstreams_reach_a_closed_sidecar,
            a_transparent_proxy_leads_any_port_to_that_of_the_service,
            only_an_exposed_path_is_served_at_its_listener,
        ],
    );
}

fn only_allowed_upstreams_reach_a_closed_sidecar(site: &Site) {
    let job = with_sidecar("closed", "config { protocol = \"http\" }");
    assert!(!job.submit(site).contains(OPEN_PORT_WARNING));
    let closed = job.wait_ready(site).remove(0);
    site.cluster.api().port(&closed.alloc.id, "connect_80").unwrap_err();
    Job::callee("meshed", "c2").run(site);
    let upstreams = upstream("closed", 5001) + &upstream("meshed", 5002);
    let app = Job { nodes: "c3", ..with_sidecar("app", &upstreams) }.run(site);
    assert_eq!(app.call("127.0.0.1:5002").unwrap().caller, "10.112.0.2");
    let mut kept = app.within(|| Connection::open_held(([127, 0, 0, 1], 5001).into(), SOON)).unwrap();
    assert_eq!(Answer::on(&mut kept).unwrap().caller, LOOPBACK);
    orch(site, "intention create -deny app closed");
    wait_for_output("403", || Ok(kept.send("GET", "/", b"")?.status.to_string()));
    app.wait_denied("127.0.0.1:5001");
}

fn a_transparent_proxy_leads_any_port_to_that_of_the_service(site: &Site) {
    let job = with_sidecar("counter", "transparent_proxy { exclude_inbound_ports = [\"81\"] }");
    let counter = Job { port: "82", ..job }.run(site);
    let dashboard = Job { nodes: "c3", ..with_sidecar("dashboard", "transparent_proxy {}") }.run(site);
    for url in ["counter.virtual.consul", "counter:1234"] {
        let answer = dashboard.call(url).unwrap();
        assert_eq!((&answer.caller, answer.port), (&dashboard.ip, 82));
    }
    let is_open = |port: u16| site.machines[0].shell(&format!("{CURL} http://{}:{port}/", counter.bridge_ip())).is_ok();
    assert_eq!([80, 81].map(is_open), [false, true]);
}

fn only_an_exposed_path_is_served_at_its_listener(site: &Site) {
    let path = "path = \"/metrics\"\nprotocol = \"http\"\nlocal_path_port = 82\nlistener_port = \"metrics\"";
    let job = with_sidecar("exposed", &format!("expose {{\n path {{\n{path}\n}}\n}}"));
    let exposed = Job { network: "port \"metrics\" {}", ..job }.run(site);
    let listener = site.cluster.api().port(&exposed.alloc.id, "metrics").unwrap();
    assert_eq!(http::get(listener, "/metrics", SOON).unwrap().parse::<Answer>().unwrap().port, 82);
    assert_fails(http::get(listener, "/", SOON), "404");
}
