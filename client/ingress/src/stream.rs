//! Passing whole connections on: those that are not HTTP, or that the instance itself decrypts.

use std::sync::Arc;
use std::time::Duration;

use ::http::{HeaderMap, StatusCode};
use orch_ingress_tags::{Action, RouterKind, Subject};
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::io::InspectReader;

use crate::access_log::LoggedRequest;
use crate::backend::choose;
use crate::proxy_protocol::header;
use crate::request::Connection;
use crate::table::{Route, Table};
use crate::traffic::{Exchange, Traffic};

/// Time for the first message of an encrypted connection.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Pause before instances are tried again that have all refused.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The largest first message.
const MAX_HELLO: usize = 16 << 10;

/// What becomes of a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Http,
    Stream {
        /// Whether the instance decrypts it.
        passthrough: bool,
    },
}

/// Decides by the name that the client asks for.
pub(crate) async fn kind_of(table: &Table, from: &Connection, stream: &TcpStream) -> (Kind, String) {
    if !table.has_streams(from.entry_point) {
        return (Kind::Http, String::new());
    }
    let host =
        if from.is_tls { timeout(TIMEOUT, server_name(stream)).await.unwrap_or_default() } else { String::new() };
    let kind = match find(table, from, &host).map(|route| route.router.kind) {
        Some(RouterKind::Tcp { passthrough }) => Kind::Stream { passthrough },
        _ => Kind::Http,
    };
    (kind, host)
}

fn find<'t>(table: &'t Table, from: &Connection, host: &str) -> Option<&'t Route> {
    let headers = HeaderMap::new();
    let client = from.client.ip().to_canonical();
    let subject = Subject { host, path: "", query: "", method: "", headers: &headers, client };
    table.find_stream(from.entry_point, from.is_tls, &subject)
}

/// The name in the first message of an encrypted connection, which stays unread.
async fn server_name(stream: &TcpStream) -> String {
    let mut buffer = vec![0; MAX_HELLO];
    let mut seen = 0;
    loop {
        let Ok(length) = stream.peek(&mut buffer).await else { return String::new() };
        let mut acceptor = Acceptor::default();
        let mut hello = buffer.get(..length).unwrap_or_default();
        if length == 0 || length == MAX_HELLO || acceptor.read_tls(&mut hello).is_err() {
            return String::new();
        }
        match acceptor.accept() {
            Ok(Some(accepted)) => {
                return accepted.client_hello().server_name().unwrap_or_default().to_ascii_lowercase();
            }
            Ok(None) => {}
            Err(_) => return String::new(),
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
    host: &str,
    client: S,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut exchange = traffic.begin(|| LoggedRequest::of_stream(from.client.ip().to_canonical(), "TCP", host));
    exchange.status = connect(table, &mut exchange, from, host, client).await.as_u16();
}

/// Returns the status that a request with this outcome would have.
async fn connect(
    mut table: watch::Receiver<Arc<Table>>,
    exchange: &mut Exchange,
    from: &Connection,
    host: &str,
    mut client: impl AsyncRead + AsyncWrite + Unpin,
) -> StatusCode {
    let began = Instant::now();
    let mut tried = Vec::new();
    loop {
        let current = Arc::clone(&table.borrow_and_update());
        let Some(route) = find(&current, from, host) else { return StatusCode::NOT_FOUND };
        exchange.name = Some(Arc::clone(&route.name));
        if route.router.unsupported.is_some() {
            return StatusCode::SERVICE_UNAVAILABLE;
        }
        if !allows(route, from) {
            return StatusCode::FORBIDDEN;
        }
        let service = &route.service;
        let Some(backend) = choose(&service.backends, &tried) else {
            let deadline = service.patient_until(began);
            if Instant::now() >= deadline {
                return StatusCode::SERVICE_UNAVAILABLE;
            }
            let next = if tried.is_empty() { deadline } else { deadline.min(Instant::now() + RETRY_DELAY) };
            drop(timeout_at(next, table.changed()).await);
            tried.clear();
            continue;
        };
        exchange.open = Some(backend.begin());
        let Some(mut instance) = backend.connect().await else {
            exchange.open = None;
            tried.push(backend.id.clone());
            continue;
        };
        let announced = match service.target.proxy_protocol.map(|version| header(version, from.client, from.own)) {
            Some(Ok(header)) => instance.write_all(&header).await,
            Some(Err(error)) => Err(error),
            None => Ok(()),
        };
        if announced.is_err() {
            return StatusCode::BAD_GATEWAY;
        }
        // A connection can last for days, and must not keep old routes in memory.
        drop(current);
        let (reader, writer) = instance.split();
        let counted = InspectReader::new(reader, |bytes| exchange.bytes += u64::try_from(bytes.len()).unwrap_or(0));
        // Either side may end the connection in any way.
        drop(copy_bidirectional(&mut client, &mut tokio::io::join(counted, writer)).await);
        return StatusCode::OK;
    }
}

#[cfg(test)]
mod tests {
    use orch_model::allocation::ServiceStatus;
    use orch_model::service::ServiceRegistration;
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;

    use super::*;
    use crate::builder::TableBuilder;
    use crate::{AddressPolicy, Config};

    #[tokio::test]
    async fn a_connection_is_passed_on_and_counted_for_its_route() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let own = listener.local_addr().unwrap();
        tokio::spawn(async move { listener.accept().await.unwrap().0.write_all(b"hello").await });
        let addresses = AddressPolicy { serves_loopback: true, denied_ports: Vec::new() };
        let mut builder = TableBuilder::new(Arc::new(Config { addresses, ..Config::default() }));
        let instance = ServiceRegistration {
            tags: vec!["traefik.tcp.routers.db.rule=HostSNI(`*`)".into()],
            address: own.ip().to_string(),
            port: own.port(),
            status: ServiceStatus::Passing,
            job_version: 7,
            ..ServiceRegistration::default()
        };
        builder.update([("db".to_owned(), vec![instance])].into(), true);
        let (_tables, table) = watch::channel(Arc::new(builder.build().0));
        let (traffic, (mut client, accepted)) = (Arc::new(Traffic::new(None)), tokio::io::duplex(64));
        client.shutdown().await.unwrap();
        pass_on(table, &traffic, &Connection { entry_point: 0, is_tls: false, client: own, own }, "", accepted).await;
        let mut received = String::new();
        client.read_to_string(&mut received).await.unwrap();
        let [series] = &traffic.take()[..] else { panic!() };
        assert_eq!((&*received, &*series.route, series.version, series.status), ("hello", "db", Some(7), 200));
    }
}
