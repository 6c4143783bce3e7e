//! Logins at a small provider on this machine.

use std::collections::HashMap;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use orch_identity::{KeyPair, key_set};
use orch_model::acl_login::{AssertionKeySource, AuthMethodConfig, ClientAssertion};
use orch_model::identity::{SigningAlgorithm, SigningKey};
use orch_model::ids::SigningKeyId;
use orch_model::testing;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::*;

/// A provider with one key.
struct Provider {
    url: String,
    key: EncodingKey,
    keys: Value,
    /// What the last token request contained.
    asked: Mutex<HashMap<String, String>>,
    /// The nonce of the login.
    nonce: Mutex<String>,
    /// Whether it accepts only `client_secret_post`.
    refuses_basic: Mutex<bool>,
    /// Replaces the user info in JSON.
    signed_user_info: Mutex<Option<String>>,
}

fn now() -> u64 {
    std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

impl Provider {
    async fn start() -> Arc<Self> {
        let pair = KeyPair::generate(SigningAlgorithm::Rs256).unwrap();
        let key = testing::signing_key(SigningKeyId::default(), SigningAlgorithm::Rs256);
        let key = SigningKey { public: pair.public.into(), ..key };
        let pem =
            format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", STANDARD.encode(&*pair.private));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let provider = Arc::new(Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            key: EncodingKey::from_rsa_pem(pem.as_bytes()).unwrap(),
            keys: key_set([&key]).unwrap(),
            asked: Mutex::default(),
            nonce: Mutex::default(),
            refuses_basic: Mutex::default(),
            signed_user_info: Mutex::default(),
        });
        let router = Router::new()
            .route(
                "/.well-known/openid-configuration",
                get(async |State(it): State<Arc<Self>>| Json(it.configuration())),
            )
            .route("/keys", get(async |State(it): State<Arc<Self>>| Json(it.keys.clone())))
            .route(
                "/token",
                post(async |State(it): State<Arc<Self>>, headers: HeaderMap, body: String| it.tokens(&headers, &body)),
            )
            .route("/userinfo", get(async |State(it): State<Arc<Self>>| it.user_info()))
            .route("/moved", get(async || Redirect::to("/keys")))
            .route("/loop", get(async || Redirect::to("/loop")))
            .with_state(Arc::clone(&provider));
        tokio::spawn(async move { axum::serve(listener, router).await });
        provider
    }

    fn configuration(&self) -> Value {
        let at = |path: &str| format!("{}/{path}", self.url);
        json!({
            "issuer": self.url,
            "jwks_uri": at("keys"),
            "authorization_endpoint": at("login"),
            "token_endpoint": at("token"),
            "userinfo_endpoint": at("userinfo"),
        })
    }

    fn user_info(&self) -> Response {
        match self.signed_user_info.lock().clone() {
            Some(token) => ([("content-type", "application/jwt; charset=utf-8")], token).into_response(),
            None => Json(json!({"sub": "ann", "groups": ["ops", "dev"]})).into_response(),
        }
    }

    fn tokens(&self, headers: &HeaderMap, form: &str) -> Response {
        if *self.refuses_basic.lock() && headers.contains_key("authorization") {
            return (StatusCode::UNAUTHORIZED, Json(json!({"error": "invalid_client"}))).into_response();
        }
        *self.asked.lock() = form_urlencoded::parse(form.as_bytes()).into_owned().collect();
        let nonce = self.nonce.lock().clone();
        let id_token = self.sign(json!({"aud": "orch", "nonce": nonce, "sub": "ann"}));
        Json(json!({"id_token": id_token, "access_token": "a"})).into_response()
    }

    /// A token that ends in a minute, unless `claims` say otherwise. `null` leaves a claim out.
    fn sign(&self, claims: Value) -> String {
        let mut all = json!({"iss": self.url, "exp": now() + 60});
        all.as_object_mut().unwrap().extend(claims.as_object().unwrap().clone());
        all.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        let header = Header { kid: Some(SigningKeyId::default().to_string()), ..Header::new(Algorithm::RS256) };
        jsonwebtoken::encode(&header, &all, &self.key).unwrap()
    }

    async fn log_in(&self, proof: ClientProof) -> Result<Value, LoginError> {
        let login = PendingLogin::new("sso", "http://localhost:4649/oidc/callback", "", 0).unwrap();
        CodeFlow { config: &self.config(), proof }.complete(&Providers::default(), &login, "code-1").await
    }

    fn config(&self) -> AuthMethodConfig {
        AuthMethodConfig {
            discovery_url: self.url.clone(),
            client_id: "orch".into(),
            uses_pkce: true,
            bound_audiences: vec!["orch".into()],
            ..AuthMethodConfig::default()
        }
    }
}

