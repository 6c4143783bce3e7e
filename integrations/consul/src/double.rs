//! A double of a Consul agent, for tests. It runs no checks.

#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderMap, Method, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};

const NOT_FOUND: (StatusCode, &str) = (StatusCode::NOT_FOUND, "");

/// Serves until the process ends.
#[derive(Debug)]
pub struct ConsulDouble {
    address: SocketAddr,
    records: Arc<Mutex<Records>>,
}

#[derive(Debug, Default)]
struct Records {
    services: BTreeMap<String, Value>,
    logins: BTreeMap<String, Value>,
    /// The tokens that have an `ExpirationTime`.
    backdated: BTreeSet<String>,
    keys: BTreeMap<String, String>,
    /// Auth methods, binding rules, policies and roles, each with the name of its kind.
    acl: Vec<(String, Value)>,
    issued: u32,
    paths: BTreeSet<String>,
}

impl ConsulDouble {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let records = Arc::default();
        let address = listener.local_addr().unwrap();
        listener.set_nonblocking(true).unwrap();
        let router = Router::new()
            .route("/v1/{*path}", axum::routing::any(answer))
            .route("/v1/kv/{*key}", axum::routing::get(read_key))
            .with_state(Arc::clone(&records));
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async { axum::serve(tokio::net::TcpListener::from_std(listener).unwrap(), router).await })
        });
        Self { address, records }
    }

    pub fn address(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The registrations with this name, each with the `Token` that it was made with.
    pub fn services(&self, name: &str) -> Vec<Value> {
        self.records.lock().services.values().filter(|service| service["Name"] == name).cloned().collect()
    }

    /// The requests of the logins whose tokens are valid, by token.
    pub fn logins(&self) -> BTreeMap<String, Value> {
        self.records.lock().logins.clone()
    }

    /// The ACL records of a kind, such as `policy`.
    pub fn acl(&self, kind: &str) -> Vec<Value> {
        self.records.lock().acl(kind).collect()
    }

    /// Whether it has received a request for this path below `/v1/`.
    pub fn was_asked(&self, path: &str) -> bool {
        self.records.lock().paths.contains(path)
    }

    /// Describes the present tokens as valid for the first hour of 1970. The double still accepts them.
    pub fn backdate_tokens(&self) {
        let mut records = self.records.lock();
        records.backdated = records.logins.keys().cloned().collect();
    }

    /// Writes a key, which only the tokens of logins may read.
    pub fn put_key(&self, key: &str, value: &str) {
        self.records.lock().keys.insert(key.to_owned(), value.to_owned());
    }

    /// Behaves like an agent that has lost its data directory.
    pub fn lose_services(&self) {
        self.records.lock().services.clear();
    }
}

async fn answer(
    State(records): State<Arc<Mutex<Records>>>,
    method: Method,
    Path(path): Path<String>,
    headers: HeaderMap,
    body: String,
) -> Result<Json<Value>, (StatusCode, &'static str)> {
    let mut records = records.lock();
    let mut body = serde_json::from_str::<Value>(&body).unwrap_or_default();
    records.paths.insert(path.clone());
    let token = headers.get("x-consul-token").map_or("", |token| token.to_str().unwrap());
    if !token.is_empty() && !records.logins.contains_key(token) {
        return Err((StatusCode::FORBIDDEN, "ACL not found"));
    }
    Ok(Json(match (method.as_str(), &path.splitn(4, '/').collect::<Vec<_>>()[..]) {
        ("GET", ["agent", "self"]) => json!({ "Config": { "NodeName": "double", "Datacenter": "lab" } }),
        ("GET", ["agent", "services"]) => json!(records.services),
        ("GET", ["agent", "checks"]) => {
            let checks = records.services.values().flat_map(|service| service["Checks"].as_array().unwrap());
            checks.map(|check| (check["CheckID"].as_str().unwrap(), check.clone())).collect()
        }
        ("GET", ["catalog", "service", name]) => {
            let entry = |listed: &Value| {
                let address = &listed["Address"];
                let port = &listed["Port"];
                let meta = &listed["Meta"];
                json!({ "ServiceAddress": address, "ServicePort": port, "ServiceMeta": meta })
            };
            records.services.values().filter(|service| service["Name"] == *name).map(entry).collect()
        }
        ("PUT", ["agent", "service", "register"]) => {
            if body["Meta"].as_object().unwrap().keys().any(|key| key.starts_with("consul-")) {
                return Err((StatusCode::BAD_REQUEST, ""));
            }
            for check in body["Checks"].as_array_mut().unwrap() {
                if let Some(known) = records.check(check["CheckID"].as_str().unwrap()) {
                    check["Status"] = known["Status"].clone();
                }
            }
            body["Token"] = token.into();
            records.services.insert(body["ID"].as_str().unwrap().to_owned(), body);
            Value::Null
        }
        ("PUT", ["agent", "service", "deregister", id]) => records.services.remove(*id).ok_or(NOT_FOUND)?,
        ("PUT", ["agent", "check", "update", id]) => {
            records.check(id).ok_or(NOT_FOUND)?["Status"] = body["Status"].take();
            Value::Null
        }
        ("POST", ["acl", "login"]) if token.is_empty() => {
            records.issued += 1;
            let token = format!("consul-token-{}", records.issued);
            records.logins.insert(token.clone(), body);
            json!({ "SecretID": token })
        }
        ("POST", ["acl", "logout"]) => records.logins.remove(token).is_some().into(),
        ("GET", ["acl", "token", "self"]) if records.backdated.contains(token) => {
            json!({ "CreateTime": "1970-01-01T00:00:00Z", "ExpirationTime": "1970-01-01T02:00:00.000000000+01:00" })
        }
        ("GET", ["acl", "token", "self"]) => json!({ "CreateTime": "1970-01-01T00:00:00Z" }),
        ("GET", ["acl", "policies"]) => records.acl("policy").collect(),
        ("GET", ["acl", plural]) => records.acl(plural.trim_end_matches('s')).collect(),
        ("PUT", ["acl", kind]) => {
            body["ID"] =
                if *kind == "auth-method" { body["Name"].clone() } else { records.acl.len().to_string().into() };
            records.acl.push(((*kind).to_owned(), body.clone()));
            body
        }
        ("DELETE", ["acl", kind, id]) => {
            records.acl.retain(|(own, record)| (own != kind || record["ID"] != *id) && record["AuthMethod"] != *id);
            true.into()
        }
        _ => return Err(NOT_FOUND),
    }))
}

/// Unlike Consul, it never waits for a change.
async fn read_key(State(records): State<Arc<Mutex<Records>>>, Path(key): Path<String>, headers: HeaderMap) -> Response {
    let records = records.lock();
    let index = [("x-consul-index", "1")];
    if !headers.get("x-consul-token").is_some_and(|token| records.logins.contains_key(token.to_str().unwrap())) {
        return StatusCode::FORBIDDEN.into_response();
    }
    match records.keys.get(&key) {
        Some(value) => (index, Json(json!([{ "Key": key, "Value": BASE64_STANDARD.encode(value) }]))).into_response(),
        None => (StatusCode::NOT_FOUND, index).into_response(),
    }
}

impl Records {
    fn acl(&self, kind: &str) -> impl Iterator<Item = Value> {
        self.acl.iter().filter(move |(own, _)| own == kind).map(|(_, record)| record.clone())
    }

    fn check(&mut self, id: &str) -> Option<&mut Value> {
        let mut checks = self.services.values_mut().flat_map(|service| service["Checks"].as_array_mut().unwrap());
        checks.find(|check| check["CheckID"] == id)
    }
}
