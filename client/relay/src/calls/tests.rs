//! The caller `web` and the service `db`, on one node.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use orch_catalog::{ChangedServices, ServiceChange};
use orch_dns::{MeshDirectory as _, MeshHost};
use orch_model::allocation::ServiceStatus;
use orch_model::load::{MeteredService, OnDemand, ServiceName, ServiceOwner};
use orch_model::mesh::{MeshIdentity, MeshOffer, MeshOptions, MeshRecord, MeshService, MeshTopic};
use orch_model::service::ServiceRegistration;
use orch_proxy::AddressPolicy;
use orch_proxy::meter::Meters;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use super::caller::{CallContext, Caller};
use super::target::{Target, TargetKind};
use super::tcp;
use crate::gate::Gate;
use crate::listener::Destination;
use crate::mesh::member::MemberSpec;
use crate::mesh::tests::{add_member, alloc_id, deny, identity, listen, new_mesh};
use crate::messages::RelayMessage;

mod http;

const SERVICE_IP: Ipv4Addr = Ipv4Addr::new(10, 112, 0, 100);
const PORT: u16 = 8080;

struct Site {
    caller: Arc<Caller>,
    service: MeshService,
    instances: Vec<ServiceRegistration>,
    to_agent: mpsc::Receiver<RelayMessage>,
}

impl Site {
    /// The caller is in the scope `shop`.
    fn new() -> Self {
        let (mesh, _) = new_mesh();
        let identity =
            MeshIdentity { scopes: ["shop".into()].into(), ip: Some([10, 112, 0, 99].into()), ..identity("web") };
        let spec =
            MemberSpec { identity, job_id: "web".into(), task_names: vec!["db".into()], ..MemberSpec::default() };
        let member = mesh.put_member(alloc_id(99), None, Arc::new(spec));
        let (sender, to_agent) = mpsc::channel(8);
        let caller = Arc::new(Caller::new(member, Arc::new(CallContext::new(mesh, AddressPolicy::default(), sender))));
        let service = MeshService { namespace: "default".into(), ip: Some(SERVICE_IP), ..MeshService::default() };
        Self { caller, service, instances: Vec::new(), to_agent }
    }

    /// Declares the service in a job.
    fn offer(&mut self, job: &str, options: MeshOptions) {
        let identity = Arc::new(MeshIdentity { job: job.into(), ..identity("db") });
        self.service.offers.push(MeshOffer {
            owner: ServiceOwner::new(job, ""),
            identity,
            port: PORT,
            options,
            ..MeshOffer::default()
        });
        self.publish();
    }

    /// Starts an instance, whose ID is its job's. Its address ends with its number, from 1.
    async fn start(&mut self, job: &str, status: ServiceStatus, meta: &[(&str, &str)]) -> TcpListener {
        let number = self.instances.len() + 1;
        let task = listen().await;
        add_member(&self.caller.context.mesh, alloc_id(number), "db", PORT, task.local_addr().unwrap())
            .set_rules(Vec::new());
        self.instances.push(ServiceRegistration {
            id: job.into(),
            namespace: "default".into(),
            datacenter: "dc1".into(),
            job_id: job.into(),
            alloc_id: alloc_id(number).to_string(),
            node_id: alloc_id(0).to_string(),
            mesh_ip: format!("10.112.0.{number}"),
            mesh_port: PORT,
            meta: meta.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            status,
            ..ServiceRegistration::default()
        });
        self.publish();
        task
    }

    /// Answers as the agent would.
    fn publish(&self) {
        let name = ServiceName::new("default", "db");
        let mut changed = ChangedServices::of("db", 1, self.instances.clone());
        self.caller.instances("db");
        for (topic, record) in [
            (MeshTopic::Service(name.clone()), MeshRecord::Service(self.service.clone())),
            (MeshTopic::Service(ServiceName::new("prod", "db")), MeshRecord::Missing),
            (MeshTopic::Address(SERVICE_IP), MeshRecord::ServiceAddress(name)),
            (MeshTopic::DottedNames("default".into()), MeshRecord::Missing),
        ] {
            self.caller.record(&topic);
            changed
                .services
                .insert(topic.key(), ServiceChange { mesh_record: Some(record.into()), ..ServiceChange::default() });
        }
        self.caller.context.catalog.apply(changed);
        self.caller.context.mark_changed();
    }

