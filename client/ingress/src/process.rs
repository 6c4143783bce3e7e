//! The process of the proxy.

use std::error::Error;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::os::fd::AsRawFd as _;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixListener;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::{FutureExt as _, TryFutureExt as _};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Version};
use orch_host::udp::ServerSocket;
use orch_http_server::FIRST_REQUEST_TIMEOUT;
use orch_proxy::child;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

use crate::access_log::AccessLog;
use crate::agent_link::{AgentPort, follow};
use crate::builder::TableBuilder;
use crate::http::Proxy;
use crate::middleware::MiddlewareRunner;
use crate::request::{Connection, HttpConnection};
use crate::socket::Socket;
use crate::stream::{self, ConnectionKind, Hello};
use crate::table::Table;
use crate::tls::{ACME_PROTOCOL, CertificateStore};
use crate::traffic::Traffic;
use crate::{Config, EntryPoint, datagram, ports, proxy_protocol, tls};

/// The first argument of a process that has to run [`child_main`]. [`child`] describes the next two.
pub const CHILD: &str = "__ingress";

/// The last argument of a proxy that takes the ports of a running one over.
pub const REPLACE: &str = "replace";

/// Time for open requests when the process is stopped.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the proxy until it is stopped. Must be called before any thread exists.
pub fn child_main() -> ExitCode {
    child::main("the proxy", run)
}

fn run(ingress: Config, listener: UnixListener) -> Result<(), Box<dyn Error>> {
    let replaces = std::env::args_os().nth(4).is_some_and(|argument| argument == REPLACE);
    let lost = |error: std::io::Error| format!("cannot exchange sockets with the agent: {error}");
    listener.set_nonblocking(false).map_err(lost)?;
    let (first, _) = listener.accept().map_err(lost)?;
    let sockets = open_ports(&ingress, ports::receive(first.as_fd()).map_err(lost)?, replaces)?;
    child::drop_privileges()?;
    let copies = sockets.iter().map(Socket::duplicate).collect::<Result<Vec<_>, _>>().map_err(lost)?;
    ports::send(first.as_fd(), &copies).map_err(lost)?;
    let control = AgentPort { listener, first, sockets: copies };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(runtime.block_on(serve(ingress, sockets, control))?)
}

/// Takes the sockets of a crashed proxy with the same configuration, or else binds the entry points.
fn open_ports(config: &Config, inherited: Vec<OwnedFd>, replaces: bool) -> Result<Vec<Socket>, String> {
    if inherited.len() == config.entry_points.len() {
        let pairs = config.entry_points.iter().zip(inherited);
        return Ok(pairs.map(|(entry_point, socket)| Socket::inherit(entry_point, socket)).collect());
    }
    let bind = |entry_point: &EntryPoint| {
        Socket::bind(entry_point, replaces)
            .map_err(|error| format!("cannot listen on {} for {:?}: {error}", entry_point.address, entry_point.name))
    };
    let sockets = config.entry_points.iter().map(bind).collect::<Result<Vec<_>, String>>()?;
    if replaces && let Err(error) = sockets.iter().try_for_each(Socket::take_over) {
        warn!(%error, "cannot take new connections from the previous proxy: some may be reset when it stops");
    }
    Ok(sockets)
}

/// The state that the threads of the proxy share.
struct SharedState {
    config: Arc<Config>,
    table: watch::Receiver<Arc<Table>>,
    certificates: Arc<ArcSwap<CertificateStore>>,
    traffic: Arc<Traffic>,
    middlewares: Arc<MiddlewareRunner>,
    /// By position of the entry point.
    tls: Vec<Option<Arc<ServerConfig>>>,
    stop: CancellationToken,
}

