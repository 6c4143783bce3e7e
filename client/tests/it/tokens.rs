//! Tokens of tasks: workload identities, and those of Vault; secrets that tasks read with them.

use std::collections::HashMap;

use axum::Router;
use axum::extract::Query;
use axum::http::{HeaderMap, Uri};
use axum::routing::get;
use orch_model::Allocation;
use orch_model::allocation::ClientStatus;
use orch_vault::VaultSettings;
use serde_json::{Value, json};

use crate::node::{Machine, Node, alloc, alloc_id, job};
use crate::server::{Server, ServerState};

/// A server whose tokens are the names of their identities, and are valid for a second.
///
/// It has every variable, whose item `key` names the variable's namespace.
async fn signing_server() -> Server {
    let sign = async |Query(query): Query<HashMap<String, String>>| {
        let issued = "2030-01-01T00:00:00Z";
        let expires = "2030-01-01T00:00:01Z";
        let token = |name| json!({"Name": name, "Token": name, "IssueTime": issued, "ExpirationTime": expires});
        json!(query["names"].split(',').map(token).collect::<Vec<_>>()).to_string()
    };
    let variable = async |Query(query): Query<HashMap<String, String>>| {
        let (path, namespace) = query["paths"].split_once('@').unwrap();
        json!({"Variables": [{"Namespace": namespace, "Path": path, "Items": {"key": namespace}}]}).to_string()
    };
    Server::with(Router::new().route("/v1/internal/allocation/{id}/variables", get(variable)).fallback(sign)).await
}

