//! The process of the relay.

use std::collections::BTreeMap;
use std::error::Error;
use std::os::fd::OwnedFd;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use orch_catalog::Interest;
use orch_model::AllocId;
use orch_model::mesh::{MeshTopic, RendezvousOrder, RendezvousToken};
use orch_proxy::link::Link;
use orch_proxy::meter::Meters;
use orch_proxy::{child, unreachable};
use orch_tls::WorkloadCertificate;
use rustix::process::{Resource, getrlimit};
use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tracing::warn;

use crate::calls::caller::{CallContext, Caller};
use crate::calls::check::check;
use crate::listener::ACCEPT_DELAY;
use crate::mesh::Mesh;
use crate::mesh::member::MemberSpec;
use crate::mesh::rendezvous::{Rendezvous, RendezvousAnswer, ServerRequest};
use crate::mesh::socket_maker::SocketMaker;
use crate::messages::{AgentMessage, Question, READ_AHEAD, RelayConfig, RelayMessage};
use crate::names::AgentDirectory;
use crate::serving::ServedListeners;

/// The first argument of a process that has to run [`child_main`]. [`child`] describes the next two.
pub const CHILD: &str = "__relay";

/// Messages of each kind that wait for the agent.
const QUEUE: usize = 256;
/// How often the agent learns which services are not needed any more.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(300);
/// How often the agent learns about calls.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Runs the relay until it is stopped. Must be called before any thread exists.
pub fn child_main() -> ExitCode {
    child::main("the relay", run)
}

fn run(config: RelayConfig, control: std::os::unix::net::UnixListener) -> Result<(), Box<dyn Error>> {
    let socket_maker = SocketMaker::spawn()?;
    orch_host::confine::become_relay()?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let (sockets, socket_maker_ended) = SocketMaker::connect(socket_maker)?;
        let relay = Relay::new(config, sockets);
        let context = Arc::clone(&relay.context);
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            () = relay.follow_agents(UnixListener::from_std(control)?) => {}
            () = context.mesh.close_idle_links() => {}
            // Without privileges, the relay cannot start another. The agent starts both again.
            _ = socket_maker_ended => return Err("its socket maker has ended".into()),
            _ = terminate.recv() => {}
        }
        // The listeners are closed, and a newer relay has the ports. Connections end with their tasks at the latest.
        context.draining.cancel();
        context.tasks.close();
        context.tasks.wait().await;
        Ok(())
    })
}

struct Relay {
    context: Arc<CallContext>,
    is_hub: bool,
    members: BTreeMap<AllocId, ServedMember>,
    listeners: ServedListeners,
    meters: Meters,
    outbox: mpsc::Receiver<RelayMessage>,
    wanted_nodes: mpsc::Receiver<String>,
    wanted_rendezvous: mpsc::Receiver<ServerRequest>,
    open_rendezvous: BTreeMap<RendezvousToken, oneshot::Sender<RendezvousAnswer>>,
}

struct ServedMember {
    caller: Arc<Caller>,
    /// By the keys of the topics with the rules for calls to it.
    policies: BTreeMap<String, Interest>,
}

impl ServedMember {
    /// After an update in place, the former rules hold until those for the new names are known.
    fn update_rules(&self) {
        if let Some(records) = self.policies.keys().map(|key| self.caller.context.catalog.mesh_record(key)).collect() {
            self.caller.member.set_rules(records);
        }
    }
}

impl Relay {
    fn new(RelayConfig { addresses, keep_alive, is_hub }: RelayConfig, sockets: SocketMaker) -> Self {
        let (to_agent, outbox) = mpsc::channel(QUEUE);
        let (lookups, wanted_nodes) = mpsc::channel(QUEUE);
        let (servers, wanted_rendezvous) = mpsc::channel(QUEUE);
        let descriptors =
            getrlimit(Resource::Nofile).current.and_then(|limit| limit.try_into().ok()).unwrap_or(1 << 20);
        let mesh = Mesh::new(Box::new(sockets), Rendezvous::new(servers), descriptors, keep_alive);
        let context = Arc::new(CallContext::new(Arc::new(mesh), addresses, to_agent));
        let answers = broadcast::Sender::new(QUEUE);
        let directory = AgentDirectory {
            namespace: None,
            mesh: None,
            owners: watch::Sender::default(),
            context: Arc::clone(&context),
            lookups,
            answers,
        };
        Self {
            listeners: ServedListeners::new(Arc::clone(&context), directory),
            context,
            is_hub,
            members: BTreeMap::new(),
            meters: Meters::default(),
            outbox,
            wanted_nodes,
            wanted_rendezvous,
            open_rendezvous: BTreeMap::new(),
        }
    }

    /// Applies the agent's messages. While the agent is away, the relay serves the last listeners and services.
    async fn follow_agents(mut self, control: UnixListener) {
        loop {
            match control.accept().await {
                Ok((stream, _)) => self.follow(Link::new(stream, READ_AHEAD)).await,
                Err(_) => tokio::time::sleep(ACCEPT_DELAY).await,
            }
            self.open_rendezvous.clear();
        }
    }

