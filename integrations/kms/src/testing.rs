//! A double of a key management service, for tests.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Redirect};
use http::HeaderMap;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::{KmsKey, KmsSettings, Provider, Variables};

pub(crate) fn settings(provider: Provider, keys: &[(&str, &str)]) -> KmsSettings {
    let keys = keys.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    KmsSettings::read(provider, &keys, &Variables::new()).unwrap()
}

pub(crate) fn open(provider: Provider, keys: &[(&str, &str)]) -> KmsKey {
    KmsKey::open(&settings(provider, keys)).unwrap()
}

/// A request as the service has received it.
#[derive(Clone)]
pub(crate) struct Received {
    /// The path, with its query.
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

impl Received {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers[name].to_str().unwrap()
    }
}

/// Gives prepared answers in order, and refuses everything after them.
pub(crate) struct Fake {
    pub(crate) url: String,
    received: Arc<Mutex<Vec<Received>>>,
}

impl Fake {
    pub(crate) async fn start(answers: impl IntoIterator<Item = Value>) -> Self {
        let answers: Arc<Mutex<VecDeque<Value>>> = Arc::new(Mutex::new(answers.into_iter().collect()));
        let received: Arc<Mutex<Vec<Received>>> = Arc::default();
        let requests = Arc::clone(&received);
        let answer = move |request: Request<Body>| async move {
            let (parts, body) = request.into_parts();
            let body = to_bytes(body, 1 << 20).await.unwrap().to_vec();
            requests.lock().push(Received { path: parts.uri.to_string(), headers: parts.headers, body });
            match answers.lock().pop_front() {
                Some(answer) => (StatusCode::OK, answer.to_string()).into_response(),
                None => (StatusCode::FORBIDDEN, json!({ "errors": ["permission denied"] }).to_string()).into_response(),
            }
        };
        Self::serve(Router::new().fallback(answer), received).await
    }

    /// A second server, which redirects all requests to this one.
    pub(crate) async fn standby(&self) -> Self {
        let active = self.url.clone();
        let redirect =
            move |uri: http::Uri, _body: String| async move { Redirect::temporary(&format!("{active}{uri}")) };
        Self::serve(Router::new().fallback(redirect), Arc::default()).await
    }

    async fn serve(router: Router, received: Arc<Mutex<Vec<Received>>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self { url, received }
    }

    pub(crate) fn requests(&self) -> Vec<Received> {
        self.received.lock().clone()
    }
}
