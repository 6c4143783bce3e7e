//! Logging in with a program's token, and one-time tokens.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use orch_identity::{KeyPair, Signer, claims_of};
use orch_model::identity::{SigningAlgorithm, SigningKey};
use orch_model::ids::SigningKeyId;
use orch_model::job::WorkloadIdentity;
use orch_model::{Timestamp, testing};
use serde_json::{Value, json};

use super::access::{ask, new_token, put_policy, router};
use super::servers::Servers;
use super::small_cluster;

/// A key of another issuer, as PEM, and a token that it has signed for job `ci`.
fn foreign_token() -> (String, String) {
    let pair = KeyPair::generate(SigningAlgorithm::Rs256).unwrap();
    let pem =
        format!("-----BEGIN RSA PUBLIC KEY-----\n{}\n-----END RSA PUBLIC KEY-----\n", STANDARD.encode(&pair.public));
    let key = testing::signing_key(SigningKeyId::default(), SigningAlgorithm::Rs256);
    let signer = Signer::new(&SigningKey { public: pair.public.into(), ..key }, &pair.private).unwrap();
    let alloc = testing::alloc(1, &testing::job("ci", 1).into());
    let identity = WorkloadIdentity {
        audience: vec!["orch".into()],
        ttl: orch_model::Nanos::from_secs(60),
        ..WorkloadIdentity::default()
    };
    let since = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap();
    let now = Timestamp(i64::try_from(since.as_nanos()).unwrap());
    let claims = claims_of(
        &alloc,
        orch_identity::Holder::Task(&alloc.job.task_groups[0].tasks[0].name),
        &identity,
        "global",
        None,
        now,
    );
    (pem, signer.sign(&claims).unwrap())
}

