//! The audit log of requests.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use orch_audit::{AuditFile, AuditLog, Guarantee};
use orch_http::{AuditFilter, AuditTrail};
use serde_json::Value;

use super::access::{ask, token_for};
use super::servers::Servers;
use super::{agent, job, small_cluster};

fn router(servers: &Arc<Servers>, path: &Path, filters: Vec<AuditFilter>) -> axum::Router {
    let mut agent = agent(Some(Arc::clone(servers)), None, None);
    agent.info.acl.enabled = true;
    router_of(agent, path, filters)
}

fn router_of(mut agent: orch_http::Agent, path: &Path, filters: Vec<AuditFilter>) -> axum::Router {
    let file = AuditFile {
        path: path.to_owned(),
        guarantee: Guarantee::Enforced,
        mode: 0o600,
        rotate_bytes: 0,
        rotate_after: Duration::ZERO,
        max_files: 0,
    };
    let trail = AuditTrail { log: AuditLog::open(file).unwrap(), filters, address: "10.0.0.1:4646".into() };
    agent.audit = Some(Arc::new(trail));
    orch_http::router(agent)
}

#[tokio::test]
async fn each_request_is_recorded_with_its_token_and_decision_but_without_content() {
    let servers = small_cluster();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let router =
        router(&servers, &path, vec![AuditFilter { endpoints: vec!["/v1/agent/*".into()], ..AuditFilter::default() }]);
    let token = token_for(&servers, r#"namespace "default" { variables { path "*" { capabilities = ["write"] } } }"#);
    let body = r#"{"Items":{"password":"hunter2"}}"#;
    assert_eq!(
        ask(&router, "PUT", "/v1/var/app/db?namespace=default&cas=0", &token, body).await.status,
        StatusCode::OK
    );
    assert_eq!(ask(&router, "GET", "/v1/jobs", "", "").await.status, StatusCode::FORBIDDEN);
    ask(&router, "GET", "/v1/agent/health", "", "").await;
    let text = fs::read_to_string(&path).unwrap();
    assert!(!text.contains("hunter2") && !text.contains(&token) && !text.contains("cas"), "{text}");
    let records: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let payloads: Vec<_> = records.iter().map(|record| &record["payload"]).collect();
    let [arrived, allowed, _, refused] = &payloads[..] else { panic!("{text}") };
    assert_eq!((&arrived["stage"], &arrived["request"]["operation"]), (&"OperationReceived".into(), &"PUT".into()));
    assert_eq!(arrived["request"]["id"], allowed["request"]["id"]);
    assert_eq!(
        (&allowed["request"]["endpoint"], &allowed["response"]["status_code"]),
        (&"/v1/var/app/db".into(), &200.into())
    );
    assert_eq!(allowed["decision"]["allowed"], true);
    assert!(allowed["decision"]["by"].as_str().unwrap().starts_with("policies "), "{allowed}");
    assert_eq!(allowed["auth"]["accessor_id"].as_str().unwrap().len(), 36);
    assert_eq!(
        (&refused["decision"]["allowed"], &refused["decision"]["by"]),
        (&false.into(), &"anonymous policy".into())
    );
    assert_eq!(orch_audit::verify(&path).unwrap().records, 4);
}

#[tokio::test]
async fn a_request_that_cannot_be_recorded_is_refused_before_it_has_an_effect() {
    let servers = small_cluster();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit/audit.log");
    let router = router(&servers, &path, Vec::new());
    fs::remove_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path.parent().unwrap(), "a file in place of the directory").unwrap();
    let token = token_for(&servers, r#"namespace "default" { policy = "write" }"#);
    let refused = ask(&router, "DELETE", "/v1/job/web", &token, "").await;
    assert_eq!(refused.status, StatusCode::INTERNAL_SERVER_ERROR);
    assert!(refused.body.contains("the request was refused: cannot write the audit log"), "{}", refused.body);
    assert!(refused.body.contains("os error"), "what the system said: {}", refused.body);
    assert!(!servers.state().job(&job("web").key()).unwrap().stop);
}

#[tokio::test]
async fn the_end_of_the_log_can_be_read_newest_first() {
    let servers = small_cluster();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let with_tokens = router(&servers, &path, Vec::new());
    let token = token_for(&servers, r#"namespace "default" { policy = "write" }"#);
    for (method, uri) in [("DELETE", "/v1/job/web"), ("GET", "/v1/jobs"), ("GET", "/v1/orch/audit")] {
        ask(&with_tokens, method, uri, &token, "").await;
    }
    let open = router_of(agent(Some(servers), None, None), &path, vec![AuditFilter::default()]);
    let read = async |query: &str| {
        let rows = ask(&open, "GET", &format!("/v1/orch/audit?{query}"), "", "").await.json();
        let line = |row: &Value| format!("{} {} {}", row["Operation"], row["Endpoint"], row["Status"]).replace('"', "");
        rows.as_array().unwrap().iter().map(line).collect::<Vec<_>>()
    };
    assert_eq!(read("tail=2").await, ["GET /v1/orch/audit 403", "GET /v1/jobs 200"]);
    assert_eq!(read("writes=true").await, ["GET /v1/orch/audit 403", "DELETE /v1/job/web 200"]);
}
