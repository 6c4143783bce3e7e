//! A typed client of the API: one method per endpoint, over HTTP/1.1 on TCP, TLS or a Unix socket.
//!
//! Reads return the value and a [`QueryMeta`], writes the endpoint's response. Connections are reused. Every call has a
//! deadline. Only reads, and writes whose documentation says so, are safe to repeat.
//!
//! [`Client::watch`] repeats a read as a blocking query, and [`Client::events`] follows the event stream.
//!
//! The pool of connections is our own, because [`Error::Broken`] contains an error of `hyper`, which the pool of
//! `hyper-util` does not return.

mod address;
mod connection;
mod error;
mod error_message;
mod frames;
mod notify;
mod query;
mod snapshots;
mod timeline;
mod tls;
mod unset_fields;
mod watch;

mod acl;
mod allocations;
mod apps;
mod certificates;
mod cluster;
mod csi;
mod deployments;
mod evaluations;
mod events;
mod gitops;
mod interactive;
mod job_logs;
mod jobs;
mod mesh;
mod nodes;
mod regions;
mod services;
mod sizing;
mod variables;
mod volume_archives;
mod volumes;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Either, Full};
use hyper::body::Incoming;
use orch_go_json::Layout;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use address::{Address, InvalidAddress};
pub use allocations::LogOptions;
pub use cluster::{LogExportRequest, MonitorRequest};
pub use error::{Error, ErrorKind};
pub use error_message::ErrorMessage;
pub use events::EventOptions;
pub use frames::Frames;
pub use interactive::{ActionOptions, Exec, ExecOptions, ExecReader, ExecWriter, PortConnection};
pub use job_logs::{JobLogLines, JobLogOptions};
pub use jobs::DeregisterOptions;
pub use orch_model::error_code::ErrorCode;
pub use query::{QueryMeta, QueryOptions};
pub use tls::Tls;
/// The version of rustls whose configuration [`Tls`] takes.
pub use tokio_rustls::rustls;
pub use variables::{LockOperation, VariableWritten};
pub use volume_archives::Archive;

use connection::{Connection, RequestBody, SendFailure};
use query::Query;
use tls::HttpsFailure;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a response, in addition to the time that a blocking query asks for.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of idle connections.
const MAX_IDLE: usize = 64;

/// The agent that a [`Client`] talks to, and the defaults of its requests.
#[derive(Clone, Default)]
pub struct Config {
    /// `http://host:port` or `unix:///path`; the port is 4646 if none is given.
    pub address: Address,
    /// Default namespace of requests; empty for the agent's default.
    pub namespace: String,
    /// Region of requests; empty for the agent's own.
    pub region: String,
    /// Secret ID of the ACL token; empty for none.
    pub token: String,
}

impl fmt::Debug for Config {
    /// Leaves the token out.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { address, namespace, region, token: _ } = self;
        f.debug_struct("Config")
            .field("address", address)
            .field("namespace", namespace)
            .field("region", region)
            .finish_non_exhaustive()
    }
}

/// A client of one agent; cheap to clone.
#[derive(Debug, Clone)]
pub struct Client {
    config: Config,
    /// Without TLS settings, the client connects to `http://` and `unix://` addresses.
    tls: Option<Tls>,
    /// Extra headers, which replace the client's own headers of the same name.
    headers: HeaderMap,
    idle: Arc<Mutex<Vec<Connection>>>,
    /// Whether the agent is known to take tokens over plain HTTP.
    takes_plain_text: Arc<AtomicBool>,
}

/// An unparsed response, for endpoints without a method here.
#[derive(Debug, Clone)]
pub struct RawResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

const NO_BODY: Option<&()> = None;

impl Client {
    /// A client of the agent at `config.address`. It connects with the first request.
    pub fn new(config: Config) -> Self {
        Self { config, tls: None, headers: HeaderMap::new(), idle: Arc::default(), takes_plain_text: Arc::default() }
    }

    /// The same client for the `https://` address that [`Address::of_https`] has read.
    #[must_use]
    pub fn with_tls(self, tls: Tls) -> Self {
        Self { tls: Some(tls), idle: Arc::default(), ..self }
    }

    /// The same client with a name and password for a proxy in front of the agent.
    #[must_use]
    pub fn with_basic_auth(mut self, user: &str, password: &str) -> Self {
        let value = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
        let mut value = HeaderValue::try_from(value).expect("Base64 and a space are valid in a header");
        value.set_sensitive(true);
        self.headers.insert(header::AUTHORIZATION, value);
        self
    }

    /// The same client with a further header in each request.
    #[must_use]
    pub fn with_header(mut self, name: header::HeaderName, value: HeaderValue) -> Self {
        self.headers.append(name, value);
        self
    }

    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// Scheme, host and port of the agent, as a browser needs them; `None` for a Unix socket.
    pub fn origin(&self) -> Option<String> {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        matches!(self.config.address, Address::Tcp { .. }).then(|| format!("{scheme}://{}", self.config.address.host()))
    }

