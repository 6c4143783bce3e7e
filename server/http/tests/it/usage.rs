//! Usage and traffic, with nodes behind their own routers.

use http::StatusCode;
use orch_api::usage::{MeasuredAlloc, NodeUsageReport, RouteRequests};
use orch_model::testing;
use serde_json::json;

use super::access::{self, ask, token_for};
use super::fake_node::FakeNode;
use super::job_logs::cluster;
use super::servers::alloc_id;
use super::{get, router};

/// Allocation N uses 100 N MHz and 1.5 MiB. Node N has carried 60 requests of N ms on route `rN`, 6 of them errors.
pub fn report_of(node: &FakeNode) -> NodeUsageReport {
    let number = u64::try_from(node.alloc.as_uuid().as_u128()).unwrap();
    let own = MeasuredAlloc { id: node.alloc.to_string(), mhz: 100 * number, bytes: 3 << 19 };
    // Only its own node may report an allocation.
    let foreign = (number == 2).then(|| MeasuredAlloc { id: alloc_id(1).to_string(), mhz: 9000, bytes: 0 });
    let requests = RouteRequests {
        namespace: "default".into(),
        service: "shop".into(),
        route: format!("r{number}"),
        errors: 6,
        durations: vec![(1000 * number, 60)],
    };
    NodeUsageReport {
        allocations: [own].into_iter().chain(foreign).collect(),
        routes: vec![requests],
        disk: Some((100 << 20, 40 << 20)),
    }
}

#[tokio::test]
async fn usage_is_summed_by_job_and_node_without_the_nodes_that_do_not_answer() {
    let servers = cluster(3).await;
    let node = |number| testing::node(number).build().id;
    servers.agents.lock().remove(&node(3));
    let router = router(Some(servers), None);
    let usage = async |query: &str| get(&router, &format!("/v1/orch/usage?{query}")).await.json();
    assert_eq!(usage("").await, json!([{ "ID": "web", "Namespace": "default", "CPU": 300, "MemoryMB": 3 }]));
    assert_eq!(usage("job=other").await, json!([]));
    let of_node = |number, cpu| json!({ "ID": node(number), "Namespace": "", "CPU": cpu, "MemoryMB": 2, "DiskMB": 100, "DiskFreeMB": 40 });
    assert_eq!(usage("by=node").await, json!([of_node(1, 100), of_node(2, 200)]));
    assert_eq!(
        usage(&format!("by=allocation&alloc={}&alloc={}", alloc_id(2), alloc_id(3))).await,
        json!([{ "ID": alloc_id(2), "Namespace": "default", "CPU": 200, "MemoryMB": 2 }])
    );
    assert_eq!(get(&router, "/v1/orch/usage?by=task").await.status, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn jobs_are_sorted_by_what_they_use() {
    let servers = cluster(1).await;
    servers.register(testing::job("api", 1), 1001);
    let router = router(Some(servers), None);
    for (sort, first) in [("name", "api"), ("cpu", "web"), ("memory", "web"), ("cpu&reverse=true", "api")] {
        assert_eq!(get(&router, &format!("/v1/jobs/statuses?sort={sort}")).await.json()[0]["ID"], first, "{sort}");
    }
}

#[tokio::test]
async fn traffic_is_summed_over_proxies_by_service_and_route() {
    let router = router(Some(cluster(2).await), None);
    let rows = get(&router, "/v1/orch/traffic?service=shop").await.json();
    let figures = |row: &serde_json::Value| {
        let numbers = ["RequestsPerSecond", "ErrorsPerSecond", "MedianMs", "P99Ms"];
        (row["Route"].as_str().unwrap().to_owned(), numbers.map(|name| row[name].as_f64().unwrap()))
    };
    let expected = [("", [2.0, 0.2, 1.0, 2.0]), ("r1", [1.0, 0.1, 1.0, 1.0]), ("r2", [1.0, 0.1, 2.0, 2.0])];
    let found: Vec<_> = rows.as_array().unwrap().iter().map(figures).collect();
    assert_eq!(found, expected.map(|(route, numbers)| (route.to_owned(), numbers)));
    assert_eq!(get(&router, "/v1/orch/traffic?service=other").await.json(), json!([]));
}

#[tokio::test]
async fn a_token_sees_the_usage_and_traffic_of_its_namespaces_only() {
    let servers = cluster(1).await;
    let router = access::router(&servers);
    let elsewhere = r#"namespace "other" { policy = "read" }"#;
    let token = token_for(&servers, elsewhere);
    for path in ["usage?", "traffic?", &format!("usage?by=allocation&alloc={}", alloc_id(1))] {
        assert_eq!(ask(&router, "GET", &format!("/v1/orch/{path}&namespace=*"), &token, "").await.json(), json!([]));
    }
    let by_node = "/v1/orch/usage?by=node&namespace=*";
    assert_eq!(ask(&router, "GET", by_node, &token, "").await.status, StatusCode::FORBIDDEN);
    let token = token_for(&servers, &format!("{elsewhere}\nnode {{ policy = \"read\" }}"));
    assert_eq!(ask(&router, "GET", by_node, &token, "").await.json()[0]["CPU"], 0);
}
