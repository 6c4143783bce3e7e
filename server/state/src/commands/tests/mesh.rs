//! Addresses in the mesh, and the records that nodes follow.

use orch_model::allocation::StopReason;
use orch_model::job::{NetworkResource, Service};
use orch_model::load::ServiceName;
use orch_model::mesh::{ENDPOINT_ATTRIBUTE, MAX_SERVICE_ADDRESSES, MeshRecord, MeshService, MeshSettings, MeshTopic};
use orch_model::namespace::NamespaceSpec;
use orch_model::plan::{InPlaceUpdate, Stop};
use serde_json::{Value, json};

use super::*;
use crate::snapshot;

const DAY: i64 = 24 * 3600;

/// It has the hosts 3 to 6.
const TINY: &str = "10.9.0.0/29";
const ROOMY: &str = "10.9.0.0/24";

pub(super) fn mesh_job(id: &str, services: &[&str]) -> Job {
    let mut job = testing::job(id, 1);
    let group = &mut job.task_groups[0];
    group.networks.push(NetworkResource { mode: "mesh".into(), ..NetworkResource::default() });
    group.services.extend(services.iter().map(|name| Service { name: (*name).into(), ..Service::default() }));
    job
}

/// A job whose group has only a sidecar, for a service with the job's name.
pub(super) fn sidecar_job(id: &str, proxy: Value) -> Job {
    let service = json!({"Name": id, "PortLabel": "80", "Connect": {"SidecarService": {"Proxy": proxy}}});
    let mut job = testing::job(id, 1);
    job.task_groups[0].services.push(serde_json::from_value(service).unwrap());
    job
}

impl Log {
    /// A cluster with the job `shop`, whose service `db` has the host 3.
    fn with_range(range: &str) -> Self {
        let mut log = Self::of_cluster(1, RULES);
        log.maintain(range);
        log.run_job(mesh_job("shop", &["db"]));
        log
    }

    fn maintain(&mut self, range: &str) {
        let settings = MeshSettings { range: range.parse().unwrap(), ..self.state.mesh_settings() };
        self.apply(Command::MaintainMesh(MaintainMesh { settings }));
    }

    pub(super) fn run_job(&mut self, job: Job) {
        assert_eq!(rejected(&self.apply_under(self.state.rules(), register(job, self.index.into()))), None);
    }

    /// Places an allocation of `shop`, and returns its host.
    fn place_in_mesh(&mut self, id: u128) -> Option<u8> {
        let placements = vec![Placement { usage: Usage::default(), ..placement(id, id.try_into().unwrap(), 1) }];
        self.commit(Plan { placements, ..self.plan("shop", id) });
        self.alloc_host(id)
    }

    fn collect_alloc(&mut self, id: u128) {
        self.report(id, ClientStatus::Complete);
        self.apply(Command::Reap(Reap { allocs: vec![alloc_id(id)], ..Reap::default() }));
    }

    /// The last byte of the address.
    fn alloc_host(&self, id: u128) -> Option<u8> {
        self.alloc(id).mesh_ip.map(|ip| ip.addr().octets()[3])
    }

    fn service_host(&self, name: &str) -> Option<u8> {
        self.state.mesh_service_ip(&ServiceName::new("default", name)).map(|ip| ip.octets()[3])
    }

    pub(super) fn db_record(&self) -> MeshService {
        self.service_record("default", "db")
    }

    fn is_maintenance_due(&self) -> bool {
        self.state.has_expired_mesh_addresses(Timestamp(self.now * 1_000_000_000))
    }

    fn host_record(&self, host: u8) -> MeshRecord {
        self.state.mesh_record(&MeshTopic::Address([10, 9, 0, host].into()))
    }

    fn service_record(&self, namespace: &str, name: &str) -> MeshService {
        let record = self.state.mesh_record(&MeshTopic::Service(ServiceName::new(namespace, name)));
        let MeshRecord::Service(service) = record else { panic!("{record:?}") };
        service
    }
}

#[test]
fn the_counter_wraps_and_skips_addresses_that_are_held() {
    let mut log = Log::with_range(TINY);
    assert_eq!([1, 2].map(|id| log.place_in_mesh(id)), [Some(4), Some(5)]);
    log.report(1, ClientStatus::Complete);
    log.collect_alloc(2);
    assert_eq!([3, 4].map(|id| log.place_in_mesh(id)), [Some(6), Some(5)]);
}

