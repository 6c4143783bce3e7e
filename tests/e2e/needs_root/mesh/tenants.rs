//! Namespaces under access control.

use std::io::ErrorKind;
use std::net::SocketAddr;

use anyhow::ensure;
use orch_tests::api::text;
use orch_tests::wait_for;
use serde_json::json;
use socket2::{Domain, Socket, Type};

use super::jobs::Job;
use super::{INGRESS, PROMETHEUS, assert_fails, edge, metric, orch, run_cases, visit};
use crate::SOON;
use crate::needs_root::site::{Site, wait_for_output};

const ACL: &str = "acl { enabled = true }\n";
const MANAGEMENT_TOKEN: &str = "00000000-0000-0000-0000-000000000073";

fn in_namespace(namespace: &'static str, job: Job) -> Job {
    Job { namespace, ..job }
}

#[test]
fn the_mesh_keeps_tenants_apart() {
    let mut site = Site::with_server(ACL);
    wait_for("there is a leader", SOON, || site.cluster.api().leader());
    let secret = std::fs::read_to_string(site.cluster.servers[0].data_dir().join("server/bootstrap-secret")).unwrap();
    let with_secret = site.cluster.api().with_token(secret.leak().trim());
    with_secret.put("/v1/acl/bootstrap", &json!({ "BootstrapSecret": MANAGEMENT_TOKEN })).unwrap();
    // The harness sends no token.
    let rules = "namespace \"*\" { policy = \"write\" }\nnode { policy = \"read\" }";
    for (path, body) in [
        ("acl/policy/anonymous", json!({ "Name": "anonymous", "Rules": rules })),
        ("acl/policy/red", json!({ "Name": "red", "Rules": "namespace \"red\" { policy = \"write\" }" })),
        ("namespace", json!({ "Name": "red" })),
        ("namespace", json!({ "Name": "blue" })),
        ("namespace", json!({ "Name": "plain", "Capabilities": { "DisabledNetworkModes": ["bridge"] } })),
    ] {
        let response = site.cluster.api().with_token(MANAGEMENT_TOKEN).send("PUT", &format!("/v1/{path}"), &body);
        assert_eq!(response.unwrap().status, 200, "{path}");
    }
    let token = site.cluster.cli().ok(["node", "join-token", "-uses", "2", "-token", MANAGEMENT_TOKEN]);
    let joining = format!("join_token = {:?}\n{ACL}{PROMETHEUS}", token.trim());
    site.add_client(&format!("{joining}telemetry {{ publish_allocation_metrics = true }}"));
    site.add_client(&format!("{joining}{INGRESS}"));
    run_cases(
        &site,
        &[
            names_and_reports_belong_to_their_namespace,
            neither_the_bridge_nor_a_route_leads_to_another_tenant,
            jobs_that_would_bypass_the_rules_are_refused,
        ],
    );
}

fn names_and_reports_belong_to_their_namespace(site: &Site) {
    let [red_db, blue_db] = ["red", "blue"].map(|tenant| in_namespace(tenant, Job::callee("db", "c2")).run(site));
    orch(site, "intention create -namespace blue -allow web db");
    let [red, blue] = ["red", "blue"].map(|tenant| in_namespace(tenant, Job::caller("web", "c3")).run(site));
    for _ in 0..4 {
        assert_eq!(blue.call("db").unwrap().instance, blue_db.ip);
        assert_eq!(red.call("db").unwrap().instance, red_db.ip);
    }
    let token = json!({ "Type": "client", "Policies": ["red"] });
    let token = site.cluster.api().with_token(MANAGEMENT_TOKEN).put("/v1/acl/token", &token).unwrap();
    let as_red = site.cluster.api().with_token(text(&token["SecretID"]).leak());
    wait_for("the tenant sees its own calls", SOON, || {
        let graph = as_red.get("/v1/orch/mesh?namespace=*")?;
        assert!(graph["Edges"].as_array().unwrap().iter().all(|edge| edge.to_string().contains("\"red\"")), "{graph}");
        ensure!(edge(&graph, "web", "db")["Connections"] == 4, "{graph}");
        Ok(())
    });
    red_db.call("db").unwrap();
    wait_for_output("1", || metric(&site.cluster.clients[0], "connections", &[("source", "db")]));
    assert_eq!(metric(&site.cluster.clients[1], "connections", &[("source", "web")]).unwrap(), "0");

    assert!(red.is_reset("db.blue") && red.is_reset(&blue_db.ip));
    let forged = red.within(|| Socket::new(Domain::IPV4, Type::STREAM, None)).unwrap();
    forged.set_ip_transparent_v4(true).unwrap();
    forged.bind(&SocketAddr::new(blue.ip.parse().unwrap(), 0).into()).unwrap();
    let refused = forged.connect_timeout(&SocketAddr::new(blue_db.ip.parse().unwrap(), 80).into(), SOON).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused, "a source address is no identity");
    red.wait_event(site, "no intention allows this call from another namespace");
    orch(site, "intention create -namespace blue -allow red/web db");
    assert_eq!(red.wait_allowed("db.blue").caller, red.ip);
}

fn neither_the_bridge_nor_a_route_leads_to_another_tenant(site: &Site) {
    // The ingress falls back to the machine's resolver. Without a route, that fails at once.
    site.machines[1].shell("ip route delete default").unwrap();
    let login = in_namespace("blue", Job::callee("login", "c3")).run(site);
    let neighbour = Job { mode: "bridge", ..in_namespace("red", Job::caller("neighbour", "c3")) }.run(site);
    login.call(&login.bridge_ip()).unwrap();
    assert!(neighbour.is_reset(&login.bridge_ip()));
    let alias = in_namespace("red", Job::callee("alias", "c2")).routed(None);
    assert!(alias.service(&format!("address = {:?}", login.ip)).submit(site).contains("is in the mesh's range"));
    for (tenant, id) in [("red", "foreign"), ("blue", "own")] {
        in_namespace(tenant, Job::callee(id, "c2")).routed(Some("http://login.blue.service.nomad/")).run(site);
    }
    wait_for("the route is served", SOON, || visit(3, "own"));
    assert_fails(visit(3, "foreign"), "error: 500");
    visit(3, "alias").unwrap_err();
}

fn jobs_that_would_bypass_the_rules_are_refused(site: &Site) {
    let job = || in_namespace("red", Job::caller("refused", "c2"));
    let output = in_namespace("plain", job()).try_submit(site);
    assert!(output.status == Some(1) && output.stderr.contains("does not permit the network mode"), "{output:?}");
    let output = Job { task: format!("user = \"65531\"\n{}", job().task), ..job() }.try_submit(site);
    assert!(output.status == Some(1) && output.stderr.contains("65531"), "{output:?}");
}
