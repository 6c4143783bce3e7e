//! A double of Vault, for tests of its users.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Redirect, Response};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::oneshot;

/// The token that may do everything.
const ROOT: &str = "root";

/// The period of tokens whose role names none.
const USUAL_LEASE: u64 = 1800;

/// What version 1 key-value engines give as `lease_duration`: 32 days.
const VERSION_1_LEASE: u64 = 2_764_800;

/// Keeps what is written to it, and gives tokens for identities whose audience fits their role. It checks no signatures,
/// and every token may do everything. It listens until it is dropped.
///
/// Its responses have the shapes of Vault 2.0. `kv/` and `secret/` are key-value engines of versions 1 and 2,
/// `database/creds/` gives leases, and `pki/issue/` certificates. `make compare` has orch read the same from it and from Vault.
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
    /// The address to which it redirects all requests.
    active_node: Option<String>,
    /// When each token expires, and its period.
    tokens: BTreeMap<String, (Instant, Duration)>,
    /// Upper limit of renewed leases and tokens.
    max_renewal: Option<Duration>,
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

    /// Makes it a standby that does not forward requests.
    pub fn redirect_to(&self, active: &Self) {
        self.vault.lock().active_node = Some(active.url());
    }

    /// Shortens all renewals, as Vault does when `max_ttl` is that near.
    pub fn cap_renewals(&self, left: Duration) {
        self.vault.lock().max_renewal = Some(left);
    }
}

type Answer = (StatusCode, Value);

fn refused(status: StatusCode, reason: &str) -> Answer {
    (status, json!({ "errors": [reason] }))
}

