//! Plans of services and checks.

use orch_model::job::{NetworkResource, Port};
use orch_model::testing;

use super::*;

fn plan(change: impl FnOnce(&mut TaskGroup)) -> ServicePlan {
    plan_in(None, [10, 0, 0, 7].into(), change)
}

fn plan_in(own: Option<IpAddr>, host: IpAddr, change: impl FnOnce(&mut TaskGroup)) -> ServicePlan {
    let mut job = testing::job("web", 1);
    let port = |label: &str, to| Port { label: label.into(), to, ..Port::default() };
    let group = &mut job.task_groups[0];
    group.networks =
        vec![NetworkResource { dynamic_ports: vec![port("http", 0), port("db", 5432)], ..Default::default() }];
    change(group);
    let mut alloc = testing::alloc(1, &Arc::new(job));
    let held = |ask, value| orch_model::allocation::AllocPort { ask, value, address: host, ignore_collision: false };
    alloc.ports = [held(0, 20_000), held(1, 20_001)].into_iter().collect();
    let mut variables = Variables::default();
    variables.env.insert("NOMAD_ALLOC_INDEX".into(), "3".into());
    variables.env.insert("UNUSED".into(), "x".into());
    let task_addresses = [(0, [172, 17, 0, 2].into())].into();
    let inputs = PlanInputs {
        alloc: &alloc,
        node_address: "10.0.0.7",
        mesh: Default::default(),
        task_addresses: &task_addresses,
        own_addresses: own.into_iter().collect(),
        namespace: "/ns".into(),
        variables: &|task| {
            let mut public = variables.clone();
            public.env.insert("POSITION".into(), task.to_string());
            ServiceVariables { public, ..ServiceVariables::default() }
        },
        reported: None,
    };
    plan_services(&inputs).unwrap_or_default()
}

#[test]
fn addresses_follow_from_the_port_and_the_address_mode() {
    for (label, mode, address, expected) in [
        ("http", "auto", "", "10.0.0.7:20000"),
        ("db", "host", "", "10.0.0.7:20001"),
        ("db", "driver", "", "172.17.0.2:5432"),
        ("9000", "driver", "", "172.17.0.2:9000"),
        ("9000", "auto", "", "10.0.0.7:9000"),
        ("", "auto", "", "10.0.0.7:0"),
        ("http", "auto", "lb-${NOMAD_ALLOC_INDEX}.example.org", "lb-3.example.org:20000"),
    ] {
        let service = Service {
            port_label: label.into(),
            address_mode: mode.into(),
            address: address.into(),
            ..Service::default()
        };
        let planned = plan(|group| group.services = vec![service]);
        let service = &planned.services[0];
        assert_eq!(format!("{}:{}", service.address, service.port), expected, "{label} {mode}");
    }
}

#[test]
fn a_network_of_its_own_has_an_address_that_services_can_publish() {
    let own: IpAddr = [172, 26, 64, 9].into();
    let host: IpAddr = [10, 0, 0, 7].into();
    for (host, mode, expected) in [
        (host, "auto", "10.0.0.7:20001"),
        (host, "alloc", "172.26.64.9:5432"),
        (host, "driver", "172.17.0.2:5432"),
        ([127, 0, 0, 1].into(), "auto", "172.26.64.9:5432"),
        ([127, 0, 0, 1].into(), "host", "127.0.0.1:20001"),
    ] {
        let service = Service { port_label: "db".into(), address_mode: mode.into(), ..Service::default() };
        let planned = plan_in(Some(own), host, |group| group.services = vec![service]);
        let service = &planned.services[0];
        assert_eq!(format!("{}:{}", service.address, service.port), expected, "{mode}");
        let inside = Probe::Port { host: own.to_string(), port: 5432, namespace: Some("/ns".into()) };
        assert_eq!(*service.checks[0].probe, inside);
    }
}

#[test]
fn a_service_without_checks_is_ready_when_its_port_accepts_a_connection() {
    let planned = plan(|group| group.services = vec![Service { port_label: "http".into(), ..Service::default() }]);
    let check = &planned.services[0].checks[0];
    assert_eq!(*check.probe, Probe::Port { host: "10.0.0.7".into(), port: 20_000, namespace: None });
    assert!(check.is_implied);
}

#[test]
fn only_variables_that_others_see_are_reported() {
    let service =
        Service { name: "web-${NOMAD_ALLOC_INDEX}".into(), tags: vec!["${unknown}".into()], ..Service::default() };
    let planned = plan(|group| group.services = vec![service]);
    assert_eq!(planned.variables, [("NOMAD_ALLOC_INDEX".to_owned(), "3".to_owned())].into());
    assert_eq!(planned.services[0].name, "web-3");
}

