//! The audit log of requests.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use orch_audit::{AuditFile, AuditLog, Guarantee};
use orch_http::{AuditFilter, AuditTrail, Body};
use serde_json::{Value, json};

use super::access::{self, ask, new_token, serve, token_for};
use super::servers::Servers;
use super::{agent, answer_of, job, node_behind, small_cluster, uuid};

fn router(servers: &Arc<Servers>, path: &Path, filters: Vec<AuditFilter>) -> axum::Router {
    let mut agent = agent(Some(Arc::clone(servers)), None, None);
    agent.info.acl.mode = orch_http::AccessMode::Secured;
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

/// The router of a client agent that runs allocation 1, and forwards to a server without an audit log.
async fn client_router(servers: &Arc<Servers>, path: &Path) -> axum::Router {
    let server = serve(access::routers(Some(Arc::clone(servers)), None).clients).await;
    let mut agent = agent(None, Some(Arc::new(node_behind(Some(server)))), None);
    agent.info.acl.mode = orch_http::AccessMode::Secured;
    router_of(agent, path, Vec::new())
}

/// The token, the decision and the action in the newest record.
fn last_attribution(path: &Path) -> (Value, Value, Value) {
    let record: Value = serde_json::from_str(fs::read_to_string(path).unwrap().lines().last().unwrap()).unwrap();
    ["auth", "decision", "action"].map(|key| record["payload"][key].clone()).into()
}

#[tokio::test]
async fn a_client_agent_names_the_token_as_a_server_does() {
    let servers = small_cluster();
    let dir = tempfile::tempdir().unwrap();
    let [server_log, client_log] = ["server.log", "client.log"].map(|name| dir.path().join(name));
    let server = router(&servers, &server_log, Vec::new());
    let client = client_router(&servers, &client_log).await;
    let writer = token_for(&servers, r#"namespace "default" { policy = "write" }"#);
    let (_, management) = new_token(&servers, &[], None);
    let unknown = uuid(77).to_string();
    for (method, uri, token, name) in [
        ("DELETE", "/v1/job/web", writer.as_str(), json!("test")),
        ("PUT", "/v1/system/gc", &writer, json!("test")),
        ("GET", "/v1/jobs", &management, json!("test")),
        // The client answers these two itself.
        ("GET", "/v1/agent/self", &management, json!("test")),
        ("GET", "/v1/agent/self", &writer, json!("test")),
        ("DELETE", "/v1/job/web", "", Value::Null),
        ("DELETE", "/v1/job/web", &unknown, Value::Null),
    ] {
        ask(&server, method, uri, token, "").await;
        let answer = ask(&client, method, uri, token, "").await;
        let recorded = last_attribution(&client_log);
        assert_eq!(recorded, last_attribution(&server_log), "{method} {uri}");
        assert_eq!(recorded.0["name"], name, "{method} {uri}");
        assert_eq!(answer.header("x-orch-attribution"), "");
    }
}

#[tokio::test]
async fn the_headers_of_a_caller_neither_change_nor_hide_its_name() {
    let servers = small_cluster();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let client = client_router(&servers, &path).await;
    let (accessor, secret) = new_token(&servers, &[], None);
    let bearer = format!("Bearer {}", new_token(&servers, &[], None).1);
    let claimed = STANDARD.encode(json!({ "auth": { "accessor_id": uuid(9), "name": "other" } }).to_string());
    for (token, connection, expected) in [
        (secret.as_str(), "keep-alive", json!(accessor)),
        (&secret, "x-orch-attribution", json!(accessor)),
        (&secret, "x-nomad-token", json!(accessor)),
        ("invalid", "keep-alive", Value::Null),
    ] {
        let request = http::Request::delete("/v1/job/web")
            .header("x-nomad-token", token)
            .header("authorization", &bearer)
            .header("x-orch-attribution", &claimed)
            .header("connection", connection);
        let answer = answer_of(&client, request.body(Body::empty()).unwrap()).await;
        let told: Value =
            serde_json::from_slice(&STANDARD.decode(answer.header("x-orch-attribution")).unwrap()).unwrap();
        assert_eq!(told["action"], Value::Null);
        assert_eq!(last_attribution(&path).0["accessor_id"], expected, "{connection}");
    }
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

#[tokio::test]
async fn a_search_finds_a_change_by_verb_and_name_in_rotated_files_and_page_by_page() {
    let servers = small_cluster();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    let node = servers.state().nodes().next().unwrap().clone();
    let open = router_of(agent(Some(servers), None, None), &path, Vec::new());
    ask(&open, "DELETE", "/v1/job/web?purge=true", "", "").await;
    fs::rename(&path, dir.path().join("audit-1.log")).unwrap();
    let new_job =
        r#"{"Job": {"ID": "shop", "TaskGroups": [{"Name": "a", "Tasks": [{"Name": "a", "Driver": "mock_driver"}]}]}}"#;
    ask(&open, "PUT", "/v1/jobs", "", new_job).await;
    ask(&open, "PUT", "/v1/job/shop/plan", "", new_job).await;
    ask(&open, "PUT", &format!("/v1/node/{}/drain", node.id), "", "{}").await;
    let search = async |query: &str| {
        let page = ask(&open, "GET", &format!("/v1/orch/audit/all?writes=true&{query}"), "", "").await.json();
        let subjects: Vec<_> = page["Rows"].as_array().unwrap().iter().map(|row| row["Subject"].clone()).collect();
        (json!(subjects), page["Next"].clone())
    };
    let name = &node.described.name;
    assert_eq!(search("").await, (json!([name, "shop", "web"]), Value::Null));
    for (words, subject) in [("PURGE+web", "web"), ("deploy+shop", "shop"), (&format!("cancel+drain+{name}"), name)] {
        assert_eq!(search(&format!("search={words}")).await.0, json!([subject]), "{words}");
    }
    let (first, next) = search("tail=2").await;
    let second = search(&format!("tail=2&before={}", next.as_str().unwrap())).await;
    assert_eq!((first, second), (json!([name, "shop"]), (json!(["web"]), Value::Null)));
    ask(&open, "GET", "/v1/operator/snapshot", "", "").await;
    assert_eq!(search("search=backup").await.0, json!([""]), "a GET that counts as a change");
}
