use ::http::HeaderMap;
use orch_ingress_tags::Subject;
use orch_model::allocation::ServiceStatus;
use orch_model::load::{MeteredService, OnDemand, ServiceOwner};
use orch_model::service::RoutedHost;

use super::*;
use crate::EntryPoint;

fn instance(id: &str, namespace: &str, index: u64, status: ServiceStatus, rule: &str) -> ServiceRegistration {
    ServiceRegistration {
        id: id.into(),
        service_name: "shop".into(),
        namespace: namespace.into(),
        create_index: index,
        job_create_index: index,
        tags: vec![format!("traefik.http.routers.a.rule={rule}")],
        address: "10.0.0.1".into(),
        port: 80,
        status,
        proven: true,
        ..ServiceRegistration::default()
    }
}

fn builder(entry_points: &[&str]) -> TableBuilder {
    let entry_point = |name: &&str| EntryPoint {
        name: (*name).to_owned(),
        address: ([127, 0, 0, 1], 80).into(),
        is_udp: false,
        is_tls: false,
        certificate: None,
    };
    let entry_points = entry_points.iter().map(entry_point).collect();
    TableBuilder::new(Arc::new(Config { entry_points, ..Config::default() }))
}

/// Makes a table for the service `shop` with these instances.
fn build(builder: &mut TableBuilder, instances: &[ServiceRegistration]) -> (Table, BTreeSet<String>) {
    builder.update([("shop".to_owned(), instances.to_vec())].into(), false);
    builder.build()
}

fn found(table: &Table, host: &str, path: &str) -> Option<Vec<String>> {
    found_at(table, 0, host, path)
}

fn found_at(table: &Table, entry_point: usize, host: &str, path: &str) -> Option<Vec<String>> {
    let headers = HeaderMap::new();
    let subject = Subject { host, path, query: "", method: "GET", headers: &headers, client: [10, 0, 0, 9].into() };
    let route = table.find(entry_point, false, &subject)?;
    Some(route.service.candidates.backends.iter().map(|backend| backend.id.clone()).collect())
}

fn tagged(id: &str, tags: &[&str]) -> ServiceRegistration {
    let tags = tags.iter().map(|tag| format!("traefik.http.{tag}")).collect();
    ServiceRegistration { tags, ..instance(id, "default", 1, ServiceStatus::Passing, "") }
}

fn encrypted<'t>(table: &'t Table, host: &str) -> &'t Route {
    let headers = HeaderMap::new();
    table
        .find(0, true, &Subject { host, path: "/", query: "", method: "GET", headers: &headers, client: [0; 4].into() })
        .unwrap()
}

#[tokio::test]
async fn instances_can_have_routes_and_ports_of_their_own() {
    let first = tagged(
        "1",
        &["routers.all.rule=Host(`all`)", "routers.a.rule=Host(`a`)", "services.s.loadbalancer.server.port=81"],
    );
    let second = tagged(
        "2",
        &["routers.all.rule=Host(`all`)", "routers.b.rule=Host(`b`)", "services.s.loadbalancer.server.port=82"],
    );
    let (table, _) = build(&mut builder(&["web"]), &[first, second]);
    let addresses = |host| {
        encrypted(&table, host)
            .service
            .candidates
            .backends
            .iter()
            .map(|backend| backend.address.as_str())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        ["a", "b", "all"].map(|host| addresses(host).join(" ")),
        ["10.0.0.1:81", "10.0.0.1:82", "10.0.0.1:81 10.0.0.1:82"]
    );
}

#[tokio::test]
async fn an_encrypted_request_takes_the_route_with_tls() {
    let both = tagged("1", &["routers.a.rule=Host(`x`)", "routers.z.rule=Host(`x`)", "routers.z.tls=true"]);
    assert_eq!(encrypted(&build(&mut builder(&["web"]), &[both]).0, "x").name.route, "z");
}

