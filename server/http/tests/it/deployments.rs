use std::sync::Arc;
use std::time::Duration;

use http::Method;
use orch_model::allocation::{ClientStatus, RescheduleEvent};
use orch_model::deployment::GroupRollout;
use orch_model::evaluation::{Evaluation, Trigger};
use orch_model::job::JobType;
use orch_model::namespace::NamespaceSpec;
use orch_model::plan::{FollowUp, Placement, Plan};
use orch_model::{Deployment, DeploymentId, Job, JobKey, Nanos, NodeId, StateIndex, Timestamp};
use orch_state::Command;
use orch_state::commands::{
    ChangeDeployment, DeploymentChange, DeploymentFailure, DeregisterJob, PutNamespace, SetJobStability,
};
use serde_json::json;

use super::servers::{alloc_id, eval_id, placement};
use super::{Servers, get, job, larger_job, put, router, send, small_cluster, uuid};

fn deployment_id(number: u32) -> DeploymentId {
    DeploymentId::from_uuid(uuid(number))
}

/// Places allocation `alloc` of a job's current version as the first of deployment `id`, which goes back by itself.
fn deploy(servers: &Servers, job: &JobKey, id: u32, alloc: u32) {
    let group = GroupRollout {
        auto_revert: true,
        progress_deadline: Nanos::from_secs(600),
        desired_total: 2,
        ..GroupRollout::default()
    };
    let plan = servers.plan(job, 1001);
    let groups = [("web".to_owned(), group)].into();
    let deployment = Deployment::new(deployment_id(id), plan.job.clone(), StateIndex(0), 50, groups);
    let placements = vec![Placement { deployment: Some(deployment.id), ..placement(alloc) }];
    servers.commit(Plan { placements, deployment: Some(deployment), ..plan });
}

/// The small cluster, whose job is being rolled out in version 1; version 0 is stable.
///
/// Allocation 3 is part of deployment 500.
pub fn rolling() -> Arc<Servers> {
    let servers = small_cluster();
    let key = job("web").key();
    servers.write(Command::SetJobStability(SetJobStability { key: key.clone(), version: 0, stable: true }));
    servers.register(larger_job("web"), 1001);
    deploy(&servers, &key, 500, 3);
    servers
}

#[tokio::test]
async fn a_deployment_shows_every_field() {
    let router = router(Some(rolling()), None);
    let answer = get(&router, &format!("/v1/deployment/{}", uuid(500))).await;
    assert_eq!(answer.header("x-nomad-index"), "7");
    assert_eq!(
        answer.json(),
        json!({
            "ID": uuid(500), "Namespace": "default", "JobID": "web", "JobVersion": 1, "JobModifyIndex": 6,
            "JobSpecModifyIndex": 6, "JobCreateIndex": 3, "IsMultiregion": false,
            "TaskGroups": { "web": {
                "AutoRevert": true, "AutoPromote": false, "ProgressDeadline": 600_000_000_000_i64,
                "RequireProgressBy": "2030-01-01T00:10:06Z", "Promoted": false, "PlacedCanaries": null,
                "DesiredCanaries": 0, "DesiredTotal": 2, "PlacedAllocs": 1, "HealthyAllocs": 0, "UnhealthyAllocs": 0,
            } },
            "Status": "running", "StatusDescription": "Deployment is running", "EvalPriority": 50,
            "CreateIndex": 7, "ModifyIndex": 7,
            "CreateTime": 1_893_456_006_000_000_000_i64, "ModifyTime": 1_893_456_006_000_000_000_i64,
        })
    );
    for id in ["none".to_owned(), uuid(7).to_string()] {
        let none = get(&router, &format!("/v1/deployment/{id}")).await;
        assert_eq!((none.status.as_u16(), none.body.as_str()), (404, "deployment not found"));
    }
}

