//! Answers about a job do not grow with the product of two of its sizes.

use serde_json::{Value, json};

use super::servers::Servers;
use super::{get, put, router};

fn wide_job(groups: usize) -> Value {
    let task = json!({ "Name": "t", "Driver": "mock_driver" });
    let groups: Vec<_> = (0..groups).map(|number| json!({ "Name": format!("g{number}"), "Tasks": [task] })).collect();
    json!({ "ID": "wide", "Type": "batch", "TaskGroups": groups })
}

#[tokio::test]
async fn the_groups_of_a_job_share_the_dependencies_that_are_listed() {
    let router = router(Some(Servers::new()), None);
    let mut job = wide_job(500);
    job["DependsOn"] = (0..100).map(|number| json!({ "Job": format!("other-{number}") })).collect();
    let answer = put(&router, "/v1/jobs", &json!({ "Job": job }).to_string()).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    let group = get(&router, "/v1/orch/job/wide/why").await.json()["Groups"][0].clone();
    assert_eq!(group["DependsOn"].as_array().unwrap().len(), 10);
    assert_eq!(group["Reasons"][10]["Text"], "Waiting for 90 more");
}

#[tokio::test]
async fn the_limit_on_errors_also_holds_for_those_that_depend_on_the_cluster() {
    let mut job = wide_job(1);
    let regions: Vec<_> = (0..300).map(|number| json!({ "Name": format!("r{number}") })).collect();
    job["Multiregion"] = json!({ "Regions": regions });
    let router = router(Some(Servers::new()), None);
    let answer = put(&router, "/v1/validate/job", &json!({ "Job": job }).to_string()).await.json();
    assert_eq!(answer["ValidationErrors"].as_array().unwrap().len(), 101);
}

#[tokio::test]
async fn the_rules_that_each_group_inherits_have_a_limit_for_all_groups_together() {
    let router = router(Some(Servers::new()), None);
    for (groups, is_refused) in [(30, false), (40, true)] {
        let mut job = wide_job(groups);
        job["Constraints"] = json!([{ "LTarget": "${meta.a}", "RTarget": "x".repeat(1 << 20) }]);
        let answer = put(&router, "/v1/validate/job", &json!({ "Job": job }).to_string()).await.json();
        assert_eq!(answer["Error"].as_str().unwrap().contains("split the job"), is_refused, "{groups}");
    }
}
