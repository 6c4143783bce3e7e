//! Recommendations, and the usage histories of nodes.

use axum::Router;
use http::StatusCode;
use orch_model::allocation::{AllocUpdate, ClientStatus};
use orch_model::sizing::{JobHistory, Resource};
use orch_model::{JobKey, Nanos, StateIndex, testing};
use orch_state::Command;
use orch_state::commands::UpdateAllocs;
use serde_json::{Value, json};

use super::access::{self, ask, token_for};
use super::fake_node::FakeNode;
use super::job_logs::cluster;
use super::servers::alloc_id;
use super::{Answer, get, put, router, small_cluster};

const APPLY: &str = "/v1/recommendations/apply";

/// Allocation N has used 100 N MHz and N MiB for an hour.
pub fn history_of(node: &FakeNode, job: &JobKey) -> JobHistory {
    let number = u32::try_from(node.alloc.as_uuid().as_u128()).unwrap();
    let JobKey { namespace, job_id } = job.clone();
    let hour = Nanos::from_secs(3600);
    let mut history = JobHistory { namespace, job_id, create_index: StateIndex(u64::MAX), ..JobHistory::default() };
    let task = history.task_mut("web", "app");
    task.cpu.record(100 * number, hour);
    task.memory.record(number, hour);
    task.observed = hour;
    history
}

async fn submit(router: &Router, fields: Value) -> Answer {
    let mut body = json!({ "JobID": "web", "Group": "web", "Task": "app", "Resource": "CPU", "Value": 77 });
    body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    put(router, "/v1/recommendation", &body.to_string()).await
}

#[tokio::test]
async fn histories_of_nodes_are_merged_and_a_silent_node_withholds_the_hint() {
    let servers = cluster(3).await;
    let mut larger = testing::job("web", 9);
    Resource::Memory.reserve(&mut larger.task_groups[0].tasks[0], 500);
    servers.register(larger, 1001);
    let running = |number| {
        let id = alloc_id(number);
        let client_status = ClientStatus::Running;
        (
            testing::node(number).build().id,
            AllocUpdate { id, client_status, tasks: [].into(), health: None, services: None },
        )
    };
    servers.write(Command::UpdateAllocs(UpdateAllocs { updates: (1..=3).map(running).collect(), seed: 1 }));
    let router = router(Some(servers.clone()), None);
    let sizes = get(&router, "/v1/orch/job/web/sizes").await.json();
    assert_eq!(["min", "mean", "max"].map(|name| sizes[0]["Stats"][name].as_f64().unwrap()), [100.0, 200.0, 300.0]);
    assert_eq!(sizes[1]["Hint"], "has used at most 3 of 500 MiB for 60m: try memory = 10");
    let hints = get(&router, "/v1/orch/job/web/sizes?hints=true").await.json();
    assert_eq!(hints, json!([]), "the nodes of young allocations are not asked");
    servers.agents.lock().remove(&testing::node(3).build().id);
    assert_eq!(get(&router, "/v1/orch/job/web/sizes").await.json()[1]["Hint"], "");
}

#[tokio::test]
async fn recommendations_of_one_job_are_applied_in_one_version() {
    let router = router(Some(small_cluster()), None);
    let cpu = submit(&router, json!({})).await.json();
    let memory = submit(&router, json!({ "Resource": "MemoryMB", "Value": 64 })).await.json();
    assert_eq!(get(&router, &format!("/v1/recommendation/{}", cpu["ID"].as_str().unwrap())).await.json(), cpu);
    let count =
        async |query| get(&router, &format!("/v1/recommendations?{query}")).await.json().as_array().unwrap().len();
    assert_eq!(
        [count("job=web").await, count("job=a").await, count("group=a").await, count("task=a").await],
        [2, 0, 0, 0]
    );
    let search = json!({ "Context": "recommendations", "Prefix": cpu["ID"] }).to_string();
    assert_eq!(put(&router, "/v1/search", &search).await.json()["Matches"]["recommendations"], json!([cpu["ID"]]));

    let partly_unknown = json!({ "Apply": [cpu["ID"], "gone"], "Dismiss": [memory["ID"]] });
    assert_eq!(put(&router, APPLY, &partly_unknown.to_string()).await.status, StatusCode::NOT_FOUND);
    let ids = json!([cpu["ID"], memory["ID"]]);
    let answer =
        put(&router, APPLY, &json!({ "Apply": ids, "Dismiss": null, "PolicyOverride": false }).to_string()).await;
    assert_eq!(answer.json()["UpdatedJobs"][0]["Recommendations"], ids, "{}", answer.body);
    let job = get(&router, "/v1/job/web").await.json();
    let resources = &job["TaskGroups"][0]["Tasks"][0]["Resources"];
    assert_eq!([&job["Version"], &resources["CPU"], &resources["MemoryMB"]], [1, 77, 64]);
    assert_eq!(count("").await, 0);

    let unchanged = submit(&router, json!({})).await.json();
    put(&router, APPLY, &json!({ "Apply": [unchanged["ID"]] }).to_string()).await;
    assert_eq!(count("").await, 0);
}

#[tokio::test]
async fn an_unusable_recommendation_is_refused_with_its_cause() {
    let router = router(Some(small_cluster()), None);
    for (fields, cause) in [
        (json!({ "JobID": "gone" }), "job \"gone\" does not exist"),
        (json!({ "Task": "gone" }), "no task \"gone\""),
        (json!({ "Resource": null }), "CPU or MemoryMB"),
        (json!({ "Resource": "MemoryMB", "Value": 9 }), "at least 10 MiB"),
        (json!({ "EnforceVersion": true, "JobVersion": 4 }), "version 0, not 4"),
        (json!({ "Meta": { "a": "x".repeat(16 << 10) } }), "the limit is 16384"),
    ] {
        let answer = submit(&router, fields).await;
        assert!(answer.status.is_client_error() && answer.body.contains(cause), "{}", answer.body);
    }
}

#[tokio::test]
async fn applying_needs_submit_job_in_the_namespace_of_the_recommendation() {
    for (namespace, policy, expected) in [
        ("other", "write", [403, 403, 403]),
        ("default", "read", [200, 403, 403]),
        ("default", "scale", [200, 403, 200]),
        ("default", "write", [200, 200, 404]),
    ] {
        let servers = small_cluster();
        let id = submit(&router(Some(servers.clone()), None), json!({})).await.json()["ID"].clone();
        let router = access::router(&servers);
        let token = token_for(&servers, &format!("namespace {namespace:?} {{ policy = {policy:?} }}"));
        let status = async |method, path: &str, body: String| {
            ask(&router, method, &format!("{path}?namespace={namespace}"), &token, body).await.status.as_u16()
        };
        let found = [
            status("GET", &format!("/v1/recommendation/{}", id.as_str().unwrap()), String::new()).await,
            status("PUT", APPLY, json!({ "Apply": [id] }).to_string()).await,
            status("PUT", APPLY, json!({ "Dismiss": [id] }).to_string()).await,
        ];
        assert_eq!(found, expected, "{policy} in {namespace}");
    }
}

#[tokio::test]
async fn applying_more_than_any_node_has_is_warned_of() {
    let router = router(Some(small_cluster()), None);
    for (value, is_warned) in [(64, false), (9_000_000, true)] {
        let memory = submit(&router, json!({ "Resource": "MemoryMB", "Value": value })).await.json();
        let answer = put(&router, APPLY, &json!({ "Apply": [memory["ID"]] }).to_string()).await;
        assert_eq!(answer.body.contains("waits for a larger node"), is_warned, "{}", answer.body);
    }
}
