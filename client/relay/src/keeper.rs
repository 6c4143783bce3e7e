//! The agent's side: keeps the relay running while it has listeners, and answers its questions.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_catalog::{ChangedServices, Instances, Interest, ServiceChange};
use orch_dns::Sources;
use orch_model::AllocId;
use orch_model::load::{Load, MeteredService, ProxyKind};
use orch_model::mesh::{MeshRecord, MeshTopic, RendezvousRequest};
use orch_model::timeline::GroupRequests;
use orch_proxy::child::{ChildFaults, ChildKeeper, Launcher};
use orch_proxy::link::Link;
use orch_tls::MeshTrust;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tracing::warn;

use crate::credentials::{Credentials, IssuedCertificate};
use crate::handle::RelayHandle;
use crate::listener::{Listener, Purpose};
use crate::mesh::member::MemberSpec;
use crate::messages::{AgentMessage, Owner, READ_AHEAD, RelayConfig, RelayMessage};
use crate::metrics::MeshMetrics;
use crate::traffic::EdgeReport;

/// Pause before a relay that has ended is started again.
const RESTART_DELAY: Duration = Duration::from_millis(100);
/// How long a relay without listeners stays, for the allocation that replaces the last one.
const LINGER: Duration = Duration::from_secs(3);

/// The listeners that the relay should serve.
#[derive(Debug, Clone, Default)]
pub struct Duties {
    /// By an ID that stays the same when the agent restarts.
    pub listeners: BTreeMap<String, Arc<Listener>>,
    pub owners: BTreeMap<IpAddr, Owner>,
    pub members: BTreeMap<AllocId, Arc<Member>>,
}

/// An allocation in the mesh, or the ingress.
#[derive(Debug)]
pub struct Member {
    /// Its network namespace. The ingress has none.
    pub namespace: Option<OwnedFd>,
    pub spec: Arc<MemberSpec>,
    /// The addresses beside the node's at which other nodes open links to it.
    pub endpoints: BTreeSet<SocketAddr>,
}

/// What the relay needs of its agent.
#[async_trait]
pub trait RelayHost: std::fmt::Debug + Send + Sync {
    /// Asks a server for a connection through NAT. Returns the hub to dial, if one was asked for.
    async fn request_rendezvous(&self, request: RendezvousRequest) -> Result<Option<SocketAddr>, String>;

    fn add_event(&self, alloc: AllocId, message: String);

    /// Gets the HTTP requests that tasks of this node have sent through the mesh.
    fn record_requests(&self, requests: Vec<GroupRequests>);

    /// Whether metrics, which need no token, may name services.
    fn publishes_names(&self) -> bool;
}

/// Keeps the relay of this node.
#[derive(Debug)]
pub struct Keeper {
    pub duties: watch::Receiver<Duties>,
    pub credentials: watch::Receiver<Credentials>,
    pub sources: Sources,
    pub config: RelayConfig,
    pub handle: RelayHandle,
    pub host: Arc<dyn RelayHost>,
    /// Takes reports for the leader.
    pub load: mpsc::Sender<Load>,
    pub faults: Arc<ChildFaults>,
}

impl Keeper {
    /// Runs until the future is dropped. The relay runs on then.
    pub async fn run(mut self, launcher: &dyn Launcher) {
        let mut child =
            ChildKeeper::new(launcher, "the relay for group networks", &self.config, Arc::clone(&self.faults));
        let mut metrics = MeshMetrics::new();
        loop {
            if self.is_idle() {
                if let Err(error) = launcher.stop_others(None).await {
                    warn!(error, "cannot stop the relay for group networks");
                }
                if self.duties.wait_for(|duties| !duties.listeners.is_empty()).await.is_err() {
                    return;
                }
            }
            match self.start(&child).await {
                Ok(session) => {
                    child.mark_working();
                    if let Err(error) = self.serve(session, &mut metrics).await {
                        warn!(%error, "lost the relay for group networks: restarting it");
                        tokio::time::sleep(RESTART_DELAY).await;
                    }
                }
                Err(error) => child.pause_after(&error).await,
            }
        }
    }

    fn is_idle(&self) -> bool {
        self.duties.borrow().listeners.is_empty()
    }

    async fn start(&mut self, child: &ChildKeeper<'_>) -> Result<RelaySession, String> {
        let (stream, _) = child.connect().await?;
        let link = Link::new(stream, READ_AHEAD);
        let mut session = RelaySession::new(link);
        self.send_duties(&mut session).await.map_err(|error| error.to_string())?;
        child.stop_predecessors().await?;
        Ok(session)
    }