/// The plan for two tasks that have the same service.
fn plan_twins(
    service: &Service,
    variables: &dyn Fn(usize) -> ServiceVariables,
    reported: Option<&AllocServices>,
) -> ServicePlan {
    let mut job = testing::job("web", 1);
    let tasks = &mut job.task_groups[0].tasks;
    tasks[0].services = vec![service.clone()];
    tasks.push(Task { name: "twin".into(), ..tasks[0].clone() });
    let alloc = testing::alloc(1, &Arc::new(job));
    let inputs = PlanInputs {
        alloc: &alloc,
        node_address: "10.0.0.7",
        mesh: Default::default(),
        task_addresses: &BTreeMap::new(),
        own_addresses: Vec::new(),
        namespace: "/ns".into(),
        variables,
        reported,
    };
    plan_services(&inputs).unwrap()
}

fn site(value: &str) -> Variables {
    Variables { env: [("SITE".to_owned(), value.to_owned())].into(), ..Variables::default() }
}

#[test]
fn no_variables_are_reported_if_all_services_together_would_grow_beyond_the_limit() {
    let large = |_| ServiceVariables { public: site(&"a".repeat(MAX_INSERTED / 4)), ..Default::default() };
    for (tags, reported) in [(2, 1), (3, 0)] {
        let service = Service { tags: vec!["${SITE}".into(); tags], ..Service::default() };
        let planned = plan_twins(&service, &large, None);
        assert_eq!((planned.services.len(), planned.variables.len()), (2, reported));
    }
}

#[test]
fn each_service_has_the_variables_of_its_task_and_keeps_them_while_they_are_unknown() {
    let service = Service { name: "${SITE}".into(), ..Service::default() };
    let known = |task: usize| ServiceVariables { public: site(["shop", "admin"][task]), ..Default::default() };
    let planned = plan_twins(&service, &known, None);
    assert_eq!(planned.variables, site("shop").env);
    assert_eq!((planned.services[0].variables.len(), &planned.services[1].variables), (0, &site("admin").env));

    let report = |service: &PlannedService| orch_model::allocation::ServiceReport {
        key: service.key,
        variables: service.variables.clone(),
        ..Default::default()
    };
    let services = planned.services.iter().map(report).collect();
    let reported = AllocServices { services, variables: planned.variables.clone(), ..AllocServices::default() };
    let unknown = |_| ServiceVariables { is_incomplete: true, ..ServiceVariables::default() };
    assert_eq!(plan_twins(&service, &unknown, Some(&reported)), planned);
}

#[test]
fn a_variable_of_one_task_is_not_filled_into_the_service_of_another() {
    let service = Service { tags: vec!["${SITE}".into()], ..Service::default() };
    for owner in [0, 1] {
        let public = |task| if task == owner { site("shop") } else { Variables::default() };
        let planned =
            plan_twins(&service, &|task| ServiceVariables { public: public(task), ..Default::default() }, None);
        assert_eq!(planned.variables, site("shop").env);
        assert_eq!(planned.services[1 - owner].variables, site("${SITE}").env);
    }
}

#[test]
fn only_the_request_of_a_check_has_secrets_and_it_waits_for_them() {
    let check = ServiceCheck { r#type: "http".into(), path: "/${SITE}".into(), ..ServiceCheck::default() };
    let service = Service { tags: vec!["${SITE}".into()], checks: vec![check], ..Service::default() };
    let read = |_| ServiceVariables { with_secrets: Some(site("sesame")), ..ServiceVariables::default() };
    let planned = plan_twins(&service, &read, None);
    let check = &planned.services[0].checks[0];
    assert!(matches!(&*check.probe, Probe::Http(probe) if probe.path == "/sesame"), "{check:?}");
    assert_eq!((check.label.as_str(), check.lacks_variables), ("check GET /${SITE}", false));
    assert!(planned.variables.is_empty());
    let unread = |_| ServiceVariables { is_incomplete: true, ..ServiceVariables::default() };
    assert!(plan_twins(&service, &unread, None).services[0].checks[0].lacks_variables);
}

#[test]
fn a_command_has_the_variables_of_its_own_task() {
    let check = ServiceCheck {
        r#type: "script".into(),
        task_name: "db".into(),
        command: "${POSITION}".into(),
        ..Default::default()
    };
    let planned = plan(|group| {
        group.tasks.push(Task { name: "db".into(), ..group.tasks[0].clone() });
        group.services = vec![Service { checks: vec![check], ..Service::default() }];
    });
    let probe = &*planned.services[0].checks[0].probe;
    assert!(matches!(probe, Probe::Script { task: 1, command, .. } if command == &["1"]), "{probe:?}");
}

#[test]
fn a_check_without_a_name_of_its_own_is_called_by_its_command() {
    for (name, label) in [("service: \"db\" check", "check pg_isready"), ("ready", "check \"ready\"")] {
        let check = ServiceCheck {
            name: name.into(),
            r#type: "script".into(),
            command: "pg_isready".into(),
            ..ServiceCheck::default()
        };
        let service = Service { checks: vec![check], ..Service::default() };
        assert_eq!(plan_twins(&service, &|_| ServiceVariables::default(), None).services[0].checks[0].label, label);
    }
}
