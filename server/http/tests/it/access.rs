//! Access control: the whole table of routes, and the holes that others have had.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use http::StatusCode;
use http_body_util::BodyExt as _;
use orch_acl::{Capability as _, NamespaceCapability, Policy};
use orch_http::AccessMode;
use orch_http::Body;
use orch_model::acl::{AclPolicy, AclToken, AclTokenKind, SecretHash};
use orch_model::ids::AclTokenId;
use orch_model::keyring::Sealed;
use orch_model::{RootKeyId, StateIndex, Timestamp};
use orch_state::Command;
use orch_state::commands::ChangeAcl;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::net::TcpListener;
use tower::ServiceExt as _;
use uuid::Uuid;

use super::fake_node::FakeNode;
use super::servers::Servers;
use super::{Answer, agent, job, node_behind, small_cluster, uuid};

/// Requests that anyone may send.
const OPEN: [&str; 16] = [
    "GET /.well-known/jwks.json",
    "GET /.well-known/openid-configuration",
    "GET /v1/acl/auth-methods",
    "GET /v1/agent/health",
    "GET /v1/metrics",
    "GET /v1/openapi.json",
    "GET /v1/orch/acl/permissions",
    "GET /v1/regions",
    "GET /v1/status/leader",
    "GET /v1/status/peers",
    "PUT /v1/acl/bootstrap",
    "PUT /v1/acl/login",
    "PUT /v1/acl/oidc/auth-url",
    "PUT /v1/acl/oidc/complete-auth",
    "PUT /v1/acl/token/onetime/exchange",
    "PUT /v1/gitops/source/{name}/webhook",
];

/// The routers of an agent with access control.
pub fn routers(control: Option<Arc<Servers>>, local: Option<Arc<FakeNode>>) -> orch_http::Routers {
    let mut agent = agent(control, local, None);
    agent.info.acl.mode = orch_http::AccessMode::Secured;
    orch_http::routers(agent)
}

pub fn router(control: &Arc<Servers>) -> Router {
    routers(Some(Arc::clone(control)), None).users
}

pub async fn ask(router: &Router, method: &str, uri: &str, token: &str, body: impl Into<Body>) -> Answer {
    let mut request = http::Request::builder().method(method).uri(uri);
    if !token.is_empty() {
        request = request.header("x-nomad-token", token);
    }
    let response = router.clone().oneshot(request.body(body.into()).unwrap()).await.unwrap();
    let (parts, mut body) = response.into_parts();
    if uri.starts_with("/v1/event/stream") && parts.status.is_success() {
        // It never ends.
        body = Body::empty();
    }
    let body = body.collect().await.map(|body| body.to_bytes().to_vec()).unwrap_or_default();
    Answer { status: parts.status, headers: parts.headers, body: String::from_utf8(body).unwrap() }
}

fn change(servers: &Servers, change: ChangeAcl) {
    servers.write(Command::ChangeAcl(Box::new(change)));
}

pub fn put_policy(servers: &Servers, name: &str, rules: &str) {
    change(servers, ChangeAcl::PutPolicy(AclPolicy { name: name.into(), rules: rules.into(), ..AclPolicy::default() }));
}

/// Creates a token with these policies, or a management token with none. Returns its accessor and its secret.
pub fn new_token(servers: &Servers, policies: &[&str], expires: Option<Timestamp>) -> (AclTokenId, String) {
    let accessor = AclTokenId::from_uuid(Uuid::new_v4());
    let secret = Uuid::new_v4().to_string();
    let token = AclToken {
        accessor,
        secret_hash: SecretHash(Sha256::digest(&secret).into()),
        secret: Sealed { key_id: RootKeyId::default(), bytes: [].into() },
        name: "test".into(),
        kind: if policies.is_empty() { AclTokenKind::Management } else { AclTokenKind::Client },
        policies: policies.iter().map(|name| (*name).to_owned()).collect(),
        roles: Vec::new(),
        global: false,
        created: Timestamp(1),
        expires,
        create_index: StateIndex(0),
        modify_index: StateIndex(0),
    };
    change(servers, ChangeAcl::CreateToken(token));
    (accessor, secret)
}

