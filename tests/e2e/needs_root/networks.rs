//! Networks of groups, between machines.

use std::fs::{self, File};
use std::net::{TcpListener, TcpStream};

use anyhow::ensure;
use nix::sched::{CloneFlags, setns};
use nix::sys::signal::Signal;
use orch_tests::api::Alloc;
use orch_tests::http::Connection;
use orch_tests::lan::shell;
use orch_tests::{Agent, processes, wait_for};
use serde_json::json;

use super::site::{CURL, Site, in_task, wait_for_output};
use crate::SOON;

const DUAL_STACK: &str = r#"
client {
  bridge_network_name        = "own0"
  bridge_network_subnet_ipv6 = "fd00:b::/64"
  host_network "six" { cidr = "fd77::/64" }
}
"#;

const WEB: &str = r#"
network {
  mode = "bridge"
  port "http" {
    static = 8000
    to     = 80
  }
  port "six" {
    static       = 8006
    to           = 80
    host_network = "six"
  }
}
service {
  name = "web"
  port = "http"
}
service {
  name = "web6"
  port = "six"
}
"#;

pub(super) fn relay(agent: &Agent) -> Option<i32> {
    processes::of_directory(&agent.dir)
        .iter()
        .find(|process| process.command.contains("__relay"))
        .map(|process| process.pid)
}

#[track_caller]
fn stop_and_find_nothing(site: &Site, jobs: [&str; 2]) {
    for job in jobs {
        site.cluster.cli().ok(["job", "stop", "-detach", job]);
    }
    for (machine, agent) in site.machines.iter().zip(&site.cluster.clients) {
        // That table stays as long as forwarding does.
        let left = "nft list tables | sed /orch-no-transit/d; ip -o link | grep -v ': lo:\\|: lan@' || true";
        wait_for_output("", || machine.shell(left));
        wait_for("neither relay nor namespaces are left", SOON, || {
            let left = (relay(agent), processes::mounts(&agent.data_dir()));
            ensure!(left == (None, Vec::new()), "{left:?}");
            Ok(())
        });
    }
}

#[test]
fn bridged_tasks_reach_each_other_by_name_across_machines() {
    let mut site = Site::start();
    site.add_client(DUAL_STACK);
    site.add_client(DUAL_STACK);
    // The host of one of them has a name server of its own.
    let _dnsmasq = site.machines[0].within(|| TcpListener::bind("0.0.0.0:53")).unwrap();
    let web = site.run("web", "c2", ":: 80", WEB);
    let visitor = site.run("visitor", "c3", ":: 80", "network { mode = \"bridge\" }");
    let visit = |alloc, host: &str| in_task(alloc, &format!("{CURL} http://{host}/"));
    wait_for_output("10.77.0.3", || visit(&visitor, "web.service.consul:8000"));
    wait_for_output("fd77::3", || visit(&visitor, "web6.service.consul:8006"));
    wait_for_output("172.26.64.1", || visit(&web, "web.default.service.nomad:8000"));
    assert_eq!(in_task(&visitor, "dig +short c2.node.consul").unwrap(), "10.77.0.2");
    let from_outside = || shell(&format!("{CURL} -w ' ' http://10.77.0.2:8000/ 'http://[fd77::2]:8006/'"));
    assert_eq!(from_outside().unwrap(), "10.77.0.1 fd77::1");
    let status = &site.cluster.api().get(&format!("/v1/allocation/{}", visitor.id)).unwrap()["NetworkStatus"];
    assert_eq!((&status["Address"], &status["AddressIPv6"]), (&json!("172.26.64.2"), &json!("fd00:b::2")));
    assert!(site.machines[1].shell("ip -o address show own0").unwrap().contains("172.26.64.1/"));

    // A firewall is reloaded.
    let mut kept = Connection::open((site.machines[0].ip, 8000).into(), SOON).unwrap();
    site.machines[0].shell("nft flush ruleset").unwrap();
    wait_for_output("10.77.0.1 fd77::1", from_outside);
    assert_eq!(kept.send("GET", "/", b"").unwrap().status, 200);

    site.cluster.clients[1].kill();
    assert_eq!(visit(&visitor, "web.service.consul:8000").unwrap(), "10.77.0.3", "names outlive the agent");
    site.start_client(1);
    stop_and_find_nothing(&site, ["web", "visitor"]);
}

const TWO_PORTS: &str = r#"
network {
  mode = "bridge"
  port "http" {
    static = 8000
    to     = 80
  }
  port "contested" {
    static = 8001
    to     = 80
  }
}
"#;

#[test]
fn a_bridge_port_is_open_at_loopback_and_at_every_address_only_on_request() {
    let mut site = Site::start();
    site.add_client("");
    site.add_client("client { bind_wildcard_default_host_network = true }");
    for (machine, (node, is_wildcard)) in site.machines.iter().zip([("c2", false), ("c3", true)]) {
        let second = format!("10.77.0.10{}", &node[1..]);
        machine.shell(&format!("ip address add {second}/24 dev lan")).unwrap();
        let local = machine.within(|| TcpListener::bind("127.0.0.1:8001")).unwrap();
        site.run(node, node, ":: 80", TWO_PORTS);
        wait_for_output("172.26.64.1", || machine.shell(&format!("{CURL} http://127.0.0.1:8000/")));
        assert_eq!(shell(&format!("{CURL} http://{second}:8000/")).is_ok(), is_wildcard);
        assert_eq!(shell(&format!("{CURL} http://{}:8001/", machine.ip)).unwrap(), "10.77.0.1");

        let _visitor = machine.within(|| TcpStream::connect("127.0.0.1:8001")).unwrap();
        local.set_nonblocking(true).unwrap();
        wait_for("the program on loopback keeps its port", SOON, || Ok(local.accept()?));
        assert!(machine.shell("nft list table inet orch").unwrap().contains("127.0.0.0 . 8000"));
    }
    stop_and_find_nothing(&site, ["c2", "c3"]);
}

