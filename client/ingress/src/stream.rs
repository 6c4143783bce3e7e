//! Passing whole connections on: those that are not HTTP, or that the instance itself decrypts.

use std::sync::Arc;
use std::time::Duration;

use ::http::HeaderMap;
use orch_routes::{Action, RouterKind, Subject};
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use crate::backend::choose;
use crate::proxy_protocol::header;
use crate::request::Connection;
use crate::table::{Route, Table};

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
        Action::AllowClients(networks) => networks.iter().any(|network| network.contains(&client)),
        _ => true,
    })
}

/// Connects a client with an instance until one of them ends.
pub(crate) async fn pass_on<S>(mut table: watch::Receiver<Arc<Table>>, from: &Connection, host: &str, mut client: S)
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let began = Instant::now();
    let mut tried = Vec::new();
    loop {
        let current = Arc::clone(&table.borrow_and_update());
        let Some(route) = find(&current, from, host) else { return };
        // Nothing else can be done with a connection whose steps are not supported, or not allowed for this client.
        if route.router.unsupported.is_some() || !allows(route, from) {
            return;
        }
        let service = &route.service;
        let Some(backend) = choose(&service.backends, &tried) else {
            let deadline = service.patient_until(began);
            if Instant::now() >= deadline {
                return;
            }
            let next = if tried.is_empty() { deadline } else { deadline.min(Instant::now() + RETRY_DELAY) };
            drop(timeout_at(next, table.changed()).await);
            tried.clear();
            continue;
        };
        let _open = backend.begin();
        let Some(mut instance) = backend.connect().await else {
            tried.push(backend.id.clone());
            continue;
        };
        let announced = match service.target.proxy_protocol.map(|version| header(version, from.client, from.own)) {
            Some(Ok(header)) => instance.write_all(&header).await,
            Some(Err(error)) => Err(error),
            None => Ok(()),
        };
        if announced.is_ok() {
            drop(copy_bidirectional(&mut client, &mut instance).await);
        }
        return;
    }
}
