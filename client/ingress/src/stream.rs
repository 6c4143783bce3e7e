//! TCP routes: connections that are not HTTP, or that the instance itself decrypts.

use std::sync::Arc;
use std::time::Duration;

use ::http::{HeaderMap, StatusCode};
use orch_ingress_tags::{Action, RouterKind, Subject};
use orch_proxy::backend::Backend;
use orch_proxy::connect::{InstanceStream, is_denial};
use orch_proxy::dispatch::{Dispatch, FailedAttempt, InFlight, dispatch};
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::io::InspectReader;

use crate::access_log::LoggedRequest;
use crate::postgres;
use crate::proxy_protocol::header;
use crate::request::Connection;
use crate::table::{Route, Table, TableWatch};
use crate::tls::ACME_PROTOCOL;
use crate::traffic::{Exchange, Traffic};

/// Time for the first message of an encrypted connection.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest first message.
const MAX_HELLO: usize = 16 << 10;

/// Whether a new connection is served as HTTP or passed on whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionKind {
    Http,
    Stream {
        /// Whether the instance decrypts it.
        passthrough: bool,
    },
}

/// The parts of a TLS ClientHello that decide about the route.
#[derive(Debug, Default)]
pub(crate) struct Hello {
    /// In lower case; empty if the client names none.
    host: String,
    /// The protocols that it offers by ALPN.
    protocols: Vec<Vec<u8>>,
    /// Whether it has asked for TLS in PostgreSQL's way.
    is_postgres: bool,
}

impl Hello {
    /// The protocols to agree to for a TCP route. Without any, the handshake succeeds whatever the client offers.
    pub(crate) fn stream_protocols(&self) -> Vec<Vec<u8>> {
        // Not HTTP/2, which the instance may not speak.
        let known = [&b"http/1.1"[..], ACME_PROTOCOL, postgres::PROTOCOL];
        self.protocols.iter().filter(|offered| known.contains(&offered.as_slice())).cloned().collect()
    }
}

/// Decides by the name that the client asks for. `None` if the connection is to be closed.
pub(crate) async fn classify(
    table: &Table,
    from: &Connection,
    stream: &mut TcpStream,
) -> Option<(ConnectionKind, Hello)> {
    if !table.has_streams(from.entry_point) {
        return Some((ConnectionKind::Http, Hello::default()));
    }
    let mut hello = Hello::default();
    if from.is_tls {
        let greeting = async {
            let is_postgres = postgres::accept(stream).await.ok()?;
            Some(Hello { is_postgres, ..peek_hello(stream).await.unwrap_or_default() })
        };
        // A slow client can still use the routes for all names.
        if let Ok(greeted) = timeout(GREETING_TIMEOUT, greeting).await {
            hello = greeted?;
        }
    }
    match find(table, from, &hello.host).map(|route| route.router.kind) {
        Some(RouterKind::Tcp { passthrough }) => Some((ConnectionKind::Stream { passthrough }, hello)),
        _ => (!hello.is_postgres).then_some((ConnectionKind::Http, hello)),
    }
}

fn find<'t>(table: &'t Table, from: &Connection, host: &str) -> Option<&'t Route> {
    let headers = HeaderMap::new();
    let client = from.client.ip().to_canonical();
    let subject = Subject { host, path: "", query: "", method: "", headers: &headers, client };
    table.find_stream(from.entry_point, from.is_tls, &subject)
}

