use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt as _;
use orch_model::allocation::{
    AllocServices, AllocUpdate, ClientStatus, MeshAddress, ServiceKey, ServiceReport, ServiceStatus,
};
use orch_model::ids::PlanId;
use orch_model::job::{NetworkResource, Service};
use orch_model::mesh::{Intention, IntentionAction, MeshName, MeshRecord, MeshTopic};
use orch_model::plan::{Placement, Plan};
use orch_model::service::{NamespaceServices, ServiceRegistration};
use orch_model::{AllocId, EvalId, Job, NodeId, RaftId, Timestamp, document, testing};
use orch_proto::v1::{FollowServices, ServiceChanges};
use orch_state::commands::{
    ApplyPlans, ChangeIntentions, IntentionChange, RaiseVersion, RegisterJob, RegisterNode, UpdateAllocs,
};
use orch_state::{Command, Entry, RULES, Reply, State, apply};
use proptest::prelude::*;
use uuid::Uuid;

use super::*;

/// A state with one node and the job `shop`, and a feed that is stepped by hand.
struct World {
    state: State,
    job: Arc<Job>,
    topics: Topics,
    now: Instant,
    /// Time from one step to the next.
    tick: Duration,
}

impl World {
    fn new(tag: &str) -> Self {
        Self::with_service(Service { tags: vec![tag.into()], ..Service::default() }, Vec::new())
    }

    fn with_service(service: Service, networks: Vec<NetworkResource>) -> Self {
        let now = Instant::now();
        let tick = BATCH_INTERVAL;
        let mut world = Self { state: State::default(), job: Arc::default(), topics: Topics::default(), now, tick };
        world.write(Command::RaiseVersion(RaiseVersion { version: RULES }));
        let node_id = testing::node(1).build().id;
        let description = Arc::new(testing::node(1).description());
        world.write(Command::RegisterNode(RegisterNode { node_id, description, server: RaftId(1), seed: 1 }));
        let mut job = testing::job("shop", 1000);
        job.task_groups[0].services = vec![Service { name: "Shop".into(), ..service }];
        job.task_groups[0].networks = networks;
        let key = job.key();
        world.write(Command::RegisterJob(Box::new(RegisterJob::new(job, EvalId::default()))));
        world.job = Arc::clone(world.state.job(&key).unwrap());
        world
    }

    fn write(&mut self, command: Command) {
        let index = self.state.last_index().0 + 1;
        let reply = apply(&mut self.state, index, &Entry::new(RULES, Timestamp(1), command)).reply;
        assert!(!matches!(reply, Reply::Rejected(_)), "{reply:?}");
    }

    fn place(&mut self, number: u32) {
        let like = testing::alloc(number.into(), &self.job);
        let placement = Placement {
            alloc_id: like.id,
            group: 0,
            index: number,
            node_id: like.node_id,
            usage: Default::default(),
            ports: like.ports,
            cores: like.cores,
            devices: like.devices,
            previous: None,
            deployment: None,
            preempts: Vec::new(),
            canary: false,
            version_of: None,
            serving_version: None,
            reschedules: Arc::default(),
            oversubscribed: false,
            scores: Arc::default(),
        };
        let placed = self.state.job_row(&self.job.key()).unwrap().placed_index;
        let plan = Plan::new(PlanId::from_uuid(Uuid::new_v4()), EvalId::default(), self.job.version_key(), placed);
        self.write(Command::ApplyPlans(ApplyPlans { plans: vec![Plan { placements: vec![placement], ..plan }] }));
        assert!(self.state.alloc(&like.id).is_some());
    }

    /// Has the client report the status of an instance, or that it has ended.
    fn report(&mut self, number: u32, status: Option<ServiceStatus>) {
        let id = AllocId::from_uuid(Uuid::from_u128(number.into()));
        if self.state.alloc(&id).is_none() {
            self.place(number);
        }
        let key = ServiceKey::of(None, &self.job.task_groups[0].services[0]);
        let services = status.map(|status| {
            let mesh = self.job.task_groups[0].is_in_mesh().then_some(MeshAddress {
                port: 80,
                endpoint: None,
                is_private: true,
            });
            let services = vec![ServiceReport { key, status, mesh, ..ServiceReport::default() }];
            Arc::new(AllocServices { services, ..AllocServices::default() })
        });
        let client_status = if status.is_some() { ClientStatus::Running } else { ClientStatus::Complete };
        let update = AllocUpdate { id, client_status, tasks: Arc::default(), health: None, services };
        self.write(Command::UpdateAllocs(UpdateAllocs {
            updates: vec![(testing::node(1).build().id, update)],
            seed: 1,
        }));
    }

