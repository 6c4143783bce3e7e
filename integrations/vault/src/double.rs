//! A double of Vault, for tests of its users.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::oneshot;

/// The token that may do everything.
const ROOT: &str = "root";

/// The period of tokens whose role names none.
const USUAL_LEASE: u64 = 1800;

/// Keeps what is written to it, and gives tokens for identities whose audience fits their role. It checks no signatures,
/// and every token may read everything. The token `root` may write. It listens until it is dropped.
#[derive(Debug)]
pub struct VaultDouble {
    address: SocketAddr,
    vault: Arc<Mutex<Contents>>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Contents {
    is_sealed: bool,
    /// Bodies of writes, by path.
    documents: BTreeMap<String, Value>,
    /// When each token expires, and its period.
    tokens: BTreeMap<String, (Instant, Duration)>,
    issued: usize,
}

impl Drop for VaultDouble {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

impl VaultDouble {
    /// Listens on a free port of `ip`, in a thread of its own.
    pub fn start(ip: IpAddr) -> io::Result<Self> {
        let listener = TcpListener::bind((ip, 0))?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let vault = Arc::<Mutex<Contents>>::default();
        let router = Router::new().fallback(answer).with_state(Arc::clone(&vault));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (stop, stopped) = oneshot::channel::<()>();
        let thread = std::thread::spawn(move || {
            runtime.block_on(async {
                let Ok(listener) = tokio::net::TcpListener::from_std(listener) else { return };
                tokio::select! {
                    _ = axum::serve(listener, router) => {}
                    _ = stopped => {}
                }
            });
        });
        Ok(Self { address, vault, stop: Some(stop), thread: Some(thread) })
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// While it is sealed, it answers no request.
    pub fn seal(&self, is_sealed: bool) {
        self.vault.lock().is_sealed = is_sealed;
    }
}

type Answer = (StatusCode, Value);

fn refused(status: StatusCode, reason: &str) -> Answer {
    (status, json!({ "errors": [reason] }))
}

async fn answer(State(vault): State<Arc<Mutex<Contents>>>, request: Request<Body>) -> (StatusCode, String) {
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, 1 << 20).await.unwrap_or_default();
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    let path = parts.uri.path().trim_start_matches("/v1/").to_owned();
    let is_list = parts.uri.query().is_some_and(|query| query.contains("list=true"));
    let token = parts.headers.get("x-vault-token").and_then(|token| token.to_str().ok()).unwrap_or_default();
    let (status, answer) = vault.lock().answer(&parts.method, &path, is_list, token, body);
    (status, if answer.is_null() { String::new() } else { answer.to_string() })
}

impl Contents {
    fn answer(&mut self, method: &Method, path: &str, is_list: bool, token: &str, body: Value) -> Answer {
        if path == "sys/health" {
            let state = json!({
                "initialized": true, "sealed": self.is_sealed, "version": "1.99.0", "cluster_id": "double", "cluster_name": "double",
            });
            return (StatusCode::OK, state);
        }
        if self.is_sealed {
            return refused(StatusCode::SERVICE_UNAVAILABLE, "Vault is sealed");
        }
        if let Some(method) = path.strip_prefix("auth/").and_then(|path| path.strip_suffix("/login")) {
            return self.login(method, &body);
        }
        let held = self.tokens.get(token).copied().filter(|(end, _)| *end > Instant::now());
        if token != ROOT && held.is_none() {
            return refused(StatusCode::FORBIDDEN, "permission denied");
        }
        match (path, held) {
            ("auth/token/lookup-self", _) => (StatusCode::OK, json!({ "data": {} })),
            ("auth/token/revoke-self", _) => {
                self.tokens.remove(token);
                (StatusCode::NO_CONTENT, Value::Null)
            }
            ("auth/token/renew-self", Some((_, period))) => {
                self.tokens.insert(token.to_owned(), (Instant::now() + period, period));
                (StatusCode::OK, issued(token, period))
            }
            _ if path.starts_with("sys/internal/ui/mounts/") => {
                (StatusCode::OK, json!({ "data": { "path": "secret/", "options": { "version": "2" } } }))
            }
            _ if path.starts_with("pki/issue/") => self.certificate(&body),
            _ if *method == Method::GET => self.read(path, is_list),
            _ if *method == Method::DELETE => {
                self.documents.retain(|known, _| !known.starts_with(path));
                (StatusCode::NO_CONTENT, Value::Null)
            }
            _ => {
                self.documents.insert(path.to_owned(), body);
                (StatusCode::NO_CONTENT, Value::Null)
            }
        }
    }