#[tokio::test]
async fn services_of_one_namespace_share_middlewares() {
    let mut builder = builder(&["web"]);
    build(&mut builder, &[tagged("1", &["routers.a.rule=Host(`x`)", "routers.a.middlewares=m@consulcatalog"])]);
    for (namespace, is_found) in [("other", false), ("default", true)] {
        let defining = tagged("2", &["routers.b.rule=Host(`y`)", "middlewares.m.addprefix.prefix=/m"]);
        let defining = ServiceRegistration { service_name: "auth".into(), namespace: namespace.into(), ..defining };
        builder.update([("auth".to_owned(), vec![defining])].into(), false);
        assert_eq!(encrypted(&builder.build().0, "x").router.unsupported.is_none(), is_found);
    }
}

#[tokio::test]
async fn an_older_job_of_another_namespace_gets_a_host_only_when_it_is_free() {
    let of = |id, namespace, index, rule| instance(id, namespace, index, ServiceStatus::Passing, rule);
    let mut builder = builder(&["web"]);
    build(&mut builder, &[of("first", "a", 9, "Host(`x`)")]);
    for (rule, expected) in [("Host(`x`)", "first"), ("Host(`y`)", "older")] {
        let (table, _) = build(&mut builder, &[of("first", "a", 9, rule), of("older", "b", 1, "Host(`x`)")]);
        assert_eq!(found(&table, "x", "/").unwrap(), [expected]);
    }
}

