//! Requests to the API.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use orch_http_client::{Endpoint, InvalidSettings, TlsSettings, cause};
use orch_model::ids::Secret;
use orch_model::{Nanos, Timestamp};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// A burst of requests opens more connections than it uses, and idle ones count against Consul's limit for an address.
const MAX_IDLE: usize = 16;

/// The longest message of Consul that is repeated.
const MAX_MESSAGE: usize = 400;

/// The secret of an ACL token.
pub type Token = Secret<String>;

/// How to reach a Consul agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsulSettings {
    /// URL of its API without `/v1`, or `unix://` and the path of a socket.
    pub address: String,
    pub token: Option<Token>,
    /// `user:password`, for a proxy in front of it.
    pub auth: Option<Secret<String>>,
    pub tls: TlsSettings,
    pub timeout: Duration,
}

/// A request has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConsulError {
    #[error("cannot reach Consul at {address}: {reason}")]
    Unreachable { address: String, reason: String },
    #[error("Consul answers {path} with {status}: {message}")]
    Refused { path: String, status: StatusCode, message: String },
}

impl ConsulError {
    pub(crate) fn refused(path: &str, status: StatusCode, text: &str) -> Self {
        Self::Refused { path: path.to_owned(), status, message: text.trim().chars().take(MAX_MESSAGE).collect() }
    }
}

/// An instance in Consul's catalogue.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CatalogEntry {
    pub service_address: String,
    pub service_port: u16,
    pub service_meta: Option<BTreeMap<String, String>>,
}

/// Name and datacenter of a Consul agent.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AgentFacts {
    pub node_name: String,
    pub datacenter: String,
}

/// A client of one Consul agent; cheap to clone.
#[derive(Debug, Clone)]
pub struct ConsulClient {
    endpoint: Arc<Endpoint>,
    settings: Arc<ConsulSettings>,
}

impl ConsulClient {
    /// Checks `settings` and reads the files that they name. Sends nothing.
    pub fn open(settings: ConsulSettings) -> Result<Self, InvalidSettings> {
        let ConsulSettings { address, tls, timeout, .. } = &settings;
        let endpoint = match address.strip_prefix("unix://") {
            Some(path) => orch_http_client::connect_with("http://localhost", tls, *timeout, |builder| {
                builder.pool_max_idle_per_host(MAX_IDLE).unix_socket(path)
            })?,
            None => orch_http_client::connect_with(address, tls, *timeout, |builder| {
                builder.pool_max_idle_per_host(MAX_IDLE)
            })?,
        };
        Ok(Self { endpoint: Arc::new(endpoint), settings: Arc::new(settings) })
    }

    pub async fn agent(&self) -> Result<AgentFacts, ConsulError> {
        let answer = self.get(&["agent", "self"]).await?;
        self.parse(&answer["Config"])
    }

    /// All instances of a service in the agent's datacenter, whatever their health.
    pub async fn instances(&self, service: &str) -> Result<Vec<CatalogEntry>, ConsulError> {
        self.parse(&self.get(&["catalog", "service", service]).await?)
    }

    /// Exchanges a workload identity for a token.
    pub async fn log_in(&self, method: &str, identity: &Secret<String>, alloc: &str) -> Result<Token, ConsulError> {
        let body = json!({ "AuthMethod": method, "BearerToken": identity, "Meta": { "alloc_id": alloc } });
        // A login must have no token, not even the agent's.
        let answer = self.call(Method::POST, &["acl", "login"], None, Some(&Token::default()), Some(body)).await?;
        self.parse(&answer["SecretID"])
    }

    /// The time from `now` until half of a token's life has passed; `None` if it never expires.
    ///
    /// Zero if Consul does not know the token. Consul cannot extend a token: its holder has to log in again.
    pub async fn half_life(&self, token: &Token, now: Timestamp) -> Result<Option<Duration>, ConsulError> {
        let answer = match self.call(Method::GET, &["acl", "token", "self"], None, Some(token), None).await {
            Err(ConsulError::Refused { message, .. }) if message.contains("ACL not found") => {
                return Ok(Some(Duration::ZERO));
            }
            answer => answer?,
        };
        let time = |name: &str| {
            let time: jiff::Timestamp = answer[name].as_str()?.parse().ok()?;
            i64::try_from(time.as_nanosecond()).ok().map(Timestamp)
        };
        let life = time("CreateTime").zip(time("ExpirationTime"));
        Ok(life.map(|(created, expires)| created.plus(Nanos(expires.since(created).0 / 2)).since(now).to_std()))
    }

    /// Destroys the token of a login. Succeeds if Consul does not know it.
    pub async fn log_out(&self, token: &Token) -> Result<(), ConsulError> {
        match self.call(Method::POST, &["acl", "logout"], None, Some(token), None).await {
            Err(ConsulError::Refused { status, .. }) if status.is_client_error() => Ok(()),
            answer => answer.map(drop),
        }
    }

