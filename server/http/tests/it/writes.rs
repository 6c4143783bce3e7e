use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::Method;
use orch_model::job::ParameterizedJobConfig;
use orch_model::{Job, JobKey};
use serde_json::{Value, json};

use super::{get, job, put, router, send, small_cluster, uuid};

fn request(id: &str) -> Value {
    let mut job = serde_json::to_value(job(id)).unwrap();
    job["Namespace"] = json!("");
    json!({ "Job": job })
}

#[tokio::test]
async fn a_registered_job_is_answered_with_its_evaluation_and_can_be_read() {
    let router = router(Some(small_cluster()), None);
    let answer = put(&router, "/v1/jobs", &request("new").to_string()).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    let shown = answer.json();
    let keys: Vec<_> = shown.as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!(
        keys,
        ["EvalCreateIndex", "EvalID", "Index", "JobModifyIndex", "KnownLeader", "LastContact", "NextToken", "Warnings"]
    );
    assert_eq!(answer.header("x-nomad-index"), shown["Index"].to_string());
    assert_eq!(shown["EvalID"].as_str().unwrap().len(), 36);
    let stored = get(&router, "/v1/job/new").await.json();
    assert_eq!((&stored["Namespace"], &stored["Type"]), (&json!("default"), &json!("service")));
}

#[tokio::test]
async fn a_job_for_another_region_is_refused() {
    let router = router(Some(small_cluster()), None);
    let mut in_job = request("new");
    in_job["Job"]["Region"] = json!("mars");
    let mut in_body = request("new");
    in_body["Region"] = json!("mars");
    for (uri, body) in [
        ("/v1/jobs", &in_job),
        ("/v1/jobs", &in_body),
        ("/v1/jobs?region=mars", &request("new")),
        ("/v1/job/new/plan", &in_job),
        ("/v1/validate/job", &in_job),
    ] {
        let answer = put(&router, uri, &body.to_string()).await;
        assert_eq!(answer.status, 500, "{uri} {}", answer.body);
        assert!(answer.body.contains("\"mars\"") && answer.body.contains("\"global\""), "{uri} {}", answer.body);
    }
    // An explicit `region` parameter overrides the region of the job.
    assert_eq!(put(&router, "/v1/jobs?region=global", &in_job.to_string()).await.status, 200);
    assert_eq!(get(&router, "/v1/job/new").await.json()["Region"], "global");
}