#[tokio::test]
async fn a_programs_token_is_verified_with_the_keys_of_its_provider() {
    let provider = Provider::start().await;
    let by_keys = AuthMethodConfig {
        jwks_url: format!("{}/keys", provider.url),
        discovery_url: String::new(),
        ..provider.config()
    };
    let providers = Providers::default();
    for config in [provider.config(), by_keys] {
        let token = provider.sign(json!({"aud": ["x", "orch"], "sub": "ci"}));
        assert_eq!(providers.verify(&config, &token).await.unwrap()["sub"], "ci");
        for (claims, reason) in [
            (json!({"aud": "other"}), "is for another audience than orch"),
            (json!({"sub": "ci"}), "lacks the claim aud"),
            (json!({"aud": "orch", "exp": now() - 300}), "has expired"),
            (json!({"aud": "orch", "nbf": now() + 300}), "is not valid yet"),
        ] {
            let error = providers.verify(&config, &provider.sign(claims)).await.unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
    let foreign = Provider::start().await;
    let error = providers.verify(&provider.config(), &foreign.sign(json!({"aud": "orch"}))).await.unwrap_err();
    assert_eq!(error.to_string(), "the signature of the login token is not valid");
}

#[tokio::test]
async fn a_person_logs_in_with_a_code() {
    let provider = Provider::start().await;
    let config = provider.config();
    let flow = CodeFlow { config: &config, proof: ClientProof::None };
    let providers = Providers::default();
    let login = PendingLogin::new("sso", "http://localhost:4649/oidc/callback", "nonce-1", 0).unwrap();
    let url = flow.url(&providers, &login, "sealed state").await.unwrap();
    let query: HashMap<_, _> = form_urlencoded::parse(url.split_once('?').unwrap().1.as_bytes()).into_owned().collect();
    assert!(url.starts_with(&format!("{}/login?", provider.url)), "{url}");
    assert_eq!((query["state"].as_str(), query["nonce"].as_str()), ("sealed state", "nonce-1"));

    "nonce-1".clone_into(&mut provider.nonce.lock());
    let claims = flow.complete(&providers, &login, "code-1").await.unwrap();
    assert_eq!((&claims["sub"], &claims["groups"]), (&json!("ann"), &json!(["ops", "dev"])));
    let verifier = provider.asked.lock()["code_verifier"].clone();
    assert_eq!(query["code_challenge"], URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes())));

    "nonce-2".clone_into(&mut provider.nonce.lock());
    let error = flow.complete(&providers, &login, "code-1").await.unwrap_err();
    assert_eq!(error.to_string(), "the identity provider's token belongs to another login");
}

#[tokio::test]
async fn a_token_without_exp_is_valid_for_the_leeway_after_its_issue() {
    let provider = Provider::start().await;
    let providers = Providers::default();
    for (mut claims, refusal) in [
        (json!({"iat": now()}), None),
        (json!({"iat": now() - 1000, "nbf": now()}), None),
        (json!({"iat": now() - 220}), Some("the login token has expired")),
        (json!({"iat": now() + 1000}), Some("the login token is not valid yet")),
        (json!({}), Some("the login token has none of the claims exp, iat and nbf")),
    ] {
        (claims["aud"], claims["exp"]) = ("orch".into(), Value::Null);
        let error = providers.verify(&provider.config(), &provider.sign(claims.clone())).await.err();
        assert_eq!(error.map(|error| error.to_string()).as_deref(), refusal, "{claims}");
    }
}

#[tokio::test]
async fn keys_may_be_behind_a_few_redirects_that_keep_https() {
    let provider = Provider::start().await;
    let providers = Providers::default();
    let at = |path: &str| AuthMethodConfig { jwks_url: format!("{}/{path}", provider.url), ..provider.config() };
    let token = provider.sign(json!({"aud": "orch"}));
    providers.verify(&at("moved"), &token).await.unwrap();
    let error = providers.verify(&at("loop"), &token).await.unwrap_err().to_string();
    assert!(error.contains("too many redirects"), "{error}");
    let secure = "https://a.example".parse().unwrap();
    let plain = "http://a.example".parse().unwrap();
    assert!(crate::provider::refusal_of_redirect(&[secure], &plain).is_some());
}

#[tokio::test]
async fn a_secret_goes_into_the_form_only_if_the_provider_refuses_it_in_the_header() {
    let provider = Provider::start().await;
    let secret = || ClientProof::Secret("a&b c".into());
    provider.log_in(secret()).await.unwrap();
    assert!(!provider.asked.lock().contains_key("client_secret"));
    *provider.refuses_basic.lock() = true;
    provider.log_in(secret()).await.unwrap();
    let asked = provider.asked.lock().clone();
    assert_eq!([&asked["client_id"], &asked["client_secret"], &asked["code"]], ["orch", "a&b c", "code-1"]);
}