    pub(crate) async fn get(&self, path: &[&str]) -> Result<Value, ConsulError> {
        self.call(Method::GET, path, None, None, None).await
    }

    /// Sends a request with `token`, or else with the agent's. The parts of `path` follow `/v1`, and are escaped.
    pub async fn call(
        &self,
        method: Method,
        path: &[&str],
        query: Option<&str>,
        token: Option<&Token>,
        body: Option<Value>,
    ) -> Result<Value, ConsulError> {
        let mut request = self.request(method, path, query, token);
        if let Some(body) = body {
            request = request.header(http::header::CONTENT_TYPE, "application/json").body(body.to_string());
        }
        let response = request.send().await.map_err(|error| self.unreachable(cause(&error)))?;
        let status = response.status();
        let path = response.url().path().to_owned();
        let text = response.text().await.map_err(|error| self.unreachable(cause(&error)))?;
        if !status.is_success() {
            return Err(ConsulError::refused(&path, status, &text));
        }
        Ok(serde_json::from_str(&text).unwrap_or_default())
    }

    pub(crate) fn request(
        &self,
        method: Method,
        path: &[&str],
        query: Option<&str>,
        token: Option<&Token>,
    ) -> reqwest::RequestBuilder {
        let mut url = self.endpoint.url.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().push("v1").extend(path);
        }
        url.set_query(query);
        let mut request = self.endpoint.http.request(method, url).headers(self.endpoint.headers.clone());
        if let Some(token) = token.or(self.settings.token.as_ref()).filter(|token| !token.reveal().is_empty()) {
            request = request.header("x-consul-token", token.reveal());
        }
        if let Some(auth) = self.settings.auth.as_ref().map(Secret::reveal) {
            let (user, password) = auth.split_once(':').unwrap_or((auth, ""));
            request = request.basic_auth(user, Some(password));
        }
        request
    }

    fn parse<T: DeserializeOwned>(&self, answer: &Value) -> Result<T, ConsulError> {
        T::deserialize(answer).map_err(|_| self.not_consul())
    }

    pub(crate) fn not_consul(&self) -> ConsulError {
        self.unreachable("the program there does not answer like Consul".to_owned())
    }

    pub(crate) fn unreachable(&self, reason: String) -> ConsulError {
        ConsulError::Unreachable { address: self.settings.address.clone(), reason }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ConsulDouble;

    #[tokio::test]
    async fn a_token_is_due_at_half_of_its_life_or_when_consul_has_lost_it() {
        let consul = ConsulDouble::start();
        let settings =
            ConsulSettings { address: consul.address(), timeout: Duration::from_secs(30), ..Default::default() };
        let client = ConsulClient::open(settings).unwrap();
        let token = client.log_in("method", &Secret::default(), "alloc").await.unwrap();
        let at_minute = async |minute: i64| client.half_life(&token, Timestamp(Nanos::from_secs(60 * minute).0)).await;
        assert_eq!(at_minute(10).await, Ok(None));
        consul.backdate_tokens();
        assert_eq!(at_minute(10).await, Ok(Some(Duration::from_secs(20 * 60))));
        assert_eq!(at_minute(31).await, Ok(Some(Duration::ZERO)));
        client.log_out(&token).await.unwrap();
        assert_eq!(at_minute(10).await, Ok(Some(Duration::ZERO)));
    }

    #[tokio::test]
    async fn the_configured_token_is_sent() {
        let consul = ConsulDouble::start();
        for token in [None, Some(Secret::new("unknown".to_owned()))] {
            let is_accepted = token.is_none();
            let settings = ConsulSettings {
                address: consul.address(),
                token,
                timeout: Duration::from_secs(30),
                ..Default::default()
            };
            assert_eq!(ConsulClient::open(settings).unwrap().agent().await.is_ok(), is_accepted);
        }
    }

    #[tokio::test]
    async fn the_configured_user_and_password_are_sent() {
        let echo = async |headers: http::HeaderMap| json!(headers["authorization"].to_str().unwrap()).to_string();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(echo)).await });
        let auth = Some(Secret::new("ann:a:b".to_owned()));
        let settings = ConsulSettings { address, auth, timeout: Duration::from_secs(30), ..Default::default() };
        assert_eq!(ConsulClient::open(settings).unwrap().get(&["echo"]).await, Ok(json!("Basic YW5uOmE6Yg==")));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_to_a_silent_consul_ends_at_the_configured_timeout() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}", silent.local_addr().unwrap());
        for seconds in [1, 2] {
            let settings = ConsulSettings {
                address: address.clone(),
                timeout: Duration::from_secs(seconds),
                ..Default::default()
            };
            let began = tokio::time::Instant::now();
            let error = ConsulClient::open(settings).unwrap().agent().await.unwrap_err();
            assert_eq!(error, ConsulError::Unreachable { address: address.clone(), reason: "timeout".to_owned() });
            assert_eq!(began.elapsed().as_secs(), seconds);
        }
    }
}
