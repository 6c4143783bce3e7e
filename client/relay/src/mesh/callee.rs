//! The callee's side of the mesh: takes links, decides about each call, and connects to the task.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::IpBindAddressNoPort;
use orch_model::mesh::{MeshIdentity, RendezvousOrder};
use orch_proxy::connect::{CONNECT_TIMEOUT, configure_accepted};
use orch_tls::IncomingLink;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::flows::{self, DATAGRAM_PORT, Datagram, ReplyChannel};
use super::kept_links::KEEP_FOR;
use super::link::{MeshLink, OPEN_TIMEOUT};
use super::member::LocalMember;
use super::rendezvous::{RENDEZVOUS_TIMEOUT, dial_with_token};
use super::stream::{self, CallError, TaskStream};
use super::{HANDSHAKE_TIMEOUT, Mesh};

/// How long a callee waits for the next connection on a link. The caller closes the link before.
const IDLE_TIMEOUT: Duration = KEEP_FOR.saturating_add(Duration::from_secs(5));

impl Mesh {
    /// Serves a link from another node. After `port_closed`, it ends with its current connection.
    pub(crate) async fn serve(&self, stream: TcpStream, port_closed: CancellationToken) -> io::Result<()> {
        let place = self.handshakes.begin(stream.peer_addr()?.ip());
        let accepted = tokio::select! {
            accepted = timeout(HANDSHAKE_TIMEOUT, Box::pin(self.accept(stream))) => accepted??,
            _ = place => return Err(io::Error::other("too many unfinished handshakes")),
        };
        let Some((callee, mut link)) = accepted else { return Ok(()) };
        let _quota = callee.reserve_connection()?;
        let caller = link.peer_identity()?;
        let mut port = timeout(OPEN_TIMEOUT, link.next_port()).await??;
        // The caller replaces a link that is closed before its answer.
        while link.is_current() {
            match self.admit(&callee, &caller, port).await {
                Ok(mut task) => {
                    link.reply(Ok(())).await?;
                    let cut = callee.wait_until_cut(&caller, port, link.renewals(), link.renewed_identity());
                    // The caller's node counts the bytes.
                    link.carry(self, &callee, &mut *task, &AtomicU64::default(), cut).await?;
                }
                Err(error) => link.reply(Err(error)).await?,
            }
            let Some(next) = port_closed.run_until_cancelled(timeout(IDLE_TIMEOUT, link.next_port())).await else {
                break;
            };
            port = next??;
        }
        Ok(())
    }

    /// `None` if the connection belongs to a rendezvous.
    async fn accept(&self, stream: TcpStream) -> io::Result<Option<(Arc<LocalMember>, Box<MeshLink>)>> {
        configure_accepted(&stream, self.stream_lost_after())?;
        let Some(stream) = self.rendezvous.intercept(stream).await? else { return Ok(None) };
        let (incoming, callee) = IncomingLink::read_hello(stream).await?;
        let callee = self.member(callee.parse().map_err(io::Error::other)?).ok_or_else(not_here)?;
        let link = MeshLink::accept(incoming, self.credentials(&callee)).await?;
        Ok(Some((callee, Box::new(link))))
    }

    /// Carries out the order of a server. The connection goes on among `tasks`.
    pub(crate) async fn obey(
        self: Arc<Self>,
        order: RendezvousOrder,
        tasks: &TaskTracker,
        draining: CancellationToken,
    ) -> io::Result<()> {
        match order {
            RendezvousOrder::Dial { endpoint, token } => {
                let stream = dial_with_token(endpoint, token).await?;
                tasks.spawn(async move { self.serve(stream, draining).await });
            }
            RendezvousOrder::Join { token, probes_often } => {
                let mut arrivals = self.rendezvous.expect(token);
                let both = async move { arrivals.recv().await.zip(arrivals.recv().await) };
                tasks.spawn(async move {
                    let Ok(Some((one, other))) = timeout(RENDEZVOUS_TIMEOUT, both).await else { return };
                    // Without descriptors, both ends see their connections close.
                    drop(super::hub::join([one, other], self.stream_lost_after(), probes_often).await);
                });
            }
        }
        Ok(())
    }

