//! A link: mutual TLS between two allocations, which carries one connection at a time.
//!
//! Without multiplexing, the kernel does the flow control, and no connection can stall another.

use std::future::pending;
use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use orch_host::sockets::acknowledgements;
use orch_model::mesh::MeshIdentity;
use orch_proxy::connect::{CONNECT_TIMEOUT, configure_opened};
use orch_tls::{IncomingLink, LinkPeer, LinkStream, MeshVerifier, WorkloadCertificate, connect_link};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::io::{InspectReader, InspectWriter};

use super::Mesh;
use super::direction::Direction;
use super::frames::{Frame, unexpected};
use super::liveness::{LOOK_INTERVAL, Liveness, Probing};
use super::member::LocalMember;
use super::shared_stream::SharedStream;
use super::stream::{CallError, TaskStream, close, count};

/// Time for the callee's answer, which includes its own attempt to connect.
pub(super) const OPEN_TIMEOUT: Duration = CONNECT_TIMEOUT.saturating_add(Duration::from_secs(2));

/// Time for a peer to send a new certificate after its CA was retired. Its node may hear of the rotation later than this one.
pub(super) const RENEWAL_GRACE: Duration = Duration::from_secs(60);

type VerifierReceiver = watch::Receiver<Option<Arc<MeshVerifier>>>;
type CertificateReceiver = watch::Receiver<Option<WorkloadCertificate>>;

/// The certificate of an allocation of this node, and the node's trust. Both are `None` until a server has sent them.
#[derive(Debug)]
pub(super) struct LinkCredentials {
    pub(super) certificate: CertificateReceiver,
    pub(super) verifier: VerifierReceiver,
}

impl LinkCredentials {
    /// Waits until the allocation can have links.
    pub(super) async fn wait(&mut self) -> io::Result<(WorkloadCertificate, Arc<MeshVerifier>)> {
        let certificate = self.certificate.wait_for(Option::is_some).await.ok().and_then(|current| current.clone());
        let verifier = self.verifier.wait_for(Option::is_some).await.ok().and_then(|current| current.clone());
        certificate.zip(verifier).ok_or_else(|| io::Error::other("the allocation has ended"))
    }
}

#[derive(Debug)]
pub(crate) struct MeshLink {
    stream: LinkStream,
    peer: watch::Sender<LinkPeer>,
    /// As the caller has set it on its socket.
    lost_after: Option<Duration>,
    probing: Probing,
    /// Their values of the handshake are marked as seen.
    credentials: LinkCredentials,
}

impl MeshLink {
    pub(super) async fn connect(stream: TcpStream, mut credentials: LinkCredentials, callee: &str) -> io::Result<Self> {
        let (certificate, verifier) = credentials.wait().await?;
        let (stream, peer) = connect_link(stream, &certificate, verifier, callee).await?;
        Ok(Self::new(stream, peer, credentials))
    }

    pub(super) async fn accept(incoming: IncomingLink, mut credentials: LinkCredentials) -> io::Result<Self> {
        let (certificate, verifier) = credentials.wait().await?;
        let (stream, peer) = incoming.accept(&certificate, verifier).await?;
        Ok(Self::new(stream, peer, credentials))
    }

    fn new(stream: LinkStream, peer: LinkPeer, credentials: LinkCredentials) -> Self {
        Self { stream, peer: watch::Sender::new(peer), credentials, lost_after: None, probing: Probing::Rare }
    }

    /// Whether the handshake still counts. An outdated link finishes its connection, but takes no other.
    pub(super) fn is_current(&self) -> bool {
        let LinkCredentials { certificate, verifier } = &self.credentials;
        matches!((certificate.has_changed(), verifier.has_changed()), (Ok(false), Ok(false)))
    }

    /// The identity that the peer has proven in the handshake.
    pub(super) fn peer_identity(&self) -> io::Result<MeshIdentity> {
        MeshIdentity::from_claims(&self.peer.borrow().name.claims)
            .ok_or_else(|| io::Error::other("the certificate has no claims"))
    }

    /// Changes when the peer shows a new certificate.
    pub(super) fn renewals(&self) -> watch::Receiver<LinkPeer> {
        self.peer.subscribe()
    }

    /// Reads the identity in the peer's newest valid certificate, also while the link carries a connection.
    pub(super) fn renewed_identity(&self) -> impl Fn() -> Option<MeshIdentity> + use<> {
        let peer = self.peer.subscribe();
        let verifier = self.credentials.verifier.clone();
        move || MeshIdentity::from_claims(&verifier.borrow().as_ref()?.current_name(&peer.borrow())?.claims)
    }

