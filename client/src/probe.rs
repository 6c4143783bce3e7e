//! Running one health check.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orch_http_client::{TlsSettings, cause};
use parking_lot::Mutex;
use reqwest::header::{CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue, TE};
use reqwest::{Client, Method, Response, Url, redirect};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::oneshot;

/// The part of an output that is kept, in bytes.
const OUTPUT_BYTES: usize = 3 << 10;

/// Limit of a request, beyond the timeout of its check.
const LONGEST: Duration = Duration::from_secs(3600);

/// Time in which the proxy of a container engine finds out that a task does not listen.
const PROXY_DELAY: Duration = Duration::from_millis(100);

/// Redirects that a check follows on the same host.
const MAX_REDIRECTS: usize = 10;

/// The request, connection or command that a check tries.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Probe {
    /// The port accepts a connection, or a process receives datagrams on it.
    Port {
        host: String,
        port: u16,
        /// The network of the process, if it is not the host's.
        namespace: Option<PathBuf>,
    },
    /// The same behind the proxy of a container engine, which accepts each connection, and closes it if the task does not.
    PublishedPort {
        host: String,
        port: u16,
    },
    Tcp {
        host: String,
        port: u16,
    },
    Http(Box<HttpProbe>),
    Grpc {
        is_tls: bool,
        host: String,
        port: u16,
        /// Name for the gRPC health protocol; empty for the server as a whole.
        service: String,
        skips_verification: bool,
        /// Name in the server's certificate, if it is not the address.
        server_name: String,
    },
    /// A probe that connects in this network namespace.
    Inside(PathBuf, Arc<Self>),
    /// A command in the task at this position.
    Script {
        task: usize,
        /// Empty for the health check of the task's image.
        command: Vec<String>,
        /// Whether exit code 1 only warns.
        may_warn: bool,
    },
}

/// An HTTP request whose response tells whether a service is healthy.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct HttpProbe {
    pub(crate) is_https: bool,
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) path: String,
    /// Empty for `GET`.
    pub(crate) method: String,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: String,
    pub(crate) skips_verification: bool,
    /// Name in the server's certificate, if it is not the address.
    pub(crate) server_name: String,
}

/// Whether a service is healthy, according to one check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckVerdict {
    Passing,
    Warning,
    Critical,
}

/// Result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) verdict: CheckVerdict,
    /// Status of an HTTP response, or 0.
    pub(crate) status_code: u16,
    pub(crate) output: String,
}

impl Outcome {
    pub(crate) fn passing(output: impl Into<String>) -> Self {
        Self { verdict: CheckVerdict::Passing, status_code: 0, output: output.into() }
    }

    pub(crate) fn critical(output: impl Into<String>) -> Self {
        Self { verdict: CheckVerdict::Critical, status_code: 0, output: output.into() }
    }

    /// The result of an `exec` check: only exit code 0 passes.
    pub(crate) fn from_exec(code: i32, output: &[u8]) -> Self {
        Self {
            verdict: if code == 0 { CheckVerdict::Passing } else { CheckVerdict::Critical },
            ..Self::from_script(code, output)
        }
    }

    /// The result of a script: exit code 0 passes, 1 warns.
    pub(crate) fn from_script(code: i32, output: &[u8]) -> Self {
        let verdict = match code {
            0 => CheckVerdict::Passing,
            1 => CheckVerdict::Warning,
            _ => CheckVerdict::Critical,
        };
        let output = &output[..output.len().min(OUTPUT_BYTES)];
        Self { verdict, status_code: 0, output: String::from_utf8_lossy(output).into_owned() }
    }
}

