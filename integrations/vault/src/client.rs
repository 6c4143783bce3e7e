//! Requests to the API.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Method};
use orch_http_client::{Endpoint, StandbyRedirects, cause};
use orch_model::ids::Secret;
use reqwest::Url;
use serde_json::{Value, json};

use crate::{InvalidSettings, VaultError, VaultSettings};

const TIMEOUT: Duration = Duration::from_secs(15);

/// More than any secret that a task can read.
const MAX_RESPONSE: usize = 4 << 20;

/// The longest message of Vault that is repeated.
const MAX_MESSAGE: usize = 400;

/// A client of one Vault cluster; cheap to clone.
#[derive(Clone)]
pub struct VaultClient {
    endpoint: Arc<Endpoint>,
    redirects: Arc<StandbyRedirects>,
    settings: Arc<VaultSettings>,
    namespace: String,
}

impl std::fmt::Debug for VaultClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "VaultClient({})", self.settings.address)
    }
}

/// The health of a Vault cluster, as it reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Health {
    pub version: String,
    pub cluster_id: String,
    pub cluster_name: String,
    /// Whether it is initialised and unsealed.
    pub is_usable: bool,
}

impl VaultClient {
    /// Checks `settings` and reads the files that they name. Sends nothing. Blocks.
    pub fn open(settings: VaultSettings) -> Result<Self, InvalidSettings> {
        let mut endpoint = orch_http_client::connect(&settings.address, &settings.tls, TIMEOUT)?;
        endpoint.headers.insert("x-vault-request", HeaderValue::from_static("true"));
        let namespace = settings.namespace.clone();
        let redirects = Arc::new(StandbyRedirects::new(settings.tls.clone(), TIMEOUT));
        Ok(Self { endpoint: Arc::new(endpoint), redirects, settings: Arc::new(settings), namespace })
    }

    pub fn settings(&self) -> &VaultSettings {
        &self.settings
    }

    /// The namespace of all requests; may be empty.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The same client for another namespace, unless `namespace` is empty.
    #[must_use]
    pub fn in_namespace(&self, namespace: &str) -> Self {
        let namespace = if namespace.is_empty() { &self.namespace } else { namespace };
        Self { namespace: namespace.to_owned(), ..self.clone() }
    }

    /// Asks for version and state, which needs no token.
    pub async fn health(&self) -> Result<Health, VaultError> {
        // This endpoint belongs to no namespace, and its HTTP status encodes the cluster's state.
        let (_, body) = self.in_namespace("root").exchange(Method::GET, "sys/health", None, None).await?;
        let text = |name: &str| body.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
        let flag = |name: &str| body.get(name).and_then(Value::as_bool);
        if text("version").is_empty() {
            return Err(VaultError::Unavailable(format!("{} does not answer like Vault", self.host())));
        }
        Ok(Health {
            version: text("version"),
            cluster_id: text("cluster_id"),
            cluster_name: text("cluster_name"),
            is_usable: flag("initialized") == Some(true) && flag("sealed") == Some(false),
        })
    }