    fn step(&mut self, feed: &ServiceFeed) {
        self.now += self.tick;
        self.topics.refresh(&self.state, self.now);
        let requests = std::mem::take(&mut *feed.requests.lock());
        requests.into_iter().for_each(|request| self.topics.apply(request, &self.state));
    }

    /// The frames that a subscription sends after the next step.
    fn frames(&mut self, feed: &ServiceFeed, subscription: &Subscription<'_>) -> Vec<ServiceChanges> {
        self.step(feed);
        subscription.next_frames().now_or_never().unwrap_or_default()
    }

    fn instances(&self) -> Vec<ServiceRegistration> {
        let instances = self.state.instances_of_service(&self.job.namespace, "shop");
        instances.map(|instance| self.state.registration(&instance)).collect()
    }
}

fn following<'a>(feed: &'a ServiceFeed, name: &str, version: u64) -> Subscription<'a> {
    let subscription = Subscription::new(feed, NodeId::default());
    subscription.follow(FollowServices { added: [(name.to_owned(), version)].into(), ..FollowServices::default() });
    subscription
}

/// What a client has of one service, by allocation.
#[derive(Default)]
struct Received(BTreeMap<String, ServiceRegistration>);

impl Received {
    fn apply(&mut self, frames: Vec<ServiceChanges>) {
        let changes: Vec<_> = frames.into_iter().flat_map(|frame| frame.services).collect();
        if changes.iter().any(|change| change.complete) {
            self.0.clear();
        }
        for change in changes {
            for id in change.replaced_allocs {
                self.0.remove(&Uuid::from_slice(&id).unwrap().to_string()).expect("an unknown allocation is replaced");
            }
            for instance in
                change.instances.iter().flat_map(|bytes| document::decode::<Vec<ServiceRegistration>>(bytes).unwrap())
            {
                assert!(self.0.insert(instance.alloc_id.clone(), instance).is_none(), "an instance is sent twice");
            }
        }
    }

    fn instances(&self) -> Vec<ServiceRegistration> {
        self.0.values().cloned().collect()
    }
}

#[test]
fn a_subscription_gets_all_instances_and_then_only_those_that_change() {
    let mut world = World::new("a");
    let feed = ServiceFeed::default();
    (1..=3).for_each(|number| world.report(number, Some(ServiceStatus::Passing)));
    let subscription = following(&feed, "shop", 0);
    let counts = |frames: Vec<ServiceChanges>| {
        let change = &frames[0].services[0];
        (change.complete, change.replaced_allocs.len(), change.instances.len())
    };
    assert_eq!(counts(world.frames(&feed, &subscription)), (true, 0, 3));
    assert_eq!(world.frames(&feed, &subscription), []);
    world.report(2, Some(ServiceStatus::Critical));
    assert_eq!(counts(world.frames(&feed, &subscription)), (false, 1, 1));
    world.report(3, None);
    assert_eq!(counts(world.frames(&feed, &subscription)), (false, 1, 0));
    subscription.follow(FollowServices { removed: vec!["shop".into()], ..FollowServices::default() });
    world.report(1, None);
    assert_eq!(world.frames(&feed, &subscription), []);
    assert!(world.topics.is_empty());
}

#[test]
fn a_client_that_comes_from_another_server_gets_nothing_that_it_has() {
    let mut world = World::new("a");
    let feed = ServiceFeed::default();
    world.report(1, Some(ServiceStatus::Passing));
    let version = world.frames(&feed, &following(&feed, "shop", 0))[0].services[0].version;
    world.step(&feed);
    assert!(world.topics.is_empty(), "the session has ended");
    let subscription = following(&feed, "shop", version);
    assert_eq!(world.frames(&feed, &subscription), []);
    world.report(2, Some(ServiceStatus::Passing));
    assert_eq!(world.frames(&feed, &subscription)[0].services[0].instances.len(), 1);
    assert_eq!(world.frames(&feed, &following(&feed, "shop", version))[0].services[0].instances.len(), 2);
}

