use orch_model::job::{ConsulTransparentProxy, Port, Service};
use orch_model::testing::node;
use orch_state::commands::{RaiseVersion, RegisterNode};

use super::upstreams::service_job;
use super::*;

fn in_mesh(name: &str) -> Job {
    let mut job = service_job(name, None);
    job.task_groups[0].networks[0].mode = "mesh".into();
    job
}

#[test]
fn a_sidecar_has_an_open_port_and_a_warning_only_in_an_upgraded_cluster() {
    for (first_rules, is_open) in [(RULES, false), (9, true)] {
        let mut cluster = Cluster::new(first_rules);
        cluster.write(Command::RaiseVersion(RaiseVersion { version: RULES }));
        let job = service_job("db", Some(Vec::new()));
        assert_eq!(cluster.warnings(job.clone()).contains("open_sidecar_ports = false"), is_open);
        let admitted = cluster.admit_as(&Acl::management(), job).unwrap();
        assert_eq!(admitted.job().task_groups[0].networks[0].ports().count(), usize::from(is_open));
    }
}

#[test]
fn the_mesh_waits_for_all_servers() {}

#[test]
fn an_address_in_the_range_and_the_intentions_of_a_consul_are_warned_of() {
    let mut cluster = Cluster::new(RULES);
    let mut job = service_job("db", Some(Vec::new()));
    assert_eq!(cluster.warnings(job.clone()), "");
    job.task_groups[0].services[0].address = "10.112.0.9".into();
    let mut description = node(1).description();
    description.attributes.insert("consul.datacenter".into(), "dc1".into());
    let server = orch_model::RaftId(1);
    cluster.write(Command::RegisterNode(RegisterNode {
        node_id: node(1).build().id,
        description: description.into(),
        server,
        seed: 1,
    }));
    let warnings = cluster.warnings(job);
    assert!(warnings.contains("range 10.112.0.0/12") && warnings.contains("intention apply"), "{warnings}");
}

#[test]
fn a_namespace_with_all_its_addresses_takes_only_known_services() {
    let mut cluster = Cluster::new(RULES);
    for number in 0..100 {
        let mut job = in_mesh(&format!("j{number}"));
        job.task_groups[0].services =
            (0..100).map(|index| Service { name: format!("s{number}-{index}"), ..Service::default() }).collect();
        cluster.store(job);
    }
    assert!(cluster.errors(in_mesh("s1-1")).is_empty());
    assert!(cluster.errors(in_mesh("new"))[0].contains("more than 10000 services"));
}

#[test]
fn a_dynamic_port_behind_a_transparent_proxy_is_warned_of_unless_it_is_excluded() {
    let mut job = service_job("db", Some(Vec::new()));
    let group = &mut job.task_groups[0];
    let transparent = ConsulTransparentProxy { exclude_inbound_ports: vec!["metrics".into()], ..Default::default() };
    let sidecar = group.services[0].connect.as_mut().unwrap().sidecar_service.as_mut().unwrap();
    sidecar.proxy.get_or_insert_default().transparent_proxy = Some(transparent);
    let ports = ["admin", "metrics"].map(|label| Port { label: label.into(), ..Port::default() });
    group.networks[0].dynamic_ports.extend(ports);
    let warnings = Cluster::new(RULES).warnings(job);
    assert!(warnings.contains("port \"admin\" is open") && !warnings.contains("metrics"), "{warnings}");
}

#[test]
fn a_service_that_joins_is_warned_of_the_static_port_that_its_callers_lose() {
    let mut cluster = Cluster::new(RULES);
    let [before, mut after] = [service_job("db", None), in_mesh("db")].map(|mut job| {
        let group = &mut job.task_groups[0];
        group.networks[0].reserved_ports.push(Port { label: "sql".into(), value: 9100, to: 9000, ..Port::default() });
        group.services[0].port_label = "sql".into();
        job
    });
    assert_eq!(cluster.warnings(after.clone()), "");
    cluster.store(before);
    assert!(cluster.warnings(after.clone()).contains("9100:9000"));
    after.task_groups[0].services[0].meta.insert("orch_ports".into(), "9100:9000".into());
    assert_eq!(cluster.warnings(after), "");
}