    /// Sends a request. `path` follows `/v1/` and may have a query.
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        token: Option<&Secret<String>>,
        body: Option<&Value>,
    ) -> Result<Value, VaultError> {
        let (status, response) = self.exchange(method, path, token, body).await?;
        match status {
            200..300 => Ok(response),
            // Standbys without a leader, rate limits and seals pass; so does a second redirect during an election.
            300..400 | 412 | 429 | 472 | 473 | 500.. => {
                let message = message(&response);
                Err(VaultError::Unavailable(format!("{} answered with status {status}: {message}", self.host())))
            }
            // Vault's own has JSON. A load balancer without a healthy backend must not make secrets look deleted.
            404 if response.is_null() => {
                Err(VaultError::Unavailable(format!("{} answered with status 404, and not like Vault", self.host())))
            }
            _ => Err(VaultError::Refused { status, message: message(&response) }),
        }
    }

    /// Reads a secret. In version 2 key-value engines, `data/` may be missing in the path.
    pub async fn read(&self, path: &str, token: &Secret<String>) -> Result<Value, VaultError> {
        self.get(path, "data", token).await
    }

    /// Lists the names below a path, as `data.keys`. In version 2 key-value engines, `metadata/` may be missing in it.
    pub async fn list(&self, path: &str, token: &Secret<String>) -> Result<Value, VaultError> {
        let separator = if path.contains('?') { '&' } else { '?' };
        match self.get(&format!("{path}{separator}list=true"), "metadata", token).await {
            // Vault has no empty lists.
            Err(error) if error.is_not_found() => Ok(json!({ "data": { "keys": [] } })),
            listed => listed,
        }
    }

    /// Writes values, and returns the response: `Null` if it has no body. In version 2 key-value engines, `data/` may be
    /// missing in the path, and the values are the contents of the secret.
    pub async fn write(&self, path: &str, values: &Value, token: &Secret<String>) -> Result<Value, VaultError> {
        let Some(versioned) = self.versioned_path(path, "data", token).await? else {
            return self.call(Method::PUT, path, Some(token), Some(values)).await;
        };
        let body = if versioned.is_data { json!({ "data": values }) } else { values.clone() };
        self.call(Method::PUT, &versioned.whole, Some(token), Some(&body)).await
    }

    async fn get(&self, path: &str, part: &str, token: &Secret<String>) -> Result<Value, VaultError> {
        let first = self.call(Method::GET, path, Some(token), None).await;
        // Policies permit the whole path only, so Vault may refuse the short one instead of explaining it.
        let Err(VaultError::Refused { status: 403 | 404, .. }) = first else { return first };
        match self.versioned_path(path, part, token).await? {
            Some(VersionedPath { whole, was_short: true, .. }) => {
                self.call(Method::GET, &whole, Some(token), None).await
            }
            Some(_) | None => first,
        }
    }

    /// `path` with `part` after the mount path of its secrets engine, unless it is there already; `None` outside
    /// version 2 key-value engines.
    async fn versioned_path(
        &self,
        path: &str,
        part: &str,
        token: &Secret<String>,
    ) -> Result<Option<VersionedPath>, VaultError> {
        let path = path.trim_start_matches('/');
        let plain = path.split_once('?').map_or(path, |(plain, _)| plain);
        let mount = match self.call(Method::GET, &format!("sys/internal/ui/mounts/{plain}"), Some(token), None).await {
            Ok(mount) => mount,
            Err(VaultError::Refused { .. }) => return Ok(None),
            // Otherwise an outage would make a secret look deleted, and a list empty.
            Err(error @ VaultError::Unavailable(_)) => return Err(error),
        };
        let is_versioned = mount.pointer("/data/options/version").is_some_and(|version| version == "2");
        let base = mount.pointer("/data/path").and_then(Value::as_str).filter(|_| is_versioned);
        Ok(base.and_then(|base| VersionedPath::new(base.trim_end_matches('/'), path, part)))
    }

    fn host(&self) -> String {
        let address = Url::parse(&self.settings.address).ok();
        address
            .and_then(|url| Some(format!("{}:{}", url.host_str()?, url.port_or_known_default()?)))
            .unwrap_or_default()
    }

    fn url(&self, path: &str) -> Url {
        let (path, query) = path.split_once('?').map_or((path, None), |(path, query)| (path, Some(query)));
        let mut url = self.endpoint.url.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            // Encodes what is special in URLs, and skips `..`.
            segments.pop_if_empty().push("v1").extend(path.trim_matches('/').split('/'));
        }
        url.set_query(query);
        url
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        token: Option<&Secret<String>>,
        body: Option<&Value>,
    ) -> Result<(u16, Value), VaultError> {
        let failed = |reason: String| VaultError::Unavailable(format!("{} does not answer: {reason}", self.host()));
        let mut headers = self.endpoint.headers.clone();
        if let Some(token) = token {
            headers.insert("x-vault-token", header(token.reveal())?);
        }
        if !["", "root"].contains(&self.namespace.as_str()) {
            headers.insert("x-vault-namespace", header(&self.namespace)?);
        }
        let mut request = self.endpoint.http.request(method, self.url(path)).headers(headers);
        if let Some(body) = body {
            request = request.header("content-type", "application/json").body(body.to_string());
        }
        let mut response = self.redirects.send(request).await.map_err(failed)?;
        let status = response.status().as_u16();
        let mut received = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| failed(cause(&error)))? {
            received.extend_from_slice(&chunk);
            if received.len() > MAX_RESPONSE {
                let message = format!("the response is longer than {} MiB", MAX_RESPONSE >> 20);
                return Err(VaultError::Refused { status, message });
            }
        }
        // Some responses have no body. The error of the parser could show a part of a secret.
        Ok((status, serde_json::from_slice(&received).unwrap_or_default()))
    }
}

/// A path in a version 2 key-value engine.
struct VersionedPath {
    /// With `data/` or `metadata/` after the path of the engine.
    whole: String,
    was_short: bool,
    is_data: bool,
}

impl VersionedPath {
    fn new(engine: &str, path: &str, default_part: &str) -> Option<Self> {
        let rest = path.strip_prefix(engine)?.trim_start_matches('/');
        let part = rest.split(['/', '?']).next().filter(|part| ["data", "metadata"].contains(part));
        let whole = if part.is_some() { path.to_owned() } else { format!("{engine}/{default_part}/{rest}") };
        Some(Self { whole, was_short: part.is_none(), is_data: part.unwrap_or(default_part) == "data" })
    }
}

fn header(value: &str) -> Result<HeaderValue, VaultError> {
    let mut header = HeaderValue::from_str(value)
        .map_err(|_| VaultError::Refused { status: 400, message: "a token or namespace is no line of text".into() })?;
    header.set_sensitive(true);
    Ok(header)
}

/// Errors and warnings in a response.
fn message(response: &Value) -> String {
    let texts =
        |name: &str| response.get(name).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    let all = texts("errors").chain(texts("warnings")).collect::<Vec<_>>().join("; ");
    let plain = |c: char| if c.is_control() { ' ' } else { c };
    let message: String = all.trim().chars().map(plain).take(MAX_MESSAGE).collect();
    if message.is_empty() { "no reason given".into() } else { message }
}