async fn serve(config: Config, sockets: Vec<Socket>, control: AgentPort) -> std::io::Result<()> {
    let config = Arc::new(config);
    let (tables, table) = watch::channel(Arc::new(Table::default()));
    let certificates = Arc::new(ArcSwap::from_pointee(CertificateStore::default()));
    let traffic = Arc::new(Traffic::new(config.access_log.then(AccessLog::start).transpose()?));
    let mut terminate = signal(SignalKind::terminate())?;
    let mut datagrams = JoinSet::new();
    let mut listeners = Vec::new();
    let mut tls = Vec::new();
    for (position, (entry_point, socket)) in config.entry_points.iter().zip(sockets).enumerate() {
        info!(name = entry_point.name, address = %entry_point.address, "listening");
        match socket {
            Socket::Tcp(socket) => listeners.push((position, socket)),
            Socket::Udp(socket) => {
                let socket = ServerSocket::new(UdpSocket::from_std(socket)?)?;
                datagrams.spawn(datagram::serve(socket, position, table.clone(), Arc::clone(&traffic)));
            }
        }
        let settings =
            entry_point.is_tls.then(|| tls::config(&entry_point.name, Arc::clone(&certificates), table.clone()));
        tls.push(settings.transpose().map_err(std::io::Error::other)?);
    }
    let shared = Arc::new(SharedState {
        middlewares: Arc::new(MiddlewareRunner::new(Arc::clone(&config))),
        config: Arc::clone(&config),
        table,
        certificates: Arc::clone(&certificates),
        traffic: Arc::clone(&traffic),
        tls,
        stop: CancellationToken::new(),
    });
    // The node has tasks, too. Threads that take turns with them on a core find few requests at each wake-up, which costs
    // more than it gains.
    let half_of_cores = || std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
    let count = config.threads.unwrap_or_else(half_of_cores);
    let mut threads = Vec::new();
    for number in 0..count {
        let shared = Arc::clone(&shared);
        let own = listeners.iter().map(|(position, socket)| Ok((*position, socket.try_clone()?)));
        let own = own.collect::<std::io::Result<Vec<_>>>()?;
        let thread = std::thread::Builder::new().name(format!("proxy-{number}"));
        threads.push(thread.spawn(move || serve_thread(&shared, own))?);
    }
    // A port closes with the last copy of its socket, and that copy must belong to a thread that accepts connections. The
    // copies for the agent end with `follow`.
    drop(listeners);
    let updates = follow(control, TableBuilder::new(config), &tables, &certificates, &shared.middlewares, &traffic);
    tokio::select! {
        ended = updates => ended?,
        _ = terminate.recv() => {}
    }
    shared.stop.cancel();
    datagrams.shutdown().await;
    let ended = tokio::task::spawn_blocking(move || threads.into_iter().try_for_each(|thread| thread.join()));
    // A panic has printed its message.
    drop(ended.await);
    Ok(())
}

/// Serves connections in a thread of its own: a request and its instance's answer never wake another one.
fn serve_thread(shared: &SharedState, listeners: Vec<(usize, StdListener)>) {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return error!(%error, "cannot start a thread of the proxy"),
    };
    if let Err(error) = runtime.block_on(serve_listeners(shared, listeners)) {
        error!(%error, "a thread of the proxy has ended");
    }
}

/// `listeners` are the sockets of the TCP entry points, with their positions in the configuration.
async fn serve_listeners(shared: &SharedState, listeners: Vec<(usize, StdListener)>) -> std::io::Result<()> {
    let SharedState { config, table, certificates, traffic, middlewares, tls, stop } = shared;
    let proxy = Proxy::new(
        Arc::clone(config),
        table.clone(),
        Arc::clone(certificates),
        Arc::clone(traffic),
        Arc::clone(middlewares),
    );
    let proxy = Arc::new(proxy);
    let connections = TaskTracker::new();
    let mut accepting = JoinSet::new();
    for (position, socket) in listeners {
        let listener = Listener {
            own: socket.local_addr()?,
            socket: TcpListener::from_std(socket)?,
            position,
            config: Arc::clone(config),
            tls: tls.get(position).cloned().flatten(),
            table: table.clone(),
            proxy: Arc::clone(&proxy),
        };
        accepting.spawn(listener.accept(connections.clone(), stop.child_token()));
    }
    stop.cancelled().await;
    while accepting.join_next().await.is_some() {}
    connections.close();
    drop(tokio::time::timeout(STOP_TIMEOUT, connections.wait()).await);
    Ok(())
}

struct Listener {
    socket: TcpListener,
    own: SocketAddr,
    /// Position of the entry point in the configuration.
    position: usize,
    config: Arc<Config>,
    /// `None` for connections without encryption.
    tls: Option<Arc<ServerConfig>>,
    table: watch::Receiver<Arc<Table>>,
    proxy: Arc<Proxy>,
}