/// HTTP clients by the settings that requests share.
#[derive(Debug, Clone, Default)]
pub(crate) struct Probes {
    clients: Arc<Mutex<BTreeMap<ClientKind, Client>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ClientKind {
    is_grpc: bool,
    is_tls: bool,
    skips_verification: bool,
}

impl Probes {
    /// Runs a check that needs no task. It takes no longer than `timeout`.
    pub(crate) async fn run(&self, probe: &Probe, timeout: Duration) -> Outcome {
        let run = async {
            match probe {
                Probe::Port { host, port, namespace } => accepts(host, *port, namespace.as_deref()).await,
                Probe::PublishedPort { host, port } => stays_open(host, *port).await,
                Probe::Tcp { host, port } => match TcpStream::connect((host.as_str(), *port)).await {
                    Ok(_) => Outcome::passing("nomad: tcp ok"),
                    Err(error) => Outcome::critical(format!("cannot connect to {host}:{port}: {error}")),
                },
                Probe::Http(request) => self.http(request).await.unwrap_or_else(Outcome::critical),
                Probe::Grpc { is_tls, host, port, service, skips_verification, server_name } => {
                    let kind = ClientKind { is_grpc: true, is_tls: *is_tls, skips_verification: *skips_verification };
                    let scheme = if *is_tls { "https" } else { "http" };
                    let answer = async {
                        let endpoint = self.endpoint(kind, scheme, host, *port, server_name)?;
                        grpc(endpoint, service).await
                    };
                    answer.await.unwrap_or_else(Outcome::critical)
                }
                Probe::Inside(namespace, probe) => match self.start_inside(namespace, Arc::clone(probe), timeout) {
                    Ok(outcome) => {
                        outcome.await.unwrap_or_else(|_| Outcome::critical("cannot run in the group's network"))
                    }
                    Err(error) => Outcome::critical(format!("cannot run in the group's network: {error}")),
                },
                Probe::Script { .. } => Outcome::critical("a script needs a task"),
            }
        };
        let late = |_| Outcome::critical(format!("no response within {timeout:?}"));
        tokio::time::timeout(timeout, run).await.unwrap_or_else(late)
    }

    /// A socket belongs to the namespace of the thread that opens it, and the HTTP client opens its own. So the probe gets a thread.
    fn start_inside(
        &self,
        namespace: &Path,
        probe: Arc<Probe>,
        timeout: Duration,
    ) -> std::io::Result<oneshot::Receiver<Outcome>> {
        let (mut sender, outcome) = oneshot::channel();
        let probes = self.clone();
        orch_network::namespace::spawn(namespace, move || {
            let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
            runtime.block_on(async {
                tokio::select! {
                    outcome = probes.run(&probe, timeout) => drop(sender.send(outcome)),
                    () = sender.closed() => {}
                }
            });
        })?;
        Ok(outcome)
    }

    async fn http(&self, probe: &HttpProbe) -> Result<Outcome, String> {
        let HttpProbe { is_https, host, port, path, method, headers, body, skips_verification, server_name } = probe;
        let kind = ClientKind { is_grpc: false, is_tls: *is_https, skips_verification: *skips_verification };
        let scheme = if *is_https { "https" } else { "http" };
        let Endpoint { client, mut url, headers: own } = self.endpoint(kind, scheme, host, *port, server_name)?;
        let (path, query) = path.split_once('?').map_or((path.as_str(), None), |(path, query)| (path, Some(query)));
        url.set_path(path);
        url.set_query(query);
        let method = if method.is_empty() { Method::GET } else { method.parse().map_err(|_| "invalid method")? };
        let mut given = own;
        for (name, value) in headers {
            let name: HeaderName = name.parse().map_err(|_| format!("invalid header {name:?}"))?;
            let value = HeaderValue::from_str(value).map_err(|_| format!("invalid value of header {name}"))?;
            // `Host` replaces the host of the address.
            if name == HOST {
                given.insert(name, value);
            } else {
                given.append(name, value);
            }
        }
        let response = client.request(method, url).headers(given).body(body.clone()).send().await;
        let response = response.map_err(|error| cause(&error))?;
        let status = response.status();
        if status.as_u16() < 400 {
            return Ok(Outcome { status_code: status.as_u16(), ..Outcome::passing("nomad: http ok") });
        }
        let output = format!("{status}: {}", String::from_utf8_lossy(&beginning(response).await));
        Ok(Outcome { status_code: status.as_u16(), ..Outcome::critical(output) })
    }

