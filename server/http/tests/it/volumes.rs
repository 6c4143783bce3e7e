//! Host volumes, claims on them, and requests of servers to nodes.

use axum::Router;
use http::Method;
use orch_http::Body;
use orch_model::job::VolumeRequest;
use orch_model::testing::host_volume;
use serde_json::json;
use tower::ServiceExt as _;
use uuid::Uuid;

use super::{get, job, put, router, routers, send, small_cluster, uuid};

const WANTED: &str = r#"{"Volume":{"Name":"data","RequestedCapacityMinBytes":5,
    "RequestedCapabilities":[{"AccessMode":"single-node-writer","AttachmentMode":"file-system"}]}}"#;

#[tokio::test]
async fn a_volume_is_created_shown_listed_and_deleted() {
    let router = router(Some(small_cluster()), None);
    let made = put(&router, "/v1/volume/host/create", WANTED).await;
    assert_eq!(made.status, 200, "{}", made.body);
    let answer = made.json();
    assert_eq!((&answer["Volume"]["State"], &answer["Volume"]["PluginID"]), (&json!("ready"), &json!("mkdir")));
    assert!(answer["Warnings"].as_str().unwrap().contains("without a size"), "{answer}");
    let id = answer["Volume"]["ID"].as_str().unwrap().to_owned();
    let shown = get(&router, &format!("/v1/volume/host/{id}")).await.json();
    assert_eq!(shown["RequestedCapabilities"][0]["AccessMode"], "single-node-writer");
    let names = |path: &str| {
        let router = router.clone();
        let path = path.to_owned();
        async move {
            let listed = get(&router, &path).await.json();
            listed.as_array().unwrap().iter().map(|row| row["Name"].clone()).collect::<Vec<_>>()
        }
    };
    assert_eq!(names("/v1/volumes?type=host").await, ["data"]);
    assert_eq!(names(&format!("/v1/volumes?type=host&prefix={}", &id[..5])).await, ["data"]);
    assert_eq!(names("/v1/volumes?type=host&prefix=dat&plugin_id=mkdir").await, ["data"]);
    for none in ["", "?type=csi", "?type=host&namespace=other", "?type=host&prefix=zz", "?type=host&node_pool=gpu"] {
        assert!(names(&format!("/v1/volumes{none}")).await.is_empty(), "{none}");
    }
    assert_eq!(get(&router, "/v1/volumes?type=tape").await.status, 404);
    assert_eq!(get(&router, &format!("/v1/volume/host/{id}?namespace=other")).await.status, 404);
    let removed = send(&router, Method::DELETE, &format!("/v1/volume/host/{id}?force=true"), "").await;
    assert_eq!(removed.status, 200, "{}", removed.body);
    assert_eq!(get(&router, &format!("/v1/volume/host/{id}")).await.status, 404);
}

#[tokio::test]
async fn an_invalid_volume_is_refused_with_the_reason() {
    let router = router(Some(small_cluster()), None);
    for (path, body, told) in [
        ("create", r#"{"Volume":null}"#, "missing volume definition"),
        ("create", r#"{"Volume":{"Name":"../x"}}"#, "volume \"../x\" > name"),
        ("create", r#"{"Volume":{"Name":"x","RequestedCapabilities":[{"AccessMode":"all"}]}}"#, "AccessMode"),
        ("create", r#"{"Volume":{"Name":"x","NodeID":"7"}}"#, "NodeID"),
        ("register", r#"{"Volume":{"Name":"x","HostPath":"/srv"}}"#, "needs a NodeID"),
    ] {
        let answer = put(&router, &format!("/v1/volume/host/{path}"), body).await;
        assert_eq!(answer.status, 400, "{body}: {}", answer.body);
        assert!(answer.body.contains(told), "{body}: {}", answer.body);
    }
    let large = json!({ "Volume": { "Name": "x", "Parameters": { "a": "x".repeat(64 << 10) } } }).to_string();
    assert!(put(&router, "/v1/volume/host/create", &large).await.body.contains("at most 64 KiB"));
    let csi = put(&router, "/v1/volume/csi/x/create", "{}").await;
    assert_eq!((csi.status.as_u16(), csi.body.contains("missing volume definition")), (400, true));
}

#[tokio::test]
async fn claims_are_listed_by_job_and_deleted() {
    let control = small_cluster();
    control.make_volume(host_volume(7, "data")).unwrap();
    let mut db = job("db");
    let request = VolumeRequest {
        name: "data".into(),
        r#type: "host".into(),
        source: "data".into(),
        sticky: true,
        access_mode: "single-node-writer".into(),
        attachment_mode: "file-system".into(),
        ..VolumeRequest::default()
    };
    db.task_groups[0].volumes.insert("data".into(), request);
    control.register(db, 1001);
    control.place("db", 1001, &[11]);
    let router = router(Some(control), None);
    let claims = get(&router, "/v1/volumes/claims?job_id=db&volume_name=data").await.json();
    assert_eq!((&claims[0]["TaskGroupName"], &claims[0]["JobID"]), (&json!("web"), &json!("db")));
    assert_eq!(get(&router, "/v1/volumes/claims?job_id=other").await.json(), json!([]));
    let path = format!("/v1/volumes/claim/{}", claims[0]["ID"].as_str().unwrap());
    assert_eq!(send(&router, Method::DELETE, &path, "").await.status, 200);
    assert_eq!(send(&router, Method::DELETE, &path, "").await.status, 404);
}

#[tokio::test]
async fn only_servers_may_create_and_delete_volume_directories_on_a_node() {
    let routers = routers(Some(small_cluster()), None, None);
    let path = format!("/v1/client/host-volume/{}?node_id={}", Uuid::from_u128(7), uuid(2));
    for method in [Method::PUT, Method::DELETE] {
        let ask = async |router: &Router| {
            // Servers send this header; users can, too.
            let request = http::Request::builder().method(&method).uri(&path).header("x-orch-forwarded", "1");
            router.clone().oneshot(request.body(Body::from("{}")).unwrap()).await.unwrap().status()
        };
        assert_eq!(ask(&routers.users).await, 404, "{method}");
        assert_eq!(ask(&routers.servers).await, 200, "{method}");
    }
}
