//! Services that belong to no job, and their ports on every node.

use std::collections::BTreeSet;

use anyhow::Result;
use orch_tests::lan::{Lan, shell};
use orch_tests::{Output, wait_for};

use super::jobs::Job;
use super::member::{Answer, ips};
use super::{INGRESS, assert_fails, orch, run_cases, visit};
use crate::SOON;
use crate::needs_root::site::{CURL, Site, wait_for_output};

fn try_apply(site: &Site, name: &str, hcl: &str) -> Output {
    let file = site.cluster.write_job(&format!("name = {name:?}\n{hcl}"));
    site.cluster.cli().run(["service", "apply", file.to_str().unwrap()])
}

#[track_caller]
fn apply(site: &Site, name: &str, hcl: &str) {
    let output = try_apply(site, name, hcl);
    assert_eq!(output.status, Some(0), "{output:?}");
}

fn port(port: u16, to: u16, more: &str) -> String {
    format!("port \"p{port}\" {{\n port = {port}\n to = {to}\n {more}\n}}\n")
}

fn at_node(node: u8, port: u16) -> Result<Answer> {
    shell(&format!("{CURL} http://10.77.0.{node}:{port}/"))?.parse()
}

#[test]
fn a_standalone_service_leads_to_what_it_selects() {
    let mut site = Site::with_server("server { node_ports = \"40000-40100\" }");
    site.add_client("");
    site.add_client_on(Lan::machine, |agent| {
        agent.configure(INGRESS);
        agent.set_log_level("INFO");
    });
    run_cases(
        &site,
        &[
            a_change_of_the_selector_restarts_nothing,
            an_intention_guards_what_a_service_selects,
            every_node_passes_a_node_port_to_every_instance,
            an_external_host_is_checked_at_each_connection,
        ],
    );
    let saved = site.cluster.clients[1].data_dir().join("client/services.json");
    wait_for_output("true", || Ok(std::fs::read_to_string(&saved)?.contains("gate").to_string()));
    let outdated = std::fs::read(&saved).unwrap();
    let next = Job::callee("next", "c2").run(&site);
    apply(&site, "gate", &format!("select {{ job = \"next\" }}\n{}", port(80, 80, "node_port = 40080")));
    wait_for_output(&next.ip, || Ok(at_node(3, 40080)?.instance));

    // The agent dies before it has saved the change, and returns while no server answers.
    site.cluster.servers[0].kill();
    site.cluster.clients[1].kill();
    std::fs::write(&saved, outdated).unwrap();
    assert_eq!(at_node(3, 40080).unwrap().instance, next.ip);
    site.machines[1].within(|| site.cluster.clients[1].boot()).unwrap();
    wait_for_output("true", || Ok(site.cluster.clients[1].log().contains("the last known instances").to_string()));
    (0..20).for_each(|_| assert_eq!(at_node(3, 40080).unwrap().instance, next.ip));

    site.cluster.servers[0].start();
    wait_for("the server leads", SOON, || site.cluster.api().leader());
    orch(&site, "service delete gate");
    for node in [2, 3] {
        wait_for_output("true", || Ok(format!("{:?}", at_node(node, 40080)).contains("curl: (7)").to_string()));
    }
}