    /// The same client with another default namespace.
    #[must_use]
    pub fn in_namespace(&self, namespace: &str) -> Self {
        Self { config: Config { namespace: namespace.to_owned(), ..self.config.clone() }, ..self.clone() }
    }

    /// The same client for another region.
    #[must_use]
    pub fn in_region(&self, region: &str) -> Self {
        Self { config: Config { region: region.to_owned(), ..self.config.clone() }, ..self.clone() }
    }

    /// The same client with another token.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        Self { config: Config { token: token.to_owned(), ..self.config.clone() }, ..self.clone() }
    }

    /// Sends a request to `path` (with its query, such as `/v1/jobs?prefix=a`) and returns the response, whatever its
    /// status.
    ///
    /// Namespace, region and token are added as in every call.
    pub async fn raw(&self, method: Method, path: &str, body: Option<Bytes>) -> Result<RawResponse, Error> {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let query = Query::raw(query).add_defaults(&self.config);
        let within = query.longest_wait().saturating_add(ANSWER_TIMEOUT);
        let (connection, response) = self.send(method, path, &query, body.unwrap_or_default(), within).await?;
        let (parts, body) = response.into_parts();
        let body = self.read(connection, body, within).await?;
        Ok(RawResponse { status: parts.status, headers: parts.headers, body })
    }

    async fn get<T: DeserializeOwned>(&self, path: &str, options: &QueryOptions) -> Result<(T, QueryMeta), Error> {
        self.get_with(path, options, &[]).await
    }

    async fn get_with<T: DeserializeOwned>(
        &self,
        path: &str,
        options: &QueryOptions,
        params: &[(&str, &str)],
    ) -> Result<(T, QueryMeta), Error> {
        let (body, meta) = self.get_bytes(path, options, params).await?;
        Ok((decode(path, &body)?, meta))
    }

    async fn get_bytes(
        &self,
        path: &str,
        options: &QueryOptions,
        params: &[(&str, &str)],
    ) -> Result<(Bytes, QueryMeta), Error> {
        let query = Query::of(options).add_all(params).add_defaults(&self.config);
        let wait = options.longest_wait().saturating_add(ANSWER_TIMEOUT);
        let (connection, response) = self.send(Method::GET, path, &query, Bytes::new(), wait).await?;
        let meta = QueryMeta::of(response.headers());
        let body = self.accepted(connection, response, wait).await?;
        Ok((body, meta))
    }

    async fn get_frames(&self, path: &str, params: &[(&str, &str)]) -> Result<Frames, Error> {
        self.frames(Method::GET, path, params, Bytes::new()).await
    }

    async fn frames(&self, method: Method, path: &str, params: &[(&str, &str)], body: Bytes) -> Result<Frames, Error> {
        let query = Query::default().add_all(params).add_defaults(&self.config);
        let (connection, response) = self.send(method, path, &query, body, ANSWER_TIMEOUT).await?;
        if response.status().is_success() {
            return Ok(Frames::new(path, connection, response.into_body()));
        }
        self.accepted(connection, response, ANSWER_TIMEOUT).await.map(|_| Frames::ended(path))
    }

    async fn write<B: Serialize + Sync, T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        params: &[(&str, &str)],
        body: Option<&B>,
    ) -> Result<T, Error> {
        let body = self.write_bytes(method, path, params, body).await?;
        decode(path, &body)
    }

    /// Writes to `path` and ignores the body of the response.
    async fn write_bytes<B: Serialize + Sync>(
        &self,
        method: Method,
        path: &str,
        params: &[(&str, &str)],
        body: Option<&B>,
    ) -> Result<Bytes, Error> {
        let body = match body {
            Some(body) => orch_go_json::to_vec(body, Layout::Compact).map_err(Error::Encode)?.into(),
            None => Bytes::new(),
        };
        let query = Query::default().add_all(params).add_defaults(&self.config);
        let (connection, response) = self.send(method, path, &query, body, ANSWER_TIMEOUT).await?;
        self.accepted(connection, response, ANSWER_TIMEOUT).await
    }

    /// The body of a successful response; other statuses become errors.
    async fn accepted(
        &self,
        connection: Connection,
        response: http::Response<Incoming>,
        within: Duration,
    ) -> Result<Bytes, Error> {
        let (head, body) = response.into_parts();
        let body = self.read(connection, body, within).await?;
        if head.status.is_success() { Ok(body) } else { Err(Error::status(head.status, &head.headers, &body)) }
    }

    /// Sends a request over an idle connection, or a new one.
    ///
    /// The agent may close an idle connection at the same moment. Then the request is sent once more, unless it is a
    /// write that may have arrived.
    async fn send(
        &self,
        method: Method,
        path: &str,
        query: &Query,
        body: Bytes,
        within: Duration,
    ) -> Result<(Connection, http::Response<Incoming>), Error> {
        if let Some(connection) = self.take_idle() {
            let request = self.request(method.clone(), path, query, body.clone())?;
            match self.send_over(connection, request, within).await? {
                Ok(answered) => return Ok(answered),
                Err(failure) if failure.unsent || method == Method::GET => {}
                Err(failure) => return Err(self.broken(failure.source)),
            }
        }
        let connection = self.connect().await?;
        let request = self.request(method, path, query, body)?;
        self.send_over(connection, request, within).await?.map_err(|failure| self.broken(failure.source))
    }

    async fn connect(&self) -> Result<Connection, Error> {
        if self.exposes_token() && !self.takes_plain_text.load(Ordering::Relaxed) {
            Box::pin(self.check_plain_text()).await?;
        }
        Connection::open(&self.config.address, self.tls.as_ref(), CONNECT_TIMEOUT).await
    }

    /// Whether requests may carry a token over a network without encryption.
    fn exposes_token(&self) -> bool {
        let Address::Tcp { host, .. } = &self.config.address else { return false };
        let is_loopback = host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        self.tls.is_none() && !self.config.token.is_empty() && !is_loopback
    }

    /// Fails if the agent wants HTTPS. It asks without the token, which would otherwise be refused after it has leaked.
    async fn check_plain_text(&self) -> Result<(), Error> {
        let connection = Connection::open(&self.config.address, None, CONNECT_TIMEOUT).await?;
        let request =
            self.with_token("").request(Method::GET, "/v1/orch/acl/permissions", &Query::default(), Bytes::new())?;
        let answer = self.send_over(connection, request, ANSWER_TIMEOUT).await?;
        let (connection, response) = answer.map_err(|failure| self.broken(failure.source))?;
        match self.accepted(connection, response, ANSWER_TIMEOUT).await {
            Err(error) if error.asks_for_https() => return Err(error),
            Ok(_) | Err(Error::Status { .. }) => {}
            Err(error) => return Err(error),
        }
        self.takes_plain_text.store(true, Ordering::Relaxed);
        Ok(())
    }

    async fn send_over(
        &self,
        mut connection: Connection,
        request: Request<RequestBody>,
        within: Duration,
    ) -> Result<Result<(Connection, http::Response<Incoming>), SendFailure>, Error> {
        let answer = tokio::time::timeout(within, connection.send(request)).await.map_err(|_| self.too_late(within))?;
        Ok(answer.map(|response| (connection, response)))
    }

    fn broken(&self, source: hyper::Error) -> Error {
        let address = self.config.address.clone();
        match tls::refusal_in(&source).filter(|_| self.tls.is_some()) {
            Some(refusal) => Error::Unreachable { source: HttpsFailure::wrap(&address, refusal), address },
            None => Error::Broken { address, source },
        }
    }

    fn too_late(&self, within: Duration) -> Error {
        Error::Timeout { address: self.config.address.clone(), seconds: within.as_secs() }
    }

    fn request(&self, method: Method, path: &str, query: &Query, body: Bytes) -> Result<Request<RequestBody>, Error> {
        let uri = query.append_to(path);
        let mut request = Request::builder().method(method).uri(&uri).header(header::HOST, self.config.address.host());
        if !self.config.token.is_empty() {
            request = request.header("x-nomad-token", &self.config.token);
        }
        if !body.is_empty() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        if let Some(headers) = request.headers_mut() {
            headers.extend(self.headers.clone());
        }
        request.body(Either::Left(Full::new(body))).map_err(|source| Error::Request { uri, source })
    }

    /// Reads a body to its end, and makes the connection idle again.
    async fn read(&self, connection: Connection, body: Incoming, within: Duration) -> Result<Bytes, Error> {
        let collected = tokio::time::timeout(within, body.collect()).await.map_err(|_| self.too_late(within))?;
        let body = collected.map_err(|source| self.broken(source))?;
        let mut idle = self.idle.lock();
        if idle.len() < MAX_IDLE {
            idle.push(connection);
        }
        Ok(body.to_bytes())
    }

    /// An idle connection that the agent has not closed.
    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle.lock();
        std::iter::from_fn(|| idle.pop()).find(|connection| !connection.is_closed())
    }
}

fn decode<T: DeserializeOwned>(path: &str, body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body).map_err(|source| Error::Decode { path: path.to_owned(), source })
}

/// A path of `parts`, which are escaped.
fn path<'a>(parts: impl IntoIterator<Item = &'a str>) -> String {
    let mut path = String::from("/v1");
    for part in parts {
        path.push('/');
        path.extend(percent_encoding::utf8_percent_encode(part, query::COMPONENT));
    }
    path
}

#[cfg(test)]
mod tests;
