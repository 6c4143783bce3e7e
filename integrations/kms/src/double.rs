//! A double of the transit engine, for tests of code that uses a key management service.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::{KmsSettings, Provider, Variables};

const TOKEN: &str = "t0ken";

/// Only pretends to encrypt: its ciphertext holds the plaintext and the name of the key. It stops when it is dropped.
#[derive(Debug)]
pub struct TransitDouble {
    url: String,
    is_sealed: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Drop for TransitDouble {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl TransitDouble {
    /// Listens on a free port of 127.0.0.1.
    pub async fn start() -> std::io::Result<Self> {
        let is_sealed = Arc::new(AtomicBool::new(false));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);
        let router = Router::new()
            .route("/v1/transit/{action}/{key}", post(answer))
            .route(
                "/v1/auth/token/renew-self",
                post(async || refusal(StatusCode::BAD_REQUEST, "lease is not renewable")),
            )
            .with_state(Arc::clone(&is_sealed));
        let task = tokio::spawn(async move { drop(axum::serve(listener, router).await) });
        Ok(Self { url, is_sealed, task })
    }

    /// While it is sealed, it refuses every request.
    pub fn seal(&self, is_sealed: bool) {
        self.is_sealed.store(is_sealed, Ordering::Relaxed);
    }

    /// Settings that use the key `name` of this double.
    pub fn settings(&self, name: &str) -> KmsSettings {
        let keys = [("address", self.url.as_str()), ("token", TOKEN), ("key_name", name)];
        let block: BTreeMap<_, _> = keys.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        KmsSettings::read(Provider::Transit, &block, &Variables::new()).expect("the settings are complete")
    }
}

fn refusal(status: StatusCode, reason: &str) -> Response {
    (status, Json(json!({ "errors": [reason] }))).into_response()
}

async fn answer(
    State(is_sealed): State<Arc<AtomicBool>>,
    Path((action, key)): Path<(String, String)>,
    headers: HeaderMap,
    body: String,
) -> Response {
    if is_sealed.load(Ordering::Relaxed) {
        return refusal(StatusCode::SERVICE_UNAVAILABLE, "Vault is sealed");
    }
    if headers.get("x-vault-token").is_none_or(|token| token != TOKEN) {
        return refusal(StatusCode::FORBIDDEN, "permission denied");
    }
    let body: Value = serde_json::from_str(&body).unwrap_or_default();
    let text = |name: &str| body[name].as_str().unwrap_or_default().to_owned();
    let prefix = format!("vault:v1:{key}:");
    match action.as_str() {
        "encrypt" => {
            Json(json!({ "data": { "ciphertext": format!("{prefix}{}", text("plaintext")) } })).into_response()
        }
        "decrypt" => match text("ciphertext").strip_prefix(&prefix) {
            Some(plain) => Json(json!({ "data": { "plaintext": plain } })).into_response(),
            None => refusal(StatusCode::BAD_REQUEST, "cipher: message authentication failed"),
        },
        _ => refusal(StatusCode::NOT_FOUND, "unsupported path"),
    }
}