#[tokio::test]
async fn no_route_of_another_namespace_gets_a_held_host_that_has_no_instances() {
    let other = |tag: &str| ServiceRegistration {
        tags: vec![tag.into()],
        ..instance("other", "b", 5, ServiceStatus::Passing, "")
    };
    let headers = HeaderMap::new();
    let subject =
        Subject { host: "shop.x", path: "/", query: "", method: "GET", headers: &headers, client: [0; 4].into() };
    for host in [RoutedHost::Literal("shop.x".into()), RoutedHost::OfService("shop".into())] {
        for tag in [
            "traefik.http.routers.a.rule=Host(`shop.x`)",
            "traefik.http.routers.a.rule=Host(`*.x`)",
            "traefik.http.routers.a.rule=PathPrefix(`/`)",
            "traefik.tcp.routers.a.rule=HostSNI(`*`)",
            "traefik.enable=true",
        ] {
            let default_rule = Some("Host(`{{ .Name }}.x`)".to_owned());
            let mut builder =
                TableBuilder::new(Arc::new(Config { default_rule, ..Config::clone(&builder(&["web"]).config) }));
            for (holder, expected) in [("a", false), ("b", true)] {
                builder.set_held_hosts(vec![HeldHost {
                    host: host.clone(),
                    namespace: holder.into(),
                    since: orch_model::StateIndex(1),
                }]);
                let (table, _) = build(&mut builder, &[other(tag)]);
                let is_served = table.find(0, false, &subject).is_some() || table.has_streams(0);
                assert_eq!(is_served, expected, "{tag} while {holder} holds {host:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_namespace_that_was_without_instances_gets_its_host_back() {
    let first = instance("first", "a", 9, ServiceStatus::Passing, "Host(`x`)");
    let other = instance("other", "b", 1, ServiceStatus::Passing, "Host(`x`)");
    let mut builder = builder(&["web"]);
    build(&mut builder, std::slice::from_ref(&first));
    build(&mut builder, std::slice::from_ref(&other));
    tokio::time::advance(HOLD_TIMEOUT).await;
    assert_eq!(found(&builder.build().0, "x", "/").unwrap(), ["other"]);
    assert_eq!(found(&build(&mut builder, &[first, other]).0, "x", "/").unwrap(), ["first"]);
}

#[tokio::test(start_paused = true)]
async fn requests_wait_for_a_service_that_is_being_replaced() {
    use ServiceStatus::{Passing, Starting};
    let mut builder = builder(&["web"]);
    let old = instance("1", "default", 1, Passing, "Host(`a`)");
    let new = |status| instance("2", "default", 2, status, "Host(`b`)");
    let (table, _) = build(&mut builder, &[old, new(Starting)]);
    assert_eq!(found(&table, "a", "/"), Some(vec!["1".to_owned()]));
    assert_eq!(found(&table, "b", "/"), None, "a version that does not work yet changes no route");
    let (table, _) = build(&mut builder, &[]);
    assert_eq!(found(&table, "a", "/"), Some(vec![]));
    assert_eq!(builder.deadline(), Some(Instant::now() + HOLD_TIMEOUT));
    let (table, _) = build(&mut builder, &[new(Passing)]);
    assert_eq!(found(&table, "b", "/"), Some(vec!["2".to_owned()]));
    build(&mut builder, &[]);
    tokio::time::advance(HOLD_TIMEOUT).await;
    assert_eq!(found(&builder.build().0, "b", "/"), None);
}

#[tokio::test]
async fn another_namespace_cannot_take_requests_of_a_host_away() {
    let own = instance("1", "shop", 1, ServiceStatus::Passing, "Host(`a`)");
    let other = instance("2", "other", 2, ServiceStatus::Passing, "Host(`a`) && PathPrefix(`/login`)");
    let (table, warnings) = build(&mut builder(&["web"]), &[other, own]);
    assert_eq!(found(&table, "a", "/login"), Some(vec!["1".to_owned()]));
    assert!(warnings.iter().any(|warning| warning.contains("another namespace")), "{warnings:?}");
}

#[tokio::test]
async fn canaries_share_the_routes_of_their_service_unless_they_have_tags_of_their_own() {
    let live = instance("1", "default", 1, ServiceStatus::Passing, "Host(`a`)");
    let canary = instance("2", "default", 2, ServiceStatus::Passing, "Host(`b`)");
    let mut canary = ServiceRegistration { canary: true, ..canary };
    let mut builder = builder(&["web"]);
    let (table, _) = build(&mut builder, &[live.clone(), canary.clone()]);
    assert_eq!(found(&table, "a", "/").unwrap().len(), 2);
    assert_eq!(found(&table, "b", "/"), None, "its version may be reverted");
    canary.canary_tags = true;
    let (table, _) = build(&mut builder, &[live, canary]);
    assert_eq!(found(&table, "a", "/"), Some(vec!["1".to_owned()]));
    assert_eq!(found(&table, "b", "/"), Some(vec!["2".to_owned()]));
}

#[tokio::test]
async fn no_request_waits_for_a_service_whose_job_was_stopped() {
    let mut builder = builder(&["web"]);
    build(&mut builder, &[instance("1", "default", 1, ServiceStatus::Passing, "Host(`a`)")]);
    build(&mut builder, &[]);
    builder.remove(&["shop".to_owned()].into());
    assert_eq!(found(&builder.build().0, "a", "/"), None);
}

#[tokio::test]
async fn of_two_services_with_one_rule_the_older_keeps_it() {
    let mut builder = builder(&["web"]);
    let mut of = |name: &str, index| {
        let instance = instance(name, "default", index, ServiceStatus::Passing, "Host(`a`)");
        let instance = ServiceRegistration { service_name: name.to_owned(), ..instance };
        builder.update([(name.to_owned(), vec![instance])].into(), false);
    };
    of("new", 2);
    of("old", 1);
    let (table, warnings) = builder.build();
    assert_eq!(found(&table, "a", "/"), Some(vec!["old".to_owned()]));
    assert!(warnings.iter().any(|warning| warning.starts_with("service \"new\": gets no requests")), "{warnings:?}");
}

#[tokio::test]
async fn the_first_route_that_matches_is_found_among_those_of_its_host_and_of_any() {
    let services = [("1", "Host(`a`)"), ("2", "PathPrefix(`/long/path`)"), ("3", "Host(`a`) && Path(`/long/path/x`)")];
    let named = |(id, rule): (&str, &str)| {
        let instance = instance(id, "default", 1, ServiceStatus::Passing, rule);
        (id.to_owned(), vec![ServiceRegistration { service_name: id.to_owned(), ..instance }])
    };
    let mut builder = builder(&["web"]);
    builder.update(services.map(named).into(), true);
    let (table, _) = builder.build();
    for (host, path, id) in
        [("a", "/", "1"), ("a", "/long/path", "2"), ("a", "/long/path/x", "3"), ("b", "/long/path", "2")]
    {
        assert_eq!(found(&table, host, path), Some(vec![id.to_owned()]), "{host}{path}");
    }
    assert_eq!(found(&table, "b", "/"), None);
    builder.update(BTreeMap::new(), true);
    assert_eq!(found(&builder.build().0, "a", "/"), Some(vec![]));
}

#[tokio::test]
async fn a_route_is_served_at_the_entry_points_that_it_names() {
    let mut instance = instance("1", "default", 1, ServiceStatus::Passing, "Host(`a`)");
    instance.tags.push("traefik.http.routers.a.entrypoints=http".to_owned());
    let mut builder = builder(&["internal", "web"]);
    let (table, _) = build(&mut builder, std::slice::from_ref(&instance));
    assert_eq!((found_at(&table, 0, "a", "/"), found_at(&table, 1, "a", "/").is_some()), (None, true));
    instance.tags[1] = "traefik.http.routers.a.entrypoints=other".to_owned();
    let (_, warnings) = build(&mut builder, &[instance]);
    assert!(warnings.iter().any(|warning| warning.contains("no entry point is named other")), "{warnings:?}");
}

#[tokio::test]
async fn a_route_with_tls_is_warned_of_if_no_entry_point_has_tls() {
    let encrypted = tagged("1", &["routers.a.rule=Host(`a`)", "routers.a.tls=true"]);
    let (_, warnings) = build(&mut builder(&["web"]), &[encrypted]);
    assert!(warnings.iter().any(|warning| warning.contains("none of its entry points has TLS")), "{warnings:?}");
}

#[tokio::test]
async fn a_deep_rule_that_admission_has_not_seen_harms_no_other_service() {
    let rule = format!("{}Host(`deep`){}", "(".repeat(10_000), ")".repeat(10_000));
    let deep = ServiceRegistration {
        service_name: "deep".into(),
        ..instance("1", "default", 1, ServiceStatus::Passing, &rule)
    };
    let mut builder = builder(&["web"]);
    builder.update([("deep".to_owned(), vec![deep])].into(), false);
    let (table, warnings) = build(&mut builder, &[tagged("2", &["routers.b.rule=Host(`b`)"])]);
    assert_eq!((found(&table, "deep", "/"), found(&table, "b", "/")), (None, Some(vec!["2".to_owned()])));
    assert!(warnings.iter().any(|warning| warning.contains("nested more than 32 levels")), "{warnings:?}");
}

#[tokio::test]
async fn a_wildcard_keeps_its_hosts_from_the_patterns_of_another_namespace() {
    let of = |id, namespace, index, rule| instance(id, namespace, index, ServiceStatus::Passing, rule);
    let fabio = ServiceRegistration { tags: vec!["urlprefix-*.example.com/".to_owned()], ..of("owner", "a", 2, "") };
    for owner in [of("owner", "a", 2, "Host(`*.example.com`)"), fabio] {
        let mut other = of("other", "b", 1, "");
        other.tags =
            ["rule=PathPrefix(`/`)", "priority=9999"].map(|tag| format!("traefik.http.routers.b.{tag}")).into();
        let (table, _) = build(&mut builder(&["web"]), &[owner, other]);
        assert_eq!(found(&table, "shop.example.com", "/").unwrap(), ["owner"]);
        assert_eq!(found(&table, "example.org", "/").unwrap(), ["other"]);
    }
}

#[tokio::test]
async fn no_kind_of_rule_reaches_the_host_of_another_namespace() {
    let of = |id, namespace, index, rule| instance(id, namespace, index, ServiceStatus::Passing, rule);
    for rule in [
        r"HostRegexp(`^.+\.example\.com$`)",
        "PathPrefix(`/`) && !Path(`/long/enough`)",
        "Host(`*`) || Path(`/long/enough`)",
    ] {
        let owner = of("owner", "a", 2, "Host(`shop.example.com`) && Path(`/`)");
        let (table, _) = build(&mut builder(&["web"]), &[owner.clone(), of("other", "b", 1, rule)]);
        assert_eq!(found(&table, "shop.example.com", "/").unwrap(), ["owner"], "{rule}");
        assert_eq!(found(&table, "shop.example.com", "/not/served"), None, "{rule}");
        assert_eq!(found(&table, "preview.example.com", "/").unwrap(), ["other"], "{rule}");

        let mut builder = builder(&["web"]);
        build(&mut builder, &[owner]);
        builder.update(
            [("all".to_owned(), vec![ServiceRegistration { service_name: "all".into(), ..of("own", "a", 3, rule) }])]
                .into(),
            false,
        );
        assert_eq!(found(&builder.build().0, "shop.example.com", "/not/served").unwrap(), ["own"], "{rule}");
    }
}

#[tokio::test]
async fn a_tcp_route_does_not_take_the_entry_point_of_another_namespace() {
    // Its job is the newer one: the other has added its route by an update.
    let owner = instance("owner", "a", 3, ServiceStatus::Passing, "Host(`shop`)");
    let tags = vec!["traefik.tcp.routers.all.rule=HostSNI(`*`)".to_owned()];
    let other = ServiceRegistration { tags, ..instance("other", "b", 2, ServiceStatus::Passing, "") };
    let mut config = Config::clone(&builder(&["web", "db"]).config);
    config.entry_points[1].address.set_port(5432);
    let (table, warnings) = build(&mut TableBuilder::new(Arc::new(config)), &[owner, other]);
    assert_eq!((table.has_streams(0), table.has_streams(1)), (false, true));
    assert!(warnings.iter().any(|warning| warning.contains("a TCP route is not served")), "{warnings:?}");
}

fn set_metered(builder: &mut TableBuilder, services: Vec<MeteredService>) {
    let mut meters = orch_proxy::meter::Meters::default();
    meters.configure(services);
    builder.set_metered(meters.services());
}

fn metered() -> MeteredService {
    MeteredService { namespace: "default".into(), name: "shop".into(), ..MeteredService::default() }
}

#[tokio::test(start_paused = true)]
async fn a_sleeping_service_has_its_route_until_its_job_stops() {
    let mut builder = builder(&["web"]);
    let tags = tagged("", &["routers.a.rule=Host(`x`)", "services.s.loadbalancer.server.port=${NOMAD_PORT_http}"]).tags;
    set_metered(
        &mut builder,
        vec![MeteredService { on_demand: Some(OnDemand { tags, ..OnDemand::default() }), ..metered() }],
    );
    assert_eq!(build(&mut builder, &[]).1, BTreeSet::new());
    tokio::time::advance(2 * HOLD_TIMEOUT).await;
    builder.remove(&["shop".to_owned()].into());
    assert_eq!(found(&builder.build().0, "x", "/"), Some(Vec::new()));
    set_metered(&mut builder, Vec::new());
    assert_eq!(found(&build(&mut builder, &[]).0, "x", "/"), None);
}

#[tokio::test]
async fn canaries_get_the_share_of_the_present_step() {
    let mut builder = builder(&["web"]);
    let old = tagged("old", &["routers.a.rule=Host(`x`)"]);
    build(&mut builder, &[ServiceRegistration { id: "canary".into(), canary: true, ..old.clone() }, old]);
    for (share, expected) in [(0, "old"), (100, "canary")] {
        set_metered(&mut builder, vec![MeteredService { canary_share: Some(share), ..metered() }]);
        builder.update(BTreeMap::new(), false);
        let table = builder.build().0;
        let backends = &encrypted(&table, "x").service.candidates.backends;
        assert!((0..50).all(|_| orch_proxy::backend::choose(backends, &[]).unwrap().id == expected));
    }
}

#[tokio::test]
async fn each_sleeping_job_with_one_service_name_has_its_own_route() {
    let instance = |job: &str| ServiceRegistration {
        job_id: job.into(),
        task_group: "web".into(),
        ..tagged(job, &[&format!("routers.web.rule=Host(`{job}`)")])
    };
    let sleeper = |job| MeteredService {
        owner: Some(ServiceOwner::new(job, "web")),
        on_demand: Some(OnDemand { tags: instance(job).tags, ..OnDemand::default() }),
        ..metered()
    };
    let mut builder = builder(&["web"]);
    set_metered(&mut builder, vec![sleeper("one"), sleeper("two")]);
    for awake in [Vec::new(), vec![instance("one")], Vec::new()] {
        let (table, _) = build(&mut builder, &awake);
        assert_eq!(found(&table, "one", "/").unwrap().len(), awake.len());
        assert_eq!(found(&table, "two", "/"), Some(Vec::new()));
        for job in ["one", "two"] {
            assert_eq!(*encrypted(&table, job).service.candidates.awaited.as_ref().unwrap().service, sleeper(job));
        }
    }
    set_metered(&mut builder, vec![sleeper("two")]);
    assert_eq!(found(&build(&mut builder, &[]).0, "one", "/"), None, "its job was stopped");
}

/// The instance of a job. All have the same names of service and router.
fn of_job(job: &str, status: ServiceStatus, rule: &str) -> ServiceRegistration {
    ServiceRegistration { job_id: job.into(), ..instance(job, "default", 1, status, rule) }
}

#[tokio::test]
async fn jobs_with_one_service_name_share_a_route_only_by_its_rule() {
    use ServiceStatus::{Critical, Passing};
    let instances = [
        of_job("blue", Passing, "Host(`a`)"),
        of_job("green", Passing, "Host(`a`)"),
        of_job("broken", Critical, "Host(`a`)"),
        of_job("preview", Passing, "Host(`b`)"),
        of_job("fallback", Critical, "Host(`c`)"),
    ];
    let (table, _) = build(&mut builder(&["web"]), &instances);
    assert_eq!(
        ["a", "b", "c"].map(|host| found(&table, host, "/").unwrap().join(" ")),
        ["blue green", "preview", "fallback"]
    );
    assert_ne!(encrypted(&table, "a").name, encrypted(&table, "b").name, "each has its own rate limit");
}

#[tokio::test(start_paused = true)]
async fn requests_wait_for_a_job_that_is_replaced_beside_another_with_its_service_name() {
    let other = || of_job("other", ServiceStatus::Passing, "Host(`b`)");
    let own = |status| of_job("own", status, "Host(`a`) || Path(`/own`)");
    let mut builder = builder(&["web"]);
    build(&mut builder, &[own(ServiceStatus::Passing), other()]);
    for instances in [vec![other()], vec![own(ServiceStatus::Starting), other()], vec![other()]] {
        let (table, _) = build(&mut builder, &instances);
        assert_eq!(found(&table, "a", "/"), Some(Vec::new()));
        assert_eq!(found(&table, "b", "/own").unwrap(), ["other"], "the job may have been stopped");
    }
    assert_eq!(builder.deadline(), Some(Instant::now() + HOLD_TIMEOUT));
    tokio::time::advance(HOLD_TIMEOUT).await;
    assert_eq!(found(&builder.build().0, "a", "/"), None);
    assert_eq!(builder.deadline(), None);
}
