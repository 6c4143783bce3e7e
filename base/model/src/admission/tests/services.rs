//! Sidecars and route tags.

use serde_json::json;

use super::*;

fn sidecar(mode: &str, proxy: Value) -> Value {
    let service = json!({"Name": "db", "PortLabel": "9001", "Connect": {"SidecarService": {"Proxy": proxy}}});
    with("service", &[("g/Networks", json!([{"Mode": mode}])), ("g/Services", json!([service]))])
}

#[test]
fn a_sidecar_needs_a_network_and_plain_upstreams() {
    let to = |name: &str, port: u32| json!({"DestinationName": name, "LocalBindPort": port});
    let upstreams = |all: Value| sidecar("bridge", json!({"Upstreams": all}));
    judge(vec![
        ("plain", upstreams(json!([to("a", 1), to("b", 2)])), Accepted),
        ("host network", sidecar("host", json!({})), Refused("mode bridge")),
        ("one port twice", upstreams(json!([to("a", 1), to("b", 1)])), Refused("the same local_bind_port")),
        ("no port", upstreams(json!([to("a", 0)])), Refused("needs a local_bind_port")),
        ("other machine", sidecar("bridge", json!({"LocalServiceAddress": "10.0.0.1"})), Refused("loopback")),
    ]);
}

#[test]
fn a_sidecar_gets_one_port_however_often_its_job_is_submitted() {
    let job = canonical(json!(canonical(sidecar("bridge", json!({})))));
    let ports: Vec<_> = job.task_groups[0].networks[0].ports().map(|port| (port.label.as_str(), port.to)).collect();
    assert_eq!(ports, [("connect_9001", 9001)]);
}

#[test]
fn a_variable_in_a_tag_may_be_a_port() {
    let tags = ["traefik.enable=true", "traefik.http.services.a.loadbalancer.server.port=${NOMAD_PORT_http}"];
    let job = canonical(with("service", &[("g/Services", json!([{"Tags": tags}]))]));
    assert_eq!(validate(&job, None, &ctx()), Report::default());
}

#[test]
fn settings_that_would_be_ignored_or_misread_are_named() {
    let job = |network: Value, service: Value| {
        with("service", &[("g/Networks", json!([network])), ("g/Services", json!([service]))])
    };
    let split = |share: &str| job(json!({}), json!({"CanaryMeta": {"orch_split": share}}));
    let script = check(json!({"Type": "script", "Command": "true", "TaskName": "nope"}));
    let inside = json!({"AddressMode": "alloc", "Tags": ["traefik.enable=true"]});
    judge(vec![
        ("share in words", split("ten"), Warned("canary_meta: orch_split = \"ten\" has no effect")),
        ("more than all", split("150%"), Warned("has no effect")),
        ("script in no task", job(json!({}), json!({"Checks": [script]})), Refused("the group has no task \"nope\"")),
        (
            "command in the only task",
            job(json!({}), json!({"Checks": [check(json!({"Type": "exec", "Command": "true"}))]})),
            Accepted,
        ),
        ("route to the bridge", job(json!({"Mode": "bridge"}), inside), Warned("a proxy on another node")),
        ("name of the host", job(json!({"Hostname": "a"}), json!({})), Warned("hostname: has no effect")),
    ]);
    for share in ["10 %", "${meta.share}"] {
        assert_eq!(validate(&canonical(split(share)), None, &ctx()), Report::default());
    }
}

#[test]
fn an_identity_of_a_service_is_warned_of_unless_it_only_logs_in_to_consul() {
    for (provider, key, value, is_warned) in [
        ("consul", "TTL", json!("1h"), false),
        ("nomad", "TTL", json!("1h"), true),
        ("consul", "Env", json!(true), true),
        ("consul", "File", json!(true), true),
        ("consul", "ChangeMode", json!("restart"), true),
    ] {
        let services = json!([{"Name": "s", "Provider": provider, "Identity": {"Audience": ["a"], key: value}}]);
        let warnings = validate(&canonical(with("service", &[("g/Services", services)])), None, &ctx()).warnings;
        assert_eq!(warnings.len(), usize::from(is_warned), "{provider} {key}: {warnings:?}");
    }
}

#[test]
fn a_consul_or_identity_block_gives_an_identity_for_consul() {
    let identity =
        |audience: &str| crate::job::WorkloadIdentity { audience: vec![audience.into()], ..Default::default() };
    let defaults =
        crate::identity::ConsulIdentities { service: Some(identity("services")), task: Some(identity("tasks")) };
    let audience = |found: Option<crate::job::WorkloadIdentity>| found.map(|identity| identity.audience.concat());
    for (block, expected) in [("g/Meta", None), ("g/Consul", Some("tasks")), ("t/Consul", Some("tasks"))] {
        let group = canonical(with("service", &[(block, json!({}))])).task_groups.remove(0);
        assert_eq!(audience(defaults.of_task(&group, &group.tasks[0])).as_deref(), expected, "{block}");
    }
    for (identity, expected) in [(None, "services"), (Some(identity("own")), "own")] {
        let service = crate::job::Service { identity, ..Default::default() };
        assert_eq!(audience(defaults.of_service(None, &service)).as_deref(), Some(expected));
    }
}