async fn answer(State(vault): State<Arc<Mutex<Contents>>>, request: Request<Body>) -> Response {
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, 1 << 20).await.unwrap_or_default();
    if let Some(active) = &vault.lock().active_node {
        return Redirect::temporary(&format!("{active}{}", parts.uri)).into_response();
    }
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    let path = parts.uri.path().trim_start_matches("/v1/").to_owned();
    let is_list = parts.uri.query().is_some_and(|query| query.contains("list=true"));
    let token = parts.headers.get("x-vault-token").and_then(|token| token.to_str().ok()).unwrap_or_default();
    let (status, answer) = vault.lock().answer(&parts.method, &path, is_list, token, body);
    (status, if answer.is_null() { String::new() } else { answer.to_string() }).into_response()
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
            ("auth/token/lookup-self", _) => {
                let left = held.map(|(end, _)| end.saturating_duration_since(Instant::now()));
                (StatusCode::OK, json!({ "data": { "ttl": left.unwrap_or_default().as_secs() } }))
            }
            ("auth/token/revoke-self", _) => {
                self.tokens.remove(token);
                (StatusCode::NO_CONTENT, Value::Null)
            }
            ("auth/token/renew-self", Some((_, period))) => {
                let lease = self.capped(period);
                self.tokens.insert(token.to_owned(), (Instant::now() + lease, period));
                (StatusCode::OK, issued(token, lease))
            }
            ("auth/token/create", _) => self.new_token(Duration::from_secs(USUAL_LEASE)),
            ("sys/leases/renew", _) => {
                let lease = self.capped(Duration::from_secs(USUAL_LEASE));
                (StatusCode::OK, leased(&body["lease_id"], lease, &Value::Null))
            }
            _ if path.starts_with("sys/internal/ui/mounts/") => {
                let engine = path.split('/').nth(4).unwrap_or_default();
                let options = (engine == "secret").then(|| json!({ "version": "2" }));
                (StatusCode::OK, json!({ "data": { "path": format!("{engine}/"), "options": options } }))
            }
            _ if is_short(path) => refused(StatusCode::FORBIDDEN, "permission denied"),
            _ if path.starts_with("database/creds/") => {
                self.issued += 1;
                let id = json!(format!("{path}/{}", self.issued));
                let data = json!({ "password": self.issued });
                (StatusCode::OK, leased(&id, Duration::from_secs(USUAL_LEASE), &data))
            }
            _ if path.starts_with("pki/issue/") => self.certificate(&body),
            _ if *method == Method::GET => self.read(path, is_list),
            _ if *method == Method::DELETE => {
                self.documents.retain(|known, _| !known.starts_with(path));
                (StatusCode::NO_CONTENT, Value::Null)
            }
            _ => self.write(path, body),
        }
    }

    fn capped(&self, lease: Duration) -> Duration {
        self.max_renewal.map_or(lease, |max| max.min(lease))
    }

    fn write(&mut self, path: &str, body: Value) -> Answer {
        let is_versioned = path.starts_with("secret/data/");
        if is_versioned && body["data"].is_null() {
            return refused(StatusCode::BAD_REQUEST, "no data provided");
        }
        self.documents.insert(path.to_owned(), body);
        if is_versioned {
            (StatusCode::OK, unleased(&json!({ "destroyed": false, "version": 1 })))
        } else {
            (StatusCode::NO_CONTENT, Value::Null)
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
        self.new_token(Duration::from_secs(role["token_period"].as_u64().unwrap_or(USUAL_LEASE)))
    }

    fn new_token(&mut self, period: Duration) -> Answer {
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
        if is_list {
            let below = format!("{}/", path.replace("/metadata", "/data"));
            let paths = self.documents.keys().filter_map(|known| known.strip_prefix(&below));
            let names: BTreeSet<_> = paths.filter_map(|path| path.split_inclusive('/').next()).collect();
            if !names.is_empty() {
                return (StatusCode::OK, unleased(&json!({ "keys": names })));
            }
        }
        let Some(found) = self.documents.get(path).filter(|_| !is_list) else {
            return (StatusCode::NOT_FOUND, json!({ "errors": [] }));
        };
        if path.starts_with("secret/data/") {
            let metadata = json!({ "version": 1, "destroyed": false, "deletion_time": "", "custom_metadata": null });
            return (StatusCode::OK, unleased(&json!({ "data": found["data"], "metadata": metadata })));
        }
        let mut response = unleased(found);
        if path.starts_with("kv/") {
            response["lease_duration"] = json!(VERSION_1_LEASE);
        }
        (StatusCode::OK, response)
    }

    fn certificate(&mut self, body: &Value) -> Answer {
        self.issued += 1;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let pem = |label: &str, text: &str| {
            format!("-----BEGIN {label}-----\n{}\n-----END {label}-----", STANDARD.encode(text))
        };
        let mut certificate = pem("CERTIFICATE", &format!("{} for {}", self.issued, body["common_name"]));
        let key = pem("EC PRIVATE KEY", "key");
        let ca = pem("CERTIFICATE", "authority");
        if body["format"] == "pem_bundle" {
            certificate = format!("{key}\n{certificate}\n{ca}");
        }
        let data = json!({
            "certificate": certificate,
            "private_key": key,
            "private_key_type": "ec",
            "issuing_ca": ca,
            "ca_chain": [ca],
            "expiration": now + 3600,
        });
        (StatusCode::OK, unleased(&data))
    }
}

/// Whether a path of `secret/` lacks `data` or `metadata`. No policy permits such a path.
fn is_short(path: &str) -> bool {
    let mut parts = path.split('/');
    parts.next() == Some("secret") && !matches!(parts.next(), Some("data" | "metadata"))
}

fn unleased(data: &Value) -> Value {
    json!({ "request_id": "1", "lease_id": "", "lease_duration": 0, "renewable": false, "data": data, "auth": null })
}

fn leased(id: &Value, lease: Duration, data: &Value) -> Value {
    json!({ "lease_id": id, "lease_duration": lease.as_secs(), "renewable": true, "data": data, "auth": null })
}

fn issued(token: &str, lease: Duration) -> Value {
    let mut response = unleased(&Value::Null);
    response["auth"] = json!({
        "client_token": token, "accessor": "1", "policies": ["default"], "lease_duration": lease.as_secs(), "renewable": true,
    });
    response
}
