//! Intentions and scopes, and the reports about calls.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use orch_tests::wait_for;

use super::jobs::{HTTP, Job};
use super::member::Answer;
use super::{PROMETHEUS, edge, failed_step, metric, orch, run_cases, two_nodes};
use crate::SOON;
use crate::needs_root::site::{Site, wait_for_output};

#[test]
fn intentions_and_scopes_decide_about_calls() {
    let mut site = two_nodes(PROMETHEUS);
    run_cases(
        &site,
        &[
            a_denial_ends_connections_and_names_its_rule,
            a_denied_datagram_gets_no_answer,
            a_request_on_an_open_connection_is_forbidden,
            each_scope_has_its_own_service,
            mesh_check_names_the_step_that_fails,
            the_graph_and_the_metrics_count_calls,
        ],
    );
    the_callee_denies_a_caller_whose_node_has_outdated_rules(&mut site);
}

fn a_denial_ends_connections_and_names_its_rule(site: &Site) {
    let db = Job::callee("db", "c2").run(site);
    for (name, node) in [("web", "c3"), ("neighbour", "c2")] {
        let caller = Job::caller(name, node).run(site);
        let mut forbidden = caller.connect("db", 80);
        let mut spared = caller.connect("db", 81);
        orch(site, &format!("intention create -allow -port 81 {name} db"));
        orch(site, &format!("intention create -deny {name} db"));
        wait_for("the connection ends", SOON, || Answer::on(&mut forbidden).err().context("it is open"));
        assert!(caller.is_reset("db") && caller.is_reset(&db.ip));
        Answer::on(&mut spared).unwrap();
        let event = format!("A call to default/db:80 was denied by the intention default/{name} => default/db (deny)");
        caller.wait_event(site, &event);
        orch(site, &format!("intention delete {name} db"));
        caller.wait_allowed("db");
    }
}

fn a_denied_datagram_gets_no_answer(site: &Site) {
    orch(site, "intention create -deny job:sensor collector");
    Job::callee("collector", "c2").run(site);
    let sensor = Job::caller("sensor", "c3").run(site);
    let flow = sensor.flow("collector");
    flow.send(b"reading").unwrap();
    sensor.wait_event(site, "default/job:sensor => default/collector (deny)");
    flow.set_nonblocking(true).unwrap();
    flow.recv(&mut [0]).unwrap_err();
}

fn a_request_on_an_open_connection_is_forbidden(site: &Site) {
    Job::callee("api", "c2").meta(&[HTTP]).run(site);
    let mut kept = Job::caller("app", "c3").run(site).connect("api", 80);
    orch(site, "intention create -deny * api");
    wait_for_output("403", || Ok(kept.send("GET", "/", b"")?.status.to_string()));
}

fn each_scope_has_its_own_service(site: &Site) {
    let [(shop, shop_db), (blog, blog_db)] = [("shop", "shop-db"), ("blog", "blog-db")].map(|(project, db)| {
        let scope = format!("orch_scope = \"{project}\"");
        let db = Job { name: "mysql", ..Job::callee(db, "c2") };
        (Job::caller(project, "c3").meta(&[&scope]).run(site), db.meta(&[&scope]).run(site))
    });
    for _ in 0..4 {
        assert_eq!(shop.call("mysql").unwrap().instance, shop_db.ip);
        assert_eq!(blog.call("mysql").unwrap().instance, blog_db.ip);
    }
    assert!(shop.is_reset(&blog_db.ip));
    shop.wait_event(site, "none of the callee's scopes");
    let stranger = Job::caller("stranger", "c3").run(site);
    for name in ["mysql.default.svc.cluster.local", "tasks.mysql.default.svc.cluster.local", "mysql.service.consul"] {
        assert_eq!(stranger.resolve(name), BTreeSet::new(), "{name}");
    }
    // An update in place, after which the allocation needs another certificate.
    assert_eq!(Job::caller("stranger", "c3").meta(&["orch_scope = \"blog\""]).run(site).ip, stranger.ip);
    stranger.wait_allowed(&blog_db.ip);
    assert_eq!(stranger.call("mysql").unwrap().instance, blog_db.ip);

    Job { name: "mysql", ..Job::callee("open-db", "c2") }.run(site);
    orch(site, "job stop -purge shop-db");
    // The bare name, so that all search domains are tried.
    wait_for_output("{}", || Ok(format!("{:?}", shop.resolve("mysql"))));
}

fn mesh_check_names_the_step_that_fails(site: &Site) {
    orch(site, "intention create -deny -port 81 doctor patient");
    Job::callee("patient", "c2").run(site);
    Job::caller("doctor", "c3").run(site);
    orch(site, "mesh check doctor patient:80");
    let steps = ["nobody:80", "patient:81", "patient:82"].map(|destination| failed_step(site, "doctor", destination));
    assert_eq!(steps, ["name", "rule", "listener"]);
}

fn the_graph_and_the_metrics_count_calls(site: &Site) {
    orch(site, "intention create -deny -port 81 till stock");
    Job::callee("stock", "c2").meta(&[HTTP]).run(site);
    let till = Job::caller("till", "c3").run(site);
    let mut kept = till.connect("stock", 80);
    assert_eq!(["/", "/fail"].map(|path| kept.send("GET", path, b"").unwrap().status), [200, 503]);
    drop(kept);
    assert!(till.is_reset("stock:81"));
    wait_for("the graph has the calls", SOON, || {
        let edge = edge(&serde_json::from_str(&orch(site, "mesh status -json"))?, "till", "stock");
        let counts = ["Connections", "Requests", "Errors", "Denials"].map(|key| edge[key].clone());
        ensure!(counts == [2, 3, 1, 1] && edge["Bytes"].as_u64() > Some(0), "{edge}");
        Ok(())
    });
    assert!(orch(site, "mesh status").lines().any(|line| line.contains("till") && line.contains("stock")));
    let count = |name, label| metric(&site.cluster.clients[1], name, &[("source", "till"), label]);
    wait_for_output("3", || count("requests", ("destination", "stock")));
    wait_for_output("3", || count("request_duration_count", ("namespace", "default")));
    wait_for_output("1", || count("connections", ("result", "denied")));
    assert_ne!(count("bytes", ("destination", "stock")).unwrap(), "0");
}

fn the_callee_denies_a_caller_whose_node_has_outdated_rules(site: &mut Site) {
    Job::callee("safe", "c2").run(site);
    let caller = Job::caller("outdated", "c3").run(site);
    caller.call("safe").unwrap();
    site.cluster.clients[1].kill();
    orch(site, "intention create -deny -port 80 outdated safe");
    caller.wait_denied("safe");
    caller.call("safe:81").unwrap();
}