pub(super) const DATABASE: &str = r#"
network { mode = "bridge" }
service {
  name = "count-db"
  port = "9001"
  connect {
    sidecar_service {}
  }
  check {
    expose   = true
    type     = "http"
    path     = "/health"
    interval = "5s"
    timeout  = "2s"
  }
}
"#;

pub(super) const APPLICATION: &str = r#"
network { mode = "bridge" }
service {
  name = "app"
  connect {
    sidecar_service {
      proxy {
        upstreams {
          destination_name = "count-db"
          local_bind_port  = 5432
        }
      }
    }
  }
}
"#;

/// Opens a connection to the upstream of [`APPLICATION`].
pub(super) fn connect_to_upstream(app: &Alloc) -> Connection {
    let pid = processes::of_alloc(&app.id)[0].pid;
    let opened = std::thread::spawn(move || {
        setns(File::open(format!("/proc/{pid}/ns/net"))?, CloneFlags::CLONE_NEWNET)?;
        Connection::open(([127, 0, 0, 1], 5432).into(), SOON)
    });
    opened.join().unwrap().unwrap()
}

#[test]
fn an_upstream_leads_to_the_loopback_port_of_another_group_and_outlives_the_agent() {
    let mut site = Site::start();
    site.add_client("");
    site.add_client("");
    let db = site.run("db", "c2", "127.0.0.1 9001", DATABASE);
    let app = site.run("app", "c3", ":: 80", APPLICATION);
    let query = || in_task(&app, &format!("{CURL} --max-time 30 http://127.0.0.1:5432/"));
    wait_for_output("127.0.0.1", query);
    let pid = processes::of_alloc(&app.id)[0].pid;
    assert!(
        fs::read_to_string(format!("/proc/{pid}/environ"))
            .unwrap()
            .contains("NOMAD_UPSTREAM_ADDR_count_db=127.0.0.1:5432")
    );
    let mut kept = connect_to_upstream(&app);

    for client in [0, 1] {
        site.cluster.clients[client].kill();
        query().unwrap();
        site.start_client(client);
    }
    wait_for_output("10.77.0.2", || in_task(&app, "dig +short c2.node.consul"));
    assert_eq!(kept.send("GET", "/", b"").unwrap().status, 200);

    let killed = relay(&site.cluster.clients[1]).unwrap();
    processes::signal(killed, Signal::SIGKILL);
    wait_for_output("false", || Ok(processes::is_alive(killed).to_string()));
    query().expect("the port stays open until the next relay serves it");

    site.cluster.cli().ok(["alloc", "stop", "-detach", &db.id]);
    crate::wait_no_processes(&[db]);
    query().expect("a connection waits for the next instance");
    stop_and_find_nothing(&site, ["db", "app"]);
}

const PLUGGED: &str = r#"
network {
  mode = "cni/lab"
  cni {
    args = { IP = "10.88.0.1${NOMAD_ALLOC_INDEX}" }
  }
  port "http" {
    static = 8000
    to     = 53
  }
}
service {
  name         = "web"
  port         = "http"
  address_mode = "alloc"
}
"#;

#[test]
fn cni_plugins_connect_a_group_and_release_its_address_after_a_restart_of_the_agent() {
    let mut site = Site::start();
    let dir = site.cluster.dir().to_owned();
    let ipam =
        json!({ "type": "host-local", "subnet": "10.88.0.0/24", "routes": [{ "dst": "0.0.0.0/0" }], "dataDir": dir });
    let plugins =
        json!([{ "type": "ptp", "ipam": ipam }, { "type": "portmap", "capabilities": { "portMappings": true } }]);
    fs::write(
        dir.join("lab.conflist"),
        json!({ "cniVersion": "1.0.0", "name": "lab", "plugins": plugins }).to_string(),
    )
    .unwrap();
    site.add_client(&format!("client {{ cni_config_dir = {dir:?} }}\n"));
    // Port 53 is free for tasks, although their name server is in their namespace.
    let web = site.run("web", "c2", ":: 53", PLUGGED);
    wait_for_output("10.77.0.1", || shell(&format!("{CURL} http://10.77.0.2:8000/")));
    wait_for_output("10.88.0.10", || in_task(&web, &format!("{CURL} http://web.service.consul:53/")));
    let lease = dir.join("lab/10.88.0.10");
    assert!(lease.exists());

    site.cluster.clients[0].kill();
    fs::remove_file(dir.join("lab.conflist")).unwrap();
    site.cluster.cli().ok(["job", "stop", "-detach", "web"]);
    site.start_client(0);
    wait_for_output("false", || Ok(lease.exists().to_string()));
    assert!(!site.machines[0].shell("iptables -t nat -S").unwrap().contains("8000"));
}