/// Parses the first message of an encrypted connection, which stays unread.
async fn peek_hello(stream: &TcpStream) -> Option<Hello> {
    let mut buffer = vec![0; MAX_HELLO];
    let mut seen = 0;
    loop {
        let length = stream.peek(&mut buffer).await.ok()?;
        let mut acceptor = Acceptor::default();
        let mut hello = buffer.get(..length).unwrap_or_default();
        if length == 0 || length == MAX_HELLO || acceptor.read_tls(&mut hello).is_err() {
            return None;
        }
        if let Some(accepted) = acceptor.accept().ok()? {
            let hello = accepted.client_hello();
            let host = hello.server_name().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase();
            let protocols = hello.alpn().into_iter().flatten().map(<[u8]>::to_vec).collect();
            return Some(Hello { host, protocols, is_postgres: false });
        }
        if length == seen {
            // The rest is on its way.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        seen = length;
    }
}

/// Whether the route allows this client.
fn allows(route: &Route, from: &Connection) -> bool {
    let client = from.client.ip().to_canonical();
    route.router.actions.iter().all(|action| match action {
        Action::AllowClients(networks, strategy) => {
            strategy.address(client, "").is_some_and(|client| networks.iter().any(|network| network.contains(&client)))
        }
        _ => true,
    })
}

/// Connects a client with an instance until one of them ends. That is recorded as one request.
pub(crate) async fn pass_on<S>(
    table: watch::Receiver<Arc<Table>>,
    traffic: &Arc<Traffic>,
    from: &Connection,
    hello: &Hello,
    mut client: S,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut exchange = traffic.begin(|| LoggedRequest::for_stream(from.client.ip().to_canonical(), "TCP", &hello.host));
    let connected =
        StreamDispatch { tables: TableWatch::new(&table), exchange: &mut exchange, from, hello }.connect().await;
    let Ok(instance) = connected.inspect_err(|status| exchange.status = status.as_u16()) else { return };
    let (reader, writer) = tokio::io::split(instance);
    let counted = InspectReader::new(reader, |bytes| exchange.bytes += u64::try_from(bytes.len()).unwrap_or(0));
    // Either side may end the connection in any way.
    drop(copy_bidirectional(&mut client, &mut tokio::io::join(counted, writer)).await);
    exchange.status = StatusCode::OK.as_u16();
}

/// A client's connection on its way to an instance. Its errors are the statuses that a request would get.
struct StreamDispatch<'a> {
    tables: TableWatch<'a>,
    exchange: &'a mut Exchange,
    from: &'a Connection,
    hello: &'a Hello,
}

impl StreamDispatch<'_> {
    /// Connects to an instance, and sends what precedes the client's bytes. Takes `self`, because a connection can last for
    /// days and must not keep old routes in memory.
    async fn connect(mut self) -> Result<InstanceStream, StatusCode> {
        let (mut instance, route) = dispatch(&mut self).await?;
        if let Some(version) = route.service.target.proxy_protocol {
            let header = header(version, self.from.client, self.from.own).map_err(|_| StatusCode::BAD_GATEWAY)?;
            instance.write_all(&header).await.map_err(|_| StatusCode::BAD_GATEWAY)?;
        }
        let repeats_request = self.hello.is_postgres && route.router.kind == (RouterKind::Tcp { passthrough: true });
        if repeats_request
            && !matches!(timeout(GREETING_TIMEOUT, postgres::request_tls(&mut instance)).await, Ok(Ok(())))
        {
            return Err(StatusCode::BAD_GATEWAY);
        }
        Ok(instance)
    }
}

