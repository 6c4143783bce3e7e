//! Tokens of tasks: who gets them, and what they permit.

use std::collections::BTreeSet;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::StatusCode;
use orch_http::{Body, Request, Routers};
use orch_model::acl::{AclPolicy, WorkloadScope};
use orch_model::admission::VaultCluster;
use orch_model::allocation::ClientStatus;
use orch_model::job::WorkloadIdentity;
use orch_model::{Job, testing};
use orch_state::Command;
use orch_state::commands::ChangeAcl;
use serde_json::{Value, json};

use super::access::{Asked, Described, ask, client_only, open, permitted, routers, table};
use super::servers::{NODE_SECRET, Servers, alloc_id};
use super::variables::running;
use super::{Answer, answer_of};

/// A running allocation whose task has the usual identity, and one for Vault.
fn workload() -> Arc<Servers> {
    let mut job = Job { parent_id: "web".into(), ..testing::job("web/dispatch-1", 1) };
    let identity = |name: &str, audience: &str| WorkloadIdentity {
        name: name.into(),
        audience: vec![audience.into()],
        ..WorkloadIdentity::default()
    };
    let task = &mut job.task_groups[0].tasks[0];
    task.identity = Some(identity("default", "nomadproject.io"));
    let with_claims = WorkloadIdentity { extra_claims: vec!["team".into()], ..identity("vault_eu", "vault.io") };
    task.identities = vec![identity("vault", "vault.io"), with_claims];
    running(job)
}

async fn issue(routers: &Routers, node: u32, secret: &str, names: &str) -> Answer {
    let alloc = alloc_id(1);
    let node = testing::node(node).build().id;
    let uri = format!("/v1/internal/allocation/{alloc}/identities?node_id={node}&task=app&names={names}");
    let request: Request = http::Request::get(uri).header("x-orch-node-secret", secret).body(Body::empty()).unwrap();
    answer_of(&routers.clients, request).await
}

async fn token(routers: &Routers, name: &str) -> String {
    let answer = issue(routers, 1, NODE_SECRET, name).await;
    answer.json()[0]["Token"].as_str().unwrap_or_else(|| panic!("{}", answer.body)).to_owned()
}

