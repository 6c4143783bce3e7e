//! Requests to the API.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Method};
use orch_http_client::{Endpoint, cause};
use orch_model::ids::Secret;
use reqwest::Url;
use serde_json::Value;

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
    settings: Arc<VaultSettings>,
    namespace: String,
}

impl std::fmt::Debug for VaultClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "VaultClient({})", self.settings.address)
    }
}

/// What a Vault cluster says about itself.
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
        Ok(Self { endpoint: Arc::new(endpoint), settings: Arc::new(settings), namespace })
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
        // It belongs to no namespace, and its status tells of the state.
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
            // Standbys without a leader, rate limits and seals pass; so do redirects to a new leader.
            300..400 | 412 | 429 | 472 | 473 | 500.. => {
                let message = message(&response);
                Err(VaultError::Unavailable(format!("{} answered with status {status}: {message}", self.host())))
            }
            _ => Err(VaultError::Refused { status, message: message(&response) }),
        }
    }

    /// Reads a secret, or lists the names below a path with `is_list`. In version 2 key-value engines, `data/` or
    /// `metadata/` may be missing in the path.
    pub async fn read(&self, path: &str, is_list: bool, token: &Secret<String>) -> Result<Value, VaultError> {
        let queried = |path: &str| match (is_list, path.contains('?')) {
            (true, true) => format!("{path}&list=true"),
            (true, false) => format!("{path}?list=true"),
            (false, _) => path.to_owned(),
        };
        let first = self.call(Method::GET, &queried(path), Some(token), None).await;
        // Policies permit the whole path only, so Vault may refuse the short one instead of explaining it.
        let Err(VaultError::Refused { status: 403 | 404, .. }) = first else { return first };
        let part = if is_list { "metadata" } else { "data" };
        match self.versioned_path(path, part, token).await {
            Some(path) => self.call(Method::GET, &queried(&path), Some(token), None).await,
            None => first,
        }
    }

    /// `path` with `part` after that of its secrets engine, if it lacks that and the engine needs it.
    async fn versioned_path(&self, path: &str, part: &str, token: &Secret<String>) -> Option<String> {
        let plain = path.split('?').next()?;
        let mount = self.call(Method::GET, &format!("sys/internal/ui/mounts/{plain}"), Some(token), None).await.ok()?;
        let is_versioned = mount.pointer("/data/options/version").is_some_and(|version| version == "2");
        let base = mount.pointer("/data/path").and_then(Value::as_str).filter(|_| is_versioned)?;
        let rest = path.trim_start_matches('/').strip_prefix(base)?;
        let is_whole = ["data", "metadata"].contains(&rest.split(['/', '?']).next()?);
        (!is_whole).then(|| format!("{base}{part}/{rest}"))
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
        let failed = |error: reqwest::Error| {
            VaultError::Unavailable(format!("{} does not answer: {}", self.host(), cause(&error)))
        };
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
        let mut response = request.send().await.map_err(failed)?;
        let status = response.status().as_u16();
        let mut received = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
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