pub fn token_for(servers: &Servers, rules: &str) -> String {
    put_policy(servers, "test", rules);
    new_token(servers, &["test"], None).1
}

/// A route of the API's description.
#[derive(Debug, Clone)]
pub struct Described {
    pub method: String,
    path: String,
    pub requires: String,
}

impl Described {
    pub fn name(&self) -> String {
        format!("{} {}", self.method, self.path)
    }

    /// The path with the IDs of records that exist.
    pub fn uri(&self) -> String {
        let ids = [
            ("{alloc_id}", uuid(1).to_string()),
            ("{eval_id}", uuid(1000).to_string()),
            ("{node_id}", orch_model::testing::node(1).build().id.to_string()),
            ("{job_id}", "web".into()),
            ("{job_versions_name}", "web/versions/a".into()),
            ("{namespace}", "default".into()),
            ("{node_pool}", "default".into()),
            ("{policy_name}", "test".into()),
        ];
        let filled = ids.iter().fold(self.path.clone(), |path, (name, id)| path.replace(name, id));
        match filled.split_once('{') {
            Some((before, rest)) => format!("{before}{}{}", uuid(77), rest.split_once('}').unwrap().1),
            None => filled,
        }
    }
}

pub async fn table(router: &Router) -> Vec<Described> {
    let description = ask(router, "GET", "/v1/openapi.json", "", "").await.json();
    let operations = description["paths"].as_object().unwrap().iter().flat_map(|(path, operations)| {
        operations.as_object().unwrap().iter().map(|(method, operation)| Described {
            method: method.to_uppercase(),
            path: path.clone(),
            requires: operation["x-required-capability"].as_str().unwrap().to_owned(),
        })
    });
    let table: Vec<_> = operations.collect();
    assert!(table.len() > 100, "{}", table.len());
    table
}

/// The requests that are not refused with 403.
pub async fn permitted(router: &Router, table: &[Described], token: &str, body: &'static str) -> BTreeSet<String> {
    let mut permitted = BTreeSet::new();
    for route in table {
        let answer = ask(router, &route.method, &route.uri(), token, body).await;
        assert_ne!(answer.status, StatusCode::UNAUTHORIZED);
        if answer.status != StatusCode::FORBIDDEN {
            permitted.insert(route.name());
        }
    }
    permitted
}

pub fn open() -> BTreeSet<String> {
    OPEN.iter().map(|name| (*name).to_owned()).collect()
}

/// CVE-2024-41110: whether there is a body, and how long it is, does not matter.
#[tokio::test]
async fn without_a_token_only_the_listed_routes_answer() {
    let servers = small_cluster();
    let table = table(&router(&servers)).await;
    let mut open = open();
    // It is refused for another reason: the caller is not on the server's machine.
    open.remove("PUT /v1/acl/bootstrap");
    for asked in Asked::ALL {
        let router = asked.router(&servers).await;
        for body in ["", "x", "{}"] {
            let mut open = open.clone();
            // A well-formed request with an unknown one-time secret is refused for that.
            open.retain(|route| body != "{}" || route != "PUT /v1/acl/token/onetime/exchange");
            assert_eq!(permitted(&router, &table, "", body).await, open, "{body:?} {asked:?}");
        }
    }
    let router = router(&servers);
    let endless = futures::stream::repeat_with(|| Ok::<_, std::io::Error>(bytes::Bytes::from_static(&[b' '; 65536])));
    let answer = ask(&router, "POST", "/v1/jobs", "", Body::from_stream(endless)).await;
    assert_eq!((answer.status.as_u16(), answer.body.as_str()), (403, "Permission denied"));
}