    fn login(&mut self, method: &str, body: &Value) -> Answer {
        let settings = self.documents.get(&format!("auth/{method}/config")).cloned().unwrap_or_default();
        let role = body["role"].as_str().or(settings["default_role"].as_str()).unwrap_or_default();
        let Some(role) = self.documents.get(&format!("auth/{method}/role/{role}")) else {
            return refused(StatusCode::BAD_REQUEST, &format!("role {role:?} could not be found"));
        };
        let payload = body["jwt"].as_str().and_then(|jwt| URL_SAFE_NO_PAD.decode(jwt.split('.').nth(1)?).ok());
        let claims: Value = serde_json::from_slice(&payload.unwrap_or_default()).unwrap_or_default();
        let is_meant =
            role["bound_audiences"].as_array().into_iter().flatten().any(|audience| *audience == claims["aud"]);
        if !is_meant || claims["nomad_job_id"].is_null() {
            return refused(StatusCode::BAD_REQUEST, "error validating token: invalid audience (aud) claim");
        }
        let period = Duration::from_secs(role["token_period"].as_u64().unwrap_or(USUAL_LEASE));
        self.issued += 1;
        let token = format!("hvs.{}", self.issued);
        self.tokens.insert(token.clone(), (Instant::now() + period, period));
        (StatusCode::OK, issued(&token, period))
    }

    fn read(&self, path: &str, is_list: bool) -> Answer {
        if path == "sys/auth" {
            let methods = self.documents.keys().filter_map(|path| path.strip_prefix("sys/auth/"));
            let methods = methods.map(|name| (format!("{name}/"), json!({ "accessor": "auth_jwt_1" })));
            return (StatusCode::OK, json!({ "data": methods.collect::<BTreeMap<_, _>>() }));
        }
        if path.starts_with("secret/")
            && !["secret/data/", "secret/metadata/"].iter().any(|part| path.starts_with(part))
        {
            // No policy permits such a path.
            return refused(StatusCode::FORBIDDEN, "permission denied");
        }
        if is_list {
            let below = format!("{}/", path.replace("/metadata", "/data"));
            let names: Vec<_> = self.documents.keys().filter_map(|known| known.strip_prefix(&below)).collect();
            return (StatusCode::OK, json!({ "data": { "keys": names } }));
        }
        let Some(found) = self.documents.get(path) else {
            return (StatusCode::NOT_FOUND, json!({ "errors": [] }));
        };
        let data = if path.starts_with("secret/data/") {
            json!({ "data": found["data"], "metadata": {} })
        } else {
            found.clone()
        };
        (StatusCode::OK, json!({ "lease_id": "", "lease_duration": 0, "renewable": false, "data": data }))
    }

    fn certificate(&mut self, body: &Value) -> Answer {
        self.issued += 1;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let data = json!({
            "certificate": format!("certificate {} for {}", self.issued, body["common_name"].as_str().unwrap_or_default()),
            "private_key": "key",
            "issuing_ca": "authority",
            "expiration": now + 3600,
        });
        (StatusCode::OK, json!({ "lease_id": "", "lease_duration": 0, "renewable": false, "data": data }))
    }
}

fn issued(token: &str, period: Duration) -> Value {
    json!({ "auth": { "client_token": token, "lease_duration": period.as_secs(), "renewable": true } })
}