    async fn send_duties(&mut self, session: &mut RelaySession) -> io::Result<()> {
        let Duties { listeners, owners, members } = self.duties.borrow_and_update().clone();
        let credentials = self.credentials.borrow_and_update().clone();
        // The listeners come last, because connections may already wait at them.
        session.send_members(members).await?;
        session.send_credentials(credentials).await?;
        session.link.send(&AgentMessage::Owners(owners), &[]).await?;
        session.send_listeners(listeners).await
    }

    fn record(&self, reports: Vec<EdgeReport>, metrics: &mut MeshMetrics) {
        let by_group = reports
            .iter()
            .filter(|report| !report.counts.requests.is_empty())
            .filter_map(|report| report.group_requests(&self.sources.catalog.look_up_with_scoped(&report.key.1.name)?));
        self.host.record_requests(by_group.collect());
        for report in reports {
            if self.host.publishes_names() {
                metrics.record(&report);
            }
            self.handle.record(report.into_edge());
        }
    }

    /// Returns when the relay is not needed any more.
    async fn serve(&mut self, mut session: RelaySession, metrics: &mut MeshMetrics) -> io::Result<()> {
        let mut changes = self.sources.catalog.changes();
        let mut lookups = JoinSet::new();
        let mut questions = self.handle.take_questions();
        let mut replies = BTreeMap::new();
        loop {
            let is_idle = self.is_idle();
            session.send_metered(&self.sources).await?;
            tokio::select! {
                Ok(()) = self.duties.changed() => self.send_duties(&mut session).await?,
                Ok(()) = self.credentials.changed() => self.send_duties(&mut session).await?,
                Ok(()) = changes.changed(), if !is_idle => session.send_services(&self.sources).await?,
                Some(found) = lookups.join_next() => {
                    // Without an answer, the relay's lookup times out.
                    if let Ok(Some(answer)) = found {
                        session.link.send(&answer, &[]).await?;
                    }
                }
                Some((question, reply)) = questions.recv() => {
                    // Random, because the relay may still answer a question of the last agent.
                    let number = rand::random();
                    replies.insert(number, reply);
                    session.link.send(&AgentMessage::Question(number, question), &[]).await?;
                }
                message = session.link.receive() => match message.ok_or(io::ErrorKind::UnexpectedEof)?.0 {
                    RelayMessage::Follow(names) => {
                        session.follow(names, &self.sources);
                        session.send_services(&self.sources).await?;
                    }
                    // Without a server, nothing could act on it.
                    RelayMessage::Traffic(traffic) => drop(self.load.try_send(Load::Traffic(ProxyKind::Relay, traffic))),
                    RelayMessage::NodeAddress(name) => {
                        let nodes = Arc::clone(&self.sources.nodes);
                        lookups.spawn(async move {
                            Some(AgentMessage::NodeAddress { address: nodes.node_address(&name).await.ok()?, name })
                        });
                    }
                    RelayMessage::Rendezvous(request) => {
                        let host = Arc::clone(&self.host);
                        lookups.spawn(async move {
                            Some(AgentMessage::Rendezvous(request.token, host.request_rendezvous(request).await))
                        });
                    }
                    RelayMessage::Answer(number, answer) => drop(replies.remove(&number).map(|reply| reply.send(answer))),
                    RelayMessage::Calls(reports, unreachable) => {
                        self.record(reports, metrics);
                        let catalog = &self.sources.catalog;
                        self.faults.report_unreachable(unreachable, |service| catalog.look_up_with_scoped(&service.to_ascii_lowercase()));
                    }
                    RelayMessage::Denied(alloc, message) => self.host.add_event(alloc, message),
                },
                () = tokio::time::sleep(LINGER), if is_idle => return Ok(()),
            }
        }
    }
}

/// A link to the relay, with the state that was last sent over it.
struct RelaySession {
    link: Link<RelayMessage>,
    listeners: BTreeMap<String, Arc<Listener>>,
    members: BTreeMap<AllocId, Arc<Member>>,
    certificates: BTreeMap<AllocId, Arc<IssuedCertificate>>,
    trust: Option<MeshTrust>,
    followed: BTreeMap<String, (Interest, Option<Instances>)>,
    metered: Option<Vec<MeteredService>>,
}

impl RelaySession {
    const fn new(link: Link<RelayMessage>) -> Self {
        Self {
            link,
            listeners: BTreeMap::new(),
            members: BTreeMap::new(),
            certificates: BTreeMap::new(),
            trust: None,
            followed: BTreeMap::new(),
            metered: None,
        }
    }

