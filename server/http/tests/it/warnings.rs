//! Warnings about a job that depend on the cluster.

use orch_model::Job;
use orch_model::job::Template;
use serde_json::json;

use super::access::{ask, token_for};
use super::{job, router, small_cluster};

async fn warnings(router: &axum::Router, token: &str, job: &Job) -> String {
    let answer = ask(router, "POST", "/v1/validate/job", token, json!({ "Job": job }).to_string()).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    answer.json()["Warnings"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn memory_max_is_warned_of_until_oversubscription_is_allowed() {
    let router = router(Some(small_cluster()), None);
    let mut job = job("web");
    job.task_groups[0].tasks[0].resources.as_mut().unwrap().memory_max_mb = 100_000;
    assert!(warnings(&router, "", &job).await.contains("set-config -memory-oversubscription"));
    let allowed = r#"{"SchedulerAlgorithm":"binpack","MemoryOversubscriptionEnabled":true}"#;
    assert_eq!(ask(&router, "PUT", "/v1/operator/scheduler/configuration", "", allowed).await.status, 200);
    assert!(!warnings(&router, "", &job).await.contains("memory_max"));
}

#[tokio::test]
async fn a_variable_that_a_task_may_not_read_is_warned_of_under_access_control() {
    let servers = small_cluster();
    let token = token_for(&servers, r#"namespace "default" { policy = "write" }"#);
    let open = router(Some(servers.clone()), None);
    let closed = super::access::router(&servers);
    for (path, router, is_denied) in [
        ("shared/db", &closed, true),
        ("nomad/jobs/web@other", &closed, true),
        ("/nomad/jobs/web", &closed, false),
        ("shared/db", &open, false),
    ] {
        let mut job = job("web");
        let embedded_tmpl = format!("{{{{ nomadVar {path:?} }}}}");
        job.task_groups[0].tasks[0].templates =
            vec![Template { embedded_tmpl, dest_path: "local/x".into(), ..Template::default() }];
        let warnings = warnings(router, &token, &job).await;
        assert_eq!(warnings.contains("may not read the variable"), is_denied, "{path}: {warnings}");
    }
}
