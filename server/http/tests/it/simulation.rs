//! `/v1/orch/simulate`, with the real scheduler.

use serde_json::{Value, json};

use super::access::{self, ask, token_for};
use super::drain_preview::cluster;
use super::job_statuses::add_hidden_job;
use super::{put, router};

const PATH: &str = "/v1/orch/simulate";

/// A line for each affected group, with its counts that are not 0.
async fn simulate(request: Value) -> Vec<String> {
    let servers = cluster();
    let before = servers.state().last_index();
    let answer = put(&router(Some(servers.clone()), None), PATH, &request.to_string()).await;
    assert_eq!((answer.status.as_u16(), servers.state().last_index()), (200, before), "{}", answer.body);
    let line = |group: &Value| {
        let counts = ["Moved", "Updated", "Started", "Stopped", "Evicted", "Stranded", "NoRoom"];
        let counts = counts.iter().filter(|name| group[name] != 0).map(|name| format!(" {name}={}", group[name]));
        group["JobID"].as_str().unwrap().to_owned() + &counts.collect::<String>()
    };
    answer.json()["Groups"].as_array().into_iter().flatten().map(line).collect()
}

fn job(id: &str, count: u32, memory: u32) -> Value {
    let task = json!({"Name": "t", "Driver": "mock_driver", "Resources": {"MemoryMB": memory}});
    json!({"ID": id, "TaskGroups": [{"Name": "web", "Count": count, "Tasks": [task]}]})
}

#[tokio::test]
async fn the_work_of_a_lost_node_moves_by_priority_until_there_is_no_room() {
    assert_eq!(
        simulate(json!({"Lose": ["node-1"]})).await,
        ["api Stopped=2 NoRoom=2", "batch Stopped=1 NoRoom=1", "logs Started=1 Stopped=1", "web Moved=2"]
    );
}

#[tokio::test]
async fn a_drain_strands_batch_work_and_an_added_node_takes_the_rest() {
    let scenario = json!({"Drain": ["node-1"], "Add": [{"Like": "node-1", "Count": 1}]});
    assert_eq!(
        simulate(scenario).await,
        ["api Moved=2", "batch Stranded=1", "logs Started=2 Stopped=1", "web Moved=2"]
    );
}

#[tokio::test]
async fn a_changed_job_is_rolled_out_to_its_end() {
    assert_eq!(simulate(json!({"Jobs": [job("api", 3, 32)]})).await, ["api Updated=2 Started=1"]);
    assert_eq!(simulate(json!({"Jobs": [job("big", 1, 1 << 20)]})).await, ["big NoRoom=1"]);
}

#[tokio::test]
async fn the_later_steps_of_a_batch_job_need_no_room_beside_the_first() {
    let mut steps = job("steps", 1, 32);
    let mut later = steps["TaskGroups"][0].clone();
    (later["Name"], later["DependsOn"]) = (json!("later"), json!([{"Group": "web", "Condition": "completed"}]));
    steps["TaskGroups"].as_array_mut().unwrap().push(later);
    steps["Type"] = json!("batch");
    assert_eq!(simulate(json!({"Jobs": [steps]})).await, ["steps Started=1"]);
}

#[tokio::test]
async fn a_scenario_that_names_nothing_or_too_much_is_refused() {
    let router = router(Some(cluster()), None);
    let mut template = job("worker", 1, 32);
    (template["Type"], template["ParameterizedJob"]) = (json!("batch"), json!({}));
    for (request, message) in [
        (json!({"Jobs": [template]}), "never runs itself"),
        (json!({"Lose": ["class="]}), "lacks its value"),
        (json!({}), "nothing to simulate"),
        (json!({"Lose": ["datacenter=mars"]}), "no node matches \"datacenter=mars\""),
        (json!({"Lose": ["rack=1"]}), "use datacenter, pool, class or meta.KEY"),
        (json!({"Drain": ["00000000"]}), "names 2 nodes"),
        (json!({"Add": [{"Like": "node-1", "Count": 10_001}]}), "the limit is 10000"),
        (json!({"Lose": vec!["node-1"; 101]}), "the limit is 100"),
    ] {
        let answer = put(&router, PATH, &request.to_string()).await;
        assert!(answer.status == 400 && answer.body.contains(message), "{request}: {}", answer.body);
    }
}

#[tokio::test]
async fn a_token_sees_only_its_jobs_and_changes_only_those_that_it_may_plan() {
    let servers = cluster();
    add_hidden_job(&servers);
    let token = token_for(&servers, r#"namespace "default" { policy = "read" } node { policy = "read" }"#);
    let router = access::router(&servers);
    let answer = ask(&router, "PUT", PATH, &token, r#"{"Lose": ["pool=default"]}"#).await;
    assert!(!answer.body.contains("hidden") && answer.json()["HiddenGroups"] == 1, "{}", answer.body);
    assert_eq!(ask(&router, "PUT", PATH, &token, json!({"Jobs": [job("api", 1, 32)]}).to_string()).await.status, 403);
}