    /// Connects to the task, if the rules of `callee` allow it. Every call passes here, from any node.
    pub(super) async fn admit(
        &self,
        callee: &Arc<LocalMember>,
        caller: &MeshIdentity,
        port: u16,
    ) -> Result<Box<dyn TaskStream>, CallError> {
        callee.wait_for_rules().await?;
        if port == DATAGRAM_PORT {
            return open_channel(Arc::clone(callee), caller);
        }
        if let Some(rule) = callee.denial(caller, port) {
            return Err(CallError::Denied(rule));
        }
        let spec = callee.spec();
        let address =
            spec.task_address(port).ok_or_else(|| CallError::Refused(format!("port {port} has no sidecar")))?;
        match self.connect_inside(callee, spec.address.map(|range| caller.source_in(range)), address).await {
            Ok(task) => Ok(Box::new(task)),
            Err(error) => {
                let reason = format!("cannot connect to {address}: {error}");
                let is_closed = error.kind() == io::ErrorKind::ConnectionRefused;
                Err(if is_closed { CallError::Refused(reason) } else { CallError::Busy(reason) })
            }
        }
    }

    /// Connects within the network of `member`. Any address of the mesh can be the `source`.
    pub(crate) async fn connect_inside(
        &self,
        member: &LocalMember,
        source: Option<Ipv4Addr>,
        address: SocketAddr,
    ) -> io::Result<TcpStream> {
        let namespace = member.namespace.lock().clone().ok_or_else(not_here)?;
        let connect = async {
            let socket = self.sockets.socket_in(namespace).await?;
            if let Some(source) = source {
                // `connect` chooses the port, because only it can reuse one of a closed connection.
                setsockopt(&socket, IpBindAddressNoPort, &true)?;
                socket.bind((source, 0).into())?;
            }
            socket.set_nodelay(true)?;
            socket.connect(address).await
        };
        timeout(CONNECT_TIMEOUT, connect).await?
    }
}

/// Serves the callee's end of a channel for datagrams.
fn open_channel(callee: Arc<LocalMember>, caller: &MeshIdentity) -> Result<Box<dyn TaskStream>, CallError> {
    let own = callee.spec().address.ok_or_else(|| CallError::Refused("a sidecar takes no UDP".to_owned()))?;
    // Replies to the allocation's own address would bypass the relay, and so not come from the address that was called.
    let is_own_caller = caller.ip == Some(own.addr());
    let source = if is_own_caller { MeshIdentity::default().source_in(own) } else { caller.source_in(own) };
    let (queue, replies) = mpsc::channel(flows::QUEUE);
    let channel = ReplyChannel { caller: Arc::new(caller.clone()), queue };
    let (near, far) = stream::pipe();
    tokio::spawn(flows::exchange(far, replies, move |source_port, port, payload| {
        if callee.denial(&channel.caller, port).is_none() {
            let source = SocketAddrV4::new(source, source_port);
            callee.flows.expect_replies(port, source, &channel);
            callee.flows.deliver(source, SocketAddrV4::new(own.addr(), port), payload);
        }
    }));
    Ok(Box::new(near))
}

impl LocalMember {
    /// Sends a datagram of a task back to its caller. Returns it if it is no reply to a caller that is still allowed.
    pub(crate) fn send_if_reply(&self, datagram: Datagram) -> Option<Datagram> {
        let is_allowed = |channel: &ReplyChannel| self.denial(&channel.caller, datagram.source.port()).is_none();
        let Some(channel) = self.flows.reply_channel(&datagram).filter(is_allowed) else { return Some(datagram) };
        // A full link drops datagrams, as any queue on their way does.
        drop(channel.queue.try_send(datagram));
        None
    }
}

fn not_here() -> io::Error {
    io::Error::other("the allocation does not run on this node")
}