#[tokio::test]
async fn a_job_in_a_namespace_or_pool_that_does_not_exist_is_refused() {
    let router = router(Some(small_cluster()), None);
    let mut job = request("new");
    job["Job"]["NodePool"] = json!("gpu");
    job["Namespace"] = json!("prdo");
    let refused = put(&router, "/v1/jobs", &job.to_string()).await;
    assert_eq!(refused.status, 500);
    assert!(refused.body.contains("nonexistent node pool \"gpu\""), "{}", refused.body);
    assert!(refused.body.contains("nonexistent namespace \"prdo\""), "{}", refused.body);
    assert_eq!(put(&router, "/v1/node/pools", r#"{"Name":"gpu"}"#).await.status, 200);
    assert_eq!(put(&router, "/v1/namespace", r#"{"Name":"prdo"}"#).await.status, 200);
    assert_eq!(put(&router, "/v1/jobs", &job.to_string()).await.status, 200);
}

#[tokio::test]
async fn field_names_of_a_job_ignore_case() {
    let router = router(Some(small_cluster()), None);
    let lower = request("new").to_string().replace("\"Job\"", "\"job\"").replace("\"TaskGroups\"", "\"taskgroups\"");
    let answer = send(&router, Method::POST, "/v1/jobs", &lower).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
}

#[tokio::test]
async fn an_invalid_job_is_refused_with_all_errors() {
    let router = router(Some(small_cluster()), None);
    let mut wrong = request("new");
    wrong["Job"]["Priority"] = json!(1000);
    wrong["Job"]["TaskGroups"][0]["Tasks"][0]["Driver"] = json!("none");
    let answer = put(&router, "/v1/jobs", &wrong.to_string()).await;
    assert_eq!(answer.status, 500);
    assert!(answer.header("content-type").starts_with("text/plain"));
    let (head, rest) = answer.body.split_once('\n').unwrap();
    assert!(head.ends_with(" error(s) occurred:"), "{head}");
    assert!(rest.lines().all(|line| line.starts_with("\t* ")), "{rest}");
    assert!(rest.contains("priority") && rest.contains("driver"), "{rest}");
    let validated = put(&router, "/v1/validate/job", &wrong.to_string()).await;
    assert_eq!(validated.status, 200);
    assert_eq!(validated.json()["Error"], json!(answer.body));
    assert_eq!(get(&router, "/v1/job/new").await.status, 404);
}

#[tokio::test]
async fn an_enforced_index_is_compared() {
    let router = router(Some(small_cluster()), None);
    let mut enforced = request("web");
    enforced["EnforceIndex"] = json!(true);
    let answer = put(&router, "/v1/jobs", &enforced.to_string()).await;
    assert_eq!(
        (answer.status.as_u16(), answer.body.as_str()),
        (500, "Enforcing job modify index 0: job already exists")
    );
    enforced["JobModifyIndex"] = json!(7);
    let answer = put(&router, "/v1/jobs", &enforced.to_string()).await;
    assert_eq!(answer.status, 500);
    enforced["JobModifyIndex"] = json!(3);
    assert_eq!(put(&router, "/v1/jobs", &enforced.to_string()).await.status, 200);
}

#[tokio::test]
async fn a_plan_shows_the_diff_and_why_allocations_do_not_fit() {
    let router = router(Some(small_cluster()), None);
    let mut plan = request("web");
    plan["Job"]["TaskGroups"][0]["Count"] = json!(4);
    plan["Diff"] = json!(true);
    let answer = put(&router, "/v1/job/web/plan", &plan.to_string()).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    let shown = answer.json();
    assert_eq!(shown["JobModifyIndex"], 3);
    assert_eq!(shown["Annotations"]["DesiredTGUpdates"]["web"]["Place"], 2);
    assert_eq!(shown["Annotations"]["PreemptedAllocs"][0]["JobID"], "web");
    assert_eq!(shown["FailedTGAllocs"]["web"]["NodesFiltered"], 3);
    assert_eq!((&shown["Diff"]["Type"], &shown["NextPeriodicLaunch"]), (&json!("Edited"), &json!(null)));
    plan["Diff"] = json!(false);
    assert!(put(&router, "/v1/job/web/plan", &plan.to_string()).await.json()["Diff"].is_null());
}

#[tokio::test]
async fn a_stopped_job_and_its_parts_answer_to_their_writes() {
    let router = router(Some(small_cluster()), None);
    let evaluated = put(&router, "/v1/job/web/evaluate", "").await;
    assert_eq!(evaluated.json()["JobModifyIndex"], 3, "a body is optional");
    let stopped = put(&router, &format!("/v1/allocation/{}/stop", uuid(1)), "").await;
    assert_eq!(stopped.json()["EvalID"].as_str().unwrap().len(), 36);
    let ineligible =
        put(&router, &format!("/v1/node/{}/eligibility", uuid(2)), r#"{"Eligibility":"ineligible"}"#).await;
    assert!(ineligible.json()["NodeModifyIndex"].as_u64().unwrap() > 1);
    let node = get(&router, &format!("/v1/node/{}", uuid(2))).await.json();
    assert_eq!(node["SchedulingEligibility"], "ineligible");
    let purged = send(&router, Method::DELETE, "/v1/job/web?purge=true", "").await;
    assert_eq!(purged.json()["VolumeEvalID"], "");
    assert_eq!(get(&router, "/v1/job/web").await.body, "job not found");
}

#[tokio::test]
async fn scheduler_settings_are_replaced_only_at_the_given_index() {
    let router = router(Some(small_cluster()), None);
    let uri = "/v1/operator/scheduler/configuration";
    assert_eq!(get(&router, uri).await.json()["SchedulerConfig"]["SchedulerAlgorithm"], "binpack");
    let spread = r#"{"SchedulerAlgorithm":"spread"}"#;
    assert_eq!(put(&router, &format!("{uri}?cas=9"), spread).await.json()["Updated"], false);
    assert_eq!(put(&router, &format!("{uri}?cas=0"), spread).await.json()["Updated"], true);
    assert_eq!(get(&router, uri).await.json()["SchedulerConfig"]["SchedulerAlgorithm"], "spread");
    assert_eq!(put(&router, uri, r#"{"SchedulerAlgorithm":"best"}"#).await.status, 400);
}

#[tokio::test]
async fn hcl_is_parsed_into_a_job_or_refused_with_a_position() {
    let router = router(Some(small_cluster()), None);
    let parsed = put(&router, "/v1/jobs/parse", r#"{"JobHCL":"job \"web\" {}"}"#).await;
    assert_eq!(parsed.json()["ID"], "web");
    let wrong = put(&router, "/v1/jobs/parse", r#"{"JobHCL":"x"}"#).await;
    assert_eq!((wrong.status.as_u16(), wrong.body.as_str()), (400, "Failed to parse job: 1:1: expected a job block"));
    assert_eq!(put(&router, "/v1/jobs/parse", "{}").await.body, "Job spec is empty");
}

#[tokio::test]
async fn a_raw_payload_is_dispatched_as_it_is() {
    let servers = small_cluster();
    let mut template = job("convert");
    template.r#type = "batch".into();
    template.parameterized_job = Some(ParameterizedJobConfig::default());
    servers.register(template, 2000);
    let router = router(Some(servers.clone()), None);
    let uri = "/v1/job/convert/dispatch/payload";
    let dispatched = put(&router, &format!("{uri}?idempotency_token=one"), "{ not JSON \u{1F600}").await.json();
    let id = dispatched["DispatchedJobID"].as_str().unwrap();
    let child = servers.state().job(&JobKey::new(&"default".into(), &id.into())).unwrap().clone();
    assert_eq!(BASE64_STANDARD.decode(child.payload.as_ref().unwrap()).unwrap(), "{ not JSON \u{1F600}".as_bytes());
    let again = put(&router, &format!("{uri}?idempotency_token=one"), "other").await.json();
    assert_eq!(again["DispatchedJobID"], dispatched["DispatchedJobID"]);
    let answer = put(&router, uri, &"x".repeat(16 * 1024 + 1)).await;
    assert_eq!(
        (answer.status.as_u16(), answer.body.as_str()),
        (400, "Payload exceeds maximum size; 16385 > 16384 bytes")
    );
    assert_eq!(
        put(&router, "/v1/job/web/dispatch/payload", "x").await.body,
        "Specified job \"web\" is not a parameterized job"
    );
}

#[tokio::test]
async fn a_dispatch_has_all_required_and_only_known_keys_of_metadata() {
    let servers = small_cluster();
    let keys = json!({"MetaRequired": ["name"], "MetaOptional": ["size"]});
    let template =
        Job { r#type: "batch".into(), parameterized_job: serde_json::from_value(keys).unwrap(), ..job("convert") };
    servers.register(template, 2000);
    let router = router(Some(servers), None);
    for (meta, expected) in [
        (json!({"name": "a", "size": "1"}), "DispatchedJobID"),
        (json!({"size": "1"}), "required meta keys: name"),
        (json!({"name": "a", "colour": "red"}), "unpermitted metadata keys: colour"),
    ] {
        let answer = put(&router, "/v1/job/convert/dispatch", &json!({"Meta": meta}).to_string()).await;
        assert!(answer.body.contains(expected), "{meta}: {}", answer.body);
    }
}

#[tokio::test]
async fn the_agent_decides_region_default_priority_and_limits_of_jobs() {
    let mut agent = super::agent(Some(small_cluster()), None, None);
    agent.info.region = "eu".into();
    let admission = &mut agent.info.admission;
    (admission.default_priority, admission.max_priority, admission.max_count) = (70, 200, 3);
    let router = orch_http::router(agent);
    for (priority, count, is_accepted) in [(200, 3, true), (201, 3, false), (200, 4, false), (0, 1, true)] {
        let mut body = request("new");
        (body["Job"]["Priority"], body["Job"]["TaskGroups"][0]["Count"]) = (json!(priority), json!(count));
        let answer = put(&router, "/v1/jobs", &body.to_string()).await;
        assert_eq!(answer.status == 200, is_accepted, "{priority} {count}: {}", answer.body);
    }
    let stored = get(&router, "/v1/job/new").await.json();
    assert_eq!((&stored["Priority"], &stored["Region"]), (&json!(70), &json!("eu")));
}

#[tokio::test]
async fn a_submission_cannot_choose_the_parent_of_its_job() {
    let servers = small_cluster();
    servers.register(Job { parent_id: "web".into(), ..job("web/periodic-1") }, 77);
    servers.register(Job { parent_id: "web".into(), dispatched: true, ..job("web/dispatch-1") }, 78);
    servers.register(Job { parent_id: "web".into(), ..job("forged") }, 79);
    let router = router(Some(servers.clone()), None);
    for (id, sent, expected) in [
        ("new", "web", ("new", false)),
        ("web/dispatch-2", "web", ("web/dispatch-2", false)),
        ("forged", "web", ("forged", false)),
        ("web/periodic-1", "other", ("web", false)),
        ("web/dispatch-1", "other", ("web", true)),
    ] {
        let body = json!({ "Job": Job { parent_id: sent.into(), dispatched: true, ..job(id) } });
        let answer = put(&router, "/v1/jobs", &body.to_string()).await;
        assert_eq!(answer.status, 200, "{id}: {}", answer.body);
        let stored = servers.state().job(&job(id).key()).unwrap().clone();
        assert_eq!((stored.submitted_id(), stored.dispatched), expected);
    }
}
