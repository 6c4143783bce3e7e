use std::time::Duration;

use http::Method;
use orch_model::allocation::ClientStatus;
use orch_model::deployment::GroupRollout;
use orch_model::plan::{Placement, Plan};
use orch_model::{Deployment, DeploymentId, StateIndex};
use orch_state::Command;
use orch_state::commands::{ChangeDeployment, DeploymentChange, DeploymentFailure};
use serde_json::json;

use super::servers::{eval_id, placement};
use super::{get, job, put, router, send, small_cluster, uuid};

#[tokio::test]
async fn the_scale_of_a_job_shows_its_groups_and_scaling_events() {
    let control = small_cluster();
    let deployment = DeploymentId::from_uuid(uuid(500));
    let placements = [3, 4, 5].map(|number| Placement { deployment: Some(deployment), ..placement(number) });
    let plan = control.plan(&job("web").key(), 1000);
    let rollout = Deployment::new(
        deployment,
        plan.job.clone(),
        StateIndex(0),
        50,
        [("web".into(), GroupRollout::default())].into(),
    );
    control.commit(Plan { placements: placements.into(), deployment: Some(rollout), ..plan });
    control.report(3, ClientStatus::Running, Some(true));
    control.report(4, ClientStatus::Running, Some(false));
    control.report(5, ClientStatus::Complete, Some(true));
    let ended = DeploymentChange::Fail(DeploymentFailure::ByUser);
    let change = ChangeDeployment { id: deployment, change: ended, eval_id: eval_id(1001) };
    control.write(Command::ChangeDeployment(change));
    let router = router(Some(control), None);
    let body = r#"{"Target":{"Group":"web"},"Count":3,"Message":"more","Meta":{"load":[1,"x"]}}"#;
    let scaled = put(&router, "/v1/job/web/scale", body).await;
    assert_eq!(scaled.status, 200, "{}", scaled.body);
    let eval_id = scaled.json()["EvalID"].clone();
    assert_eq!(eval_id.as_str().unwrap().len(), 36);
    let noted = put(&router, "/v1/job/web/scale", r#"{"Target":{"Group":"web"},"Message":"no","Error":true}"#).await;
    assert_eq!((noted.status.as_u16(), &noted.json()["EvalID"]), (200, &json!("")));
    let long = json!({"Target": {"Group": "web"}, "Message": "x".repeat(17_000)}).to_string();
    assert_eq!(put(&router, "/v1/job/web/scale", &long).await.status, 400);
    // The deployment has failed, so the count changes without a new version.
    assert_eq!(
        get(&router, "/v1/job/web/scale").await.json(),
        json!({
            "JobID": "web", "Namespace": "default", "JobCreateIndex": 3, "JobModifyIndex": 3, "JobStopped": false,
            "TaskGroups": { "web": {
                "Desired": 3, "Placed": 4, "Running": 2, "Healthy": 1, "Unhealthy": 1,
                "Events": [
                    {
                        "Time": 1_893_456_010_000_000_000_i64, "Count": null, "PreviousCount": 3, "Message": "no",
                        "Error": true, "Meta": null, "EvalID": null, "CreateIndex": 11,
                    },
                    {
                        "Time": 1_893_456_009_000_000_000_i64, "Count": 3, "PreviousCount": 2, "Message": "more",
                        "Error": false, "Meta": { "load": [1, "x"] }, "EvalID": eval_id, "CreateIndex": 10,
                    },
                ],
            } },
        })
    );
    assert_eq!(get(&router, "/v1/job/none/scale").await.body, "job not found");
}

#[tokio::test]
async fn an_invalid_count_is_refused_with_the_reason() {
    let control = small_cluster();
    let router = router(Some(control.clone()), None);
    for (body, status, message) in [
        (String::new(), 400, "Request body is empty".to_owned()),
        (r#"{"Count":2}"#.into(), 400, "missing task group name for scaling action: set Target.Group".into()),
        (
            r#"{"Count":2,"Target":{"Group":"web","Job":"other"}}"#.into(),
            400,
            "job ID in the target does not match the one in the path".into(),
        ),
        (
            r#"{"Count":2,"Target":{"Group":"web","Namespace":"other"}}"#.into(),
            400,
            "namespace in the target does not match the one of the request".into(),
        ),
        (
            r#"{"Count":2,"Target":{"Group":"db"}}"#.into(),
            400,
            "task group \"db\" specified for scaling does not exist in job".into(),
        ),
        (r#"{"Count":-1,"Target":{"Group":"web"}}"#.into(), 400, "scaling action count can't be negative".into()),
        (
            r#"{"Count":2,"Target":{"Group":"web"},"EnforceIndex":true,"JobModifyIndex":1}"#.into(),
            500,
            "Enforcing job modify index 1: job exists with conflicting job modify index: 3".into(),
        ),
    ] {
        let refused = put(&router, "/v1/job/web/scale", &body).await;
        assert_eq!((refused.status.as_u16(), refused.body), (status, message), "{body}");
    }
    assert_eq!(
        put(&router, "/v1/job/none/scale", r#"{"Count":2,"Target":{"Group":"web"}}"#).await.body,
        "job not found"
    );
    assert_eq!(send(&router, Method::DELETE, "/v1/job/web/scale", "").await.status, 405);
}

#[tokio::test]
async fn scaling_enforces_the_limit_on_allocations_of_a_job() {
    let router = router(Some(small_cluster()), None);
    let body = format!(r#"{{"Count":{},"Target":{{"Group":"web"}}}}"#, 1_000_000);
    let refused = put(&router, "/v1/job/web/scale", &body).await;
    assert_eq!(refused.status, 400);
    assert!(refused.body.contains("1000000") && refused.body.contains("50000"), "{}", refused.body);
}

#[tokio::test(start_paused = true)]
async fn a_query_for_the_scale_of_a_job_wakes_when_its_allocations_change() {
    let control = small_cluster();
    let router = router(Some(control.clone()), None);
    let index = get(&router, "/v1/job/web/scale").await.header("x-nomad-index").to_owned();
    let waiting = tokio::spawn({
        let router = router.clone();
        let uri = format!("/v1/job/web/scale?index={index}&wait=60s");
        async move { get(&router, &uri).await }
    });
    tokio::time::sleep(Duration::from_secs(1)).await;
    control.report(1, ClientStatus::Running, None);
    assert_eq!(waiting.await.unwrap().json()["TaskGroups"]["web"]["Running"], 1);
}

#[tokio::test]
async fn a_paused_policy_keeps_the_present_count() {
    let router = router(Some(small_cluster()), None);
    let mut job = get(&router, "/v1/job/web").await.json();
    job["TaskGroups"][0]["Count"] = json!(0);
    job["TaskGroups"][0]["Scaling"] =
        json!({"Min": 0, "Max": 5, "Enabled": false, "KeepCount": true, "Policy": {"check": []}});
    let answer = put(&router, "/v1/jobs", &json!({ "Job": job }).to_string()).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    assert_eq!(get(&router, "/v1/job/web").await.json()["TaskGroups"][0]["Count"], 2);
}
