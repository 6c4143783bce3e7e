//! The process of the relay.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::os::fd::OwnedFd;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use orch_catalog::Catalog;
use orch_dns::{Server, Sources};
use orch_proxy::link::Link;
use orch_proxy::meter::{MeteredServices, Meters};
use orch_proxy::{AddressPolicy, child};
use orch_tls::WorkloadCertificate;
use tokio::net::{TcpListener, TcpStream, UdpSocket, UnixListener};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{broadcast, mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

use crate::listener::Purpose;
use crate::mesh::Mesh;
use crate::mesh::socket_maker::SocketMaker;
use crate::messages::{AgentMessage, READ_AHEAD, RelayMessage};
use crate::names::AgentDirectory;
use crate::upstream::Upstream;

/// The first argument of a process that has to run [`child_main`]. [`child`] describes the next two.
pub const CHILD: &str = "__relay";

/// Lookups of nodes that wait for the agent.
const LOOKUPS: usize = 256;
/// How often the agent learns which services are not needed any more.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(300);
/// Pause after a failure to accept a connection, such as too many open files.
const ACCEPT_DELAY: Duration = Duration::from_millis(50);

/// Runs the relay until it is stopped. Must be called before any thread exists.
pub fn child_main() -> ExitCode {
    child::main("the relay", run)
}

fn run(addresses: AddressPolicy, control: std::os::unix::net::UnixListener) -> Result<(), Box<dyn Error>> {
    let socket_maker = SocketMaker::spawn()?;
    child::drop_privileges()?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let (sockets, socket_maker_ended) = SocketMaker::connect(socket_maker)?;
        let mesh = Arc::new(Mesh::new(Box::new(sockets)));
        let (lookups, wanted_nodes) = mpsc::channel(LOOKUPS);
        let owners = watch::Sender::default();
        let answers = broadcast::Sender::new(LOOKUPS);
        let mut relay = Relay {
            addresses,
            catalog: Arc::default(),
            mesh: Arc::clone(&mesh),
            directory: AgentDirectory { namespace: None, owners, lookups, answers },
            meters: Meters::default(),
            metered: watch::Sender::default(),
            listeners: BTreeMap::new(),
            tasks: TaskTracker::new(),
        };
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            () = relay.follow_agents(UnixListener::from_std(control)?, wanted_nodes) => {}
            () = mesh.close_idle_links() => {}
            // Without privileges, the relay cannot start another. The agent starts both again.
            _ = socket_maker_ended => return Err("its socket maker has ended".into()),
            _ = terminate.recv() => {}
        }
        // A newer relay has the ports. Connections have no deadline: they end with their tasks at the latest.
        relay.listeners.clear();
        relay.tasks.close();
        relay.tasks.wait().await;
        Ok(())
    })
}

struct Relay {
    addresses: AddressPolicy,
    catalog: Arc<Catalog>,
    mesh: Arc<Mesh>,
    directory: AgentDirectory,
    meters: Meters,
    /// The services of `meters`, for upstreams.
    metered: watch::Sender<MeteredServices>,
    listeners: BTreeMap<String, ServedListener>,
    tasks: TaskTracker,
}

struct ServedListener {
    /// Closes the port.
    _accepting: DropGuard,
    /// Ends the listener's connections.
    connections: CancellationToken,
}

impl Relay {
    /// Applies the agent's messages. While the agent is away, the relay serves the last listeners and services.
    async fn follow_agents(&mut self, control: UnixListener, mut wanted_nodes: mpsc::Receiver<String>) {
        loop {
            match control.accept().await {
                Ok((stream, _)) => self.follow(Link::new(stream, READ_AHEAD), &mut wanted_nodes).await,
                Err(_) => tokio::time::sleep(ACCEPT_DELAY).await,
            }
        }
    }

    /// Returns when the agent is gone.
    async fn follow(&mut self, mut agent: Link<AgentMessage>, wanted_nodes: &mut mpsc::Receiver<String>) {
        let catalog = Arc::clone(&self.catalog);
        let followed = || RelayMessage::Follow(catalog.followed().names);
        let mut ticks = tokio::time::interval(FOLLOW_INTERVAL);
        loop {
            let message = tokio::select! {
                // Reading comes first, so that the two sides never both wait for the other to read.
                biased;
                received = agent.receive() => {
                    let Some((message, sockets)) = received else { return };
                    self.apply(message, sockets);
                    continue;
                }
                () = catalog.wants_more() => followed(),
                traffic = self.meters.next_report() => RelayMessage::Traffic(traffic),
                _ = ticks.tick() => followed(),
                Some(name) = wanted_nodes.recv() => RelayMessage::NodeAddress(name),
            };
            if agent.send(&message, &[]).await.is_err() {
                return;
            }
        }
    }