#[tokio::test]
async fn signed_user_info_is_verified() {
    let provider = Provider::start().await;
    let foreign = Provider::start().await;
    let log_in = async |token: String| {
        *provider.signed_user_info.lock() = Some(token);
        provider.log_in(ClientProof::None).await
    };
    let bare = json!({"sub": "ann", "groups": ["signed"], "exp": null, "iss": null});
    assert_eq!(log_in(provider.sign(bare.clone())).await.unwrap()["groups"], json!(["signed"]));
    for (token, reason) in [
        (foreign.sign(bare), "signature"),
        (provider.sign(json!({"sub": "ann", "aud": "other"})), "another audience"),
        (provider.sign(json!({"sub": "bob"})), "another person"),
    ] {
        let error = log_in(token).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn claims_get_the_names_of_the_auth_method() {
    let config = AuthMethodConfig {
        claims: [("sub".into(), "user".into()), ("/a/b".into(), "deep".into()), ("none".into(), "x".into())].into(),
        list_claims: [("groups".into(), "roles".into())].into(),
        ..AuthMethodConfig::default()
    };
    let mapped = MappedClaims::of(&config, &json!({"sub": "ann", "a": {"b": 7}, "groups": ["ops"]})).unwrap();
    assert_eq!(
        serde_json::to_value(&mapped).unwrap(),
        json!({"value": {"deep": "7", "user": "ann"}, "list": {"roles": ["ops"]}})
    );
    assert_eq!(mapped.interpolate("team-${value.user}!").as_deref(), Some("team-ann!"));
    assert_eq!(mapped.interpolate("${value.missing}"), None);
    let wrong = MappedClaims::of(&config, &json!({"sub": ["ann"]})).unwrap_err().to_string();
    assert!(wrong.contains("the claim sub is not a text"), "{wrong}");
}

/// The header and the claims of an assertion, without a look at its signature.
fn parts(assertion: &str) -> (Value, Value) {
    let mut parts = assertion.split('.').map(|part| URL_SAFE_NO_PAD.decode(part).unwrap());
    let mut next = || serde_json::from_slice(&parts.next().unwrap()).unwrap();
    (next(), next())
}

#[tokio::test]
async fn a_cluster_without_a_secret_proves_its_identity_by_a_signature() {
    let provider = Provider::start().await;
    let config = provider.config();
    let certified = rcgen::generate_simple_self_signed(["orch".to_owned()]).unwrap();
    let assertion = ClientAssertion {
        key_source: AssertionKeySource::PrivateKey,
        algorithm: "ES384".into(),
        key_id_header: "x5t#S256".into(),
        certificate: certified.cert.pem(),
        headers: [("kid".into(), "one".into()), ("tenant".into(), "t".into())].into(),
        ..ClientAssertion::default()
    };
    let signed = assertion::sign(&config, &assertion, Some(&certified.signing_key.serialize_pem())).unwrap();
    let flow = CodeFlow { config: &config, proof: ClientProof::Assertion(signed) };
    let login = PendingLogin::new("sso", "http://localhost:4649/oidc/callback", "nonce-1", 0).unwrap();
    "nonce-1".clone_into(&mut provider.nonce.lock());
    flow.complete(&Providers::default(), &login, "code-1").await.unwrap();

    let asked = provider.asked.lock().clone();
    assert_eq!(asked["client_assertion_type"], "urn:ietf:params:oauth:client-assertion-type:jwt-bearer");
    let (header, claims) = parts(&asked["client_assertion"]);
    let thumbprint = URL_SAFE_NO_PAD.encode(digest(&SHA256, certified.cert.der()));
    assert_eq!(
        (&header["x5t#S256"], &header["kid"], &header["tenant"]),
        (&json!(thumbprint), &json!("one"), &json!("t"))
    );
    assert_eq!(
        (&claims["iss"], &claims["sub"], &claims["aud"]),
        (&json!("orch"), &json!("orch"), &json!([provider.url]))
    );
}

#[test]
fn a_client_secret_signs_and_a_wrong_key_is_named() {
    let config = AuthMethodConfig { client_id: "orch".into(), ..AuthMethodConfig::default() };
    let with_secret = ClientAssertion {
        key_source: AssertionKeySource::ClientSecret,
        headers: [("kid".into(), "one".into())].into(),
        audiences: vec!["https://login.example.org/token".into()],
        ..ClientAssertion::default()
    };
    let signed = assertion::sign(&config, &with_secret, Some("secret")).unwrap();
    let mut validation = jsonwebtoken::Validation::new(Algorithm::HS256);
    validation.set_audience(&with_secret.audiences);
    assert_eq!(parts(&signed).0["kid"], "one");
    let key = jsonwebtoken::DecodingKey::from_secret(b"secret").unwrap();
    assert_eq!(jsonwebtoken::decode::<Value>(&signed, &key, &validation).unwrap().claims["sub"], "orch");

    let with_key = ClientAssertion { key_source: AssertionKeySource::PrivateKey, ..ClientAssertion::default() };
    let refusal = |assertion: &ClientAssertion, key| assertion::sign(&config, assertion, key).unwrap_err().to_string();
    assert_eq!(refusal(&with_key, None), "the client assertion has no key");
    assert!(refusal(&with_key, Some("x")).contains("is not one in PEM for RS256"));
    let from_file = ClientAssertion { key_file: "/missing/key.pem".into(), ..with_key };
    assert!(refusal(&from_file, None).contains("cannot read /missing/key.pem: No such file"));
}
