//! Serves the listeners that the agent has sent, each by its purpose.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::UdpSocket as StdUdpSocket;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use orch_dns::{MeshDirectory as _, NamespaceQuota, Server, Sources};
use orch_model::AllocId;
use orch_model::mesh::{INGRESS_MEMBER, NodePort};
use orch_proxy::connect::{STREAM_LOST_AFTER, configure_accepted};
use orch_proxy::mesh::HandoverSocket;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tracing::debug;

use crate::calls::caller::{CallContext, Caller};
use crate::calls::target::{Target, Targets};
use crate::calls::{icmp, ingress, tcp, udp};
use crate::expose::ExposedPort;
use crate::gate::{Gate, Handshake, SegmentSocket};
use crate::listener::{ACCEPT_DELAY, Purpose};
use crate::mesh::member::MemberSpec;
use crate::mesh::stream::TaskStream as _;
use crate::names::AgentDirectory;

/// `None` refuses the task.
type TargetOf = Arc<dyn Fn(&Handshake) -> Option<Arc<Target>> + Send + Sync>;

pub(crate) struct ServedListeners {
    context: Arc<CallContext>,
    pub(crate) directory: AgentDirectory,
    /// Each guard closes a port. Its connections end with their allocation.
    accepting: BTreeMap<String, DropGuard>,
    /// Take the next socket for the datagrams of an allocation.
    datagrams: BTreeMap<String, mpsc::Sender<StdUdpSocket>>,
    gates: BTreeMap<String, Arc<Gate>>,
    /// Connections at node ports count as the ingress's. The visitors of one tenant get a quarter of those.
    node_port_connections: Arc<NamespaceQuota>,
}

impl ServedListeners {
    pub(crate) fn new(context: Arc<CallContext>, directory: AgentDirectory) -> Self {
        let node_port_connections = Arc::new(NamespaceQuota::new(context.mesh.max_connections / 8));
        Self {
            context,
            directory,
            accepting: BTreeMap::new(),
            datagrams: BTreeMap::new(),
            gates: BTreeMap::new(),
            node_port_connections,
        }
    }

    pub(crate) fn retain(&mut self, ids: &BTreeSet<String>) {
        self.accepting.retain(|id, _| ids.contains(id));
        self.datagrams.retain(|id, _| ids.contains(id));
        self.gates.retain(|id, _| ids.contains(id));
    }

    /// Serves `sockets` in place of the earlier ones with this ID.
    pub(crate) fn listen(
        &mut self,
        id: &str,
        purpose: Purpose,
        sockets: Vec<OwnedFd>,
        callers: &dyn Fn(AllocId) -> Option<Arc<Caller>>,
    ) -> io::Result<()> {
        let mut sockets = sockets.into_iter();
        let mut next = || sockets.next().ok_or_else(|| io::Error::other("its socket is missing: too many open files?"));
        let caller = |alloc| callers(alloc).ok_or_else(|| io::Error::other("its allocation is not in the mesh"));
        let stop = CancellationToken::new();
        match purpose {
            Purpose::Dns { namespace } => {
                self.serve_dns([next()?, next()?], AgentDirectory { namespace, ..self.directory.clone() }, &stop)?
            }
            Purpose::MeshDns(alloc) => {
                let caller = caller(alloc)?;
                let directory = AgentDirectory {
                    namespace: Some(caller.namespace()),
                    mesh: Some(caller),
                    ..self.directory.clone()
                };
                self.serve_dns([next()?, next()?], directory, &stop)?;
            }
            Purpose::Links => self.serve_links(next()?, &stop)?,
            Purpose::Upstream { caller: alloc, destination } => {
                let target = Target::upstream(caller(alloc)?, destination);
                self.serve_tasks(id, (next()?, next().ok()), &stop, Arc::new(move |_| Some(Arc::clone(&target))))?;
            }
            Purpose::Calls(alloc, _) => {
                self.serve_calls(id, caller(alloc)?, [next()?, next()?, next()?, next()?, next()?], &stop)?;
            }
            Purpose::Exposed(alloc, paths) => {
                let port = Arc::new(ExposedPort::new(caller(alloc)?, paths));
                self.accept(next()?, &stop, move |client| Some(Arc::clone(&port).serve(client)))?;
            }
            Purpose::NodePort(port) => self.serve_node_port(&*caller(INGRESS_MEMBER)?, port, next()?, &stop)?,
            Purpose::Ingress => {
                self.context.tasks.spawn(ingress::serve(caller(INGRESS_MEMBER)?, HandoverSocket::new(next()?)?));
            }
        }
        self.accepting.insert(id.to_owned(), stop.drop_guard());
        Ok(())
    }

    fn serve_dns(
        &self,
        [tcp, udp]: [OwnedFd; 2],
        directory: AgentDirectory,
        stop: &CancellationToken,
    ) -> io::Result<()> {
        let sources = Sources { catalog: Arc::clone(&self.context.catalog), nodes: Arc::new(directory) };
        let server = Server::new(UdpSocket::from_std(udp.into())?, TcpListener::from_std(tcp.into())?, sources)?;
        self.context.tasks.spawn(server.run(stop.clone()));
        Ok(())
    }