    /// Lets the group of `job` scale to zero.
    fn put_to_sleep(&self, job: &str, failure: Option<&str>) -> Meters {
        let mut meters = Meters::default();
        meters.configure(vec![MeteredService {
            namespace: "default".into(),
            name: "db".into(),
            owner: Some(ServiceOwner::new(job, "")),
            on_demand: Some(OnDemand { failure: failure.map(Into::into), ..OnDemand::default() }),
            canary_share: None,
        }]);
        self.caller.context.metered.lock().clone_from(meters.services());
        self.caller.context.mark_changed();
        meters
    }

    fn target(&self, port: u16) -> Arc<Target> {
        Arc::new(Target::new(Arc::clone(&self.caller), TargetKind::Address(SocketAddrV4::new(SERVICE_IP, port))))
    }

    fn upstream(&self, namespace: &str, is_exact: bool, datacenter: &str) -> Arc<Target> {
        let destination =
            Destination { service: "db".into(), namespace: namespace.into(), is_exact, datacenter: datacenter.into() };
        Target::upstream(Arc::clone(&self.caller), destination)
    }

    /// The last numbers of the addresses of a name.
    async fn resolve(&self, name: &str) -> Vec<String> {
        let addresses = self.caller.resolve(&MeshHost::of_name(name, "default").unwrap()).await.unwrap();
        addresses.iter().map(|address| address.to_string().replace("10.112.0.", "")).collect()
    }
}

fn callees(target: &Target) -> Vec<String> {
    target.known_route().unwrap().callees.iter().map(|(id, callee)| format!("{id}:{}", callee.port)).collect()
}

/// The task's end of a new connection.
async fn connect(target: &Arc<Target>) -> TcpStream {
    let relay = listen().await;
    let task = TcpStream::connect(relay.local_addr().unwrap()).await.unwrap();
    let handshake = Arc::new(Gate::default()).take_accepted(relay.accept().await.unwrap().0).unwrap();
    tokio::spawn(tcp::pass_on(Arc::clone(target), handshake));
    task
}

fn scoped(scope: &str) -> MeshOptions {
    MeshOptions { scopes: [scope.into()].into(), ..MeshOptions::default() }
}

#[tokio::test]
async fn a_name_means_the_service_before_a_task_and_instances_if_it_asks_for_them() {
    let mut site = Site::new();
    site.offer("hidden", scoped("blog"));
    assert_eq!(site.resolve("db").await, ["99"]);
    site.offer("a", MeshOptions::default());
    assert_eq!(site.resolve("db").await, ["100"]);
    site.start("a", ServiceStatus::Passing, &[]).await;
    site.start("b", ServiceStatus::Starting, &[]).await;
    assert_eq!(site.resolve("tasks.db").await, ["1", "2"]);
    assert_eq!(site.resolve("b-0.db").await, ["2"]);
    site.offer("b", MeshOptions { is_headless: true, ..MeshOptions::default() });
    assert_eq!(site.resolve("db").await, ["1"]);
}

#[tokio::test]
async fn the_own_job_comes_before_a_shared_scope_and_that_before_none() {
    let mut site = Site::new();
    let target = site.target(1);
    site.start("open", ServiceStatus::Passing, &[]).await;
    for (job, scope, expected) in [("blog", "blog", "open:1"), ("shared", "shop", "shared:1"), ("web", "shop", "web:1")]
    {
        site.offer(job, scoped(scope));
        site.start(job, ServiceStatus::Starting, &[("orch_scope", scope)]).await;
        assert_eq!(callees(&target), [expected]);
    }
    assert_eq!(callees(&site.upstream("default", false, "")), ["open:8080"]);
    assert_eq!(site.caller.context.catalog.look_up("db").unwrap().len(), 1);
}

#[tokio::test]
async fn a_stopped_service_in_the_scope_still_hides_the_one_without() {
    let mut site = Site::new();
    site.start("open", ServiceStatus::Passing, &[]).await;
    for (scope, expected) in [("blog", 1), ("shop", 0)] {
        site.service.stopped.push(("other".into(), scoped(scope).scopes));
        site.publish();
        assert_eq!(callees(&site.target(PORT)).len(), expected);
    }
}