#[tokio::test]
async fn deployments_are_listed_by_prefix_filter_page_and_job() {
    let control = rolling();
    let given_up = DeploymentChange::Fail(DeploymentFailure::ByUser);
    let change = ChangeDeployment { id: deployment_id(500), change: given_up, eval_id: eval_id(1002) };
    control.write(Command::ChangeDeployment(change));
    deploy(&control, &job("web").key(), 400, 4);
    let other = Job { namespace: "apps".into(), ..job("other") };
    let key = other.key();
    let namespace = NamespaceSpec::named(&other.namespace);
    control.write(Command::PutNamespace(PutNamespace { namespace: namespace.into() }));
    control.register(other, 1003);
    deploy(&control, &key, 600, 5);
    let router = router(Some(control), None);
    let ids = |answer: &super::Answer| {
        let rows = answer.json();
        rows.as_array().unwrap().iter().map(|row| row["ID"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let [first, second, other] = [500, 400, 600].map(|number| uuid(number).to_string());
    assert_eq!(ids(&get(&router, "/v1/deployments").await), [&*first, &*second], "in the order of their creation");
    assert_eq!(ids(&get(&router, "/v1/deployments?namespace=*").await).len(), 3);
    assert_eq!(ids(&get(&router, "/v1/deployments?namespace=apps").await), [&*other]);
    let page = get(&router, "/v1/deployments?per_page=1").await;
    assert_eq!((ids(&page), page.header("x-nomad-nexttoken")), (vec![first.clone()], &*format!("9.{second}")));
    let rest = get(&router, &format!("/v1/deployments?per_page=1&next_token=9.{second}")).await;
    assert_eq!((ids(&rest), rest.header("x-nomad-nexttoken")), (vec![second.clone()], ""));
    let filtered = get(&router, "/v1/deployments?filter=Status+%3D%3D+failed").await;
    assert_eq!(ids(&filtered), [&*first]);
    assert_eq!(ids(&get(&router, &format!("/v1/deployments?prefix={}", &first[..35])).await), [&*first]);
    assert_eq!(get(&router, "/v1/deployments?prefix=zz").await.status, 400);
    assert_eq!(ids(&get(&router, "/v1/job/web/deployments").await), [&*first, &*second]);
    assert_eq!(get(&router, "/v1/job/web/deployment").await.json()["ID"], second.as_str());
    assert_eq!(get(&router, "/v1/job/none/deployment").await.body, "null");
    let found = put(&router, "/v1/search", &format!(r#"{{"Prefix":"{first}","Context":"deployment"}}"#)).await;
    assert_eq!(found.json()["Matches"], json!({ "deployment": [first] }));
}

#[tokio::test]
async fn deployments_of_an_earlier_incarnation_are_shown_only_where_asked_for() {
    let control = rolling();
    control.write(Command::DeregisterJob(DeregisterJob {
        job: job("web").key(),
        purge: true,
        eval_id: eval_id(1002),
        eval_priority: None,
        no_shutdown_delay: false,
        submitter: None,
    }));
    control.register(job("web"), 1003);
    let router = router(Some(control), None);
    assert_eq!(get(&router, "/v1/job/web/deployments").await.body, "[]");
    assert_eq!(get(&router, "/v1/job/web/deployment").await.body, "null");
    assert_eq!(get(&router, "/v1/job/web/deployments?all=true").await.json().as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn a_deployment_is_paused_resumed_and_failed_until_it_has_ended() {
    let router = router(Some(rolling()), None);
    let id = uuid(500);
    let path = |action: &str| format!("/v1/deployment/{action}/{id}");
    let status = async || get(&router, &format!("/v1/deployment/{id}")).await.json()["Status"].clone();
    let paused = put(&router, &path("pause"), &format!(r#"{{"DeploymentID":"{id}","Pause":true}}"#)).await;
    let shown = paused.json();
    assert_eq!(paused.header("x-nomad-index"), shown["Index"].to_string());
    let keys: Vec<_> = shown.as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!(keys, ["DeploymentModifyIndex", "EvalCreateIndex", "EvalID", "Index", "RevertedJobVersion"]);
    assert_eq!((status().await, &shown["RevertedJobVersion"]), (json!("paused"), &json!(null)));
    put(&router, &path("pause"), r#"{"Pause":false}"#).await;
    assert_eq!(status().await, "running");
    let failed = send(&router, Method::POST, &path("fail"), "").await;
    assert_eq!(failed.json()["RevertedJobVersion"], 0);
    assert_eq!(failed.json()["EvalID"].as_str().unwrap().len(), 36);
    let shown = get(&router, &format!("/v1/deployment/{id}")).await.json();
    assert_eq!(shown["StatusDescription"], "Deployment marked as failed - rolling back to job version 0");
    for (action, body, told) in [
        ("fail", "", "can't fail terminal deployment"),
        ("pause", r#"{"Pause":true}"#, "can't pause terminal deployment"),
        ("pause", r#"{"Pause":false}"#, "can't resume terminal deployment"),
        ("promote", r#"{"All":true}"#, "can't promote terminal deployment"),
    ] {
        let refused = put(&router, &path(action), body).await;
        assert_eq!((refused.status.as_u16(), refused.body.as_str()), (400, told));
    }
}

#[tokio::test]
async fn invalid_changes_of_a_deployment_are_refused_with_the_reason() {
    let router = router(Some(rolling()), None);
    let id = uuid(500);
    let other = uuid(501);
    let alloc = uuid(3);
    let health = |of: &str| format!("{{\"HealthyAllocationIDs\":[{of}],\"UnhealthyAllocationIDs\":[{of}]}}");
    for (action, id, body, status, message) in [
        ("pause", id, String::new(), 400, "Request body is empty".to_owned()),
        (
            "pause",
            id,
            format!(r#"{{"DeploymentID":"{other}"}}"#),
            400,
            "Deployment ID does not match the one in the path".into(),
        ),
        ("pause", other, "{}".into(), 404, "deployment not found".into()),
        ("fail", other, String::new(), 404, "deployment not found".into()),
        ("promote", other, "{}".into(), 404, "deployment not found".into()),
        ("promote", id, r#"{"Groups":["x"]}"#.into(), 400, "the deployment has no group \"x\"".into()),
        ("unblock", id, "{}".into(), 400, "the deployment is not part of the job's newest rollout over regions".into()),
        (
            "allocation-health",
            id,
            "{}".into(),
            400,
            "must specify at least one healthy or unhealthy allocation ID".into(),
        ),
        ("allocation-health", id, health("\"x\""), 400, "\"x\" is not the complete ID of an allocation".into()),
        (
            "allocation-health",
            id,
            health(&format!("\"{alloc}\"")),
            400,
            format!("allocation {alloc} cannot be both healthy and unhealthy"),
        ),
        ("burn", id, "{}".into(), 404, String::new()),
    ] {
        let answer = put(&router, &format!("/v1/deployment/{action}/{id}"), &body).await;
        assert_eq!((answer.status.as_u16(), answer.body), (status, message), "{action} {body}");
    }
    assert_eq!(get(&router, &format!("/v1/deployment/fail/{id}")).await.status, 405);
    assert_eq!(put(&router, &format!("/v1/deployment/{id}"), "{}").await.status, 405);
}

#[tokio::test(start_paused = true)]
async fn a_query_for_allocations_of_a_deployment_wakes_when_their_health_changes() {
    let router = router(Some(rolling()), None);
    let watched = format!("/v1/deployment/allocations/{}", uuid(500));
    let before = get(&router, &watched).await;
    assert_eq!((before.json().as_array().unwrap().len(), &before.json()[0]["ID"]), (1, &json!(uuid(3))));
    assert!(before.json()[0]["DeploymentStatus"].is_null());
    let waiting = tokio::spawn({
        let router = router.clone();
        let uri = format!("{watched}?index={}&wait=60s", before.header("x-nomad-index"));
        async move { get(&router, &uri).await }
    });
    tokio::time::sleep(Duration::from_secs(1)).await;
    let body = format!(r#"{{"HealthyAllocationIDs":["{}"]}}"#, uuid(3));
    let set = put(&router, &format!("/v1/deployment/allocation-health/{}", uuid(500)), &body).await;
    assert_eq!(set.status, 200, "{}", set.body);
    let after = waiting.await.unwrap().json();
    assert_eq!(
        after[0]["DeploymentStatus"],
        json!({ "Healthy": true, "Timestamp": "2030-01-01T00:00:07Z", "Canary": false, "ModifyIndex": 8 })
    );
    let none = get(&router, &format!("/v1/deployment/allocations/{}", uuid(9))).await;
    assert_eq!((none.status.as_u16(), none.body.as_str()), (200, "[]"));
}

#[tokio::test(start_paused = true)]
async fn a_query_for_a_deployment_wakes_when_it_changes() {
    let control = rolling();
    let router = router(Some(control.clone()), None);
    let index = get(&router, "/v1/job/web/deployment").await.header("x-nomad-index").to_owned();
    let waiting = tokio::spawn({
        let router = router.clone();
        let uri = format!("/v1/job/web/deployment?index={index}&wait=60s");
        async move { get(&router, &uri).await }
    });
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(*control.woken.lock(), 0);
    put(&router, &format!("/v1/deployment/fail/{}", uuid(500)), "").await;
    assert_eq!(waiting.await.unwrap().json()["Status"], "failed");
}

#[tokio::test]
async fn an_allocation_shows_its_deployment_and_the_attempts_before_it() {
    let control = rolling();
    let earlier = RescheduleEvent {
        at: Timestamp(5),
        alloc: alloc_id(3),
        node: NodeId::from_uuid(uuid(2)),
        delay: Nanos::from_secs(30),
    };
    let replacement =
        Placement { deployment: Some(deployment_id(500)), reschedules: Arc::from([earlier]), ..placement(4) };
    control.commit(Plan { placements: vec![replacement], ..control.plan(&job("web").key(), 1001) });
    control.report(4, ClientStatus::Failed, Some(false));
    let mut later = Evaluation::new(eval_id(1002), &job("web").key(), 50, JobType::Service, Trigger::AllocFailure);
    later.deployment_id = Some(deployment_id(500));
    let follow_up = FollowUp { alloc_id: alloc_id(4), eval_id: later.id };
    control.commit(Plan {
        follow_ups: vec![follow_up],
        when_whole: vec![later],
        ..control.plan(&job("web").key(), 1001)
    });
    let router = router(Some(control), None);
    let shown = get(&router, &format!("/v1/allocation/{}", uuid(4))).await.json();
    assert_eq!((&shown["DeploymentID"], &shown["FollowupEvalID"]), (&json!(uuid(500)), &json!(uuid(1002))));
    assert_eq!(
        shown["DeploymentStatus"],
        json!({ "Healthy": false, "Timestamp": "2030-01-01T00:00:08Z", "Canary": false, "ModifyIndex": 9 })
    );
    let tracker = json!({
        "Events": [{
            "RescheduleTime": 5, "PrevAllocID": uuid(3), "PrevNodeID": uuid(2), "Delay": 30_000_000_000_i64,
        }],
        "LastReschedule": "pending",
    });
    assert_eq!(shown["RescheduleTracker"], tracker);
    let rows = get(&router, &format!("/v1/allocations?prefix={}", uuid(4))).await.json();
    assert_eq!((&rows[0]["RescheduleTracker"], &rows[0]["FollowupEvalID"]), (&tracker, &json!(uuid(1002))));
    assert_eq!(rows[0]["DeploymentStatus"]["Healthy"], false);
    let eval = get(&router, &format!("/v1/evaluation/{}", uuid(1002))).await.json();
    assert_eq!(eval["DeploymentID"], json!(uuid(500)));
}