    /// Asks the callee for a connection to `port`. Only after [`CallError::Link`] is the link unusable.
    pub(super) async fn open(&mut self, port: u16, lost_after: Duration) -> Result<(), CallError> {
        if self.lost_after.replace(lost_after) != Some(lost_after) {
            configure_opened(socket_of(&self.stream), lost_after)?;
            self.probing = Probing::Rare;
        }
        Frame::Open(port).write(&mut self.stream).await?;
        match timeout(OPEN_TIMEOUT, Frame::read(&mut self.stream, &mut Vec::new())).await.map_err(io::Error::from)?? {
            Frame::Accepted => Ok(()),
            Frame::Refused(reason) => Err(CallError::Refused(reason.to_owned())),
            Frame::Busy(reason) => Err(CallError::Busy(reason.to_owned())),
            Frame::Denied(rule) => Err(CallError::Denied(rule.to_owned())),
            Frame::Open(_) | Frame::Data(_) | Frame::End | Frame::Certificate(_) => Err(unexpected().into()),
        }
    }

    /// Waits until the caller asks for a connection, and returns its port.
    pub(super) async fn next_port(&mut self) -> io::Result<u16> {
        let Frame::Open(port) = Frame::read(&mut self.stream, &mut Vec::new()).await? else { return Err(unexpected()) };
        Ok(port)
    }

    pub(super) async fn reply(&mut self, result: Result<(), CallError>) -> io::Result<()> {
        match result {
            Ok(()) => Frame::Accepted.write(&mut self.stream).await,
            Err(CallError::Denied(rule)) => Frame::Denied(&rule).write(&mut self.stream).await,
            Err(CallError::Refused(reason)) => Frame::Refused(&reason).write(&mut self.stream).await,
            Err(error @ (CallError::Busy(_) | CallError::Link(_))) => {
                Frame::Busy(&error.to_string()).write(&mut self.stream).await
            }
        }
    }

    /// Carries the connection of a task of `member` until it or both directions have ended, or until `cut`. After an error, the
    /// link must be dropped, which resets the other task.
    pub(super) async fn carry(
        &mut self,
        mesh: &Mesh,
        member: &LocalMember,
        task: &mut dyn TaskStream,
        bytes: &AtomicU64,
        cut: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let shared_task = SharedStream::new(&mut *task);
        let from_task = InspectReader::new(&shared_task, |data| count(bytes, data));
        let to_task = InspectWriter::new(&shared_task, |data| count(bytes, data));
        let link = SharedStream::new(&mut self.stream);
        let to_peer = tokio::sync::Mutex::new(&link);
        let limit = self.lost_after.unwrap_or_else(|| mesh.stream_lost_after());
        let mut is_muted = false;
        let sent = Direction::default();
        let received = Direction::default();
        let result = tokio::select! {
            // The direction that ends last returns at once: the next frame may belong to the next connection.
            biased;
            result = send_data(from_task, &to_peer, [&sent, &received]) => result,
            result = receive_data(&link, to_task, &self.peer, [&sent, &received]) => result,
            result = send_certificates(self.credentials.certificate.clone(), &to_peer) => result,
            () = sent.wait_until_drained(Some(member)) => Err(io::Error::other("the allocation has ended")),
            () = cut => Err(io::Error::other("the connection was cut")),
            () = wait_distrusted(self.credentials.verifier.clone(), &self.peer) => {
                Err(io::Error::other("the other allocation is not trusted any more"))
            }
            () = wait_until_lost(mesh, (&link, &shared_task), &self.peer, limit, (&mut self.probing, &mut is_muted)) => {
                Err(io::Error::other("the other node does not answer"))
            }
        };
        if is_muted {
            // The rest of a complete connection needs the task's acknowledgements.
            task.set_muted(false);
        }
        let socket = socket_of(&self.stream);
        if result.is_err() && acknowledgements(socket.as_fd()).is_some_and(|found| found.retransmissions > 0) {
            // After an orderly close, the kernel would deliver the rest whenever the other node returns.
            socket.reset();
        }
        close(task, &received);
        result
    }
}

fn socket_of(link: &LinkStream) -> &TcpStream {
    link.get_ref().0.get_ref()
}

