//! HTTP requests that components send. They leave as the guest wrote them: no header is added, and no path normalised.

use std::error::Error as StdError;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use http::uri::Scheme;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::client::legacy::connect::{HttpConnector, capture_connection};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody, WasiHttpHooks};

use super::memory::{MemoryAccount, heap_of_headers};
use super::sockets::NetworkPolicy;

/// Timeout of each phase of a request if the component sets none.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(600);
/// Requests of one instance that connect at once. Further ones wait.
const MAX_CONNECTING: usize = 64;
/// Unread bytes of a response, and so the size of its head.
const BUFFER_BYTES: usize = 128 << 10;
/// Estimated heap of a connection.
const CONNECTION_BYTES: i64 = 32 << 10;

type Connector = HttpsConnector<HttpConnector<Resolver>>;

/// Sends requests of components to hosts that the policy allows.
#[derive(Debug)]
pub(super) struct OutgoingHttp {
    policy: Arc<NetworkPolicy>,
    /// The CAs of the task's `ca_file`.
    own_roots: RootCertStore,
    /// Each connector is created for its first request. Only the one for TLS reads the node's CAs.
    plain: OnceLock<Connector>,
    secure: OnceLock<Connector>,
}

impl OutgoingHttp {
    /// `authorities` is PEM, or empty.
    pub(super) fn new(policy: Arc<NetworkPolicy>, authorities: &[u8]) -> Result<Arc<Self>, String> {
        let mut own_roots = RootCertStore::empty();
        let pem = authorities.strip_prefix("\u{feff}".as_bytes()).unwrap_or(authorities);
        for certificate in CertificateDer::pem_slice_iter(pem) {
            let certificate = certificate.map_err(|error| format!("ca_file is not valid PEM: {error}"))?;
            own_roots.add(certificate).map_err(|error| format!("ca_file has an invalid certificate: {error}"))?;
        }
        if own_roots.is_empty() && !authorities.is_empty() {
            return Err("ca_file has no certificate in PEM".to_owned());
        }
        Ok(Arc::new(Self { policy, own_roots, plain: OnceLock::new(), secure: OnceLock::new() }))
    }

    fn connector(&self, is_secure: bool) -> &Connector {
        if !is_secure {
            return self.plain.get_or_init(|| new_connector(RootCertStore::empty()));
        }
        self.secure.get_or_init(|| {
            let mut roots = self.own_roots.clone();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            new_connector(roots)
        })
    }

    async fn send(
        &self,
        mut request: http::Request<WasiBody>,
        options: RequestOptions,
        connecting: &Semaphore,
        executor: InstanceExecutor,
    ) -> Result<http::Response<WasiBody>, Error> {
        let uri = request.uri();
        let is_secure = uri.scheme() == Some(&Scheme::HTTPS);
        let host = uri.host().ok_or(Error::HttpRequestUriInvalid)?;
        let port = port_of(uri).ok_or(Error::HttpRequestUriInvalid)?;
        let destination = format!("{host}:{port}");
        if !self.policy.allows(host, port) {
            self.policy.log_denied(destination);
            return Err(Error::HttpRequestDenied);
        }

        let RequestOptions { connect_timeout, first_byte_timeout, between_bytes_timeout } = options;
        let mut builder = Client::builder(executor);
        // A request on a kept connection fails if the server is just closing that, and its body cannot be sent again.
        builder.pool_max_idle_per_host(0).http1_max_buf_size(BUFFER_BYTES);
        let client = builder.build(self.connector(is_secure).clone());
        let turn = connecting.acquire().await;
        let mut connection = capture_connection(&mut request);
        let late = async {
            let connected = connection.wait_for_connection_metadata().map(drop);
            if timeout(connect_timeout.unwrap_or(DEFAULT_TIMEOUT), connected).await.is_err() {
                return Error::ConnectionTimeout;
            }
            // The guest may finish this request only after it has begun further ones.
            drop(turn);
            tokio::time::sleep(first_byte_timeout.unwrap_or(DEFAULT_TIMEOUT)).await;
            Error::ConnectionReadTimeout
        };
        let (error, explanation) = tokio::select! {
            biased;
            response = client.request(request) => match response {
                Ok(response) => {
                    let pause = between_bytes_timeout.unwrap_or(DEFAULT_TIMEOUT);
                    return Ok(response.map(|body| with_timeout(body, pause)));
                }
                Err(error) => (cause_of(&error), chain(&error).last().map(ToString::to_string).unwrap_or_default()),
            },
            error = late => {
                let explanation = error.to_string();
                (error, explanation)
            }
        };
        self.policy.log_once(format!("a request to {destination} failed: {explanation}"));
        Err(error)
    }
}

/// `None` if what stands for the port is no port.
fn port_of(uri: &http::Uri) -> Option<u16> {
    let host_and_port = uri.authority()?.as_str().rsplit('@').next()?;
    match host_and_port.strip_prefix(uri.host()?)? {
        "" | ":" if uri.scheme() == Some(&Scheme::HTTPS) => Some(443),
        "" | ":" => Some(80),
        _ => uri.port_u16(),
    }
}

/// It follows no redirect and uses no proxy, which would bypass the policy.
fn new_connector(roots: RootCertStore) -> Connector {
    let tls = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let mut tcp = HttpConnector::new_with_resolver(Resolver);
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_tcp_user_timeout(Some(DEFAULT_TIMEOUT));
    let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_all_versions();
    connector.wrap_connector(tcp)
}

