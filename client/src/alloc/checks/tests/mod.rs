//! The effect of each key of `service` and `check`, from the job to the monitor and to Consul.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use orch_model::admission::{AdmissionContext, canonicalize};
use orch_model::allocation::{AllocPort, ServiceStatus};
use orch_model::service::ServiceRegistration;
use orch_model::{Allocation, Nanos, Timestamp, testing};
use serde_json::{Value, json};

use super::plan::PlanInputs;
use super::{ServiceMonitor, TaskRun, consul, plan_services};
use crate::alloc::runner::ChecksState;
use crate::probe::{Outcome, Probe};

mod requests;

const START: Timestamp = Timestamp(1);
const UP: TaskRun = TaskRun { is_up: true, is_draining: false, run: 0 };

fn merged(mut base: Value, keys: &Value) -> Value {
    base.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
    base
}

/// An allocation of the running tasks `app` and `other`, with one service and one check that have these further keys.
fn started(service: &Value, check: &Value) -> (Allocation, ServiceMonitor) {
    started_at(([10, 0, 0, 7], 20_000).into(), vec![[172, 26, 64, 9].into()], service, check)
}

/// The same with the service's port at `http`, and these addresses in a network of its own.
fn started_at(
    http: SocketAddr,
    own_addresses: Vec<IpAddr>,
    service: &Value,
    check: &Value,
) -> (Allocation, ServiceMonitor) {
    let check = merged(json!({"Type": "http", "Path": "/", "Interval": "10s", "Timeout": "2s"}), check);
    let service = merged(json!({"Name": "shop", "PortLabel": "http", "Checks": [check]}), service);
    let group = json!({
        "Name": "web", "Tasks": [{"Name": "app"}, {"Name": "other"}], "Services": [service],
        "Networks": [{"DynamicPorts": [{"Label": "http", "To": 80}, {"Label": "admin"}]}],
    });
    let mut job = serde_json::from_value(json!({"ID": "web", "TaskGroups": [group]})).unwrap();
    canonicalize(&mut job, &AdmissionContext::new(&[]));
    let mut alloc = testing::alloc(1, &Arc::new(job));
    let port = |ask, value| AllocPort { ask, value, address: http.ip(), ignore_collision: false };
    alloc.ports = [port(0, http.port()), port(1, 20_001)].into_iter().collect();
    let plan = plan_services(&PlanInputs {
        alloc: &alloc,
        node_address: &http.ip().to_string(),
        mesh: Default::default(),
        task_addresses: &BTreeMap::new(),
        own_addresses,
        namespace: "/ns".into(),
        variables: &|_| Default::default(),
        reported: None,
    });
    let mut monitor = ServiceMonitor::new(plan.unwrap(), None, alloc.id, START);
    monitor.observe(START, &[UP, UP]);
    (alloc, monitor)
}

/// What Consul gets; `null` if nothing.
fn registration((alloc, monitor): &(Allocation, ServiceMonitor)) -> Value {
    json!(consul::registrations(alloc, monitor).first().map(|(_, registration)| registration))
}

/// The monitor after the check has run once, with the result of a script that has this exit code.
fn after_one_run(service: &Value, check: &Value, exit_code: i32) -> ServiceMonitor {
    let (_, mut monitor) = started(service, check);
    let run = monitor.due(START).remove(0);
    monitor.finish(START, run, Outcome::from_script(exit_code, b""));
    monitor
}

#[test]
fn each_key_of_a_service_reaches_consul() {
    let plain = registration(&started(&json!({}), &json!({})));
    for (keys, pointer, expected) in [
        (json!({"Name": "till"}), "/Name", json!("till")),
        (json!({"PortLabel": "admin"}), "/Port", json!(20_001)),
        (json!({"Tags": ["a"]}), "/Tags", json!(["a"])),
        (json!({"Meta": {"a": "1"}}), "/Meta/a", json!("1")),
        (json!({"TaggedAddresses": {"wan": "192.0.2.1:443"}}), "/TaggedAddresses/wan/Port", json!(443)),
        (json!({"EnableTagOverride": true}), "/EnableTagOverride", json!(true)),
        (json!({"Weights": {"Passing": 5, "Warning": 2}}), "/Weights", json!({"Passing": 5, "Warning": 2})),
        (json!({"Provider": "nomad"}), "", Value::Null),
    ] {
        assert_ne!(plain.pointer(pointer), Some(&expected), "{keys}");
        assert_eq!(registration(&started(&keys, &json!({}))).pointer(pointer), Some(&expected), "{keys}");
    }
    let mut canary = started(&json!({"Meta": {"a": "1"}, "CanaryMeta": {"a": "2"}}), &json!({}));
    assert_eq!(registration(&canary)["Meta"]["a"], "1");
    canary.0.canary = true;
    assert_eq!(registration(&canary)["Meta"]["a"], "2");
}

