//! Groups in the mesh.

use super::*;
use crate::diff::{UpdateKind, update_kind};

fn group(mode: &str, services: Value) -> Value {
    let network = json!({"Mode": mode, "DynamicPorts": [{"Label": "http"}]});
    with("service", &[("g/Networks", json!([network])), ("g/Services", services)])
}

fn with_meta(mode: &str, meta: Value) -> Value {
    group(mode, json!([service(json!({"Meta": meta}))]))
}

fn sidecar(mode: &str, proxy: Value) -> Value {
    group(mode, json!([{"Name": "db", "PortLabel": "5432", "Connect": {"SidecarService": {"Proxy": proxy}}}]))
}

fn closed(job: Value) -> Job {
    let mut job = canonical(job);
    close_sidecar_ports(&mut job);
    job
}

fn warnings(job: Value) -> String {
    let report = validate(&canonical(job), None, &ctx());
    assert!(report.is_accepted(), "{report}");
    report.warnings_text()
}

#[test]
fn a_group_has_at_most_100_services_and_32_scopes() {
    let plain = |count: u32| (0..count).map(|n| json!({"Name": format!("s{n}")})).collect::<Value>();
    let in_scope = |n: u32| json!({"Name": format!("s{n}"), "Meta": {"orch_scope": n.to_string()}});
    judge(vec![
        ("100 services", group("mesh", plain(100)), Accepted),
        ("101 services", group("mesh", plain(101)), Refused("at most 100 services")),
        ("outside the mesh", group("bridge", plain(101)), Accepted),
        ("32 scopes", group("mesh", (0..32).map(in_scope).collect()), Accepted),
        ("33 scopes", group("mesh", (0..33).map(in_scope).collect()), Refused("at most 32 scopes")),
    ]);
}

#[test]
fn mistakes_are_refused_in_the_mesh_and_warned_of_where_releases_accepted_them() {
    let filters = json!({"Config": {"envoy_public_listener_json": "{}"}});
    let expose = |port: &str| json!({"Expose": {"Paths": [{"Path": "/", "LocalPathPort": 80, "ListenerPort": port}]}});
    let exclude = |ports: Value| json!({"TransparentProxy": {"ExcludeInboundPorts": ports}});
    let canary = |scope: &str| json!([{"Meta": {"orch_scope": "a"}, "CanaryMeta": {"orch_scope": scope}}]);
    let own_dns = json!([{"Mode": "mesh", "DNS": {"Servers": ["192.0.2.1"]}}]);
    judge(vec![
        ("no pair", with_meta("mesh", json!({"orch_ports": "80"})), Refused("must list pairs")),
        ("no mesh", with_meta("bridge", json!({"orch_ports": "80"})), Warned("`orch_ports` has no effect")),
        ("no protocol", with_meta("mesh", json!({"orch_retry": "502"})), Refused("needs `orch_protocol")),
        ("no port", group("mesh", json!([{"Meta": {"orch_protocol": "http"}}])), Refused("set `port`")),
        ("canary in the scope", group("mesh", canary("a")), Accepted),
        ("canary in another scope", group("mesh", canary("b")), Refused("applies to all instances")),
        ("filters", sidecar("mesh", filters.clone()), Refused("restrict access with intentions")),
        ("filters of a sidecar", sidecar("bridge", filters), Warned("restrict access with intentions")),
        ("exposed", sidecar("mesh", expose("http")), Accepted),
        ("exposed nowhere", sidecar("mesh", expose("admin")), Refused("`listener_port`")),
        ("excluded", sidecar("bridge", exclude(json!(["http", "81"]))), Accepted),
        ("excluded nothing", sidecar("bridge", exclude(json!(["admin"]))), Refused("no port \"admin\"")),
        ("other network", sidecar("cni/own", exclude(json!([]))), Refused("mode bridge or mesh")),
        ("other name server", with("service", &[("g/Networks", own_dns)]), Warned("do not resolve the names")),
    ]);
}

#[test]
fn only_settings_without_effect_are_warned_of() {
    let routed = json!([service(json!({"AddressMode": "alloc", "Tags": ["traefik.enable=true"]}))]);
    assert_eq!(warnings(group("mesh", routed)), "");
    assert_eq!(warnings(sidecar("bridge", json!({"Config": {"protocol": "http"}, "TransparentProxy": {}}))), "");
    assert!(warnings(sidecar("bridge", json!({"TransparentProxy": {"UID": "101"}}))).contains("options for Envoy"));
}

#[test]
fn an_analysis_of_canaries_is_warned_of_unless_requests_are_counted() {
    for (protocol, is_warned) in [("tcp", true), ("http", false)] {
        let mut job = with_meta("mesh", json!({"orch_protocol": protocol}));
        job["TaskGroups"][0]["Update"] = json!({"Canary": 1, "Analysis": {}});
        assert_eq!(warnings(job).contains("count by connection"), is_warned, "{protocol}");
    }
}

#[test]
fn the_service_of_a_task_may_have_a_port_number_only_in_the_mesh() {
    let services = json!([service(json!({"PortLabel": "80", "Checks": [check(json!({"PortLabel": "81"}))]}))]);
    let job =
        |mode: &str| with("service", &[("g/Networks", json!([{"Mode": mode}])), ("t/Services", services.clone())]);
    judge(vec![("mesh", job("mesh"), Accepted), ("bridge", job("bridge"), Refused("a port number is not possible"))]);
}

#[test]
fn a_sidecar_has_an_open_port_or_needs_a_node_with_the_mesh() {
    for (job, feature) in [
        (canonical(sidecar("bridge", json!({}))), None),
        (closed(sidecar("bridge", json!({}))), Some("mesh_links")),
        (canonical(sidecar("mesh", json!({}))), Some("mesh")),
        (canonical(sidecar("bridge", json!({"TransparentProxy": {}}))), Some("mesh")),
    ] {
        let group = &job.task_groups[0];
        let needed = |name: &str| group.constraints.iter().find(|constraint| constraint.l_target.contains(name));
        assert_eq!(needed("orch.features").map(|constraint| constraint.r_target.as_str()), feature);
        assert_eq!(needed("consul-cni"), None);
        assert_eq!(group.networks[0].ports().any(|port| port.label == "connect_5432"), feature.is_none());
    }
}

#[test]
fn a_job_with_closed_ports_is_unchanged_when_it_is_sent_again() {
    for proxy in [json!({}), json!({"TransparentProxy": {}})] {
        let stored = closed(sidecar("bridge", proxy));
        assert_eq!(closed(json!(stored)), stored);
        assert_eq!(closed(json!(read_back(stored.clone()))), stored);
    }
}

#[test]
fn joining_the_mesh_or_moving_a_closed_port_replaces_allocations() {
    let old = sidecar("bridge", json!({}));
    let mut moved = old.clone();
    moved["TaskGroups"][0]["Services"][0]["PortLabel"] = json!("5433");
    for new in [moved, sidecar("mesh", json!({})), sidecar("bridge", json!({"TransparentProxy": {}}))] {
        assert_eq!(update_kind(&closed(old.clone()), &closed(new), "g"), UpdateKind::Destructive);
    }
}
