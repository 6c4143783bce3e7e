//! Who may add which notifier, and what is shown of it.

use http::StatusCode;
use serde_json::json;

use super::access::{self, ask, new_token, token_for};
use super::servers::Servers;

const TEAM: &str = "/v1/orch/notifier/team";
const HOOK: &str = r#"{"URL": "https://chat.test/s3cret"}"#;

#[tokio::test]
async fn only_a_management_token_has_or_sees_a_notifier_of_the_cluster() {
    let servers = Servers::new();
    let router = access::router(&servers);
    let operator = new_token(&servers, &[], None).1;
    let tenant = token_for(&servers, r#"namespace "default" { policy = "write" }"#);
    assert_eq!(ask(&router, "PUT", TEAM, &operator, HOOK).await.json()["Scope"], "cluster");
    assert_eq!(ask(&router, "GET", "/v1/orch/notifiers", &tenant, "").await.json(), json!([]));
    assert_eq!(ask(&router, "PUT", &format!("{TEAM}/test"), &tenant, "").await.status, StatusCode::NOT_FOUND);
    assert_eq!(ask(&router, "PUT", TEAM, &tenant, HOOK).await.status, StatusCode::FORBIDDEN);

    let own = "/v1/orch/notifier/own";
    let wide = r#"{"URL": "https://chat.test/s3cret", "Scope": "cluster"}"#;
    assert_eq!(ask(&router, "PUT", own, &tenant, wide).await.status, StatusCode::FORBIDDEN);
    assert_eq!(ask(&router, "PUT", own, &tenant, HOOK).await.json()["Scope"], "namespace");
    let is_of_operator: Vec<_> = servers.state().notifiers().map(|stored| stored.settings.is_of_operator).collect();
    assert_eq!(is_of_operator, [false, true]);
    assert_eq!(
        ask(&router, "PUT", own, &operator, HOOK).await.json()["Scope"],
        "namespace",
        "a new URL widens nothing"
    );

    for action in ["test", "mute?for=1h"] {
        assert_eq!(ask(&router, "PUT", &format!("{own}/{action}"), &tenant, "").await.status, StatusCode::FORBIDDEN);
    }

    let listed = ask(&router, "GET", "/v1/orch/notifiers", &operator, "").await;
    assert!(listed.body.contains("https://chat.test") && !listed.body.contains("s3cret"), "{}", listed.body);
}

#[tokio::test]
async fn a_name_a_delay_and_a_link_are_checked() {
    let router = super::router(Some(Servers::new()), None);
    for (name, fields) in [
        ("a".repeat(65), json!({})),
        ("a%20b".to_owned(), json!({})),
        ("a".to_owned(), json!({ "After": 3_601_000_000_000_u64 })),
        ("a".to_owned(), json!({ "Link": "https://a.test/<b>" })),
    ] {
        let mut body = fields;
        body["URL"] = "https://chat.test/hook".into();
        let answer = super::put(&router, &format!("/v1/orch/notifier/{name}"), &body.to_string()).await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{name} {body}");
    }
}