#[tokio::test]
async fn the_service_of_the_own_job_hides_the_one_without_a_scope_after_a_purge() {
    let mut site = Site::new();
    let spec = MemberSpec { own_services: ["db".into()].into(), ..MemberSpec::clone(&site.caller.member.spec()) };
    site.caller.context.mesh.put_member(alloc_id(99), None, Arc::new(spec));
    site.offer("open", MeshOptions::default());
    site.start("open", ServiceStatus::Passing, &[]).await;
    assert_eq!(callees(&site.target(PORT)), [""; 0]);
    assert_eq!(site.resolve("tasks.db").await, [""; 0]);
}

#[tokio::test]
async fn a_name_that_was_scoped_stays_with_its_job() {
    let mut site = Site::new();
    site.start("open", ServiceStatus::Passing, &[]).await;
    site.start("shared", ServiceStatus::Passing, &[("orch_scope", "shop")]).await;
    assert_eq!(callees(&site.target(1)), ["shared:1"]);
    site.instances.pop();
    site.publish();
    assert_eq!(callees(&site.target(1)), [""; 0]);
    site.start("shared", ServiceStatus::Passing, &[]).await;
    assert_eq!(callees(&site.target(1)), ["shared:1"]);
}

#[tokio::test]
async fn a_dispatched_job_reaches_its_own_service_and_not_that_of_a_sibling() {
    let mut site = Site::new();
    let own_services = ["db".into()].into();
    let spec = MemberSpec { job_id: "web/1".into(), own_services, ..MemberSpec::clone(&site.caller.member.spec()) };
    site.caller.context.mesh.put_member(alloc_id(99), None, Arc::new(spec));
    for job in ["web/1", "web/2"] {
        site.start(job, ServiceStatus::Passing, &[("orch_scope", "shop")]).await;
    }
    assert_eq!(callees(&site.target(1)), ["web/1:1"]);
}

#[tokio::test]
async fn an_instance_outside_the_mesh_is_called_only_while_its_group_joins_or_after_it_has_left() {
    let mut site = Site::new();
    site.start("a", ServiceStatus::Passing, &[]).await;
    let inside = site.instances.remove(0);
    site.instances.push(ServiceRegistration {
        mesh_ip: String::new(),
        mesh_port: 0,
        address: "192.0.2.1".into(),
        port: 9100,
        ..inside
    });
    site.publish();
    let reached =
        |site: &Site| [9100, PORT, 22].map(|port| site.target(port).known_route().unwrap().candidates.backends.len());
    assert_eq!(reached(&site), [1, 0, 0]);
    site.offer("other", MeshOptions::default());
    assert_eq!(reached(&site), [0, 0, 0]);
    site.offer("a", MeshOptions::default());
    assert_eq!(reached(&site), [1, 1, 0]);
}

#[tokio::test]
async fn each_instance_maps_ports_as_its_own_version_says() {
    let mut site = Site::new();
    site.start("new", ServiceStatus::Passing, &[("orch_ports", "80:3000")]).await;
    site.start("old", ServiceStatus::Passing, &[]).await;
    assert_eq!(callees(&site.target(80)), ["new:3000", "old:80"]);
}

#[tokio::test]
async fn a_named_namespace_or_datacenter_of_an_upstream_excludes_all_others() {
    let mut site = Site::new();
    site.start("a", ServiceStatus::Passing, &[]).await;
    for (is_exact, datacenter, expected) in [(false, "", 1), (false, "dc1", 1), (false, "dc2", 0), (true, "", 0)] {
        assert_eq!(callees(&site.upstream("prod", is_exact, datacenter)).len(), expected, "{is_exact} {datacenter}");
    }
}

#[tokio::test]
async fn an_upstream_does_not_leave_a_namespace_that_declares_its_service() {
    let mut site = Site::new();
    site.start("a", ServiceStatus::Passing, &[]).await;
    let upstream = site.upstream("prod", false, "");
    assert_eq!(callees(&upstream).len(), 1);
    let mut changed = ChangedServices::of("db", 2, site.instances.clone());
    changed.services.get_mut("db").unwrap().declared_in = Some(Arc::new(["prod".to_owned()].into()));
    site.caller.context.catalog.apply(changed);
    site.caller.context.mark_changed();
    assert_eq!(callees(&upstream).len(), 0);
}

