//! The URLs of jobs, and why a route has none.

use std::sync::Arc;

use axum::Router;
use orch_model::allocation::{AllocServices, AllocUpdate, ClientStatus, ServiceKey, ServiceReport, TaskState};
use orch_model::deployment::GroupRollout;
use orch_model::job::Service;
use orch_model::plan::{Placement, Plan};
use orch_model::service::{ENTRY_POINTS_ATTRIBUTE, MIDDLEWARES_ATTRIBUTE};
use orch_model::{Deployment, DeploymentId, Job, RaftId, StateIndex, testing};
use orch_state::Command;
use orch_state::commands::{RegisterNode, UpdateAllocs};

use super::servers::{Servers, alloc_id, placement};
use super::{get, job, put, router, uuid};

/// A cluster with the namespace `apps`, and an ingress that defines the middleware `login`.
async fn cluster() -> (Arc<Servers>, Router) {
    let servers = Servers::new();
    let node = testing::node(2)
        .attribute(ENTRY_POINTS_ATTRIBUTE, "web=http://192.0.2.1:80")
        .attribute(MIDDLEWARES_ATTRIBUTE, "login");
    let node_id = node.clone().build().id;
    servers.write(Command::RegisterNode(RegisterNode {
        node_id,
        description: Arc::new(node.description()),
        server: RaftId(1),
        seed: 2,
    }));
    let router = router(Some(servers.clone()), None);
    put(&router, "/v1/namespace/apps", r#"{"Name":"apps"}"#).await;
    (servers, router)
}

fn routed(namespace: &str, id: &str, host: &str, further_tag: &str) -> Job {
    let mut job = Job { namespace: namespace.into(), ..job(id) };
    let tags = vec![format!("traefik.http.routers.main.rule=Host(`{host}`)"), format!("traefik.http.{further_tag}")];
    job.task_groups[0].services =
        vec![Service { name: id.into(), port_label: "http".into(), tags, ..Service::default() }];
    job
}

/// Of each route: its job, its status, and its note or else its URL.
async fn routes(router: &Router) -> Vec<String> {
    let listed = get(router, "/v1/orch/routes?namespace=*").await.json();
    let line = |route: &serde_json::Value| {
        let detail = if route["Note"] == "" { &route["URLs"][0] } else { &route["Note"] };
        [&route["JobID"], &route["Status"], detail].map(|text| text.as_str().unwrap()).join(" ")
    };
    listed.as_array().unwrap().iter().map(line).collect()
}

const PLAIN: &str = "routers.main.entrypoints=web";

#[tokio::test]
async fn a_route_needs_its_middleware_from_its_namespace_or_from_the_operator() {
    let (servers, router) = cluster().await;
    servers.register(routed("default", "a", "a", "middlewares.zip.compress=true"), 1);
    servers.register(routed("default", "b", "b", "routers.main.middlewares=zip,login@file"), 2);
    servers.register(routed("apps", "c", "c", "routers.main.middlewares=zip"), 3);
    let found = routes(&router).await;
    assert_eq!(found[1..], ["a down http://a/", "b down http://b/"]);
    assert!(found[0].starts_with("c unserved the middleware \"zip\" is defined neither"), "{found:?}");
}

#[tokio::test]
async fn a_host_is_lost_to_an_older_job_and_contested_once_that_job_has_changed() {
    let (servers, router) = cluster().await;
    servers.register(routed("default", "old", "a", PLAIN), 1);
    servers.register(routed("default", "twin", "a", PLAIN), 2);
    servers.register(routed("apps", "new", "a", PLAIN), 3);
    let twin = "twin unserved an older job has the same rule";
    let lost = "new unserved an older job of another namespace uses the host \"a\"";
    assert_eq!(routes(&router).await, [lost, "old down http://a/", twin]);

    servers.register(routed("default", "old", "a", "routers.main.priority=1"), 6);
    assert!(routes(&router).await[0].starts_with("new contested"));

    servers.register(routed("apps", "new", "b", PLAIN), 4);
    servers.register(routed("default", "old", "b", PLAIN), 5);
    let contested =
        |job| format!("{job} contested another namespace uses the host \"b\" too, and may get its requests");
    assert_eq!(routes(&router).await[..2], ["new", "old"].map(contested));

    let held = Some(("apps".into(), StateIndex(1)));
    let host = orch_model::service::RoutedHost::Literal("b".into());
    let changes = vec![orch_state::commands::HolderChange { host, from: None, to: held }];
    servers.write(Command::HoldHosts(orch_state::commands::HoldHosts { chosen_at: StateIndex(1), changes }));
    assert_eq!(
        routes(&router).await[..2],
        ["new down http://b/", "old unserved another namespace holds the host \"b\""]
    );
}

#[tokio::test]
async fn the_rule_of_a_canary_has_no_url_until_its_promotion() {
    let (servers, router) = cluster().await;
    for (number, host) in [(1, "old"), (2, "new")] {
        let job = servers.register(routed("default", "web", host, PLAIN), number);
        let plan = servers.plan(&job.key(), number);
        let id = DeploymentId::from_uuid(uuid(number));
        let groups = [("web".to_owned(), GroupRollout::default())].into();
        let deployment = (host == "new").then(|| Deployment::new(id, plan.job.clone(), StateIndex(0), 50, groups));
        let placed =
            Placement { canary: host == "new", deployment: deployment.as_ref().map(|_| id), ..placement(number) };
        servers.commit(Plan { placements: vec![placed], deployment, ..plan });
        let report =
            ServiceReport { key: ServiceKey::of(None, &job.task_groups[0].services[0]), ..ServiceReport::default() };
        let services = Some(Arc::new(AllocServices { services: vec![report], ..AllocServices::default() }));
        let tasks = Arc::from([TaskState::default()]);
        let update =
            AllocUpdate { id: alloc_id(number), client_status: ClientStatus::Running, tasks, health: None, services };
        servers.write(Command::UpdateAllocs(UpdateAllocs {
            updates: vec![(testing::node(1).build().id, update)],
            seed: 1,
        }));
    }
    let found = routes(&router).await;
    assert!(matches!(&found[..], [only] if only.ends_with("http://old/")), "{found:?}");
}

#[tokio::test]
async fn a_route_that_the_ingress_does_not_serve_is_a_problem_unless_there_is_no_ingress() {
    let (with_ingress, _) = cluster().await;
    for (servers, expected) in [(with_ingress, vec!["twin"]), (Servers::new(), vec![])] {
        servers.register(routed("default", "old", "a", PLAIN), 1);
        servers.register(routed("default", "twin", "a", PLAIN), 2);
        let overview = get(&router(Some(servers), None), "/v1/orch/overview").await.json();
        let unserved = overview["Problems"].as_array().unwrap().iter().filter(|it| it["Code"] == "RouteUnserved");
        assert_eq!(unserved.map(|it| it["ID"].as_str().unwrap()).collect::<Vec<_>>(), expected);
    }
}
