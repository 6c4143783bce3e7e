//! TCP connections to the relays of other nodes, also through NAT.
//!
//! If a node cannot be dialled, the servers tell it to dial back, or tell both to dial a hub. Such a connection begins with
//! [`GREETING`] and a token. The handshake of the link follows as on any other, so a hub sees only ciphertext.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use orch_model::NodeId;
use orch_model::mesh::{RendezvousRequest, RendezvousToken};
use orch_proxy::connect::CONNECT_TIMEOUT;
use orch_proxy::mesh::Callee;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

/// No TLS record begins with its first byte.
const GREETING: [u8; 8] = *b"orchmesh";

/// Time for a way through the servers.
pub(super) const RENDEZVOUS_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a detour is tried first. Afterwards the direct way gets another chance.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// The hub to dial, if one was asked for.
pub(crate) type RendezvousAnswer = Result<Option<SocketAddr>, String>;
pub(crate) type ServerRequest = (RendezvousRequest, oneshot::Sender<RendezvousAnswer>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    Direct,
    DialledBack,
    Hub,
}

impl Way {
    /// How long it is tried alone.
    const fn head_start(self) -> Duration {
        match self {
            Self::Direct => Duration::from_millis(250),
            Self::DialledBack | Self::Hub => Duration::from_millis(750),
        }
    }

    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::DialledBack => "dialled back",
            Self::Hub => "through a hub",
        }
    }
}

#[derive(Debug)]
pub(crate) struct Rendezvous {
    servers: mpsc::Sender<ServerRequest>,
    expected: Mutex<BTreeMap<RendezvousToken, mpsc::Sender<TcpStream>>>,
    detours: Mutex<BTreeMap<NodeId, (Way, Instant)>>,
}

impl Rendezvous {
    pub(crate) fn new(servers: mpsc::Sender<ServerRequest>) -> Self {
        Self { servers, expected: Mutex::default(), detours: Mutex::default() }
    }

    /// The way that has last led to a node.
    pub(crate) fn way_to(&self, node: NodeId) -> Way {
        self.detours
            .lock()
            .get(&node)
            .filter(|(_, since)| since.elapsed() < REMEMBERED_FOR)
            .map_or(Way::Direct, |(way, _)| *way)
    }

    /// Tries the ways to `callee`, each a moment after the last, until `handshake` succeeds on one.
    pub(super) async fn connect<T, F>(&self, callee: &Callee, handshake: impl Fn(TcpStream) -> F) -> io::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        let remembered = self.way_to(callee.node);
        let mut untried = vec![Way::Hub, Way::DialledBack, Way::Direct];
        untried.sort_by_key(|way| *way == remembered);
        let mut attempts = FuturesUnordered::new();
        let mut failures = Vec::new();
        loop {
            let next = untried.pop();
            attempts.extend(next.map(|way| async move { (way, self.open(way, callee).await) }));
            let ended = tokio::select! {
                ended = attempts.next() => ended,
                () = sleep(next.map(Way::head_start).unwrap_or_default()), if !untried.is_empty() => continue,
            };
            let Some((way, opened)) = ended else { return Err(io::Error::other(failures.join("; "))) };
            // A connection alone proves nothing: in another site, another machine has the callee's private address.
            match async { handshake(opened?).await }.await {
                Ok(link) => {
                    if way != remembered {
                        let mut detours = self.detours.lock();
                        detours.retain(|_, (_, since)| since.elapsed() < REMEMBERED_FOR);
                        detours.insert(callee.node, (way, Instant::now()));
                    }
                    return Ok(link);
                }
                Err(error) => failures.push(format!("{}: {error}", way.as_str())),
            }
        }
    }

    async fn open(&self, way: Way, callee: &Callee) -> io::Result<TcpStream> {
        if way == Way::Direct {
            return dial(callee.endpoint.ok_or_else(|| io::Error::other("its node has only a loopback address"))?)
                .await;
        }
        let request = RendezvousRequest { callee: callee.node, token: rand::random(), via_hub: way == Way::Hub };
        let unanswered = || io::Error::other("no server has answered");
        let through_servers = async {
            // Not for a hub, which may be this node: its order expects the same token.
            let arrivals = (!request.via_hub).then(|| self.expect(request.token));
            let (reply, answer) = oneshot::channel();
            self.servers.send((request, reply)).await.map_err(|_| unanswered())?;
            match answer.await.map_err(|_| unanswered())?.map_err(io::Error::other)? {
                Some(hub) => dial_with_token(hub, request.token).await,
                None => arrivals.ok_or_else(unanswered)?.recv().await.ok_or_else(unanswered),
            }
        };
        timeout(RENDEZVOUS_TIMEOUT, through_servers).await?
    }

    /// The connections that show `token`, as long as the receiver lives.
    pub(super) fn expect(&self, token: RendezvousToken) -> mpsc::Receiver<TcpStream> {
        let (sender, arrivals) = mpsc::channel(2);
        let mut expected = self.expected.lock();
        expected.retain(|_, other| !other.is_closed());
        expected.insert(token, sender);
        arrivals
    }

    /// Takes a new connection that shows a token, and returns any other.
    pub(super) async fn intercept(&self, mut stream: TcpStream) -> io::Result<Option<TcpStream>> {
        let mut greeting = [0; GREETING.len()];
        stream.peek(&mut greeting).await?;
        if greeting[0] != GREETING[0] {
            return Ok(Some(stream));
        }
        let mut token = RendezvousToken::default();
        stream.read_exact(&mut greeting).await?;
        stream.read_exact(&mut token).await?;
        let taken = self.expected.lock().get(&token).and_then(|arrivals| arrivals.try_send(stream).ok());
        taken.map(|()| None).ok_or_else(|| io::Error::other("the token is not expected"))
    }
}

async fn dial(endpoint: SocketAddr) -> io::Result<TcpStream> {
    let connected =
        timeout(CONNECT_TIMEOUT, TcpStream::connect(endpoint)).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let stream = connected.map_err(|error| io::Error::other(format!("cannot connect to {endpoint}: {error}")))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

pub(super) async fn dial_with_token(endpoint: SocketAddr, token: RendezvousToken) -> io::Result<TcpStream> {
    let mut stream = dial(endpoint).await?;
    stream.write_all(&[&GREETING[..], &token].concat()).await?;
    Ok(stream)
}