    fn serve_links(&self, socket: OwnedFd, stop: &CancellationToken) -> io::Result<()> {
        let mesh = Arc::clone(&self.context.mesh);
        let port_closed = stop.clone();
        self.accept(socket, stop, move |stream| {
            let mesh = Arc::clone(&mesh);
            let port_closed = port_closed.clone();
            Some(async move {
                // Not a warning: each link ends with an error, and anybody can connect. Callers log failures.
                if let Err(error) = mesh.serve(stream, port_closed).await {
                    debug!(%error, "link ended");
                }
            })
        })
    }

    /// The kernel accepts these connections at once. Those that find no instance are reset.
    fn serve_node_port(
        &self,
        ingress: &Caller,
        port: NodePort,
        socket: OwnedFd,
        stop: &CancellationToken,
    ) -> io::Result<()> {
        let namespace = port.service.namespace.clone();
        let caller = ingress.with_viewpoint(MemberSpec::viewpoint(&namespace, "", BTreeSet::new()));
        let target = Target::service(caller, port.service, port.port);
        let quota = Arc::clone(&self.node_port_connections);
        let gate = Arc::<Gate>::default();
        self.accept(socket, stop, move |visitor| {
            let Some(permit) = quota.try_take(&namespace) else {
                visitor.reset();
                return None;
            };
            configure_accepted(&visitor, STREAM_LOST_AFTER).ok()?;
            let carried = tcp::pass_on(Arc::clone(&target), gate.take_accepted(visitor)?);
            Some(async move {
                carried.await;
                drop(permit);
            })
        })
    }

    fn serve_calls(
        &mut self,
        id: &str,
        caller: Arc<Caller>,
        [tcp, udp, raw, icmp, segments]: [OwnedFd; 5],
        stop: &CancellationToken,
    ) -> io::Result<()> {
        caller.member.flows.set_raw_socket(raw.into());
        let pings = icmp::serve(Arc::clone(&caller), UdpSocket::from_std(icmp.into())?);
        tokio::spawn(stop.clone().run_until_cancelled_owned(pings));
        let datagrams = self.datagrams.entry(id.to_owned()).or_insert_with(|| {
            let (sender, sockets) = mpsc::channel(4);
            tokio::spawn(udp::serve(Arc::clone(&caller), sockets));
            sender
        });
        datagrams.try_send(udp.into()).map_err(io::Error::other)?;
        let targets = Mutex::new(Targets::new(caller));
        let target_of: TargetOf = Arc::new(move |handshake| targets.lock().get(handshake.called()?));
        self.serve_tasks(id, (tcp, Some(segments)), stop, target_of)
    }

    /// Passes the connections of tasks on. They begin at `segments` if the listener has a gate.
    fn serve_tasks(
        &mut self,
        id: &str,
        (listener, segments): (OwnedFd, Option<OwnedFd>),
        stop: &CancellationToken,
        target_of: TargetOf,
    ) -> io::Result<()> {
        let is_replacement = self.gates.contains_key(id);
        let gate = Arc::clone(self.gates.entry(id.to_owned()).or_default());
        if let Some(segments) = segments {
            let segments = SegmentSocket::new(segments)?;
            if is_replacement {
                segments.discard_received();
            }
            let begun = begin_calls(Arc::clone(&gate), segments, Arc::clone(&target_of), self.context.tasks.clone());
            self.context.tasks.spawn(stop.clone().run_until_cancelled_owned(begun));
        }
        self.accept(listener, stop, move |task| {
            let handshake = gate.take_accepted(task)?;
            Some(tcp::pass_on(target_of(&handshake)?, handshake))
        })
    }

    /// Serves each connection in a task of its own, until `stop`.
    fn accept<F>(
        &self,
        socket: OwnedFd,
        stop: &CancellationToken,
        mut serve: impl FnMut(TcpStream) -> Option<F> + Send + 'static,
    ) -> io::Result<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let tasks = self.context.tasks.clone();
        let spawn = Box::new(move |stream| drop(serve(stream).map(|served| tasks.spawn(served))));
        self.context.tasks.spawn(accept_all(TcpListener::from_std(socket.into())?, stop.clone(), spawn));
        Ok(())
    }
}

async fn begin_calls(gate: Arc<Gate>, segments: Arc<SegmentSocket>, target_of: TargetOf, tasks: TaskTracker) {
    loop {
        let Ok(handshake) = gate.next_handshake(&segments).await else {
            tokio::time::sleep(ACCEPT_DELAY).await;
            continue;
        };
        if let Some(target) = target_of(&handshake) {
            tasks.spawn(tcp::pass_on(target, handshake));
        }
    }
}

async fn accept_all(listener: TcpListener, stop: CancellationToken, mut serve: Box<dyn FnMut(TcpStream) + Send>) {
    while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
        match accepted {
            Ok((client, _)) => serve(client),
            Err(_) => tokio::time::sleep(ACCEPT_DELAY).await,
        }
    }
    // Closing the socket would reset the connections in its backlog.
    let Ok(listener) = listener.into_std() else { return };
    let backlog = listener.incoming().map_while(Result::ok);
    backlog.flat_map(|client| client.set_nonblocking(true).and_then(|()| TcpStream::from_std(client))).for_each(serve);
}