#[test]
fn a_service_without_instances_is_withdrawn_unless_a_job_has_it() {
    let mut world = World::new("a");
    let feed = ServiceFeed::default();
    for (name, expected) in [("shop", false), ("other", true)] {
        let frames = world.frames(&feed, &following(&feed, name, 0));
        assert_eq!((frames[0].services[0].complete, frames[0].services[0].withdrawn), (true, expected), "{name}");
    }
}

#[test]
fn clients_learn_which_namespaces_declare_a_service() {
    let mut world = World::new("a");
    let feed = ServiceFeed::default();
    world.report(1, Some(ServiceStatus::Passing));
    let subscription = following(&feed, "shop", 0);
    let first = world.frames(&feed, &subscription).remove(0).services.remove(0);
    assert_eq!(first.declared_in, None);
    let namespace = orch_model::namespace::NamespaceSpec::named(&"staging".into()).into();
    world.write(Command::PutNamespace(orch_state::commands::PutNamespace { namespace }));
    for (name, expected) in [("shop", &["staging"][..]), ("other", &[]), ("sh${NOMAD_ALLOC_INDEX}", &["staging"])] {
        let mut job = Job { namespace: "staging".into(), stop: true, ..testing::job("shop", 1) };
        job.task_groups[0].services = vec![Service { name: name.into(), ..Service::default() }];
        world.write(Command::RegisterJob(Box::new(RegisterJob::new(job, EvalId::from_uuid(Uuid::new_v4())))));
        let change = world.frames(&feed, &subscription).remove(0).services.remove(0);
        assert_eq!(change.declared_in.unwrap().names, expected, "{name}");
    }
    let returning = following(&feed, "shop", first.version);
    assert_eq!(world.frames(&feed, &returning)[0].services[0].declared_in.as_ref().unwrap().names, ["staging"]);
}

#[test]
fn the_holders_of_hosts_come_with_the_first_list_and_after_each_change() {
    let mut world = World::new("traefik.http.routers.a.rule=Host(`shop.b`)");
    let feed = ServiceFeed::default();
    let subscription = Subscription::new(&feed, NodeId::default());
    subscription.follow(FollowServices { list: true, ..FollowServices::default() });
    let held = |world: &mut World| {
        let sent = world.frames(&feed, &subscription).pop()?.held_hosts?;
        Some(document::decode::<Vec<orch_model::service::HeldHost>>(&sent).unwrap().len())
    };
    assert_eq!([held(&mut world), held(&mut world)], [Some(0), None]);
    world.write(Command::HoldHosts(orch_state::commands::HoldHosts::due(&world.state).unwrap()));
    assert_eq!(held(&mut world), Some(1));
}

#[test]
fn a_change_of_the_list_waits_for_the_pause_after_the_last_unless_a_client_is_new() {
    let mut world = World::new("a");
    let feed = ServiceFeed::default();
    let first = Subscription::new(&feed, NodeId::default());
    let second = Subscription::new(&feed, NodeId::default());
    let follow = || FollowServices { list: true, ..FollowServices::default() };
    let namespaces = |world: &mut World, subscription| {
        Some(document::decode::<Vec<NamespaceServices>>(&world.frames(&feed, subscription).pop()?.list?).unwrap().len())
    };
    world.tick = Duration::ZERO;
    first.follow(follow());
    assert_eq!(namespaces(&mut world, &first), Some(0));
    world.report(1, Some(ServiceStatus::Passing));
    assert_eq!((namespaces(&mut world, &first), world.topics.deadline()), (Some(1), None));
    world.report(1, None);
    assert_eq!(namespaces(&mut world, &first), None);
    world.now = world.topics.deadline().unwrap();
    assert_eq!(namespaces(&mut world, &first), Some(0));

    world.report(2, Some(ServiceStatus::Passing));
    assert_eq!(namespaces(&mut world, &first), Some(1));
    world.report(2, None);
    second.follow(follow());
    assert_eq!(namespaces(&mut world, &second), Some(0));
}