#[tokio::test]
async fn a_program_logs_in_with_its_token_and_gets_what_the_rules_permit() {
    let servers = Servers::new();
    let router = router(&servers);
    let (_, management) = new_token(&servers, &[], None);
    put_policy(&servers, "deploy-ci", r#"namespace "default" { policy = "read" }"#);
    let (pem, token) = foreign_token();
    let send =
        async |method: &str, path: &str, body: Value| ask(&router, method, path, &management, body.to_string()).await;
    let config = json!({
        "JWTValidationPubKeys": [pem],
        "BoundAudiences": ["orch"],
        "ClaimMappings": {"nomad_job_id": "job"},
        "OIDCClientSecret": "marker",
    });
    let method = json!({"Name": "ci", "Type": "JWT", "TokenLocality": "local", "MaxTokenTTL": "1h", "Config": config});
    let created = send("PUT", "/v1/acl/auth-method", method).await;
    assert_eq!(created.status, StatusCode::OK, "{}", created.body);
    assert_eq!(created.json()["Config"]["OIDCClientSecret"], "redacted");
    let login = async || {
        let body = json!({"AuthMethodName": "ci", "LoginToken": token}).to_string();
        ask(&router, "PUT", "/v1/acl/login", "", body).await
    };
    let refused = login().await;
    assert_eq!((refused.status.as_u16(), refused.body.as_str()), (400, "no role or policy bindings matched"));
    for (selector, name) in [("value.job == other", "deploy-ci"), ("value.job == ci", "deploy-${value.job}")] {
        let rule = json!({"AuthMethod": "ci", "Selector": selector, "BindType": "policy", "BindName": name});
        let created = send("PUT", "/v1/acl/binding-rule", rule).await;
        assert_eq!(created.status, StatusCode::OK, "{}", created.body);
    }
    // For lack of such a claim, the condition would hold for everybody.
    for (selector, name) in [("value.jobb != ci", "deploy-ci"), ("value.job == ci", "deploy-${value.jobb}")] {
        let rule = json!({"AuthMethod": "ci", "Selector": selector, "BindType": "policy", "BindName": name});
        let refused = send("PUT", "/v1/acl/binding-rule", rule).await;
        assert!(refused.body.contains("reads no claim as \"value.jobb\""), "{}", refused.body);
    }
    let granted = login().await.json();
    assert_eq!(granted["Policies"], json!(["deploy-ci"]));
    assert!(granted["Name"].as_str().unwrap().starts_with("JWT-ci (global:default:"), "{granted}");
    assert!(granted["ExpirationTime"].is_string(), "{granted}");
    let secret = granted["SecretID"].as_str().unwrap();
    assert_eq!(ask(&router, "GET", "/v1/jobs", secret, "").await.status, StatusCode::OK);
    let wrong = send(
        "PUT",
        "/v1/acl/binding-rule",
        json!({"AuthMethod": "ci", "Selector": "value.job ==", "BindType": "management"}),
    );
    assert!(wrong.await.body.contains("invalid selector"));
}

#[tokio::test]
async fn a_one_time_token_is_exchanged_for_the_token_once() {
    let servers = Servers::new();
    let router = router(&servers);
    // A token whose secret can be shown again.
    let (_, management) = new_token(&servers, &[], None);
    let body = r#"{"Name": "ann", "Type": "management"}"#;
    let token = ask(&router, "PUT", "/v1/acl/token", &management, body).await.json();
    let secret = token["SecretID"].as_str().unwrap();
    let created = ask(&router, "PUT", "/v1/acl/token/onetime", secret, "").await.json();
    let once = json!({"OneTimeSecretID": created["OneTimeToken"]["OneTimeSecretID"]}).to_string();
    let exchanged = ask(&router, "PUT", "/v1/acl/token/onetime/exchange", "", once.clone()).await;
    assert_eq!(exchanged.json()["Token"]["SecretID"], secret);
    assert_eq!(ask(&router, "PUT", "/v1/acl/token/onetime/exchange", "", once).await.status, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn a_private_key_for_client_assertions_is_checked_and_never_shown() {
    let servers = Servers::new();
    let router = router(&servers);
    let (_, management) = new_token(&servers, &[], None);
    let pem =
        |key: &[u8]| format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", STANDARD.encode(key));
    let key = pem(&KeyPair::generate(SigningAlgorithm::Rs256).unwrap().private);
    let put = async |private_key: Value| {
        let config = json!({
            "OIDCDiscoveryURL": "https://login.example.org",
            "OIDCClientID": "orch",
            "AllowedRedirectURIs": ["http://localhost:4649/oidc/callback"],
            "OIDCClientAssertion": {"KeySource": "private_key", "PrivateKey": private_key},
        });
        let method =
            json!({"Name": "sso", "Type": "OIDC", "TokenLocality": "local", "MaxTokenTTL": "1h", "Config": config});
        ask(&router, "PUT", "/v1/acl/auth-method", &management, method.to_string()).await
    };
    let created = put(json!({"PemKey": key, "KeyID": "one"})).await;
    assert_eq!(created.status, StatusCode::OK, "{}", created.body);
    let shown = created.json()["Config"]["OIDCClientAssertion"]["PrivateKey"].clone();
    assert_eq!((&shown["PemKey"], &shown["KeyID"]), (&json!("redacted"), &json!("one")));
    let updated = put(shown).await;
    assert_eq!(updated.json()["Config"]["OIDCClientAssertion"]["PrivateKey"]["PemKey"], "redacted", "{}", updated.body);
    for (wrong, reason) in [
        (json!({"PemKey": "x"}), "is not one in PEM for RS256"),
        (json!({"PemKey": key, "KeyIDHeader": "x5t"}), "the KeyIDHeader x5t needs PemCert or PemCertFile"),
        (Value::Null, "needs PrivateKey"),
    ] {
        let refused = put(wrong).await;
        assert!(refused.status == StatusCode::BAD_REQUEST && refused.body.contains(reason), "{}", refused.body);
    }
}

#[tokio::test]
async fn a_route_without_a_token_takes_only_a_small_body() {
    let body = format!(r#"{{"OneTimeSecretID":"{}"}}"#, "x".repeat(128 << 10));
    let answer = ask(&router(&small_cluster()), "PUT", "/v1/acl/token/onetime/exchange", "", body).await;
    assert_eq!(answer.body, "the request's body is longer than 131072 bytes");
}

#[tokio::test]
async fn an_anonymous_caller_sends_only_small_bodies_whatever_its_policy_allows() {
    let servers = small_cluster();
    let rules = r#"namespace "default" { policy = "write" }"#;
    super::access::put_policy(&servers, "anonymous", rules);
    let router = router(&servers);
    let token = super::access::token_for(&servers, rules);
    let body = |padding| format!("{}{}", " ".repeat(padding), json!({ "Job": super::job("new") }));
    for uri in ["/v1/validate/job", "/v1/jobs", "/v1/jobs/parse", "/v1/job/web/dispatch/payload"] {
        let of_unknown_length = futures::stream::iter([Ok::<_, std::io::Error>(body(128 << 10))]);
        for large in [body(128 << 10).into(), orch_http::Body::from_stream(of_unknown_length)] {
            let answer = ask(&router, "PUT", uri, "", large).await;
            assert!(answer.body.ends_with("131072 bytes, the limit without a token"), "{uri}: {}", answer.body);
        }
    }
    for (token, padding) in [("", 100 << 10), (&token, 1 << 20)] {
        assert_eq!(ask(&router, "PUT", "/v1/jobs", token, body(padding)).await.status, 200);
    }
}

#[tokio::test]
async fn an_oidc_method_without_redirect_uris_is_stored_and_refuses_every_login() {
    let servers = Servers::new();
    let router = router(&servers);
    let (_, management) = new_token(&servers, &[], None);
    let config = json!({"OIDCDiscoveryURL": "https://localhost", "OIDCClientID": "orch"});
    let method =
        json!({"Name": "sso", "Type": "OIDC", "TokenLocality": "local", "MaxTokenTTL": "1h", "Config": config});
    let created = ask(&router, "PUT", "/v1/acl/auth-method", &management, method.to_string()).await;
    assert_eq!(created.status, StatusCode::OK, "{}", created.body);
    let login = json!({"AuthMethodName": "sso", "RedirectURI": "http://localhost/back", "ClientNonce": "once"});
    let refused = ask(&router, "PUT", "/v1/acl/oidc/auth-url", "", login.to_string()).await;
    assert_eq!(refused.body, "unauthorized redirect URI: http://localhost/back");
}
