//! Nodes that cannot be dialled.

use std::io::ErrorKind;
use std::net::TcpStream;

use orch_tests::lan::{Capture, Lan, shell};
use orch_tests::{Agent, wait_for};

use super::jobs::Job;
use super::member::{Answer, Member};
use super::sockets::{end_of, keep_alive};
use super::{INGRESS, failed_step, visit};
use crate::SOON;
use crate::needs_root::site::Site;

#[test]
fn nodes_behind_nat_dial_back_or_meet_at_a_hub() {
    let mut site = Site::start();
    site.add_client("");
    for hcl in ["", "", "client {\n mesh { advertise = \"10.77.0.5:14650\" }\n}"] {
        site.add_client_on(Lan::machine_behind_nat, |agent| agent.configure(hcl));
    }
    let router = site.machines[3].router.as_ref().unwrap();
    router.shell("iptables -t nat -A PREROUTING -p tcp --dport 14650 -j DNAT --to 192.168.0.2:4650").unwrap();
    let [public, home, shop, forwarded] = [("public", "c2"), ("home", "c3"), ("shop", "c4"), ("forwarded", "c5")]
        .map(|(id, node)| Job::callee(id, node).routed(None).run(&site));

    assert_reaches(&home, "public");
    assert_reaches(&public, "home");
    assert_reaches(&home, "forwarded");
    assert_reaches(&forwarded, "home");
    assert_eq!(failed_step(&site, "home", "shop:80"), "link");

    site.add_client_on(Lan::machine, |agent| {
        agent.configure(&format!("{INGRESS}client {{\n mesh {{ hub = true }}\n}}"));
        drop_root(agent);
    });
    assert_reaches(&home, "shop");
    assert_reaches(&shop, "home");

    for host in ["public", "home"] {
        assert_eq!(wait_for("the route is served", SOON, || visit(6, host)).caller, "10.112.0.1");
    }
    Job::caller("rootless", "c6").submit(&site);
    site.cluster.cli().wait_shown(&["job", "why", "rootless"], &["mesh", "as root"]);

    let mut kept = [home.connect("shop", 80), public.connect("home", 80)];
    assert!(kept.iter_mut().all(|connection| Answer::on(connection).is_ok()));
    let address = home.address("shop", 7);
    let probing = home.within(|| TcpStream::connect(address)).unwrap();
    site.cluster.servers[0].kill();
    assert!(kept.iter_mut().all(|connection| Answer::on(connection).is_ok()), "only a new link needs a server");
    assert_reaches(&home, "public");

    keep_alive(&probing);
    site.machines[2].router.as_ref().unwrap().unplug().unwrap();
    assert_eq!(end_of(&probing), ErrorKind::TimedOut, "the hub does not answer in the place of a silent node");
}

#[track_caller]
fn assert_reaches(caller: &Member, service: &str) {
    let capture = Capture::start().unwrap();
    assert_eq!(caller.call(&format!("{service}/a-secret")).unwrap().caller, caller.ip);
    assert_eq!(Answer::on_flow(&caller.flow(service)).unwrap().caller, caller.ip);
    assert!(!capture.has_seen("a-secret"));
}

fn drop_root(agent: &mut Agent) {
    let dir = agent.dir.display();
    let binary = agent.binary.display();
    // The user may be unable to enter the directory of the build.
    shell(&format!("chown -R 60000 {dir}; ln {binary} {dir}/binary || cp {binary} {dir}/binary")).unwrap();
    agent.binary = agent.dir.join("binary");
    agent.wrap("setpriv --reuid 60000 --regid 60000 --clear-groups");
}