#[test]
fn the_list_is_sent_again_only_when_names_or_tags_change() {
    let mut world = World::new("a");
    let feed = ServiceFeed::default();
    let subscription = Subscription::new(&feed, NodeId::default());
    subscription.follow(FollowServices { list: true, ..FollowServices::default() });
    let names = |world: &mut World| {
        let list: Vec<NamespaceServices> = document::decode(&world.frames(&feed, &subscription).pop()?.list?).unwrap();
        Some(
            list.iter()
                .flat_map(|listing| &listing.services)
                .map(|service| service.service_name.as_str())
                .collect::<String>(),
        )
    };
    assert_eq!(names(&mut world).as_deref(), Some(""));
    world.report(1, Some(ServiceStatus::Starting));
    assert_eq!(names(&mut world).as_deref(), Some("Shop"));
    world.report(1, Some(ServiceStatus::Passing));
    assert_eq!(names(&mut world), None);
    world.report(1, None);
    assert_eq!(names(&mut world).as_deref(), Some(""));
}

#[test]
fn a_large_service_is_sent_in_several_frames() {
    let mut world = World::new(&"x".repeat(100_000));
    let feed = ServiceFeed::default();
    (1..=30).for_each(|number| world.report(number, Some(ServiceStatus::Passing)));
    let frames = world.frames(&feed, &following(&feed, "shop", 0));
    assert_eq!(frames.iter().map(|frame| frame.continued).collect::<Vec<_>>(), [true, true, false]);
    let mut received = Received::default();
    received.apply(frames);
    assert!(received.instances() == world.instances());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_subscription_that_skips_revisions_ends_with_the_instances_of_the_state(
        steps in prop::collection::vec((1..150_u32, 0..4_u8, 0..20_u8), 1..300),
    ) {
        let mut world = World::new("a");
        let feed = ServiceFeed::default();
        let mut received = Received::default();
        let subscription = following(&feed, "shop", 0);
        for (number, status, reader) in steps {
            let statuses = [None, Some(ServiceStatus::Starting), Some(ServiceStatus::Passing), Some(ServiceStatus::Critical)];
            world.report(number, statuses[usize::from(status)]);
            match reader {
                0 => {
                    received.apply(world.frames(&feed, &subscription));
                    prop_assert_eq!(received.instances(), world.instances());
                }
                1..10 => world.step(&feed),
                _ => {}
            }
        }
        received.apply(world.frames(&feed, &subscription));
        prop_assert_eq!(received.instances(), world.instances());
    }
}

#[test]
fn only_its_own_node_hears_of_an_instance_with_orch_local() {
    let service = Service { meta: [("orch_local".into(), "true".into())].into(), ..Service::default() };
    let mut world = World::with_service(service, vec![NetworkResource { mode: "mesh".into(), ..Default::default() }]);
    let feed = ServiceFeed::default();
    let other = following(&feed, "shop", 0);
    let own = Subscription::new(&feed, testing::node(1).build().id);
    own.follow(FollowServices { added: [("shop".to_owned(), 0)].into(), ..FollowServices::default() });
    world.report(1, Some(ServiceStatus::Passing));
    assert_eq!([&own, &other].map(|node| world.frames(&feed, node)[0].services[0].instances.len()), [1, 0]);
    world.report(1, Some(ServiceStatus::Critical));
    assert_eq!([&own, &other].map(|node| world.frames(&feed, node).len()), [1, 0]);
}

#[test]
fn a_node_gets_only_the_intentions_of_the_names_that_it_follows() {
    let mut world = World::new("");
    let feed = ServiceFeed::default();
    let node = following(&feed, &MeshTopic::Policy(MeshName::new("default", "db")).key(), 0);
    assert_eq!(world.frames(&feed, &node).len(), 1);
    for (destination, expected) in [("other", None), ("db", Some(1)), ("*", None)] {
        let [source, destination] = ["web", destination].map(|name| MeshName::new("default", name));
        let change = IntentionChange::Put(Intention::new(IntentionAction::Deny, source, destination));
        world.write(Command::ChangeIntentions(Box::new(ChangeIntentions { namespace: "default".into(), change })));
        let sent = world.frames(&feed, &node).pop().map(|frame| {
            let record = document::decode(frame.services[0].mesh_record.as_ref().unwrap()).unwrap();
            let MeshRecord::Policy(policy) = record else { panic!("{record:?}") };
            policy.intentions.len()
        });
        assert_eq!(sent, expected);
    }
}