    async fn send_members(&mut self, members: BTreeMap<AllocId, Arc<Member>>) -> io::Result<()> {
        for (alloc, member) in &members {
            if !self.members.get(alloc).is_some_and(|sent| Arc::ptr_eq(sent, member)) {
                let message = AgentMessage::Member { alloc: *alloc, spec: Arc::clone(&member.spec) };
                self.link.send(&message, member.namespace.as_slice()).await?;
            }
        }
        self.members = members;
        self.link.send(&AgentMessage::RetainMembers(self.members.keys().copied().collect()), &[]).await
    }

    async fn send_credentials(&mut self, Credentials { key, trust, mut certificates }: Credentials) -> io::Result<()> {
        // First, because new trust would outdate a link that has waited for one of the certificates.
        if let Some(trust) = trust.filter(|trust| self.trust.as_ref() != Some(trust)) {
            self.trust = Some(trust.clone());
            self.link.send(&AgentMessage::Trust(trust), &[]).await?;
        }
        // The relay keeps only the certificates of members.
        certificates.retain(|alloc, _| self.members.contains_key(alloc));
        for (alloc, issued) in &certificates {
            if !self.certificates.get(alloc).is_some_and(|sent| Arc::ptr_eq(sent, issued)) {
                let chain = Arc::clone(&issued.chain);
                self.link.send(&AgentMessage::Certificate { alloc: *alloc, key: key.clone(), chain }, &[]).await?;
            }
        }
        self.certificates = certificates;
        Ok(())
    }

    async fn send_listeners(&mut self, listeners: BTreeMap<String, Arc<Listener>>) -> io::Result<()> {
        for (id, listener) in &listeners {
            if !self.listeners.get(id).is_some_and(|sent| Arc::ptr_eq(sent, listener)) {
                let listen = AgentMessage::Listen { id: id.clone(), purpose: listener.purpose.clone() };
                self.link.send(&listen, &listener.sockets).await?;
            }
        }
        self.listeners = listeners;
        self.link.send(&AgentMessage::Retain(self.listeners.keys().cloned().collect()), &[]).await
    }

    async fn send_metered(&mut self, Sources { catalog, .. }: &Sources) -> io::Result<()> {
        let is_metered = |key: &String| {
            let record = catalog.mesh_record(key);
            matches!(record.as_deref(), Some(MeshRecord::Service(service)) if service.offers.iter().any(|offer| offer.is_metered))
        };
        let has_upstream = self.listeners.values().any(|listener| matches!(listener.purpose, Purpose::Upstream { .. }));
        // Other nodes do not ask the servers for the list, which changes with jobs that they never call.
        let needs_list = has_upstream || self.followed.keys().any(is_metered);
        let Some(all) = (if needs_list { catalog.metered() } else { Some(Arc::default()) }) else { return Ok(()) };
        let is_followed = |service: &&MeteredService| self.followed.contains_key(&service.name.to_ascii_lowercase());
        let metered: Vec<_> = all.iter().filter(is_followed).cloned().collect();
        if self.metered.replace(metered.clone()).as_ref() == Some(&metered) {
            return Ok(());
        }
        self.link.send(&AgentMessage::Metered(metered), &[]).await
    }

    fn follow(&mut self, names: BTreeMap<String, u64>, sources: &Sources) {
        self.followed.retain(|name, _| names.get(name).is_some_and(|version| *version > 0));
        for name in names.into_keys() {
            self.followed.entry(name).or_insert_with_key(|name| (sources.catalog.follow(name), None));
        }
    }

    async fn send_services(&mut self, Sources { catalog, .. }: &Sources) -> io::Result<()> {
        let mut changed = ChangedServices::default();
        let mut saved = ChangedServices::default();
        for (name, (_, sent)) in &mut self.followed {
            let Some(instances) = catalog.look_up_with_scoped(name) else { continue };
            // A later change of a saved service is news of an instance on this node.
            let message = if sent.is_none() && catalog.is_restored(name) { &mut saved } else { &mut changed };
            if !sent.as_ref().is_some_and(|sent| Arc::ptr_eq(sent, &instances)) {
                let is_withdrawn = catalog.is_withdrawn(name);
                let mesh_record = catalog.mesh_record(name).filter(|_| MeshTopic::is_key(name));
                message.services.insert(
                    name.clone(),
                    ServiceChange {
                        replaced_allocs: None,
                        version: 1,
                        instances: instances.to_vec(),
                        is_withdrawn,
                        declared_in: Some(catalog.declared_in(name)),
                        mesh_record,
                    },
                );
                *sent = Some(instances);
            }
        }
        if !saved.services.is_empty() {
            self.link.send(&AgentMessage::SavedServices(saved), &[]).await?;
        }
        if changed.services.is_empty() { Ok(()) } else { self.link.send(&AgentMessage::Services(changed), &[]).await }
    }
}