/// Starts a Vault whose tokens show path, namespace, role and identity of their login, and expire after a second.
///
/// Its secret `kv/app` has the item `key` at the places of both versions of the key-value engine.
async fn echoing_vault() -> String {
    let log_in = async |uri: Uri, headers: HeaderMap, body: String| {
        let body: Value = serde_json::from_str(&body).unwrap_or_default();
        let namespace = headers.get("x-vault-namespace").map_or("", |name| name.to_str().unwrap());
        let [role, jwt] = ["role", "jwt"].map(|key| body[key].as_str().unwrap_or_default());
        let token = format!("{} {namespace} {role} {jwt}", uri.path());
        json!({"auth": {"client_token": token, "lease_duration": 1, "renewable": false}}).to_string()
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let secret = async || json!({"data": {"key": "v1", "data": {"key": "v2"}, "metadata": {}}}).to_string();
    let router = Router::new().route("/v1/kv/app", get(secret)).fallback(log_in);
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

/// An allocation whose task has these further keys, and writes the value of `variable` to `local/variable`.
fn task_with(number: u128, keys: &Value, variable: &str) -> Allocation {
    let mut job = job(&format!("web-{number}"), &[json!({})]);
    let mut task = serde_json::to_value(&job.task_groups[0].tasks[0]).unwrap();
    task.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
    task["Templates"] = json!([{"EmbeddedTmpl": format!("{{{{ env {variable:?} }}}}"), "DestPath": "local/variable"}]);
    job.task_groups[0].tasks[0] = serde_json::from_value(task).unwrap();
    alloc(number, &job)
}

fn read(machine: &Machine, number: u128, path: &str) -> String {
    std::fs::read_to_string(machine.alloc_dir(alloc_id(number)).join("app").join(path)).unwrap_or_default()
}

fn count_events(state: &ServerState, number: u128, text: &str) -> usize {
    let events = state.last(alloc_id(number)).into_iter().flat_map(|update| &update.tasks[0].events);
    events.filter(|event| event.kind.message().contains(text)).count()
}

async fn wait_for_event(server: &Server, number: u128, text: &str) {
    server.wait(text, |state| count_events(state, number, text) > 0).await;
}

async fn start_with_vault(machine: &Machine, server: &Server) -> Node {
    let mut config = machine.config(&[server.address.to_string()]);
    let vault = VaultSettings { address: echoing_vault().await, ..VaultSettings::default() };
    config.vaults = [("default".to_owned(), vault)].into();
    machine.start_with(config).await
}

#[tokio::test]
async fn an_identity_block_decides_where_its_token_is_and_what_follows_a_new_one() {
    let server = signing_server().await;
    let machine = Machine::new();
    let node = machine.start(&server).await;
    let cases = [
        (json!({"Name": "a", "Env": true, "ChangeMode": "signal", "ChangeSignal": "SIGUSR1"}), ["a", "", ""]),
        (json!({"Name": "a", "File": true}), ["", "a", ""]),
        (json!({"Name": "a", "File": true, "Filepath": "local/jwt"}), ["", "", "a"]),
    ];
    for (number, (identity, expected)) in (1..).zip(cases) {
        server.put(task_with(number, &json!({"Identities": [identity]}), "NOMAD_TOKEN_a")).await;
        server.wait_status(alloc_id(number), ClientStatus::Running).await;
        let found = ["local/variable", "secrets/nomad_a.jwt", "local/jwt"].map(|path| read(&machine, number, path));
        assert_eq!(found, expected, "{identity}");
    }
    wait_for_event(&server, 1, "signal SIGUSR1: Identity renewed").await;
    node.stop().await;
}

#[tokio::test]
async fn the_vault_blocks_of_task_and_client_decide_the_login_and_where_its_token_is() {
    let server = signing_server().await;
    let machine = Machine::new();
    let address = echoing_vault().await;
    let mut config = machine.config(&[server.address.to_string()]);
    let plain = VaultSettings { address, ..VaultSettings::default() };
    let eu = VaultSettings { auth_path: "oidc".into(), namespace: "ops".into(), role: "any".into(), ..plain.clone() };
    config.vaults = [("default".to_owned(), plain), ("eu".to_owned(), eu)].into();
    let node = machine.start_with(config).await;
    let plain = "/v1/auth/jwt-nomad/login   vault_default";
    let eu = "/v1/auth/oidc/login ops any vault_eu";
    let own = "/v1/auth/oidc/login shop web vault_eu";
    let cases = [
        (json!({"Cluster": "default", "ChangeMode": "signal", "ChangeSignal": "SIGUSR2"}), [plain, plain]),
        (json!({"Cluster": "eu", "ChangeMode": "noop", "Env": false}), ["", eu]),
        (
            json!({"Cluster": "eu", "ChangeMode": "noop", "Role": "web", "Namespace": "shop", "DisableFile": true}),
            [own, ""],
        ),
    ];
    for (number, (vault, expected)) in (1..).zip(cases) {
        server.put(task_with(number, &json!({"Vault": vault}), "VAULT_TOKEN")).await;
        server.wait_status(alloc_id(number), ClientStatus::Running).await;
        let found = ["local/variable", "secrets/vault_token"].map(|path| read(&machine, number, path));
        assert_eq!(found, expected, "{vault}");
    }
    wait_for_event(&server, 1, "signal SIGUSR2: Vault: new token acquired").await;
    node.stop().await;
}

#[tokio::test]
async fn a_vault_token_that_may_expire_is_not_replaced() {
    let server = signing_server().await;
    let machine = Machine::new();
    let node = start_with_vault(&machine, &server).await;
    for (number, may_expire) in [(1, true), (2, false)] {
        let vault = json!({
            "Cluster": "default", "ChangeMode": "signal", "ChangeSignal": "SIGUSR2", "AllowTokenExpiration": may_expire,
        });
        server.put(task_with(number, &json!({"Vault": vault}), "VAULT_TOKEN")).await;
        server.wait_status(alloc_id(number), ClientStatus::Running).await;
    }
    // Tokens are replaced at half of their life, so the first task's has expired by then.
    let replaced = "new token acquired";
    server.wait("two new tokens of the second task", |state| count_events(state, 2, replaced) >= 2).await;
    assert_eq!(count_events(&server.state(), 1, replaced), 0);
    node.stop().await;
}

#[tokio::test]
async fn the_config_of_a_secret_chooses_the_namespace_of_a_variable_or_the_engine_of_vault() {
    let server = signing_server().await;
    let machine = Machine::new();
    let node = start_with_vault(&machine, &server).await;
    let cases = [
        ("nomad", json!({}), "default"),
        ("nomad", json!({"namespace": "shop"}), "shop"),
        ("vault", json!({"engine": "kv_v1"}), "v1"),
        ("vault", json!({"engine": "kv_v2"}), "v2"),
    ];
    for (number, (provider, config, expected)) in (1..).zip(cases) {
        let task = json!({
            "Secrets": [{"Name": "app", "Provider": provider, "Path": "kv/app", "Config": config}],
            "Vault": {"Cluster": "default", "ChangeMode": "noop"},
            "Env": {"VALUE": "${secret.app.key}"},
        });
        server.put(task_with(number, &task, "VALUE")).await;
        server.wait_status(alloc_id(number), ClientStatus::Running).await;
        assert_eq!(read(&machine, number, "local/variable"), expected, "{provider} {config}");
    }
    node.stop().await;
}