impl Listener {
    async fn accept(self, connections: TaskTracker, stop: CancellationToken) {
        // Clients wait until the routes are known.
        let mut table = self.table.clone();
        if stop.run_until_cancelled(table.changed()).await.is_none() {
            return;
        }
        while let Some(accepted) = stop.run_until_cancelled(self.socket.accept()).await {
            match accepted {
                Ok((stream, client)) => self.serve(stream, client, &connections, &stop),
                Err(error) => {
                    // Such as too many open files: others may be closed soon.
                    warn!(%error, address = %self.own, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        }
        // These have arrived before the port was closed.
        while let Some(Ok((stream, client))) = self.socket.accept().now_or_never() {
            self.serve(stream, client, &connections, &stop);
        }
    }

    fn serve(&self, stream: TcpStream, client: SocketAddr, connections: &TaskTracker, stop: &CancellationToken) {
        orch_http_server::configure(&stream);
        let tls = self.tls.clone();
        // The listener's address may be a wildcard.
        let own = stream.local_addr().unwrap_or(self.own);
        let from = Connection {
            entry_point: self.position,
            is_tls: tls.is_some(),
            client,
            own,
            socket: Some(stream.as_raw_fd()),
        };
        let table = self.table.clone();
        let proxy = Arc::clone(&self.proxy);
        let stop = stop.clone();
        if !self.config.trusts(client.ip()) {
            connections.spawn(serve_connection(stream, from, tls, table, proxy, stop));
            return;
        }
        connections.spawn(async move {
            let mut stream = stream;
            match proxy_protocol::receive(&mut stream).await {
                Ok(passed_on) => {
                    let from = Connection { client: passed_on.unwrap_or(client), ..from };
                    serve_connection(stream, from, tls, table, proxy, stop).await;
                }
                Err(error) => warn!(%error, %client, "closing the connection of a trusted proxy"),
            }
        });
    }
}

async fn serve_connection(
    mut stream: TcpStream,
    from: Connection,
    tls: Option<Arc<ServerConfig>>,
    table: watch::Receiver<Arc<Table>>,
    proxy: Arc<Proxy>,
    stop: CancellationToken,
) {
    let current = Arc::clone(&table.borrow());
    let Some((kind, hello)) = stream::classify(&current, &from, &mut stream).await else { return };
    drop(current);
    if kind == (ConnectionKind::Stream { passthrough: true }) {
        return stream::pass_on(table, &proxy.traffic, &from, &hello, stream).await;
    }
    match tls {
        Some(mut tls) => {
            if kind != ConnectionKind::Http {
                Arc::make_mut(&mut tls).alpn_protocols = hello.stream_protocols();
            }
            let accepted = TlsAcceptor::from(tls).accept(stream);
            // Failed handshakes are not logged: scanners cause many.
            let Ok(Ok(stream)) = tokio::time::timeout(FIRST_REQUEST_TIMEOUT, accepted).await else { return };
            // A TLS-ALPN-01 challenge of ACME ends with the handshake.
            if stream.get_ref().1.alpn_protocol() != Some(ACME_PROTOCOL) {
                serve_stream(stream, kind, from, &hello, table, proxy, stop).await;
            }
        }
        None => serve_stream(stream, kind, from, &hello, table, proxy, stop).await,
    }
}

async fn serve_stream<S>(
    stream: S,
    kind: ConnectionKind,
    from: Connection,
    hello: &Hello,
    table: watch::Receiver<Arc<Table>>,
    proxy: Arc<Proxy>,
    stop: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    if kind != ConnectionKind::Http {
        return stream::pass_on(table, &proxy.traffic, &from, hello, stream).await;
    }
    let from = Arc::new(HttpConnection::new(from));
    let service = service_fn(move |request: Request<Incoming>| {
        let socket_to_reset = if request.version() == Version::HTTP_10 { from.from.socket } else { None };
        let break_off = move |error| {
            if let Some(socket) = socket_to_reset {
                orch_host::sockets::reset_on_close(socket);
            }
            error
        };
        let response = Arc::clone(&proxy).serve(Arc::clone(&from), request);
        response.map_ok(move |response| response.map(|body| body.map_err(break_off)))
    });
    // The client has gone, or did not speak HTTP.
    drop(orch_http_server::serve(stream, service, &stop).await);
}
