use std::net::Ipv4Addr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::Method;
use orch_model::ids::Secret;
use serde_json::{Value, json};
use tokio::net::TcpSocket;

use super::*;

fn client(address: String) -> VaultClient {
    VaultClient::open(VaultSettings { address, ..VaultSettings::default() }).unwrap()
}

fn secret(text: &str) -> Secret<String> {
    Secret::new(text.to_owned())
}

fn identity(audience: &str) -> Secret<String> {
    let claims = json!({ "aud": audience, "nomad_job_id": "web" }).to_string();
    Secret::new(format!("x.{}.x", URL_SAFE_NO_PAD.encode(claims)))
}

async fn write(client: &VaultClient, path: &str, body: Value) {
    client.call(Method::POST, path, Some(&secret("root")), Some(&body)).await.unwrap();
}

/// A double with the role `web`, and its client.
async fn start() -> (VaultDouble, VaultClient) {
    let vault = VaultDouble::start(Ipv4Addr::LOCALHOST.into()).unwrap();
    let client = client(vault.url());
    write(&client, "auth/jwt-nomad/role/web", json!({ "bound_audiences": ["vault.io"], "token_period": 60 })).await;
    (vault, client)
}

#[tokio::test]
async fn an_identity_gives_a_token_until_that_is_revoked() {
    let (_vault, client) = start().await;
    let token = client.login("web", &identity("vault.io")).await.unwrap();
    assert_eq!((token.lease, token.is_renewable), (Duration::from_secs(60), true));
    assert_eq!(client.renew_token(&token.text).await.unwrap(), token);
    client.check_token(&token.text).await.unwrap();
    client.revoke_token(&token.text).await.unwrap();
    let error = client.check_token(&token.text).await.unwrap_err();
    assert_eq!(error, VaultError::Refused { status: 403, message: "permission denied".into() });
}

#[tokio::test]
async fn a_refused_login_repeats_the_words_of_vault() {
    let (_vault, client) = start().await;
    for (role, audience, expected) in [("db", "vault.io", "role \"db\" could not be found"), ("web", "aws", "audience")]
    {
        let error = client.login(role, &identity(audience)).await.unwrap_err();
        assert!(matches!(&error, VaultError::Refused { message, .. } if message.contains(expected)), "{error}");
    }
}

#[tokio::test]
async fn paths_of_versioned_secrets_may_be_short() {
    let (_vault, client) = start().await;
    write(&client, "secret/data/a b/c", json!({ "data": { "x": "1" } })).await;
    for path in ["secret/data/a b/c", "secret/a b/c"] {
        let found = client.read(path, &secret("root")).await.unwrap();
        assert_eq!(found["data"]["data"]["x"], "1", "{path}");
    }
    let names = client.list("secret/a b/", &secret("root")).await.unwrap();
    assert_eq!(names["data"]["keys"], json!(["c"]));
    assert!(client.read("secret/data/none", &secret("root")).await.unwrap_err().is_not_found());
}

#[tokio::test]
async fn a_path_without_secrets_has_an_empty_list() {
    let (_vault, client) = start().await;
    write(&client, "secret/data/a", json!({ "data": { "x": "1" } })).await;
    for (path, expected) in [
        ("secret/none", json!([])),
        ("secret/metadata/none", json!([])),
        ("kv/none", json!([])),
        ("secret", json!(["a"])),
    ] {
        assert_eq!(client.list(path, &secret("root")).await.unwrap()["data"]["keys"], expected, "{path}");
    }
}

#[tokio::test]
async fn the_404_of_a_load_balancer_is_an_outage_and_no_empty_list() {
    let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let client = client(format!("http://{}", listener.local_addr().unwrap()));
    tokio::spawn(async move { axum::serve(listener, axum::Router::new()).await });
    assert!(matches!(client.list("secret/a", &secret("root")).await, Err(VaultError::Unavailable(_))));
}

#[tokio::test]
async fn only_values_of_versioned_secrets_are_wrapped() {
    let (_vault, client) = start().await;
    let root = secret("root");
    let values = json!({ "x": "1" });
    for path in ["secret/data/a", "secret/b"] {
        assert_eq!(client.write(path, &values, &root).await.unwrap()["data"]["version"], 1, "{path}");
        assert_eq!(client.read(path, &root).await.unwrap()["data"]["data"], values, "{path}");
    }
    for path in ["secret/metadata/a", "kv/a"] {
        assert_eq!(client.write(path, &values, &root).await.unwrap(), Value::Null, "{path}");
        assert_eq!(client.read(path, &root).await.unwrap()["data"], values, "{path}");
    }
}

#[tokio::test]
async fn one_redirect_of_a_standby_is_followed_with_token_body_and_query() {
    let (active, _) = start().await;
    let (standby, client) = start().await;
    standby.redirect_to(&active);
    let token = client.login("web", &identity("vault.io")).await.unwrap().text;
    client.write("secret/a/b", &json!({ "x": "1" }), &token).await.unwrap();
    assert_eq!(client.list("secret/a", &token).await.unwrap()["data"]["keys"], json!(["b"]));
    active.redirect_to(&standby);
    let error = client.check_token(&token).await.unwrap_err();
    assert!(matches!(&error, VaultError::Unavailable(reason) if reason.contains("status 307")), "{error}");
}

#[tokio::test]
async fn an_outage_is_told_from_a_refusal() {
    let (vault, client) = start().await;
    assert!(client.health().await.unwrap().is_usable);
    vault.seal(true);
    assert!(!client.health().await.unwrap().is_usable);
    let sealed = client.login("web", &identity("vault.io")).await.unwrap_err();
    assert!(matches!(&sealed, VaultError::Unavailable(reason) if reason.contains("Vault is sealed")), "{sealed}");
    // The port is taken, so that no other process answers, but nothing listens on it.
    let silent = TcpSocket::new_v4().unwrap();
    silent.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let port = silent.local_addr().unwrap().port();
    let absent = self::client(format!("http://127.0.0.1:{port}")).health().await.unwrap_err();
    assert!(matches!(&absent, VaultError::Unavailable(reason) if reason.contains("does not answer")), "{absent}");
}

#[test]
fn unusable_settings_name_the_key() {
    let tls = |tls| VaultSettings { tls, ..VaultSettings::default() };
    for (settings, expected) in [
        (VaultSettings { address: "vault:8200".into(), ..VaultSettings::default() }, "the address must be a URL"),
        (tls(TlsSettings { ca_file: Some("/none".into()), ..TlsSettings::default() }), "cannot read /none"),
        (tls(TlsSettings { cert_file: Some("/none".into()), ..TlsSettings::default() }), "are needed together"),
    ] {
        let error = VaultClient::open(settings).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
