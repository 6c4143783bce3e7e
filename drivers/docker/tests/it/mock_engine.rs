//! A mock engine that records requests. It starts no container: every name is in use.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use axum::{Json, Router};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

const SOCKET: &str = "docker.sock";

type Requests = Arc<Mutex<Vec<String>>>;

/// Serves until the runtime of the test ends.
pub(crate) struct MockEngine {
    dir: tempfile::TempDir,
    requests: Requests,
}

impl MockEngine {
    pub(crate) fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let requests = Requests::default();
        let listener = UnixListener::bind(dir.path().join(SOCKET)).unwrap();
        let router = Router::new().fallback(answer).with_state(Arc::clone(&requests));
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self { dir, requests }
    }

    /// A temporary directory for the files of the test.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn endpoint(&self) -> String {
        format!("unix://{}", self.dir().join(SOCKET).display())
    }

    /// Serves on a TCP port too, with TLS.
    pub(crate) async fn listen_with_tls(&self, config: ServerConfig) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let socket = self.dir().join(SOCKET);
        tokio::spawn(async move {
            loop {
                let handshake = acceptor.accept(listener.accept().await.unwrap().0);
                let mut plain = UnixStream::connect(&socket).await.unwrap();
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut handshake.await?, &mut plain).await });
            }
        });
        address
    }

    /// How often it has received a request such as `POST containers/create`.
    pub(crate) fn count(&self, request: &str) -> usize {
        self.requests.lock().iter().filter(|received| *received == request).count()
    }
}

async fn answer(
    State(requests): State<Requests>,
    method: Method,
    uri: Uri,
    _body: String,
) -> (StatusCode, Json<Value>) {
    let is_version = |part: &&str| part.starts_with("v1.");
    let path: Vec<_> = uri.path().split('/').skip(1).skip_while(is_version).collect();
    requests.lock().push(format!("{method} {}", path.join("/")));
    let (status, body) = match (method.as_str(), &path[..]) {
        // An image in containerd's store, whose digest is its ID.
        ("POST", ["images", "create"]) if uri.query().is_some_and(|query| query.contains("=containerd")) => {
            (StatusCode::OK, json!({"status": "Status: Downloaded newer image"}))
        }
        ("GET", ["images", name, "json"]) if name.starts_with("containerd") => {
            (StatusCode::OK, json!({"Id": name, "RepoDigests": [format!("app@{name}")]}))
        }
        // Other pulls and the version hang.
        ("POST", ["images", "create"]) | ("GET", ["version"]) => std::future::pending().await,
        ("GET", ["images", name, "json"]) => (StatusCode::OK, json!({"Id": name, "RepoDigests": ["app@sha256:1"]})),
        ("GET", ["containers", "json"]) | ("DELETE", ["images", _]) => (StatusCode::OK, json!([])),
        ("GET", ["volumes"]) => (StatusCode::OK, json!({"Volumes": []})),
        ("POST", ["containers", "create"]) => (StatusCode::CONFLICT, json!({"message": "the name is in use"})),
        _ => (StatusCode::NOT_FOUND, json!({"message": "not found"})),
    };
    (status, Json(body))
}