#[test]
fn each_key_of_a_check_reaches_consul() {
    let service = json!({"Connect": {"SidecarService": {}}});
    let check = |keys: &Value| registration(&started(&service, keys))["Checks"][0].clone();
    let http = json!({});
    let grpc = json!({"Type": "grpc"});
    for (base, keys, field, expected) in [
        (&http, json!({"Name": "alive"}), "Name", json!("alive")),
        (&http, json!({"Notes": "ask Ann"}), "Notes", json!("ask Ann")),
        (&http, json!({"Type": "tcp"}), "TCP", json!("10.0.0.7:20000")),
        (&http, json!({"Path": "/up"}), "HTTP", json!("http://10.0.0.7:20000/up")),
        (&http, json!({"Protocol": "https"}), "HTTP", json!("https://10.0.0.7:20000/")),
        (&http, json!({"PortLabel": "admin"}), "HTTP", json!("http://10.0.0.7:20001/")),
        (&json!({"PortLabel": "admin"}), json!({"Expose": true}), "HTTP", json!("http://10.0.0.7:20000/")),
        (&http, json!({"AddressMode": "alloc"}), "HTTP", json!("http://172.26.64.9:80/")),
        (&http, json!({"Method": "POST"}), "Method", json!("POST")),
        (&http, json!({"Header": {"A": ["1", "2"]}}), "Header", json!({"A": ["1", "2"]})),
        (&http, json!({"Body": "ping"}), "Body", json!("ping")),
        (&http, json!({"TLSSkipVerify": true}), "TLSSkipVerify", json!(true)),
        (&http, json!({"TLSServerName": "shop.test"}), "TLSServerName", json!("shop.test")),
        (&grpc, json!({"GRPCService": "cart"}), "GRPC", json!("10.0.0.7:20000/cart")),
        (&grpc, json!({"GRPCUseTLS": true}), "GRPCUseTLS", json!(true)),
        (&http, json!({"Interval": "3s"}), "Interval", json!("3000ms")),
        (&http, json!({"Timeout": "1s"}), "Timeout", json!("1000ms")),
        (&http, json!({"InitialStatus": "warning"}), "Status", json!("warning")),
        (&http, json!({"FailuresBeforeWarning": 2}), "FailuresBeforeWarning", json!(2)),
    ] {
        assert_ne!(check(base)[field], expected, "{keys}");
        assert_eq!(check(&merged(base.clone(), &keys))[field], expected, "{keys}");
    }
}

#[test]
fn the_catalogue_has_the_metadata_of_an_instance_and_the_weight_of_its_status() {
    let service = json!({"Meta": {"a": "1"}, "CanaryMeta": {"a": "2"}, "Weights": {"Passing": 5, "Warning": 2}});
    let (mut alloc, _) = started(&service, &json!({}));
    for (is_canary, exit_code, expected) in [(false, 0, ("1", 5)), (true, 1, ("2", 2))] {
        alloc.canary = is_canary;
        let report = after_one_run(&service, &json!({}), exit_code).report();
        let listed = ServiceRegistration::of(&alloc.instances_in(Some(&report)).next().unwrap());
        assert_eq!((listed.meta["a"].as_str(), listed.weight), expected);
    }
}

#[test]
fn a_check_begins_with_its_initial_status_and_warns_after_so_many_failures() {
    let status = |monitor: ServiceMonitor| monitor.report().services[0].status;
    let initial =
        ["", "warning", "passing"].map(|initial| status(started(&json!({}), &json!({"InitialStatus": initial})).1));
    assert_eq!(initial, [ServiceStatus::Starting, ServiceStatus::Warning, ServiceStatus::Passing]);
    let after_one_failure = [1, 2].map(|count| {
        let check = json!({"InitialStatus": "passing", "FailuresBeforeWarning": count, "FailuresBeforeCritical": 3});
        status(after_one_run(&json!({}), &check, 2))
    });
    assert_eq!(after_one_failure, [ServiceStatus::Warning, ServiceStatus::Passing]);
}

#[test]
fn a_passing_check_runs_again_after_its_interval() {
    let mut monitor = after_one_run(&json!({}), &json!({"Interval": "3s"}), 0);
    assert_eq!((0..60).find(|second| !monitor.due(START.plus(Nanos::from_secs(*second))).is_empty()), Some(3));
}

#[test]
fn a_script_runs_in_the_task_that_its_check_or_service_names() {
    let script = json!({"Type": "script", "Command": "ping", "Args": ["-c1"]});
    let none = json!({});
    let other = json!({"TaskName": "other"});
    for (service, check, task) in [(&none, &none, 0), (&other, &none, 1), (&none, &other, 1)] {
        let (_, mut monitor) = started(service, &merged(script.clone(), check));
        let run = monitor.due(START).remove(0);
        let command = vec!["ping".to_owned(), "-c1".to_owned()];
        assert_eq!(
            *monitor.probe(run).unwrap().0,
            Probe::Script { task, command, may_warn: true },
            "{service} {check}"
        );
    }
}

#[test]
fn on_update_decides_which_results_a_deployment_accepts() {
    for (on_update, expected) in
        [("require_healthy", [true, false, false]), ("ignore_warnings", [true, true, false]), ("ignore", [true; 3])]
    {
        let none = json!({});
        let keys = json!({"OnUpdate": on_update});
        for (service, check) in [(&keys, &none), (&none, &keys)] {
            let accepts = |code| matches!(after_one_run(service, check, code).health(), ChecksState::Passing(_));
            assert_eq!([0, 1, 2].map(accepts), expected, "{service} {check}");
        }
    }
}

#[test]
fn check_restart_decides_when_failures_restart_the_tasks() {
    for (restart, exit_code, expected) in [
        (json!({"Limit": 0}), 2, None),
        (json!({"Limit": 1, "Grace": "5s"}), 2, Some(5)),
        (json!({"Limit": 3, "Grace": "5s"}), 2, Some(25)),
        (json!({"Limit": 1, "Grace": "30s"}), 1, Some(30)),
        (json!({"Limit": 1, "Grace": "30s", "IgnoreWarnings": true}), 1, None),
    ] {
        let none = json!({});
        let keys = json!({"CheckRestart": restart});
        for (service, check) in [(&keys, &none), (&none, &keys)] {
            let mut monitor = after_one_run(service, check, exit_code);
            let second = (0..60).find(|second| !monitor.unhealthy(START.plus(Nanos::from_secs(*second))).is_empty());
            assert_eq!(second, expected, "{service} {check}");
        }
    }
}