#[test]
fn a_service_that_found_the_range_full_gets_an_address_that_becomes_free() {
    let mut log = Log::with_range(TINY);
    assert_eq!([1, 2, 3, 4].map(|id| log.place_in_mesh(id)), [Some(4), Some(5), Some(6), None]);
    log.run_job(mesh_job("late", &["late"]));
    assert_eq!((log.service_host("late"), log.is_maintenance_due()), (None, false));
    log.collect_alloc(2);
    assert!(log.is_maintenance_due());
    log.maintain(TINY);
    assert_eq!((log.service_host("late"), log.is_maintenance_due()), (Some(5), false));
}

#[test]
fn a_service_keeps_its_address_for_a_day_after_its_last_job() {
    let mut log = Log::with_range(ROOMY);
    let pass = |log: &mut Log, seconds| {
        log.now += seconds;
        let was_due = log.is_maintenance_due();
        log.maintain(ROOMY);
        (was_due, log.service_host("db"))
    };
    log.run_job(mesh_job("second", &["DB"]));
    log.apply(deregister("shop", true, 100));
    assert_eq!(pass(&mut log, 2 * DAY), (false, Some(3)));
    log.run_job(mesh_job("second", &[]));
    assert_eq!(pass(&mut log, DAY - 10), (false, Some(3)));
    log.run_job(mesh_job("second", &["db"]));
    log.apply(deregister("second", false, 101));
    assert_eq!(pass(&mut log, DAY - 10), (false, Some(3)), "the day begins anew");
    assert_eq!(pass(&mut log, 10), (true, None));
}

