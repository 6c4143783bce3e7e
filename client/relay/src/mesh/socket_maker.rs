//! The socket maker: a process that opens sockets in the network namespaces of allocations, for the relay.
//!
//! Entering a namespace takes `CAP_SYS_ADMIN`, and a socket that may use a caller's address `CAP_NET_RAW`. The relay must have
//! neither, because it reads from the network. The socket maker has only these, and reads only descriptors from the relay. It
//! ends with the relay.

use std::collections::VecDeque;
use std::error::Error;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::sync::Arc;

use async_trait::async_trait;
use orch_proxy::child;
use orch_proxy::link::descriptors;
use rustix::thread::{CapabilitySet, CapabilitySets, LinkNameSpaceType, move_into_link_name_space};
use socket2::{Domain, Socket, Type};
use tokio::io::Interest;
use tokio::net::TcpSocket;
use tokio::sync::{mpsc, oneshot};

/// The only argument of a process that has to run [`socket_maker_main`].
pub const SOCKET_MAKER: &str = "__socket-maker";

/// Requests that may arrive while one socket is made.
const QUEUE: usize = 256;

/// Opens sockets in other network namespaces.
#[async_trait]
pub(crate) trait SocketSource: std::fmt::Debug + Send + Sync {
    /// An unconnected TCP socket for IPv4.
    async fn socket_in(&self, namespace: Arc<OwnedFd>) -> io::Result<TcpSocket>;
}

type Request = (Arc<OwnedFd>, oneshot::Sender<io::Result<TcpSocket>>);

/// Requests for sockets, at most one for each connection of the relay.
struct Backlog {
    arriving: mpsc::Receiver<Request>,
    /// The oldest first.
    waiting: VecDeque<Request>,
}

impl Backlog {
    /// The newest request whose caller still waits. Under overload, the oldest is always about to time out, so in the order of
    /// arrival no caller would be served.
    async fn next(&mut self) -> Option<Request> {
        loop {
            while let Ok(request) = self.arriving.try_recv() {
                self.waiting.push_back(request);
            }
            while self.waiting.front().is_some_and(|(_, reply)| reply.is_closed()) {
                self.waiting.pop_front();
            }
            let (namespace, reply) = match self.waiting.pop_back() {
                Some(request) => request,
                None => self.arriving.recv().await?,
            };
            if !reply.is_closed() {
                return Some((namespace, reply));
            }
        }
    }
}

/// The relay's side.
#[derive(Debug)]
pub(crate) struct SocketMaker(mpsc::Sender<Request>);

impl SocketMaker {
    /// Starts the process. Call it before dropping privileges.
    pub(crate) fn spawn() -> io::Result<UnixStream> {
        let (own, other) = UnixStream::pair()?;
        // By this path, the binary is found even if an upgrade has replaced it.
        Command::new("/proc/self/exe").arg0("orch").arg(SOCKET_MAKER).stdin(OwnedFd::from(other)).spawn()?;
        own.set_nonblocking(true)?;
        Ok(own)
    }

    /// Also returns the task that talks to the process, which ends when it finds the process gone.
    ///
    /// Callers do not read the replies themselves. If one gave up, the next would get a socket of another allocation.
    pub(crate) fn connect(process: UnixStream) -> io::Result<(Self, tokio::task::JoinHandle<io::Result<()>>)> {
        let process = tokio::net::UnixStream::from_std(process)?;
        let (sender, arriving) = mpsc::channel(QUEUE);
        let mut backlog = Backlog { arriving, waiting: VecDeque::new() };
        let task = tokio::spawn(async move {
            while let Some((namespace, reply)) = backlog.next().await {
                let namespace = std::slice::from_ref(&*namespace);
                process.async_io(Interest::WRITABLE, || descriptors::send(process.as_fd(), &[0], namespace)).await?;
                let (_, mut sockets) =
                    process.async_io(Interest::READABLE, || descriptors::receive(process.as_fd(), &mut [0])).await?;
                let socket = sockets.pop().map(|socket| TcpSocket::from_std_stream(socket.into()));
                drop(reply.send(socket.ok_or_else(|| io::Error::other("no socket: too many open files?"))));
            }
            Ok(())
        });
        Ok((Self(sender), task))
    }
}

#[async_trait]
impl SocketSource for SocketMaker {
    async fn socket_in(&self, namespace: Arc<OwnedFd>) -> io::Result<TcpSocket> {
        let gone = || io::Error::other("the socket maker has ended");
        let (reply, socket) = oneshot::channel();
        self.0.send((namespace, reply)).await.map_err(|_| gone())?;
        socket.await.map_err(|_| gone())?
    }
}

/// Answers each namespace that arrives on standard input with a socket in it. Must be called before any thread exists.
pub fn socket_maker_main() -> ExitCode {
    child::log_to_stderr();
    match serve() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, "the socket maker cannot run");
            ExitCode::FAILURE
        }
    }
}

fn serve() -> Result<(), Box<dyn Error>> {
    let home = File::open("/proc/self/ns/net")?;
    rustix::thread::set_keep_capabilities(true)?;
    orch_host::confine::become_relay()?;
    let kept = rustix::thread::capabilities(None)?.permitted & (CapabilitySet::SYS_ADMIN | CapabilitySet::NET_RAW);
    let sets = CapabilitySets { effective: kept, permitted: kept, inheritable: CapabilitySet::empty() };
    rustix::thread::set_capabilities(None, sets)?;
    let relay = io::stdin();
    loop {
        let namespace = match descriptors::receive(relay.as_fd(), &mut [0]) {
            Ok((_, mut namespaces)) => namespaces.pop(),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        let socket = namespace.and_then(|namespace| {
            open_socket(&namespace, &home).inspect_err(|error| tracing::warn!(%error, "cannot open a socket")).ok()
        });
        descriptors::send(relay.as_fd(), &[0], socket.as_slice())?;
    }
}

fn open_socket(namespace: &OwnedFd, home: &File) -> io::Result<OwnedFd> {
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
    let socket = Socket::new(Domain::IPV4, Type::STREAM.nonblocking(), None);
    // A process inside would keep the namespace alive after its allocation.
    move_into_link_name_space(home.as_fd(), Some(LinkNameSpaceType::Network))?;
    let socket = socket?;
    socket.set_ip_transparent_v4(true)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_newest_caller_that_still_waits_is_served_first() {
        let (sender, arriving) = mpsc::channel(QUEUE);
        let mut backlog = Backlog { arriving, waiting: VecDeque::new() };
        let [_, (old, _old_caller), (new, _new_caller), _] = [(); 4].map(|()| {
            let namespace: Arc<OwnedFd> = Arc::new(File::open("/dev/null").unwrap().into());
            let (reply, caller) = oneshot::channel();
            sender.try_send((Arc::clone(&namespace), reply)).unwrap();
            (namespace, caller)
        });
        drop(sender);
        for expected in [new, old] {
            assert!(Arc::ptr_eq(&backlog.next().await.unwrap().0, &expected));
        }
        assert!(backlog.next().await.is_none());
    }
}