fn a_change_of_the_selector_restarts_nothing(site: &Site) {
    let colored = |color, node| Job::callee(color, node).group(&format!("meta {{ color = {color:?} }}")).run(site);
    let [blue, green] = [colored("blue", "c2"), colored("green", "c3")];
    let caller = Job::caller("buyer", "c2").run(site);
    let tags = "tags = [\"traefik.enable=true\", \"traefik.http.routers.shop.rule=Host(`shop`)\"]\n";
    let mut addresses = BTreeSet::new();
    for (color, member) in [("blue", &blue), ("green", &green)] {
        apply(site, "shop", &format!("select {{\n meta {{ color = {color:?} }}\n}}\n{tags}{}", port(8080, 81, "")));
        wait_for_output(&member.ip, || Ok(caller.call("shop:8080")?.instance));
        wait_for_output(&member.ip, || Ok(visit(3, "shop")?.instance));
        assert_eq!(caller.call("shop:8080").unwrap().port, 81);
        addresses.insert(caller.address("shop", 8080));
    }
    assert_eq!(addresses.len(), 1, "it keeps its address");
    let records = caller.resolve("SRV _p8080._tcp.shop.default.svc.cluster.local");
    assert_eq!(Vec::from_iter(records), ["1 1 8080 shop.default.svc.cluster.local."]);
    assert_eq!(site.cluster.api().allocs("blue").unwrap().len(), 1);

    orch(site, "service delete shop");
    let address = addresses.pop_first().unwrap().to_string();
    caller.wait_denied(&address);
    wait_for_output("0", || Ok(caller.resolve("shop.default.svc.cluster.local").len().to_string()));
}

fn an_intention_guards_what_a_service_selects(site: &Site) {
    let job = Job::pair("replicas");
    job.submit(site);
    let replicas = job.wait_ready(site);
    let caller = Job::caller("writer", "c2").run(site);
    apply(site, "primary", "select {\n job = \"replicas\"\n index = 1\n}");
    assert_eq!(caller.wait_allowed("primary").instance, replicas[1].ip);
    orch(site, "intention create -deny writer primary");
    caller.wait_denied("primary");
    caller.wait_denied(&replicas[1].ip);
    caller.call(&replicas[0].ip).unwrap();
}

fn every_node_passes_a_node_port_to_every_instance(site: &Site) {
    let job = Job { count: 2, ..Job::callee("twins", "c2") };
    job.submit(site);
    let twins = ips(&job.wait_ready(site));
    let file =
        |number: u16| format!("select {{ job = \"twins\" }}\n{}", port(80, 80, &format!("node_port = {number}")));
    apply(site, "gate", &file(40080));
    for node in [2, 3] {
        let mut reached = BTreeSet::new();
        wait_for_output(&format!("{twins:?}"), || {
            let answer = at_node(node, 40080)?;
            assert_eq!(answer.caller, "10.112.0.1");
            reached.insert(answer.instance);
            Ok(format!("{reached:?}"))
        });
    }
    for (number, reason) in [(40080, "belongs to the service \"gate\""), (30080, "outside 40000-40100")] {
        let output = try_apply(site, "rival", &file(number));
        assert!(output.status == Some(1) && output.stderr.contains(reason), "{output:?}");
    }
    let squatter = Job { network: "port \"http\" { static = 40080 }", ..Job::caller("squatter", "c3") };
    assert!(squatter.try_submit(site).stderr.contains("is the node port of a standalone service"));

    orch(site, "intention create -deny @ingress gate");
    wait_for_output("true", || Ok(at_node(3, 40080).is_err().to_string()));
    orch(site, "intention delete @ingress gate");
    wait_for("the port is allowed", SOON, || at_node(3, 40080));
}

fn an_external_host_is_checked_at_each_connection(site: &Site) {
    Job { mode: "bridge", network: "port \"http\" { static = 80 }", ..Job::callee("mainframe", "c2") }.run(site);
    let caller = Job::caller("clerk", "c3").run(site);
    apply(site, "legacy", &format!("external = \"10.77.0.2\"\n{}{}", port(8080, 80, ""), port(4650, 4650, "")));
    assert_eq!(caller.wait_allowed("legacy:8080").caller, "10.77.0.3");
    assert_fails(caller.call("legacy:4650"), "curl: (7)");
    orch(site, "intention create -deny clerk legacy");
    caller.wait_denied("legacy:8080");

    // Only its resolution shows that this name leads to the node itself.
    let _listener = site.machines[1].within(|| std::net::TcpListener::bind("127.0.0.1:8099")).unwrap();
    apply(site, "sly", &format!("external = \"localhost\"\n{}", port(80, 8099, "")));
    caller.wait_denied("sly");
    caller.wait_event(site, "localhost leads to");
}
