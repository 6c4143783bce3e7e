//! Intentions, mostly through the typed client.

use axum::Router;
use orch_api::mesh::{DestinationIntentions, Intention, IntentionAction, MeshName};
use orch_api::{Client, QueryOptions};
use serde_json::json;

use super::access::{self, ask, token_for};
use super::client::client_of;
use super::mesh::mesh_job;
use super::servers::Servers;
use super::{get, put, router};

/// Reads `ACTION SOURCE DESTINATION [PORT]..`.
fn rule(text: &str) -> Intention {
    let words: Vec<_> = text.split(' ').collect();
    let action = serde_json::from_value(json!(words[0])).unwrap();
    let ports = words[3..].iter().map(|port| port.parse().unwrap()).collect();
    let source = MeshName::source(words[1], "default");
    Intention { ports, ..Intention::new(action, source, MeshName::destination(words[2], "default")) }
}

async fn client_with(router: Router, rules: &[&str]) -> Client {
    assert_eq!(put(&router, "/v1/namespace", r#"{"Name": "bank"}"#).await.status, 200);
    let client = client_of(router).await;
    for text in rules {
        client.create_intention(&rule(text)).await.unwrap();
    }
    client
}

async fn listed(client: &Client) -> Vec<String> {
    client.intentions(&QueryOptions::default()).await.unwrap().0.iter().map(Intention::to_string).collect()
}

/// Each call is written as the rule that it would confirm.
async fn assert_verdicts(client: &Client, calls: &[&str]) {
    for text in calls {
        let call = rule(text);
        let check = client.check_intention(&call.source, &call.destination, call.ports.first().copied()).await.unwrap();
        assert_eq!(check.allowed, call.action == IntentionAction::Allow, "{text}: {}", check.reason);
    }
}

#[tokio::test]
async fn only_a_replacement_changes_the_action() {
    let client = client_with(router(Some(Servers::new()), None), &["allow Web bank/db"]).await;
    let error = client.create_intention(&rule("deny web bank/db")).await.unwrap_err();
    assert!(error.to_string().contains("-replace"), "{error}");
    client.put_intention(&rule("deny web bank/db")).await.unwrap();
    assert_eq!(listed(&client.in_namespace("*")).await, ["default/web => bank/db (deny)"]);
    assert!(listed(&client).await.is_empty());
}

#[tokio::test]
async fn each_kind_of_name_can_be_deleted() {
    let rules = ["deny * db 443 80", "deny * db", "deny default/* db", "deny @ingress *", "deny job:A/b bank/job:C/d"];
    let client = client_with(router(Some(Servers::new()), None), &rules).await.in_namespace("*");
    for (deleted, Intention { source, destination, ports, .. }) in rules.map(rule).iter().enumerate() {
        assert_eq!(listed(&client).await.len(), rules.len() - deleted);
        client.delete_intention(source, destination, ports).await.unwrap();
        assert!(client.delete_intention(source, destination, ports).await.is_err());
    }
}

#[tokio::test]
async fn deleting_the_intention_for_all_ports_leaves_those_for_some() {
    let rules = ["allow web db", "deny web db 8000", "deny api db"];
    let client = client_with(router(Some(Servers::new()), None), &rules).await;
    let stored = async || client.intentions(&QueryOptions::default()).await.unwrap().0;
    let Intention { source, destination, .. } = rule(rules[0]);
    let mut others = stored().await;
    others.retain(|other| other.action == IntentionAction::Deny);

    client.delete_intention(&source, &destination, &[]).await.unwrap();
    assert_eq!(stored().await, others, "with their indexes");
    assert_verdicts(&client, &["deny web db 8000"]).await;

    let error = client.delete_intention(&source, &destination, &[]).await.unwrap_err();
    assert!(error.to_string().contains("only for some ports"), "{error}");
    assert_eq!(stored().await, others);
}

#[tokio::test]
async fn all_intentions_of_a_pair_are_deleted_on_request() {
    let router = router(Some(Servers::new()), None);
    let client = client_with(router.clone(), &["allow web db", "deny web db 8000", "deny api db"]).await;
    let ambiguous = ask(&router, "DELETE", "/v1/intentions?source=web&destination=db&all=true&port=8000", "", "").await;
    assert_eq!(ambiguous.status, 400);
    let Intention { source, destination, .. } = rule("allow web db");
    client.delete_intentions(&source, &destination).await.unwrap();
    assert_eq!(listed(&client).await, ["default/api => default/db (deny)"]);
}

#[tokio::test]
async fn the_intentions_of_a_destination_are_replaced_entirely_or_not_at_all() {
    let client = client_with(router(Some(Servers::new()), None), &["allow old db", "deny * cache"]).await;
    for (rules, is_valid) in [(&["deny * db"][..], true), (&["allow web db", "allow web cache"], false)] {
        let intentions = rules.iter().copied().map(rule).collect();
        let request = DestinationIntentions { destination: MeshName::new("default", "db"), intentions };
        assert_eq!(client.replace_intentions(&request).await.is_ok(), is_valid);
        assert_eq!(listed(&client).await, ["* => default/cache (deny)", "* => default/db (deny)"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocking_list_returns_a_new_intention() {
    let router = router(Some(Servers::new()), None);
    let empty = get(&router, "/v1/intentions").await;
    assert_eq!(empty.json(), json!([]));
    let blocking = format!("/v1/intentions?index={}", empty.header("x-nomad-index"));
    let body = r#"{"Source": {"Name": "*"}, "Destination": {"Name": "db"}}"#;
    let (woken, written) = tokio::join!(get(&router, &blocking), put(&router, "/v1/intentions", body));
    assert_eq!(woken.header("x-nomad-index"), written.header("x-nomad-index"));
    assert_eq!(woken.json()[0]["Source"], json!({ "Namespace": "*", "Name": "*" }));
}

#[tokio::test]
async fn a_check_uses_all_names_and_the_ports_of_the_groups_once_they_have_jobs() {
    let servers = Servers::new();
    let rules = ["deny * *", "allow job:shop metrics 5432"];
    let client = client_with(router(Some(servers.clone()), None), &rules).await;
    assert_verdicts(&client, &["allow job:shop metrics 5432", "deny web db 5432", "deny @ingress db"]).await;
    servers.register(mesh_job("shop", json!([{ "Name": "web" }])), 1);
    let db = json!({ "Name": "db", "PortLabel": "5432", "Meta": { "orch_ports": "80:5432" } });
    servers.register(mesh_job("store", json!([db, { "Name": "metrics" }])), 2);
    assert_verdicts(&client, &["allow web db", "allow web db 80", "deny web db 81", "allow web job:store 5432"]).await;
    servers.register(mesh_job("twin", json!([{ "Name": "web" }])), 3);
    assert_verdicts(&client, &["deny web db", "allow job:shop db"]).await;
}

#[tokio::test]
async fn a_check_names_what_no_group_is_called() {
    let servers = Servers::new();
    let client = client_with(router(Some(servers.clone()), None), &[]).await;
    servers.register(mesh_job("shop", json!([{ "Name": "echo" }])), 1);
    for (text, expected) in [
        ("deny * ecoh", &["default/ecoh"][..]),
        ("deny job:shp echo", &["default/job:shp"]),
        ("deny job:shop *", &[]),
        ("deny @ingress echo", &[]),
    ] {
        let Intention { source, destination, .. } = rule(text);
        let unknown = client.check_intention(&source, &destination, None).await.unwrap().unknown_names;
        assert_eq!(Vec::from_iter(unknown.iter().map(MeshName::to_string)), expected, "{text}");
    }
}

#[tokio::test]
async fn a_check_pairs_each_caller_with_the_callee_of_its_scope() {
    let servers = Servers::new();
    for (eval, (name, scope)) in (1..).zip([("web", "a"), ("db", "a"), ("web", "b"), ("db", "b")]) {
        let services = json!([{ "Name": name, "Meta": { "orch_scope": scope } }]);
        servers.register(mesh_job(&format!("{name}-{scope}"), services), eval);
    }
    let client = client_of(router(Some(servers), None)).await;
    assert_verdicts(&client, &["allow web db", "deny job:web-a job:db-b", "deny other db", "allow @ingress db"]).await;
}

#[tokio::test]
async fn a_check_reveals_nothing_of_a_namespace_that_the_token_cannot_read() {
    let servers = Servers::new();
    servers.register(mesh_job("shop", json!([{ "Name": "web" }])), 1);
    client_with(router(Some(servers.clone()), None), &["deny job:shop bank/db"]).await;
    let check = async |readable: &str, query: &str| {
        let token = token_for(&servers, &format!(r#"namespace "{readable}" {{ policy = "read" }}"#));
        let uri = format!("/v1/intentions/check?source=default/web&destination=bank/db&{query}");
        ask(&access::router(&servers), "GET", &uri, &token, "").await
    };
    let reason = "denied by the intention default/job:shop => bank/db (deny)";
    assert_eq!(check("*", "namespace=bank").await.json()["Reason"], reason);
    assert_eq!(check("bank", "namespace=bank").await.json()["Allowed"], true);
    for (query, status) in [("namespace=bank", 403), ("namespace=*", 400), ("", 400)] {
        assert_eq!(check("default", query).await.status, status, "{query}");
    }
}

#[tokio::test]
async fn a_denial_names_the_open_port_of_a_sidecar() {
    let servers = Servers::new();
    let mut job = mesh_job("db", json!([{ "Name": "db", "PortLabel": "sql", "Connect": { "SidecarService": {} } }]));
    let network = json!({ "Mode": "bridge", "DynamicPorts": [{ "Label": "sql" }] });
    job.task_groups[0].networks[0] = serde_json::from_value(network).unwrap();
    servers.register(job, 1);
    let router = router(Some(servers), None);
    client_with(router.clone(), &["deny * db"]).await;
    let check = get(&router, "/v1/intentions/check?source=@ingress&destination=db").await.json();
    assert!(check["Reason"].as_str().unwrap().contains("but not at the open port"), "{check}");
}