#[test]
fn only_fixed_services_of_groups_that_run_in_the_mesh_get_addresses() {
    let mut log = Log::of_cluster(1, RULES);
    let mut job = mesh_job("shop", &["elsewhere", "db-${NOMAD_ALLOC_INDEX}", "${NOMAD_JOB_ID}-db"]);
    job.task_groups[0].services[0].address = "192.0.2.1".into();
    log.run_job(job);
    let mut outside = mesh_job("outside", &["outside"]);
    outside.task_groups[0].networks[0].mode = "bridge".into();
    log.run_job(outside);
    log.run_job(Job { r#type: "batch".into(), parameterized_job: Some(Default::default()), ..mesh_job("a", &["a"]) });
    assert_eq!((log.service_host("shop-db"), log.state.mesh_service_count("default")), (Some(3), 1));
}

#[test]
fn each_namespace_has_a_limit_of_service_addresses() {
    let mut log = Log::of_cluster(1, RULES);
    log.add_namespace("other");
    log.run_job(Job { namespace: "other".into(), ..mesh_job("shop", &["db"]) });
    let names: Vec<_> = (0..=MAX_SERVICE_ADDRESSES).map(|number| format!("s{number}")).collect();
    log.run_job(mesh_job("many", &names.iter().map(String::as_str).collect::<Vec<_>>()));
    assert_eq!(["default", "other"].map(|name| log.state.mesh_service_count(name)), [MAX_SERVICE_ADDRESSES, 1]);
    assert!(!log.is_maintenance_due());
}

#[test]
fn the_range_stays_while_an_allocation_may_run() {
    let mut log = Log::with_range(ROOMY);
    log.place_in_mesh(1);
    log.silence(1, 1, NodeStatus::Down);
    let lost = Stop { alloc_id: alloc_id(1), reason: StopReason::Lost, client_status: Some(ClientStatus::Lost) };
    log.commit(Plan { stops: vec![lost], ..log.plan("shop", 2) });
    assert_eq!(log.alloc(1).client_status, ClientStatus::Lost);
    log.maintain(TINY);
    assert_eq!(log.state.mesh_settings().range.to_string(), ROOMY);
}

#[test]
fn a_new_range_moves_the_services_that_it_excludes_or_reserves() {
    let mut log = Log::with_range(ROOMY);
    // More ended allocations than the new range has addresses.
    for id in 1..=6 {
        log.place_in_mesh(id);
        log.report(id, ClientStatus::Complete);
    }
    log.run_job(mesh_job("more", &["a", "b"]));
    assert_eq!(["db", "a", "b"].map(|name| log.service_host(name)), [3, 10, 11].map(Some));
    log.maintain("10.9.0.8/29");
    assert_eq!(["db", "a", "b"].map(|name| log.service_host(name)), [13, 12, 11].map(Some));
}

#[test]
fn stored_sidecars_leave_no_trace_under_rules_9_and_get_addresses_at_the_upgrade() {
    let [mut log, plain] = [sidecar_job("db", json!({})), testing::job("db", 1)].map(|job| {
        let mut log = Log::of_cluster(1, 9);
        log.run_job(job);
        log.restore(&log.state.clone());
        log
    });
    let mut bytes = Vec::new();
    snapshot::write(&log.state, &mut bytes).unwrap();
    assert!(snapshot::contents(&mut &bytes[..]).unwrap().keys().all(|kind| !kind.starts_with("Mesh")));
    assert_eq!(log.state.table_indexes, plain.state.table_indexes);
    assert_eq!(log.state.meta().digest, plain.state.meta().digest);
    log.apply_under(9, Command::RaiseVersion(RaiseVersion { version: RULES }));
    assert_eq!((log.service_host("db"), log.state.mesh_settings().closes_sidecar_ports), (Some(3), false));
}

#[test]
fn a_new_cluster_closes_the_ports_of_sidecars_until_it_restores_an_older_one() {
    let mut old = Log::of_cluster(1, 9);
    old.run_job(sidecar_job("db", json!({})));
    let mut log = Log::of_cluster(2, RULES);
    assert!(log.state.mesh_settings().closes_sidecar_ports);
    log.restore(&old.state);
    assert!(!log.state.mesh_settings().closes_sidecar_ports && log.service_host("db").is_some());
}

#[test]
fn a_restore_takes_back_no_address() {
    let mut log = Log::with_range(ROOMY);
    log.place_in_mesh(1);
    let saved = log.state.clone();
    log.run_job(mesh_job("later", &["later"]));
    assert_eq!(log.place_in_mesh(2), Some(6));
    log.restore_under_rules_10(&saved);
    log.register_node(1);
    assert_eq!([log.service_host("db"), log.alloc_host(1), log.service_host("later")], [3, 4, 5].map(Some));
    assert_eq!((log.place_in_mesh(3), log.host_record(6)), (Some(7), MeshRecord::Missing));
}

#[test]
fn a_restored_allocation_whose_address_was_reused_gets_another_and_keeps_that() {
    let mut log = Log::with_range(TINY);
    log.place_in_mesh(1);
    let saved = log.state.clone();
    for id in 2..=4 {
        log.collect_alloc(id - 1);
        log.place_in_mesh(id);
    }
    assert_eq!(log.alloc_host(4), Some(4));
    for _ in 0..2 {
        log.restore_under_rules_10(&saved);
        assert_eq!(log.alloc_host(1), Some(5));
    }
}

#[test]
fn a_new_cluster_takes_over_the_range_and_skips_addresses_that_may_have_been_assigned_since() {
    let mut old = Log::with_range(ROOMY);
    old.place_in_mesh(1);
    let mut log = Log::of_cluster(2, RULES);
    log.run_job(mesh_job("own", &["a", "db"]));
    log.restore(&old.state);
    log.register_node(1);
    assert_eq!(log.state.mesh_settings(), old.state.mesh_settings());
    assert_eq!([log.service_host("db"), log.alloc_host(1), log.place_in_mesh(2)], [3, 4, 5 + 252 / 4].map(Some));
}

#[test]
fn the_record_of_a_service_has_its_offers_and_the_rules_for_their_groups() {
    let mut log = Log::with_range(ROOMY);
    let mut with_sidecar = sidecar_job("db", json!({}));
    with_sidecar.task_groups[0].services.push(Service { name: "other".into(), ..Service::default() });
    log.run_job(with_sidecar);
    log.run_job(mesh_job("shop", &["db", "admin"]));
    for destination in ["*", "admin", "db", "job:shop", "other", "job:other"] {
        log.put_rule(&format!("deny web {destination}"));
    }
    let MeshService { namespace, ip, offers, policy, .. } = log.service_record("DEFAULT", "db");
    assert_eq!((namespace.as_str(), ip), ("default", Some([10, 9, 0, 3].into())));
    let offers: Vec<_> = offers.iter().map(|offer| (offer.owner.job.as_str(), offer.port, offer.has_sidecar)).collect();
    assert_eq!(offers, [("db", 80, true), ("shop", 0, false)]);
    let destinations: Vec<_> =
        policy.as_ref().unwrap().intentions.iter().map(|rule| rule.destination.name.as_str()).collect();
    assert_eq!(destinations, ["*", "admin", "db", "job:shop"]);
    log.apply(deregister("shop", false, 100));
    assert_eq!(log.service_record("default", "admin").offers, []);
    assert_eq!(log.host_record(4), MeshRecord::ServiceAddress(ServiceName::new("default", "admin")));
    assert_eq!(log.state.mesh_record(&MeshTopic::Service(ServiceName::new("default", "other"))), MeshRecord::Missing);
}

#[test]
fn writes_in_another_namespace_do_not_call_for_new_records() {
    let mut log = Log::with_range(ROOMY);
    log.apply(register_node(1, testing::node(1).description()));
    log.place_in_mesh(1);
    log.apply(Command::PutNamespace(PutNamespace { namespace: NamespaceSpec::named(&"other".into()).into() }));
    let foreign = |id| Job { namespace: "other".into(), ..mesh_job(id, &["db"]) };
    log.run_job(foreign("first"));
    let topics = [MeshTopic::Service(ServiceName::new("default", "db")), MeshTopic::Address([10, 9, 0, 4].into())];
    let indexes = |log: &Log| topics.each_ref().map(|topic| log.state.mesh_record_index(topic));
    let before = indexes(&log);
    log.run_job(foreign("second"));
    log.put_rule("deny web other/*");
    assert_eq!(indexes(&log), before);
    log.put_rule("deny web *");
    assert_eq!(indexes(&log), [log.state.last_index(); 2]);
}

#[test]
fn the_record_of_an_allocation_follows_an_update_in_place_and_ends_with_it() {
    let mut log = Log::with_range(ROOMY);
    log.apply(register_node(1, testing::node(1).attribute(ENDPOINT_ATTRIBUTE, "10.0.0.1:4650").description()));
    log.place_in_mesh(1);
    log.run_job(mesh_job("shop", &["renamed"]));
    let in_place = vec![InPlaceUpdate { alloc_id: alloc_id(1), group: 0, deployment: None }];
    log.commit(Plan { in_place, ..log.plan("shop", 2) });
    assert_eq!(log.state.mesh_record_index(&MeshTopic::Address([10, 9, 0, 4].into())), log.state.last_index());
    let MeshRecord::Alloc(record) = log.host_record(4) else { panic!("the address has changed") };
    assert_eq!((record.id, record.endpoint), (alloc_id(1), Some(([10, 0, 0, 1], 4650).into())));
    assert_eq!(record.identity.services, ["renamed"]);
    log.report(1, ClientStatus::Complete);
    assert_eq!(log.host_record(4), MeshRecord::Missing);
}

#[test]
fn a_stopped_job_keeps_its_name_in_its_scopes() {
    let mut log = Log::with_range(ROOMY);
    let mut job = mesh_job("blog", &["db"]);
    job.task_groups[0].services[0].meta.insert("orch_scope".into(), "own".into());
    log.run_job(Job { stop: true, ..job.clone() });
    assert_eq!(log.db_record().stopped, [("blog".to_owned(), ["own".to_owned()].into())]);
    log.run_job(job);
    assert_eq!(log.db_record().stopped, []);
}

#[test]
fn the_record_of_a_service_leaves_out_the_names_of_many_large_groups() {
    let mut log = Log::with_range(ROOMY);
    let others: Vec<_> = (1..100).map(|number| format!("s{number}")).collect();
    let services: Vec<_> = others.iter().map(String::as_str).chain(["db"]).collect();
    for (job, names) in [("a", 101), ("b", 0)] {
        log.run_job(mesh_job(job, &services));
        let MeshService { offers, policy, .. } = log.db_record();
        assert_eq!(offers.iter().map(|offer| offer.identity.services.len()).sum::<usize>(), names);
        assert_eq!(policy.is_some(), names > 0);
    }
}