/// Runs connections until their instance fails. One with a slow server would keep memory that others wait for.
#[derive(Debug, Clone)]
struct InstanceExecutor(CancellationToken);

impl<F: Future<Output: Send> + Send + 'static> hyper::rt::Executor<F> for InstanceExecutor {
    fn execute(&self, connection: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(connection));
    }
}

/// The system's resolver, with errors that can be told from those of a connection.
#[derive(Debug, Clone, Copy)]
struct Resolver;

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct LookupFailed(io::Error);

impl tower_service::Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = LookupFailed;
    type Future = BoxFuture<'static, Result<Self::Response, LookupFailed>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), LookupFailed>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str(), 0)).await.map_err(LookupFailed)?;
            Ok(found.collect::<Vec<_>>().into_iter())
        })
    }
}

/// A body that fails if the next frame does not arrive within `pause`.
fn with_timeout(body: Incoming, pause: Duration) -> WasiBody {
    let frames = futures::stream::unfold(Some(body), move |body| async move {
        let mut body = body?;
        match timeout(pause, body.frame()).await {
            Ok(None) => None,
            Ok(Some(Ok(frame))) => Some((Ok(frame), Some(body))),
            Ok(Some(Err(error))) => Some((Err(cause_of(&error)), None)),
            Err(_) => Some((Err(Error::ConnectionReadTimeout), None)),
        }
    });
    StreamBody::new(frames.boxed()).boxed_unsync()
}

/// An error and its causes, the outermost first.
fn chain<'a>(error: &'a (dyn StdError + 'static)) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        // Its `source` would skip the error that it wraps.
        Some(error) => error.get_ref().map(|inner| inner as &(dyn StdError + 'static)),
        None => error.source(),
    })
}

/// The code of `wasi:http` for the innermost cause that has one.
fn cause_of(error: &(dyn StdError + 'static)) -> Error {
    chain(error).filter_map(code_of).last().unwrap_or_else(|| Error::InternalError(Some(error.to_string())))
}

fn code_of(error: &(dyn StdError + 'static)) -> Option<Error> {
    if error.is::<LookupFailed>() {
        return Some(Error::DnsError { rcode: None, info_code: None });
    }
    if let Some(error) = error.downcast_ref::<rustls::Error>() {
        return Some(match error {
            rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented => Error::TlsCertificateError,
            rustls::Error::AlertReceived(alert) => {
                Error::TlsAlertReceived { alert_id: Some((*alert).into()), alert_message: Some(format!("{alert:?}")) }
            }
            _ => Error::TlsProtocolError,
        });
    }
    if let Some(error) = error.downcast_ref::<hyper::Error>() {
        return Some(if error.is_incomplete_message() {
            Error::HttpResponseIncomplete
        } else {
            Error::HttpProtocolError
        });
    }
    match error.downcast_ref::<io::Error>()?.kind() {
        ErrorKind::ConnectionRefused => Some(Error::ConnectionRefused),
        ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted | ErrorKind::BrokenPipe => {
            Some(Error::ConnectionTerminated)
        }
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => Some(Error::DestinationIpUnroutable),
        ErrorKind::TimedOut => Some(Error::ConnectionTimeout),
        ErrorKind::UnexpectedEof => Some(Error::HttpResponseIncomplete),
        _ => None,
    }
}

/// Connects one instance with the shared connectors.
#[derive(Debug)]
pub(super) struct OutgoingHttpHooks {
    http: Arc<OutgoingHttp>,
    connecting: Arc<Semaphore>,
    account: MemoryAccount,
    failed: CancellationToken,
}

impl OutgoingHttpHooks {
    pub(super) fn new(http: Arc<OutgoingHttp>, account: MemoryAccount) -> Self {
        Self { http, connecting: Arc::new(Semaphore::new(MAX_CONNECTING)), account, failed: CancellationToken::new() }
    }

    /// Closes the connections of an instance that has failed. Those of others go on until they have sent their last bytes.
    pub(super) fn close_connections(&self) {
        self.failed.cancel();
    }
}

type Processed = Box<dyn Future<Output = Result<(), Error>> + Send>;

impl WasiHttpHooks for OutgoingHttpHooks {
    /// The client adds it for HTTP/1. Some servers of HTTP/2 refuse a request that has one.
    fn set_host_header(&mut self) -> bool {
        false
    }

    fn send_request(
        &mut self,
        request: http::Request<WasiBody>,
        options: Option<RequestOptions>,
        _processed: Processed,
    ) -> Box<dyn Future<Output = Result<(http::Response<WasiBody>, Processed), Error>> + Send> {
        let http = Arc::clone(&self.http);
        let connecting = Arc::clone(&self.connecting);
        let account = self.account.clone();
        let executor = InstanceExecutor(self.failed.clone());
        let request = request.map(|body| account.credit_frames(body));
        Box::new(async move {
            account.charge_heap_from_outside(CONNECTION_BYTES);
            let response = http.send(request, options.unwrap_or_default(), &connecting, executor).await?;
            account.charge_heap_from_outside(heap_of_headers(response.headers()).cast_signed());
            Ok((response, Box::new(std::future::ready(Ok(()))) as Processed))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_port_is_that_of_the_scheme() {
        for (uri, port) in [
            ("http://a/", Some(80)),
            ("https://[::1]/", Some(443)),
            ("http://a:/", Some(80)),
            ("http://1:81/", Some(81)),
            ("http://a:99999/", None),
            ("http://a:aba/", None),
        ] {
            assert_eq!(port_of(&uri.parse().unwrap()), port, "{uri}");
        }
    }
}