async fn put(routers: &Routers, servers: &Servers, path: &str) {
    let (_, management) = super::access::new_token(servers, &[], None);
    let answer = ask(&routers.users, "PUT", &format!("/v1/var/{path}"), &management, r#"{"Items":{"k":"v"}}"#).await;
    assert_eq!(answer.status, StatusCode::OK, "{}", answer.body);
}

#[tokio::test]
async fn only_the_node_of_a_live_allocation_gets_its_tokens() {
    let servers = workload();
    let routers = routers(Some(servers.clone()), None);
    let both = issue(&routers, 1, NODE_SECRET, "default,vault").await.json();
    assert_eq!((&both[0]["Name"], &both[1]["Name"]), (&"default".into(), &"vault".into()));
    for (node, secret) in [(1, "wrong"), (2, NODE_SECRET)] {
        assert_eq!(issue(&routers, node, secret, "default").await.status, StatusCode::FORBIDDEN);
    }
    assert_eq!(issue(&routers, 1, NODE_SECRET, "other").await.body, "the task has no identity \"other\"");
    servers.report(1, ClientStatus::Complete, None);
    assert_eq!(issue(&routers, 1, NODE_SECRET, "default").await.status, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn tokens_contain_the_claims_of_the_namespace_and_of_vault_clusters() {
    let servers = workload();
    let mut agent = super::agent(Some(servers.clone()), None, None);
    let extra_claims = [("unique".to_owned(), "${alloc.id}".to_owned())].into();
    agent.info.admission.vaults =
        vec![VaultCluster { name: "eu".into(), identity: WorkloadIdentity::default(), extra_claims }];
    let routers = orch_http::routers(agent);
    let namespace = json!({
        "Name": "default",
        "RequiredExtraClaims": {"where": "${job.region}/${node.datacenter}"},
        "OptionalExtraClaims": {"team": "blue"},
    });
    let put = super::put(&routers.users, "/v1/namespace", &namespace.to_string()).await;
    assert_eq!(put.status, StatusCode::OK, "{}", put.body);
    let extra = async |name: &str| {
        let token = token(&routers, name).await;
        let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap()).unwrap();
        serde_json::from_slice::<Value>(&claims).unwrap()["extra_claims"].clone()
    };
    assert_eq!(extra("default").await, json!({"where": "global/dc1"}));
    assert_eq!(extra("vault_eu").await, json!({"where": "global/dc1", "team": "blue", "unique": alloc_id(1)}));
}

/// CVE-2023-1299: an identity without policies could do everything.
#[tokio::test]
async fn an_identity_reads_its_own_variables_and_all_services_and_nothing_else() {
    let servers = workload();
    let routers = routers(Some(servers.clone()), None);
    let token = token(&routers, "default").await;
    let table = table(&routers.users).await;
    let is_own = |route: &&Described| ["any token", "variables:list"].contains(&route.requires.as_str());
    let mut expected: BTreeSet<_> = table.iter().filter(is_own).map(Described::name).collect();
    let services = ["GET /v1/services", "GET /v1/service/{service_name}"].map(str::to_owned);
    expected.extend(open().into_iter().chain(services.clone()));
    expected.remove("PUT /v1/acl/bootstrap");
    for asked in Asked::ALL {
        let found = permitted(&asked.router(&servers).await, &table, &token, "").await;
        let more: Vec<_> = found.difference(&expected).collect();
        assert!(more.is_empty(), "{more:?} {asked:?}");
        assert!(services.iter().all(|route| found.contains(route)), "{found:?} {asked:?}");
    }
    for (path, status) in
        [("nomad/jobs/web", 200), ("nomad/jobs/web/web/app", 200), ("nomad/jobs/other", 403), ("a", 403)]
    {
        put(&routers, &servers, path).await;
        let answer = ask(&routers.users, "GET", &format!("/v1/var/{path}"), &token, "").await;
        assert_eq!(answer.status, status, "{path}: {}", answer.body);
    }
    let listed = ask(&routers.users, "GET", "/v1/vars", &token, "").await.json();
    assert_eq!(listed.as_array().unwrap().len(), 2, "{listed}");
    assert_eq!(ask(&routers.users, "DELETE", "/v1/var/nomad/jobs/web", &token, "").await.status, 403);
}

pub fn attach_policy(servers: &Servers, rules: &str, job_id: &str) {
    let workloads =
        Some(WorkloadScope { namespace: "default".into(), job_id: job_id.into(), ..WorkloadScope::default() });
    let policy = AclPolicy { name: job_id.into(), rules: rules.into(), workloads, ..AclPolicy::default() };
    servers.write(Command::ChangeAcl(Box::new(ChangeAcl::PutPolicy(policy))));
}

/// CVE-2025-4922: a policy for a job held for others whose names begin alike. CVE-2023-1296: `deny` was ignored for own variables.
#[tokio::test]
async fn a_policy_of_a_job_holds_for_exactly_its_tasks() {
    let servers = workload();
    let routers = routers(Some(servers.clone()), None);
    let token = token(&routers, "default").await;
    attach_policy(&servers, r#"namespace "default" { policy = "read" }"#, "we");
    assert_eq!(ask(&routers.users, "GET", "/v1/jobs", &token, "").await.status, 403);
    let own = r#"namespace "default" { policy = "read"
        variables { path "nomad/jobs/web" { capabilities = ["deny"] } } }"#;
    attach_policy(&servers, own, "web");
    assert_eq!(ask(&routers.users, "GET", "/v1/jobs", &token, "").await.status, 200);
    put(&routers, &servers, "nomad/jobs/web").await;
    assert_eq!(ask(&routers.users, "GET", "/v1/var/nomad/jobs/web", &token, "").await.status, 403);
    let policies = ask(&routers.users, "GET", "/v1/acl/policy/self", &token, "").await.json();
    assert_eq!(policies[0]["Name"], "web");
}

#[tokio::test]
async fn an_identity_ends_with_its_allocation_and_is_for_its_audience() {
    let servers = workload();
    let routers = routers(Some(servers.clone()), None);
    let own = token(&routers, "default").await;
    let outward = token(&routers, "vault").await;
    let refused = ask(&routers.users, "GET", "/v1/vars", &outward, "").await;
    assert_eq!((refused.status.as_u16(), refused.body.contains("is for another audience")), (403, true));
    assert_eq!(ask(&routers.users, "GET", "/v1/vars", &own, "").await.status, 200);
    servers.report(1, ClientStatus::Failed, None);
    let ended = ask(&routers.users, "GET", "/v1/vars", &own, "").await;
    assert_eq!(ended.body, "the allocation of the identity token has ended");
}

#[tokio::test]
async fn an_identity_has_the_same_rights_on_a_client_agent() {
    let servers = workload();
    let token = token(&routers(Some(servers.clone()), None), "default").await;
    let client = client_only(&servers).await;
    attach_policy(&servers, r#"namespace "default" { capabilities = ["read-logs"] }"#, "web");
    let logs = format!("/v1/client/fs/logs/{}?task=app&type=stdout&plain=true", alloc_id(1));
    assert_eq!(ask(&client, "GET", &logs, &token, "").await.body, "hello\n");
    let list = format!("/v1/client/fs/ls/{}", alloc_id(1));
    assert_eq!(ask(&client, "GET", &list, &token, "").await.status, 403);
}

#[tokio::test]
async fn others_find_the_keys_by_discovery() {
    let mut agent = super::agent(Some(workload()), None, None);
    let without = orch_http::router(super::agent(Some(workload()), None, None));
    assert_eq!(ask(&without, "GET", "/.well-known/openid-configuration", "", "").await.status, 404);
    agent.info.oidc_issuer = Some("https://orch.example.org/".into());
    let router = orch_http::router(agent);
    let found = ask(&router, "GET", "/.well-known/openid-configuration", "", "").await.json();
    assert_eq!(found["jwks_uri"], "https://orch.example.org/.well-known/jwks.json");
    let keys = ask(&router, "GET", "/.well-known/jwks.json", "", "").await.json();
    let mut algorithms: Vec<_> = keys["keys"].as_array().unwrap().iter().map(|key| key["alg"].to_string()).collect();
    algorithms.sort();
    assert_eq!(algorithms, ["\"EdDSA\"", "\"RS256\""]);
}