#[tokio::test]
async fn tokens_that_are_unknown_expired_or_malformed_open_nothing() {
    let servers = small_cluster();
    let (_, expired) = new_token(&servers, &[], Some(Timestamp(2)));
    let table = table(&router(&servers)).await;
    // Their handlers do not look at tokens.
    let mut open = open();
    open.remove("PUT /v1/acl/bootstrap");
    open.remove("GET /v1/orch/acl/permissions");
    for asked in Asked::ALL {
        let router = asked.router(&servers).await;
        for (token, message) in [
            (expired.as_str(), "ACL token expired"),
            (&uuid(3).to_string(), "ACL token not found"),
            ("secret", "ACL token is invalid"),
        ] {
            assert_eq!(permitted(&router, &table, token, "").await, open, "{message} {asked:?}");
            assert_eq!(ask(&router, "GET", "/v1/jobs", token, "").await.body, message);
        }
    }
}

/// What a policy with one rule grants, in the words of the table.
struct Grant {
    rules: String,
    names: BTreeSet<String>,
}

fn grants() -> Vec<Grant> {
    let grant = |rules: &str, names: &[&str]| Grant {
        rules: rules.to_owned(),
        names: names.iter().map(|name| (*name).to_owned()).collect(),
    };
    let mut grants = vec![
        grant(r#"node { policy = "read" }"#, &["node:read"]),
        grant(r#"node { policy = "write" }"#, &["node:read", "node:write"]),
        grant(r#"agent { policy = "read" }"#, &["agent:read"]),
        grant(r#"agent { policy = "write" }"#, &["agent:read", "agent:write"]),
        grant(r#"operator { policy = "read" }"#, &["operator:read", "operator:keyring-read"]),
        grant(r#"operator { capabilities = ["snapshot-save"] }"#, &["operator:snapshot-save"]),
        grant(
            r#"operator { policy = "write" }"#,
            &[
                "operator:read",
                "operator:write",
                "operator:snapshot-save",
                "operator:keyring-read",
                "operator:keyring-rotate",
                "operator:keyring-delete",
            ],
        ),
        grant(r#"node_pool "*" { policy = "read" }"#, &["node_pool:read"]),
        grant(r#"node_pool "default" { capabilities = ["write"] }"#, &["node_pool:write"]),
        grant(
            r#"namespace "default" { variables { path "*" { capabilities = ["read", "write"] } } }"#,
            &["variables:read", "variables:list", "variables:write"],
        ),
        grant(r#"operator { capabilities = ["keyring-read"] }"#, &["operator:keyring-read"]),
        grant(r#"plugin { policy = "list" }"#, &["plugin:list"]),
        grant(r#"plugin { policy = "read" }"#, &["plugin:list", "plugin:read"]),
        grant(r#"host_volume "*" { policy = "write" }"#, &[]),
    ];
    for capability in NamespaceCapability::ALL {
        let rules = format!("namespace \"default\" {{ capabilities = [{:?}] }}", capability.name());
        let expanded = Policy::parse("test", &rules).unwrap().namespaces[0].capabilities;
        let mut names: BTreeSet<_> = expanded.iter().map(|one| format!("namespace:{}", one.name())).collect();
        names.insert("any capability in the namespace".into());
        if *capability == NamespaceCapability::Deny {
            names.clear();
        }
        grants.push(Grant { rules, names });
    }
    grants
}

async fn check_that_each_capability_opens_exactly_its_routes(asked: Asked) {
    let original = small_cluster();
    // The first such request creates an RSA key, which is too slow to repeat for each grant.
    assert_eq!(ask(&router(&original), "GET", "/.well-known/jwks.json", "", "").await.status, 200);
    let mut table = table(&router(&original)).await;
    // These answer about the token's own records, or delete them.
    table.retain(|route| route.requires != "any token");
    let mut named = BTreeSet::new();
    for Grant { rules, names } in grants() {
        let has = |name: &str| name == "none" || names.contains(name);
        let fits = |requires: &str| requires.split(" and ").all(|any| any.split(" or ").any(has));
        let servers = original.fork();
        let token = token_for(&servers, &rules);
        let expected = table.iter().filter(|route| fits(&route.requires)).map(Described::name);
        let mut permitted = permitted(&asked.router(&servers).await, &table, &token, "").await;
        permitted.insert("PUT /v1/acl/bootstrap".into());
        assert_eq!(permitted, expected.collect(), "{rules}");
        named.extend(names);
    }
    assert!(named.contains("namespace:submit-job"));
}

#[tokio::test]
async fn each_capability_opens_exactly_its_routes_on_the_leader() {
    check_that_each_capability_opens_exactly_its_routes(Asked::Leader).await;
}

#[tokio::test]
async fn each_capability_opens_exactly_its_routes_on_a_follower() {
    check_that_each_capability_opens_exactly_its_routes(Asked::Follower).await;
}

#[tokio::test]
async fn each_capability_opens_exactly_its_routes_on_a_client_agent() {
    check_that_each_capability_opens_exactly_its_routes(Asked::ClientAgent).await;
}

#[tokio::test]
async fn a_management_token_opens_everything() {
    let servers = small_cluster();
    let (_, secret) = new_token(&servers, &[], None);
    let router = router(&servers);
    let mut table = table(&router).await;
    table.retain(|route| route.path != "/v1/acl/bootstrap" && !route.requires.starts_with("the secret of the node"));
    let permitted = permitted(&router, &table, &secret, "").await;
    assert_eq!(permitted.len(), table.len());
    let request = http::Request::get("/v1/jobs").header("authorization", format!("Bearer {secret}"));
    let response = router.oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    assert_eq!(response.status(), 200);
}

/// Serves a router on this machine.
pub async fn serve(router: Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });
    addr
}

/// Serves the routers of a server and of the client that runs allocation 1 behind sockets. Returns the client's router.
pub async fn client_only(control: &Arc<Servers>) -> Router {
    let server = serve(router(control)).await;
    let node = Arc::new(node_behind(Some(server)));
    let routers = routers(None, Some(Arc::clone(&node)));
    let served = serve(routers.servers).await;
    control.agents.lock().insert(node.id, served);
    routers.users
}

/// The agents that users may ask.
#[derive(Debug, Clone, Copy)]
pub enum Asked {
    Leader,
    Follower,
    ClientAgent,
}

impl Asked {
    pub const ALL: [Self; 3] = [Self::Leader, Self::Follower, Self::ClientAgent];

    pub async fn router(self, servers: &Arc<Servers>) -> Router {
        match self {
            Self::Leader => router(servers),
            Self::Follower => {
                let leader = serve(routers(Some(Arc::clone(servers)), None).servers).await;
                router(&servers.follower(leader))
            }
            Self::ClientAgent => client_only(servers).await,
        }
    }
}

/// CVE-2023-1782: a client agent passed on requests without a token as its own.
#[tokio::test]
async fn a_client_agent_gives_its_users_no_rights() {
    let servers = small_cluster();
    let client = client_only(&servers).await;
    let direct = router(&servers);
    let table = table(&direct).await;
    let reader = token_for(&servers, r#"namespace "default" { policy = "read" } node { policy = "read" }"#);
    let reads: Vec<_> = table.iter().filter(|route| route.method == "GET").cloned().collect();
    for token in ["", &reader] {
        let mut expected = permitted(&direct, &reads, token, "").await;
        assert_eq!(permitted(&client, &reads, token, "").await, expected, "{token:?}");
        expected.retain(|name| name.contains("/v1/client/fs"));
        assert!(expected.is_empty(), "a policy to read does not include files");
    }
    let mut open = open();
    open.remove("PUT /v1/acl/bootstrap");
    assert_eq!(permitted(&client, &table, "", "").await, open);
    let logs = format!("/v1/client/fs/logs/{}?task=app&type=stdout&plain=true", uuid(1));
    assert_eq!(ask(&client, "GET", &logs, &reader, "").await.status, 403);
    let writer = token_for(&servers, r#"namespace "default" { capabilities = ["read-logs"] }"#);
    for router in [&client, &direct] {
        assert_eq!(ask(router, "GET", &logs, &writer, "").await.body, "hello\n");
    }
}

#[tokio::test]
async fn a_client_agent_uses_what_it_knows_of_a_token_until_it_must_ask_again() {
    let servers = small_cluster();
    let client = |server, cache_ttl| {
        let mut agent = agent(None, Some(Arc::new(node_behind(server))), None);
        (agent.info.acl.mode, agent.info.acl.cache_ttl) =
            (AccessMode::Secured, std::time::Duration::from_secs(cache_ttl));
        orch_http::router(agent)
    };
    let server = Some(serve(router(&servers)).await);
    let caching = client(server, 3600);
    let asking = client(server, 0);
    let (accessor, secret) = new_token(&servers, &[], None);
    let path = format!("/v1/client/allocation/{}/stats", uuid(1));
    let status = async |client: &Router| ask(client, "GET", &path, &secret, "").await.status;
    assert_eq!([status(&caching).await, status(&asking).await], [200, 200]);
    change(&servers, ChangeAcl::DeleteTokens { accessors: vec![accessor] });
    assert_eq!([status(&caching).await, status(&asking).await], [200, 403]);
    assert_ne!(status(&client(None, 3600)).await, 200, "no server says what it permits");
}

#[tokio::test]
async fn a_client_agent_asks_for_tokens_if_its_servers_do() {
    let [open, private, secured] = [AccessMode::Open, AccessMode::Private, AccessMode::Secured].map(Some);
    for (access_mode, status) in [(secured, 403), (private, 403), (None, 403), (open, 200)] {
        let server = serve(router(&small_cluster())).await;
        let node = Arc::new(FakeNode { access_mode, ..node_behind(Some(server)) });
        let mut agent = super::agent(None, Some(node), None);
        agent.info.acl.mode = AccessMode::default();
        let client = orch_http::routers(agent).users;
        let path = format!("/v1/client/fs/ls/{}", uuid(1));
        assert_eq!(ask(&client, "GET", &path, "", "").await.status, status);
    }
}

#[tokio::test]
async fn the_namespace_of_a_record_counts_not_that_of_the_query() {
    let servers = small_cluster();
    let token = token_for(&servers, r#"namespace "other" { policy = "write" }"#);
    let router = router(&servers);
    for path in [
        format!("/v1/allocation/{}", uuid(1)),
        format!("/v1/evaluation/{}", uuid(1000)),
        format!("/v1/client/fs/cat/{}?path=alloc/logs/app.stdout.0", uuid(1)),
        format!("/v1/orch/allocation/{}/why", uuid(1)),
        "/v1/job/web".to_owned(),
    ] {
        assert_eq!(ask(&router, "GET", &path, &token, "").await.status, 403, "{path}");
        let separator = if path.contains('?') { '&' } else { '?' };
        let elsewhere = ask(&router, "GET", &format!("{path}{separator}namespace=other"), &token, "").await;
        assert_ne!(elsewhere.status, 200, "{path}");
    }
    assert_eq!(
        ask(&router, "PUT", &format!("/v1/allocation/{}/stop?namespace=other", uuid(1)), &token, "").await.status,
        403
    );
}

/// CVE-2024-10975: the namespace in a body was not checked.
#[tokio::test]
async fn the_namespace_in_a_body_counts_not_that_of_the_query() {
    let servers = small_cluster();
    let token = token_for(
        &servers,
        r#"namespace "other" { policy = "write" capabilities = ["host-volume-register"] } node { policy = "read" }"#,
    );
    let router = router(&servers);
    let mut wanted = job("new");
    wanted.namespace = "default".into();
    let body = |job: &orch_model::Job| serde_json::json!({ "Job": job, "Namespace": "other" }).to_string();
    let volume = r#"{"Volume":{"Name":"data","Namespace":"default","RequestedCapabilities":[
        {"AccessMode":"single-node-writer","AttachmentMode":"file-system"}]}}"#;
    for (path, body) in [
        ("/v1/jobs", body(&wanted)),
        ("/v1/job/new", body(&wanted)),
        ("/v1/job/new/plan", body(&wanted)),
        ("/v1/validate/job", body(&wanted)),
        ("/v1/volume/host/create", volume.to_owned()),
    ] {
        let answer = ask(&router, "PUT", &format!("{path}?namespace=other"), &token, body).await;
        assert!(answer.status == 403 && answer.body.contains("the token lacks namespace:"), "{path}: {}", answer.body);
    }
    // Without a namespace in the query, that of the body is taken.
    let token = token_for(&servers, r#"namespace "default" { policy = "write" }"#);
    let answer = ask(&router, "PUT", "/v1/job/web/evaluate", &token, r#"{"JobID":"web","Namespace":"other"}"#).await;
    assert_eq!(answer.status, 403);
    assert_eq!(ask(&router, "PUT", "/v1/job/web/evaluate", &token, r#"{"JobID":"web"}"#).await.status, 200);
    wanted.namespace = "default".into();
    assert_eq!(ask(&router, "PUT", "/v1/jobs", &token, body(&wanted)).await.status, 200);
}

/// CVE-2026-73499: a read over a range was checked as if it were one of a single key.
#[tokio::test]
async fn lists_over_all_namespaces_show_what_the_token_may_read() {
    let servers = small_cluster();
    let namespace = orch_model::namespace::NamespaceSpec::named(&"other".into());
    servers.write(Command::PutNamespace(orch_state::commands::PutNamespace { namespace: namespace.into() }));
    let mut hidden = job("web-hidden");
    hidden.namespace = "other".into();
    servers.register(hidden, 1001);
    let token = token_for(&servers, r#"namespace "default" { policy = "read" }"#);
    let (_, all) = new_token(&servers, &[], None);
    let router = router(&servers);
    let count = async |path: &str, token: &str| match ask(&router, "GET", path, token, "").await.json() {
        Value::Array(rows) => rows.len(),
        other => panic!("{path}: {other}"),
    };
    for path in
        ["/v1/jobs?namespace=*", "/v1/jobs?namespace=*&prefix=web", "/v1/evaluations?namespace=*", "/v1/namespaces"]
    {
        assert_eq!((count(path, &token).await, count(path, &all).await), (1, 2), "{path}");
    }
    assert_eq!(ask(&router, "GET", "/v1/jobs?namespace=other", &token, "").await.status, 403);
    // CVE-2023-3300: search showed names that lists did not.
    for namespace in ["*", "other", "default"] {
        let body = format!(r#"{{"Prefix":"","Context":"all","Namespace":"{namespace}"}}"#);
        let found = ask(&router, "PUT", "/v1/search", &token, body).await;
        assert!(!found.body.contains("hidden") && !found.body.contains("other"), "{namespace}: {}", found.body);
        assert_eq!(found.json()["Matches"]["nodes"], Value::Array(Vec::new()), "{}", found.body);
    }
}

#[tokio::test]
async fn deregistering_does_not_include_purging() {
    let servers = small_cluster();
    let token = token_for(&servers, r#"namespace "default" { capabilities = ["deregister-job"] }"#);
    let router = router(&servers);
    assert_eq!(ask(&router, "DELETE", "/v1/job/web?purge=true", &token, "").await.status, 403);
    assert_eq!(ask(&router, "DELETE", "/v1/job/web", &token, "").await.status, 200);
    assert!(servers.state().job(&job("web").key()).unwrap().stop);
}

#[tokio::test]
async fn reverting_a_job_needs_access_to_the_volumes_of_that_version() {
    let servers = small_cluster();
    let mut mounting = job("db");
    let volume = serde_json::json!({"Name": "v", "Type": "host", "Source": "data"});
    mounting.task_groups[0].volumes.insert("v".into(), serde_json::from_value(volume).unwrap());
    servers.register(mounting, 101);
    servers.register(job("db"), 102);
    for (rules, status) in [("", 403), (r#"host_volume "data" { policy = "write" }"#, 200)] {
        let token = token_for(&servers, &format!("namespace \"default\" {{ policy = \"write\" }}\n{rules}"));
        let answer =
            ask(&router(&servers), "PUT", "/v1/job/db/revert", &token, r#"{"JobID":"db","JobVersion":0}"#).await;
        assert_eq!(answer.status, status, "{}", answer.body);
    }
}

#[tokio::test]
async fn a_volume_cannot_be_taken_from_another_namespace() {
    let servers = small_cluster();
    let volume = orch_model::testing::host_volume(1, "data");
    let id = volume.id;
    servers.make_volume(volume).unwrap();
    let token = token_for(&servers, r#"namespace "other" { policy = "write" }"#);
    let body = format!(
        r#"{{"Volume":{{"ID":"{id}","Name":"data","Namespace":"other","RequestedCapabilities":[
            {{"AccessMode":"single-node-writer","AttachmentMode":"file-system"}}]}}}}"#
    );
    let answer = ask(&router(&servers), "PUT", "/v1/volume/host/create?namespace=other", &token, body).await;
    let expected = "Permission denied: the token lacks namespace:host-volume-create";
    assert_eq!((answer.status.as_u16(), answer.body.as_str()), (403, expected));
}

#[tokio::test]
async fn a_node_shows_only_the_allocations_that_the_token_may_read() {
    let servers = small_cluster();
    let node = orch_model::testing::node(1).build().id;
    let router = router(&servers);
    for (rules, count) in
        [(r#"node { policy = "read" }"#, 0), (r#"node { policy = "read" } namespace "default" { policy = "read" }"#, 2)]
    {
        let token = token_for(&servers, rules);
        let answer = ask(&router, "GET", &format!("/v1/node/{node}/allocations"), &token, "").await.json();
        assert_eq!(answer.as_array().map_or(0, Vec::len), count, "{answer}");
    }
}

/// CVE-2022-3867: answers went on after their token had ended.
#[tokio::test(start_paused = true)]
async fn long_answers_end_with_their_token() {
    let servers = small_cluster();
    let (accessor, secret) = new_token(&servers, &[], None);
    let router = router(&servers);
    let index = servers.state().last_index().0;
    let path = format!("/v1/jobs?index={index}&wait=5m");
    let waiting = ask(&router, "GET", &path, &secret, "");
    let ending = async {
        tokio::task::yield_now().await;
        change(&servers, ChangeAcl::DeleteTokens { accessors: vec![accessor] });
    };
    let (answer, ()) = tokio::join!(waiting, ending);
    assert_eq!(answer.status, 403, "{}", answer.body);
}

#[tokio::test]
async fn a_stream_of_logs_ends_with_its_token() {
    let servers = small_cluster();
    let node = Arc::new(node_behind(None));
    let router = routers(Some(Arc::clone(&servers)), Some(node)).users;
    let (accessor, secret) = new_token(&servers, &[], None);
    let logs = format!("/v1/client/fs/logs/{}?task=app&type=stdout&follow=true", uuid(1));
    let request = http::Request::get(&logs).header("x-nomad-token", &secret).body(Body::empty()).unwrap();
    let response = router.clone().oneshot(request).await.unwrap();
    assert_eq!(response.status(), 200);
    let mut body = response.into_body();
    assert!(body.frame().await.unwrap().is_ok());
    change(&servers, ChangeAcl::DeleteTokens { accessors: vec![accessor] });
    let rest = body.collect().await;
    assert!(rest.is_err(), "the stream must not look complete");
}