    /// Returns when the agent is gone.
    async fn follow(&mut self, mut agent: Link<AgentMessage>) {
        let context = Arc::clone(&self.context);
        let followed = || {
            context.mesh.peer_nodes.refresh();
            let names = context.catalog.followed().names;
            // That has forgotten unused names, from which a cached route may have been made.
            context.mark_changed();
            RelayMessage::Follow(names)
        };
        let mut ticks = tokio::time::interval(FOLLOW_INTERVAL);
        let mut reports = tokio::time::interval(REPORT_INTERVAL);
        reports.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let message = tokio::select! {
                // Reading comes first, so that the two sides never both wait for the other to read.
                biased;
                received = agent.receive() => {
                    let Some((message, sockets)) = received else { return };
                    self.apply(message, sockets);
                    continue;
                }
                () = context.catalog.wants_more() => followed(),
                traffic = self.meters.next_report() => RelayMessage::Traffic(traffic),
                _ = ticks.tick() => followed(),
                Some(name) = self.wanted_nodes.recv() => RelayMessage::NodeAddress(name),
                Some(message) = self.outbox.recv() => message,
                Some((request, reply)) = self.wanted_rendezvous.recv() => {
                    if reply.is_closed() {
                        continue;
                    }
                    self.open_rendezvous.insert(request.token, reply);
                    RelayMessage::Rendezvous(request)
                }
                _ = reports.tick(), if !self.members.is_empty() => match (context.traffic.take(), unreachable::list()) {
                    (calls, unreachable) if calls.is_empty() && unreachable.is_empty() => continue,
                    (calls, unreachable) => RelayMessage::Calls(calls, unreachable),
                },
            };
            if agent.send(&message, &[]).await.is_err() {
                return;
            }
        }
    }

    fn apply(&mut self, message: AgentMessage, mut sockets: Vec<OwnedFd>) {
        let context = Arc::clone(&self.context);
        match message {
            AgentMessage::Listen { id, purpose } => {
                let callers = |alloc| self.members.get(&alloc).map(|member| Arc::clone(&member.caller));
                if let Err(error) = self.listeners.listen(&id, purpose, sockets, &callers) {
                    warn!(%error, id, "cannot serve a listener");
                }
            }
            AgentMessage::Retain(ids) => self.listeners.retain(&ids),
            AgentMessage::Member { alloc, spec } => self.put_member(alloc, sockets.pop(), spec),
            AgentMessage::RetainMembers(allocs) => {
                self.members.retain(|alloc, _| allocs.contains(alloc));
                context.mesh.retain_members(&allocs);
            }
            AgentMessage::Certificate { alloc, key, chain } => match WorkloadCertificate::new(key.reveal(), chain) {
                Ok(certificate) => context.mesh.member(alloc).map_or((), |member| member.set_certificate(certificate)),
                Err(error) => warn!(alloc_id = %alloc, %error, "cannot use the certificate of an allocation"),
            },
            AgentMessage::Trust(trust) => {
                if let Err(error) = context.mesh.set_trust(trust) {
                    warn!(%error, "cannot use the CAs of the mesh");
                }
            }
            AgentMessage::Owners(owners) => drop(self.listeners.directory.owners.send_replace(owners)),
            AgentMessage::Services(changed) => {
                context.catalog.apply(changed);
                self.follow_services();
            }
            AgentMessage::SavedServices(saved) => {
                context.catalog.restore(saved);
                self.follow_services();
            }
            AgentMessage::Metered(services) => {
                self.meters.configure(services);
                context.metered.lock().clone_from(self.meters.services());
                context.mark_changed();
            }
            // An error means that the question has timed out.
            AgentMessage::NodeAddress { name, address } => drop(self.listeners.directory.answers.send((name, address))),
            AgentMessage::Rendezvous(token, answer) => {
                drop(self.open_rendezvous.remove(&token).map(|reply| reply.send(answer)))
            }
            AgentMessage::Question(number, question) => self.answer(number, question),
        }
    }

    /// Applies a change of the catalogue.
    fn follow_services(&self) {
        self.context.mesh.peer_nodes.refresh();
        self.members.values().for_each(ServedMember::update_rules);
        self.context.mark_changed();
    }

    fn put_member(&mut self, alloc: AllocId, namespace: Option<OwnedFd>, spec: Arc<MemberSpec>) {
        let policies =
            spec.policy_topics().map(|topic| (topic.key(), self.context.catalog.follow(&topic.key()))).collect();
        let member = self.context.mesh.put_member(alloc, namespace, spec);
        let known = self.members.get(&alloc).map(|known| Arc::clone(&known.caller));
        let caller = known.unwrap_or_else(|| Arc::new(Caller::new(member, Arc::clone(&self.context))));
        let spec = caller.member.spec();
        if spec.address.is_some() {
            // Each lookup of an outside name needs it, also when no server answers any more.
            caller.record(&MeshTopic::DottedNames(spec.identity.namespace.clone()));
        }
        let served = ServedMember { caller, policies };
        served.update_rules();
        self.members.insert(alloc, served);
        self.context.mark_changed();
    }

    fn answer(&self, number: u64, question: Question) {
        let context = Arc::clone(&self.context);
        let is_hub = self.is_hub;
        let caller = match &question {
            Question::Check { alloc, .. } => self.members.get(alloc).map(|member| Arc::clone(&member.caller)),
            Question::Rendezvous(_) => None,
        };
        tokio::spawn(async move {
            let answer = match (question, caller) {
                (Question::Check { host, port, .. }, Some(caller)) => Ok(check(&caller, &host, port).await),
                (Question::Check { .. }, None) => Err("the allocation is not in the mesh, or does not run".to_owned()),
                (Question::Rendezvous(RendezvousOrder::Join { .. }), _) if !is_hub => {
                    Err("the node is no hub".to_owned())
                }
                (Question::Rendezvous(order), _) => {
                    let obeyed = Arc::clone(&context.mesh).obey(order, &context.tasks, context.draining.clone()).await;
                    obeyed.map(|()| Vec::new()).map_err(|error| error.to_string())
                }
            };
            // An error means that the relay is being replaced.
            drop(context.to_agent.send(RelayMessage::Answer(number, answer)).await);
        });
    }
}
