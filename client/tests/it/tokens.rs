//! Tokens of tasks: workload identities, and those of Vault.

use std::collections::HashMap;

use axum::Router;
use axum::extract::Query;
use axum::http::{HeaderMap, Uri};
use orch_model::Allocation;
use orch_model::allocation::ClientStatus;
use orch_vault::VaultSettings;
use serde_json::{Value, json};

use crate::node::{Machine, alloc, alloc_id, job};
use crate::server::Server;

/// A server whose tokens are the names of their identities, and are valid for a second.
async fn signing_server() -> Server {
    let sign = async |Query(query): Query<HashMap<String, String>>| {
        let (issued, expires) = ("2030-01-01T00:00:00Z", "2030-01-01T00:00:01Z");
        let token = |name| json!({"Name": name, "Token": name, "IssueTime": issued, "ExpirationTime": expires});
        json!(query["names"].split(',').map(token).collect::<Vec<_>>()).to_string()
    };
    Server::with(Router::new().fallback(sign)).await
}

/// Starts a Vault whose tokens show path, namespace, role and identity of their login, and expire after a second.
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
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(log_in)).await });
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

async fn wait_for_event(server: &Server, number: u128, text: &str) {
    let wait = server.wait(text, |state| {
        let mut events = state.last(alloc_id(number)).into_iter().flat_map(|update| &update.tasks[0].events);
        events.any(|event| event.kind.message().contains(text))
    });
    wait.await;
}

#[tokio::test]
async fn an_identity_block_decides_where_its_token_is_and_what_follows_a_new_one() {
    let (server, machine) = (signing_server().await, Machine::new());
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
    let (server, machine, address) = (signing_server().await, Machine::new(), echoing_vault().await);
    let mut config = machine.config(&[server.address.to_string()]);
    let plain = VaultSettings { address, ..VaultSettings::default() };
    let eu = VaultSettings { auth_path: "oidc".into(), namespace: "ops".into(), role: "any".into(), ..plain.clone() };
    config.vaults = [("default".to_owned(), plain), ("eu".to_owned(), eu)].into();
    let node = machine.start_with(config).await;
    let (plain, eu) = ("/v1/auth/jwt-nomad/login   vault_default", "/v1/auth/oidc/login ops any vault_eu");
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