    fn apply(&mut self, message: AgentMessage, sockets: Vec<OwnedFd>) {
        match message {
            AgentMessage::Listen { id, purpose } => {
                if let Err(error) = self.listen(&id, purpose, sockets) {
                    warn!(%error, id, "cannot serve a listener");
                }
            }
            AgentMessage::Retain(ids) => {
                let gone = self.listeners.extract_if(.., |id, _| !ids.contains(id));
                gone.for_each(|(_, listener)| listener.connections.cancel());
            }
            AgentMessage::Member { alloc, ports } => match sockets.into_iter().next() {
                Some(namespace) => self.mesh.put_member(alloc, namespace, ports),
                None => warn!(alloc_id = %alloc, "cannot add an allocation to the mesh: too many open files?"),
            },
            AgentMessage::RetainMembers(allocs) => self.mesh.retain_members(&allocs),
            AgentMessage::Certificate { alloc, key, chain } => match WorkloadCertificate::new(key.reveal(), chain) {
                Ok(certificate) => self.mesh.set_certificate(alloc, certificate),
                Err(error) => warn!(alloc_id = %alloc, %error, "cannot use the certificate of an allocation"),
            },
            AgentMessage::Trust(trust) => {
                if let Err(error) = self.mesh.set_trust(trust) {
                    warn!(%error, "cannot use the CAs of the mesh");
                }
            }
            AgentMessage::Owners(owners) => drop(self.directory.owners.send_replace(owners)),
            AgentMessage::Services(changed) => self.catalog.apply(changed),
            AgentMessage::Metered(services) => {
                self.meters.configure(services);
                self.metered.send_replace(self.meters.services().clone());
            }
            // An error means that the lookup has timed out.
            AgentMessage::NodeAddress { name, address } => drop(self.directory.answers.send((name, address))),
        }
    }

    fn listen(&mut self, id: &str, purpose: Purpose, sockets: Vec<OwnedFd>) -> io::Result<()> {
        let mut sockets = sockets.into_iter();
        let mut next = || sockets.next().ok_or_else(|| io::Error::other("its socket is missing: too many open files?"));
        let tcp = TcpListener::from_std(next()?.into())?;
        let connections = self.listeners.get(id).map(|replaced| replaced.connections.clone()).unwrap_or_default();
        let catalog = Arc::clone(&self.catalog);
        let accepting = CancellationToken::new();
        match purpose {
            Purpose::Dns { namespace } => {
                let nodes = Arc::new(AgentDirectory { namespace, ..self.directory.clone() });
                let server = Server::new(UdpSocket::from_std(next()?.into())?, tcp, Sources { catalog, nodes })?;
                self.tasks.spawn(server.run(accepting.clone()));
            }
            Purpose::Links => {
                let mesh = Arc::clone(&self.mesh);
                let tasks = self.tasks.clone();
                let port_closed = accepting.clone();
                self.tasks.spawn(accept(tcp, accepting.clone(), move |stream| {
                    let mesh = Arc::clone(&mesh);
                    let port_closed = port_closed.clone();
                    tasks.spawn(async move {
                        // Not a warning: each link ends with an error, and anybody can connect. Callers log failures.
                        if let Err(error) = mesh.serve(stream, port_closed).await {
                            debug!(%error, "link ended");
                        }
                    });
                }));
            }
            Purpose::Upstream { caller, destination } => {
                let mesh = Arc::clone(&self.mesh);
                let metered = self.metered.subscribe();
                let upstream =
                    Arc::new(Upstream::new(caller, destination, catalog, mesh, self.addresses.clone(), metered));
                let tasks = self.tasks.clone();
                let connections = connections.clone();
                self.tasks.spawn(accept(tcp, accepting.clone(), move |client| {
                    tasks.spawn(connections.clone().run_until_cancelled_owned(Arc::clone(&upstream).pass_on(client)));
                }));
            }
        }
        self.listeners.insert(id.to_owned(), ServedListener { _accepting: accepting.drop_guard(), connections });
        Ok(())
    }
}

async fn accept(listener: TcpListener, stop: CancellationToken, serve: impl Fn(TcpStream)) {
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