    fn endpoint(
        &self,
        kind: ClientKind,
        scheme: &str,
        host: &str,
        port: u16,
        server_name: &str,
    ) -> Result<Endpoint, String> {
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let address = format!("{scheme}://{host}:{port}/");
        if !server_name.is_empty() {
            let tls = TlsSettings {
                server_name: Some(server_name.to_owned()),
                skip_verify: kind.skips_verification,
                ..TlsSettings::default()
            };
            let prepare = |builder| kind.prepare(builder);
            let connected = orch_http_client::connect_with(&address, &tls, LONGEST, prepare);
            let orch_http_client::Endpoint { http, url, headers } = connected.map_err(|error| error.to_string())?;
            return Ok(Endpoint { client: http, url, headers });
        }
        let url = Url::parse(&address).map_err(|_| format!("{address} is no address"))?;
        let mut clients = self.clients.lock();
        let client = match clients.get(&kind) {
            Some(client) => client.clone(),
            None => {
                let builder = Client::builder().tls_danger_accept_invalid_certs(kind.skips_verification);
                let client = kind.prepare(builder).build().map_err(|error| cause(&error))?;
                clients.insert(kind, client.clone());
                client
            }
        };
        Ok(Endpoint { client, url, headers: HeaderMap::new() })
    }
}

/// Where a request goes, and the headers that it needs.
struct Endpoint {
    client: Client,
    url: Url,
    headers: HeaderMap,
}

impl ClientKind {
    fn prepare(self, builder: reqwest::ClientBuilder) -> reqwest::ClientBuilder {
        // A new connection each time: a kept one says nothing about whether the service accepts others.
        let builder = builder.pool_max_idle_per_host(0).no_proxy().redirect(redirect::Policy::custom(follow));
        // Hardened servers refuse requests without one.
        let builder = builder.user_agent(orch_driver::task_api::CHECK_USER_AGENT);
        // A node without CA certificates could otherwise build no client.
        let builder = if self.is_tls { builder } else { builder.tls_certs_only([]) };
        if self.is_grpc { builder.http2_prior_knowledge() } else { builder }
    }
}

/// Follows redirects on the same host only. Another one could be a service that this node can reach, and others cannot.
fn follow(attempt: redirect::Attempt<'_>) -> redirect::Action {
    let origin = |url: &Url| (url.host_str().map(str::to_owned), url.port_or_known_default());
    let is_same = attempt.previous().first().is_some_and(|first| origin(first) == origin(attempt.url()));
    if !is_same {
        // The service has answered, as when it sends callers to a login.
        return attempt.stop();
    }
    if attempt.previous().len() > MAX_REDIRECTS { attempt.error("too many redirects") } else { attempt.follow() }
}

async fn beginning(mut response: Response) -> Vec<u8> {
    let mut read = Vec::new();
    while read.len() < OUTPUT_BYTES
        && let Ok(Some(chunk)) = response.chunk().await
    {
        read.extend_from_slice(&chunk);
    }
    read.truncate(OUTPUT_BYTES);
    read
}

/// Asks by the gRPC health protocol. Its messages are small enough to be written by hand.
async fn grpc(endpoint: Endpoint, service: &str) -> Result<Outcome, String> {
    let Endpoint { client, mut url, headers } = endpoint;
    url.set_path("/grpc.health.v1.Health/Check");
    let mut message = Vec::new();
    if !service.is_empty() {
        // Field 1: a text.
        message.push(0x0a);
        message.push(u8::try_from(service.len()).ok().filter(|length| *length < 128).ok_or("the name is too long")?);
        message.extend_from_slice(service.as_bytes());
    }
    let mut body = vec![0];
    body.extend_from_slice(&u32::try_from(message.len()).unwrap_or(0).to_be_bytes());
    body.extend(message);
    let request = client.post(url).headers(headers).header(CONTENT_TYPE, "application/grpc").header(TE, "trailers");
    let response = request.body(body).send().await.map_err(|error| cause(&error))?;
    let status = response.headers().get("grpc-status").and_then(|status| status.to_str().ok()).map(str::to_owned);
    let reason =
        response.headers().get("grpc-message").map(|text| String::from_utf8_lossy(text.as_bytes()).into_owned());
    // A frame of 5 bytes, then field 1: a number.
    match (beginning(response).await.get(5..), status) {
        (Some([0x08, 1, ..]), _) => Ok(Outcome::passing("SERVING")),
        (Some([0x08, 2, ..]), _) => Ok(Outcome::critical("NOT_SERVING")),
        (Some([0x08, 3, ..]), _) => Ok(Outcome::critical("SERVICE_UNKNOWN")),
        (Some(_), None) => Ok(Outcome::critical("UNKNOWN")),
        (_, Some(status)) => Err(format!("gRPC status {status}: {}", reason.unwrap_or_default())),
        (None, None) => Err("no response of the gRPC health protocol".into()),
    }
}

async fn accepts(host: &str, port: u16, namespace: Option<&Path>) -> Outcome {
    match connect(host, port, namespace).await {
        Ok(_) => Outcome::passing(""),
        Err(_) if receives_datagrams(port, namespace) => Outcome::passing(""),
        Err(error) => Outcome::critical(error.to_string()),
    }
}

async fn stays_open(host: &str, port: u16) -> Outcome {
    let Ok(stream) = connect(host, port, None).await else { return accepts(host, port, None).await };
    match tokio::time::timeout(PROXY_DELAY, stream.peek(&mut [0])).await {
        Ok(Ok(0) | Err(_)) => Outcome::critical("the connection was closed at once"),
        Ok(Ok(_)) | Err(_) => Outcome::passing(""),
    }
}

/// Connects from within `namespace`: the host cannot reach every kind of CNI network.
pub(crate) async fn connect(host: &str, port: u16, namespace: Option<&Path>) -> std::io::Result<TcpStream> {
    let (Some(namespace), Ok(ip)) = (namespace.map(Path::to_owned), host.parse::<IpAddr>()) else {
        return TcpStream::connect((host, port)).await;
    };
    let open = if ip.is_ipv4() { TcpSocket::new_v4 } else { TcpSocket::new_v6 };
    let socket = tokio::task::spawn_blocking(move || orch_network::namespace::enter(&namespace, open)).await??;
    socket.connect((ip, port).into()).await
}

/// Whether a process has a UDP socket on the port.
fn receives_datagrams(port: u16, namespace: Option<&Path>) -> bool {
    let wanted = format!(":{port:04X}");
    let read = |name: &str| match namespace {
        Some(namespace) => orch_network::namespace::read_table(namespace, name),
        None => std::fs::read_to_string(format!("/proc/net/{name}")),
    };
    let has_socket = |name| {
        let table = read(name).unwrap_or_default();
        table.lines().skip(1).any(|line| line.split_whitespace().nth(1).is_some_and(|local| local.ends_with(&wanted)))
    };
    has_socket("udp") || has_socket("udp6")
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::http::{HeaderMap, StatusCode, header};
    use axum::response::IntoResponse;
    use axum::routing::{any, get};
    use tokio::net::{TcpListener, UdpSocket};

    use super::*;

    async fn serve(router: Router) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move { axum::serve(listener, router).await });
        port
    }

    async fn http(port: u16, path: &str, change: impl FnOnce(&mut HttpProbe)) -> Outcome {
        let mut probe = HttpProbe { host: "127.0.0.1".into(), port, path: path.into(), ..HttpProbe::default() };
        change(&mut probe);
        Probes::default().run(&Probe::Http(Box::new(probe)), Duration::from_secs(5)).await
    }

    #[tokio::test]
    async fn http_checks_send_what_the_job_says_and_pass_below_status_400() {
        let echo = |method: axum::http::Method, headers: HeaderMap, body: String| async move {
            let host = headers[header::HOST].to_str().unwrap().to_owned();
            (StatusCode::IM_A_TEAPOT, format!("{method} {host} {} {body}", headers["x-a"].to_str().unwrap()))
        };
        let away = || async { (StatusCode::FOUND, [(header::LOCATION, "/ok")]).into_response() };
        let port = serve(
            Router::new().route("/ok", get(|| async { "fine" })).route("/echo", any(echo)).route("/away", get(away)),
        )
        .await;
        let passed = http(port, "/ok?deep=1", |_| {}).await;
        assert_eq!(
            (passed.verdict, passed.status_code, passed.output.as_str()),
            (CheckVerdict::Passing, 200, "nomad: http ok")
        );
        assert_eq!(http(port, "/away", |_| {}).await.status_code, 200, "redirects on the same host are followed");
        let failed = http(port, "/echo", |probe| {
            probe.method = "PUT".into();
            probe.headers = vec![("Host".into(), "shop.example".into()), ("X-A".into(), "1".into())];
            probe.body = "hello".into();
        });
        let failed = failed.await;
        assert_eq!((failed.verdict, failed.status_code), (CheckVerdict::Critical, 418));
        assert!(failed.output.ends_with("PUT shop.example 1 hello"), "{}", failed.output);
        assert!(http(1, "/", |_| {}).await.output.contains("refused"));
    }

    #[tokio::test]
    async fn http_checks_have_a_user_agent_that_the_job_can_replace() {
        let echo = |headers: HeaderMap| async move {
            (StatusCode::IM_A_TEAPOT, format!("{:?}", Vec::from_iter(headers.get_all(header::USER_AGENT))))
        };
        let port = serve(Router::new().route("/", get(echo))).await;
        assert!(http(port, "/", |_| {}).await.output.ends_with(r#"["orch health check"]"#));
        let own = http(port, "/", |probe| probe.headers = vec![("User-Agent".into(), "mine".into())]).await;
        assert!(own.output.ends_with(r#"["mine"]"#), "{}", own.output);
    }

    /// CVE-2022-29153.
    #[tokio::test]
    async fn a_redirect_to_another_host_passes_and_is_not_followed() {
        let hidden = serve(Router::new().route("/", get(|| async { (StatusCode::IM_A_TEAPOT, "secret") }))).await;
        let away =
            move || async move { (StatusCode::FOUND, [(header::LOCATION, format!("http://127.0.0.1:{hidden}/"))]) };
        let port = serve(Router::new().route("/", get(away))).await;
        let passed = http(port, "/", |_| {}).await;
        assert_eq!((passed.verdict, passed.status_code), (CheckVerdict::Passing, 302));
        assert!(!passed.output.contains("secret"), "{}", passed.output);
    }

    #[tokio::test]
    async fn a_service_without_checks_is_ready_when_its_port_is_open_for_tcp_or_udp() {
        // No other test has ports at this address.
        const HOST: &str = "127.0.39.1";
        let run = async |port| {
            let probe = Probe::Port { host: HOST.into(), port, namespace: None };
            Probes::default().run(&probe, Duration::from_secs(1)).await.verdict
        };
        let udp = UdpSocket::bind((HOST, 0)).await.unwrap();
        let port = udp.local_addr().unwrap().port();
        assert_eq!(run(port).await, CheckVerdict::Passing);
        drop(udp);
        assert_eq!(run(port).await, CheckVerdict::Critical);
        let tcp = TcpListener::bind((HOST, 0)).await.unwrap();
        assert_eq!(run(tcp.local_addr().unwrap().port()).await, CheckVerdict::Passing);
    }

    #[tokio::test]
    async fn a_published_port_is_ready_when_a_connection_stays_open() {
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = proxy.local_addr().unwrap().port();
        let (closed, ()) = tokio::join!(stays_open("127.0.0.1", port), async { drop(proxy.accept().await) });
        assert_eq!(
            [closed.verdict, stays_open("127.0.0.1", port).await.verdict],
            [CheckVerdict::Critical, CheckVerdict::Passing]
        );
    }

    #[test]
    fn scripts_pass_with_code_0_and_warn_with_1() {
        let verdicts = [0, 1, 2, -1].map(|code| Outcome::from_script(code, b"x").verdict);
        assert_eq!(
            verdicts,
            [CheckVerdict::Passing, CheckVerdict::Warning, CheckVerdict::Critical, CheckVerdict::Critical]
        );
    }
}