#[tokio::test]
async fn a_connection_to_a_sleeping_service_is_held_until_it_has_an_instance_or_its_start_fails() {
    let mut site = Site::new();
    site.offer("a", MeshOptions::default());
    site.put_to_sleep("a", Some("it has failed"));
    assert!(connect(&site.target(PORT)).await.read_u8().await.is_err());

    let mut meters = site.put_to_sleep("a", None);
    let mut held = connect(&site.upstream("default", false, "")).await;
    while meters.next_report().await.iter().all(|traffic| traffic.held == 0) {}
    site.start("a", ServiceStatus::Passing, &[]).await.accept().await.unwrap().0.write_u8(7).await.unwrap();
    assert_eq!(held.read_u8().await.unwrap(), 7);
}

#[tokio::test]
async fn the_bytes_of_a_task_that_has_left_during_the_wait_reach_no_instance() {
    let mut site = Site::new();
    site.offer("a", MeshOptions::default());
    let mut meters = site.put_to_sleep("a", None);
    let mut abandoned = connect(&site.target(PORT)).await;
    abandoned.write_u8(1).await.unwrap();
    abandoned.shutdown().await.unwrap();
    while meters.next_report().await.iter().all(|traffic| traffic.held == 0) {}
    let instance = site.start("a", ServiceStatus::Passing, &[]).await;
    assert!(abandoned.read_u8().await.is_err());
    let mut later = connect(&site.target(PORT)).await;
    later.write_u8(2).await.unwrap();
    assert_eq!(instance.accept().await.unwrap().0.read_u8().await.unwrap(), 2);
}

#[tokio::test]
async fn a_call_waits_only_for_an_instance_that_is_expected() {
    let mut site = Site::new();
    let waits = |site: &Site, port| {
        let route = site.target(port).known_route().unwrap();
        if route.candidates.backends.is_empty() { route.may_hold } else { route.awaits_listener }
    };
    site.publish();
    assert!(!waits(&site, PORT), "its job is stopped");
    site.offer("a", MeshOptions::default());
    assert!(waits(&site, PORT), "its instance is being placed");
    site.start("a", ServiceStatus::Passing, &[]).await;
    assert!(!waits(&site, PORT), "its instance has listened before");
    site.start("b", ServiceStatus::Starting, &[]).await;
    assert!(waits(&site, PORT) && !waits(&site, PORT + 1));
}

#[tokio::test]
async fn a_canary_gets_calls_only_with_a_share_or_if_no_other_instance_is_ready() {
    let mut site = Site::new();
    site.offer("a", MeshOptions { is_headless: true, ..MeshOptions::default() });
    let called = |site: &Site| {
        let route = site.target(PORT).known_route().unwrap();
        Vec::from_iter(route.candidates.backends.iter().map(|backend| backend.id.clone()))
    };
    site.start("canary", ServiceStatus::Passing, &[]).await;
    site.instances[0].canary = true;
    site.publish();
    assert_eq!(called(&site), ["canary"]);
    site.start("old", ServiceStatus::Passing, &[]).await;
    assert_eq!(called(&site), ["old"]);
    assert_eq!(site.resolve("db").await, ["2"]);
    site.instances[0].meta.insert("orch_split".into(), "10%".into());
    site.publish();
    assert_eq!(called(&site), ["canary", "old"]);
}

#[tokio::test]
async fn a_denied_call_is_reset_and_reported_once_and_not_metered() {
    let mut site = Site::new();
    site.service.policy = Some(deny("web", "db"));
    site.offer("a", MeshOptions::default());
    let mut meters = site.put_to_sleep("a", None);
    for _ in 0..2 {
        assert_eq!(
            connect(&site.target(PORT)).await.read_u8().await.unwrap_err().kind(),
            std::io::ErrorKind::ConnectionReset
        );
    }
    assert_eq!(meters.next_report().await, []);
    let Ok(RelayMessage::Denied(_, event)) = site.to_agent.try_recv() else { panic!("no event") };
    assert_eq!(event, "A call to default/db:8080 was denied by the intention default/web => default/db (deny)");
    assert!(site.to_agent.try_recv().is_err());
}

#[tokio::test]
async fn of_two_groups_with_one_service_only_the_one_that_allows_the_caller_is_called_or_woken() {
    let mut site = Site::new();
    site.service.policy = Some(deny("web", "job:closed"));
    for job in ["closed", "open"] {
        site.offer(job, MeshOptions::default());
        site.start(job, ServiceStatus::Passing, &[]).await;
    }
    site.put_to_sleep("closed", None);
    assert_eq!(callees(&site.target(PORT)), ["open:8080"]);
    assert!(site.target(PORT).known_route().unwrap().candidates.awaited.is_none());
}