/// Returns when the other node counts as gone. `limit` is the longest silence; `probing` and `is_muted` are what the sockets have.
async fn wait_until_lost(
    mesh: &Mesh,
    (link, task): (&SharedStream<'_, LinkStream>, &SharedStream<'_, dyn TaskStream + '_>),
    peer: &watch::Sender<LinkPeer>,
    limit: Duration,
    (probing, is_muted): (&mut Probing, &mut bool),
) {
    // Most connections have ended by then, and cost no question to the servers.
    sleep(LOOK_INTERVAL).await;
    let Ok(node_id) = peer.borrow().name.node.parse() else { return pending().await };
    let mut node = mesh.peer_nodes.follow(node_id);
    let mut liveness = Liveness::new(limit, mesh.saves_traffic());
    loop {
        let socket = link.with(|link| acknowledgements(socket_of(link).as_fd())).unwrap_or_default();
        let found = liveness.look(Instant::now(), socket, *node.borrow_and_update());
        if found.is_lost {
            return;
        }
        if std::mem::replace(probing, found.probing) != found.probing {
            let keepalive = found.probing.keepalive(limit);
            // The former probes stay after a failure.
            drop(link.with(|link| SockRef::from(socket_of(link)).set_tcp_keepalive(&keepalive)));
        }
        if std::mem::replace(is_muted, found.mutes_task) != found.mutes_task {
            task.with(|task| task.set_muted(found.mutes_task));
        }
        drop(timeout(found.next_look, node.changed()).await);
    }
}

async fn send_data(
    mut task: impl AsyncRead + Unpin,
    link: &tokio::sync::Mutex<impl AsyncWrite + Unpin>,
    [sent, received]: [&Direction; 2],
) -> io::Result<()> {
    let mut data = Vec::new();
    while received.read_back(&mut task, &mut data).await? {
        sent.write(async { Frame::Data(&data).write(&mut *link.lock().await).await }).await?;
    }
    sent.end(async { Frame::End.write(&mut *link.lock().await).await }).await?;
    if received.is_complete() { Ok(()) } else { pending().await }
}

/// Reads on after the peer's end, for its certificates and its reset.
async fn receive_data(
    mut link: impl AsyncRead + Unpin,
    mut task: impl AsyncWrite + Unpin,
    peer: &watch::Sender<LinkPeer>,
    [sent, received]: [&Direction; 2],
) -> io::Result<()> {
    let mut body = Vec::new();
    loop {
        let is_open = !received.is_complete();
        match Frame::read(&mut link, &mut body).await? {
            Frame::Data(data) if is_open => received.write(task.write_all(data)).await?,
            Frame::End if is_open => {
                received.end(task.shutdown()).await?;
                if sent.is_complete() {
                    return Ok(());
                }
            }
            Frame::Certificate(chain) => {
                let mut renewed = Ok(());
                peer.send_modify(|peer| renewed = peer.renew(chain));
                renewed?;
            }
            Frame::Open(_)
            | Frame::Accepted
            | Frame::Refused(_)
            | Frame::Denied(_)
            | Frame::Busy(_)
            | Frame::Data(_)
            | Frame::End => {
                return Err(unexpected());
            }
        }
    }
}

/// Shows the peer each renewed certificate, so that the connection outlasts the CA of its handshake. Returns only an error.
async fn send_certificates(
    mut own: CertificateReceiver,
    link: &tokio::sync::Mutex<impl AsyncWrite + Unpin>,
) -> io::Result<()> {
    while own.changed().await.is_ok() {
        let renewed = own.borrow_and_update().clone();
        if let Some(renewed) = renewed {
            Frame::Certificate(renewed.chain()).write(&mut *link.lock().await).await?;
        }
    }
    pending().await
}

/// Returns when the peer's node is revoked, or its certificate has stayed invalid for [`RENEWAL_GRACE`].
async fn wait_distrusted(mut verifier: VerifierReceiver, peer: &watch::Sender<LinkPeer>) {
    let accepts =
        |verifier: &Option<Arc<MeshVerifier>>| verifier.as_ref().is_some_and(|now| now.accepts(&peer.borrow()));
    let revokes =
        |verifier: &Option<Arc<MeshVerifier>>| verifier.as_ref().is_some_and(|now| now.has_revoked(&peer.borrow()));
    while verifier.changed().await.is_ok() {
        if accepts(&verifier.borrow_and_update()) {
            continue;
        }
        let is_revoked = timeout(RENEWAL_GRACE, verifier.wait_for(revokes)).await.is_ok();
        if is_revoked || !accepts(&verifier.borrow_and_update()) {
            return;
        }
    }
    pending().await
}