impl Dispatch for StreamDispatch<'_> {
    type Route = Route;
    type Answer = (InstanceStream, Route);
    type Error = StatusCode;

    fn in_flight(&mut self) -> &mut InFlight {
        &mut self.exchange.in_flight
    }

    async fn route(&mut self, _: Option<Route>) -> Result<Route, StatusCode> {
        let route = find(self.tables.current(), self.from, &self.hello.host).ok_or(StatusCode::NOT_FOUND)?;
        self.exchange.name = Some(Arc::clone(&route.name));
        if route.router.unsupported.is_some() {
            return Err(StatusCode::SERVICE_UNAVAILABLE);
        }
        if allows(route, self.from) { Ok(route.clone()) } else { Err(StatusCode::FORBIDDEN) }
    }

    async fn route_changed(&mut self) {
        self.tables.changed().await;
    }

    async fn attempt(
        &mut self,
        route: &mut Route,
        backend: &Backend,
    ) -> Result<Self::Answer, FailedAttempt<StatusCode>> {
        let instance = backend.connect(&mut self.exchange.in_flight.metered).await;
        let failed = |error| {
            if is_denial(&error) { FailedAttempt::Rejected(StatusCode::FORBIDDEN) } else { FailedAttempt::Refused }
        };
        Ok((instance.map_err(failed)?, route.clone()))
    }

    fn is_abandoned(&self) -> bool {
        self.from.has_hung_up()
    }

    fn unavailable(&self, _: &Route) -> StatusCode {
        StatusCode::SERVICE_UNAVAILABLE
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use orch_model::allocation::ServiceStatus;
    use orch_model::service::ServiceRegistration;
    use orch_proxy::AddressPolicy;
    use rustls::crypto::aws_lc_rs;
    use rustls::{ClientConfig, ClientConnection, RootCertStore};
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;

    use super::*;
    use crate::Config;
    use crate::builder::TableBuilder;

    fn table_with(tags: &[&str], own: SocketAddr) -> Arc<Table> {
        let addresses = AddressPolicy { serves_loopback: true, denied_ports: Vec::new() };
        let mut builder = TableBuilder::new(Arc::new(Config { addresses, ..Config::default() }));
        let instance = ServiceRegistration {
            tags: tags.iter().map(|tag| format!("traefik.tcp.routers.db.{tag}")).collect(),
            address: own.ip().to_string(),
            port: own.port(),
            status: ServiceStatus::Passing,
            job_version: 7,
            ..ServiceRegistration::default()
        };
        builder.update([("db".to_owned(), vec![instance])].into(), true);
        Arc::new(builder.build().0)
    }

    /// The first message of a TLS client.
    fn client_hello(host: &'static str, protocols: &[&str]) -> Vec<u8> {
        let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let mut config = builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
        let mut bytes = Vec::new();
        ClientConnection::new(Arc::new(config), host.try_into().unwrap()).unwrap().write_tls(&mut bytes).unwrap();
        bytes
    }

    /// Both ends of a connection to an entry point with TLS, on which the client has sent `bytes`.
    async fn connection(bytes: &[u8]) -> (TcpStream, TcpStream, Connection) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let own = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(own).await.unwrap();
        client.write_all(bytes).await.unwrap();
        client.shutdown().await.unwrap();
        (
            client,
            listener.accept().await.unwrap().0,
            Connection { entry_point: 0, is_tls: true, client: own, own, socket: None },
        )
    }

    #[tokio::test]
    async fn a_client_of_postgresql_is_routed_by_name_and_the_instance_is_asked_for_tls_too() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let table = table_with(&["rule=HostSNI(`db.test`)", "tls.passthrough=true"], listener.local_addr().unwrap());
        let tls = postgres::TLS_REQUEST.to_be_bytes();
        let handshake = client_hello("db.test", &[]);
        let sent = [&postgres::KERBEROS_REQUEST.to_be_bytes()[..], &tls, &handshake].concat();
        let (mut client, mut accepted, from) = connection(&sent).await;
        let (kind, hello) = classify(&table, &from, &mut accepted).await.unwrap();
        assert_eq!(kind, ConnectionKind::Stream { passthrough: true });
        let instance = tokio::spawn(async move {
            let mut stream = listener.accept().await.unwrap().0;
            let mut received = Vec::new();
            stream.write_all(b"S, encrypted").await.unwrap();
            stream.read_to_end(&mut received).await.unwrap();
            received
        });
        let (_tables, table) = watch::channel(table);
        pass_on(table, &Arc::new(Traffic::new(None)), &from, &hello, accepted).await;
        assert_eq!(instance.await.unwrap(), [&tls[..], &handshake].concat());
        let mut received = String::new();
        client.read_to_string(&mut received).await.unwrap();
        assert_eq!(received, "NS, encrypted");
    }

    #[tokio::test]
    async fn a_client_of_postgresql_without_a_route_is_disconnected() {
        let table = table_with(&["rule=HostSNI(`db.test`)", "tls=true"], "127.0.0.1:1".parse().unwrap());
        let other_host = [&postgres::TLS_REQUEST.to_be_bytes()[..], &client_hello("other.test", &[])].concat();
        let (_client, mut accepted, from) = connection(&other_host).await;
        assert!(classify(&table, &from, &mut accepted).await.is_none());
    }

    #[tokio::test]
    async fn a_tcp_route_agrees_only_to_protocols_that_the_client_offers() {
        let table = table_with(&["rule=HostSNI(`db.test`)", "tls=true"], "127.0.0.1:1".parse().unwrap());
        for (offered, agreed) in
            [(&["h2", "http/1.1"][..], "http/1.1"), (&["postgresql"], "postgresql"), (&["mqtt"], "")]
        {
            let (_client, mut accepted, from) = connection(&client_hello("db.test", offered)).await;
            let (_, hello) = classify(&table, &from, &mut accepted).await.unwrap();
            assert_eq!(hello.stream_protocols().concat(), agreed.as_bytes());
        }
    }

    #[tokio::test]
    async fn a_connection_is_passed_on_and_counted_for_its_route() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let own = listener.local_addr().unwrap();
        tokio::spawn(async move { listener.accept().await.unwrap().0.write_all(b"hello").await });
        let (_tables, table) = watch::channel(table_with(&["rule=HostSNI(`*`)"], own));
        let traffic = Arc::new(Traffic::new(None));
        let (mut client, accepted) = tokio::io::duplex(64);
        client.shutdown().await.unwrap();
        let from = Connection { entry_point: 0, is_tls: false, client: own, own, socket: None };
        pass_on(table, &traffic, &from, &Hello::default(), accepted).await;
        let mut received = String::new();
        client.read_to_string(&mut received).await.unwrap();
        let [series] = &traffic.take()[..] else { panic!() };
        assert_eq!((&*received, &*series.route, series.version, series.status), ("hello", "db", Some(7), 200));
    }
}
