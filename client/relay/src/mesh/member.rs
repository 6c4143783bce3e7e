//! An allocation of this node in the mesh, with the rules for calls to it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use orch_model::AllocId;
use orch_model::mesh::{Ipv4Net, MeshIdentity, MeshName, MeshRecord, MeshTopic, SelectableAlloc, Verdict};
use orch_tls::WorkloadCertificate;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::flows::Flows;
use super::stream::CallError;

/// How long a connection waits for more bytes of a task that has ended or stopped reading.
pub(super) const LAST_BYTES_TIME: Duration = Duration::from_secs(2);
/// How long a call waits for the rules of an allocation that has just started.
const RULES_TIMEOUT: Duration = Duration::from_millis(1500);

/// The agent's description of a member. It stores it on disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberSpec {
    pub identity: MeshIdentity,
    /// With the prefix of the range. Without an address, only the ports of sidecars can be called.
    pub address: Option<Ipv4Net>,
    pub sidecars: BTreeMap<u16, SidecarPort>,
    pub task_names: Vec<String>,
    /// For a launched or dispatched job, not the ID in `identity`.
    pub job_id: String,
    /// The services of its own job that are in its scopes. They hide others also after the servers have forgotten the job.
    pub own_services: BTreeSet<String>,
    /// The scoped services of which it is the only instance.
    pub sole_services: BTreeSet<String>,
    /// Set if standalone services can select it.
    pub selectable: Option<SelectableAlloc>,
    /// Whether it has no way out of the mesh.
    pub is_internal: bool,
}

/// The port of services with a sidecar.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SidecarPort {
    /// Where the task listens.
    pub task: SocketAddr,
    /// In lower case.
    pub services: Vec<String>,
}

impl MemberSpec {
    /// The description of a group that is not on this node, as far as it decides which names the group sees.
    pub(crate) fn viewpoint(namespace: &str, job: &str, scopes: BTreeSet<String>) -> Self {
        let identity = MeshIdentity { namespace: namespace.to_owned(), scopes, ..MeshIdentity::default() };
        Self { identity, job_id: job.to_owned(), ..Self::default() }
    }

    pub(crate) fn policy_topics(&self) -> impl Iterator<Item = MeshTopic> {
        let of_sidecars = self.sidecars.values().flat_map(|sidecar| sidecar.services.clone());
        let names: BTreeSet<_> = self.identity.names().chain(of_sidecars).chain([MeshName::ANY.to_owned()]).collect();
        names.into_iter().map(|name| MeshTopic::Policy(MeshName::new(&self.identity.namespace, &name)))
    }

    /// Where a call to `port` leads. Other ports on loopback stay private.
    pub fn task_address(&self, port: u16) -> Option<SocketAddr> {
        self.sidecars.get(&port).map(|sidecar| sidecar.task).or(self.address.map(|own| (own.addr(), port).into()))
    }
}

/// The records of [`MemberSpec::policy_topics`], with the description that they belong to.
#[derive(Debug, PartialEq)]
struct Rules {
    spec: Arc<MemberSpec>,
    records: Vec<Arc<MeshRecord>>,
    /// The standalone services that select the member and have intentions.
    selected_by: Vec<String>,
}

impl Rules {
    fn new(spec: Arc<MemberSpec>, records: Vec<Arc<MeshRecord>>) -> Self {
        let mut selected_by = Vec::new();
        for record in &records {
            let (MeshRecord::Policy(policy), Some(own)) = (&**record, &spec.selectable) else { continue };
            let selecting = policy.selectors.iter().filter(|(_, selector)| selector.selects_own(own));
            selected_by.extend(selecting.map(|(name, _)| name.clone()));
        }
        Self { spec, records, selected_by }
    }

    fn denial(&self, caller: &MeshIdentity, port: u16) -> Option<String> {
        let mut callee = match self.spec.sidecars.get(&port) {
            Some(sidecar) => Cow::Owned(self.spec.identity.narrowed_to(&sidecar.services)),
            None => Cow::Borrowed(&self.spec.identity),
        };
        if !self.selected_by.is_empty() {
            callee.to_mut().services.extend_from_slice(&self.selected_by);
        }
        let verdicts = self.records.iter().filter_map(|record| {
            // Servers that send no policy know no intentions.
            let MeshRecord::Policy(policy) = &**record else { return None };
            Some(policy.decide(caller, &callee, port))
        });
        verdicts.max_by_key(Verdict::precedence)?.denial()
    }
}

/// A connection's place in the quotas of its allocation and its namespace.
pub(crate) type QuotaPermit = [OwnedSemaphorePermit; 2];

#[derive(Debug)]
pub(crate) struct LocalMember {
    pub(crate) alloc: AllocId,
    pub(super) spec: watch::Sender<Arc<MemberSpec>>,
    pub(super) namespace: Mutex<Option<Arc<OwnedFd>>>,
    pub(super) certificate: watch::Sender<Option<WorkloadCertificate>>,
    /// `None` until they are known. Until then, no call is admitted.
    rules: watch::Sender<Option<Rules>>,
    pub(crate) flows: Flows,
    own_quota: Arc<Semaphore>,
    pub(super) namespace_quota: Arc<Semaphore>,
    pub(super) removed: CancellationToken,
}

impl LocalMember {
    pub(super) fn new(alloc: AllocId, max_connections: usize, namespace_quota: Arc<Semaphore>) -> Self {
        Self {
            alloc,
            spec: watch::Sender::default(),
            namespace: Mutex::default(),
            certificate: watch::Sender::default(),
            rules: watch::Sender::default(),
            flows: Flows::default(),
            own_quota: Arc::new(Semaphore::new(max_connections)),
            namespace_quota,
            removed: CancellationToken::new(),
        }
    }

    pub(crate) fn spec(&self) -> Arc<MemberSpec> {
        Arc::clone(&self.spec.borrow())
    }

    pub(crate) fn set_certificate(&self, certificate: WorkloadCertificate) {
        if self.certificate.borrow().as_ref().is_none_or(|current| current.chain() != certificate.chain()) {
            self.certificate.send_replace(Some(certificate));
        }
    }

    /// Takes the rules for the present description.
    pub(crate) fn set_rules(&self, records: Vec<Arc<MeshRecord>>) {
        let rules = Some(Rules::new(self.spec(), records));
        self.rules.send_if_modified(|current| std::mem::replace(current, rules) != *current);
    }

    pub(crate) fn reserve_connection(&self) -> io::Result<QuotaPermit> {
        let take = |quota: &Arc<Semaphore>, owner| {
            Arc::clone(quota)
                .try_acquire_owned()
                .map_err(|_| io::Error::other(format!("the {owner} has too many connections")))
        };
        Ok([take(&self.own_quota, "allocation")?, take(&self.namespace_quota, "namespace")?])
    }

    pub(super) async fn wait_for_rules(&self) -> Result<(), CallError> {
        let mut rules = self.rules.subscribe();
        let waited = tokio::time::timeout(RULES_TIMEOUT, rules.wait_for(Option::is_some)).await;
        waited.map(drop).map_err(|_| CallError::Busy("no server has sent the callee's intentions yet".to_owned()))
    }

    /// The rule that denies a call, if one does.
    pub(super) fn denial(&self, caller: &MeshIdentity, port: u16) -> Option<String> {
        match &*self.rules.borrow() {
            Some(rules) => rules.denial(caller, port),
            None => Some("denied, because its intentions are not known".to_owned()),
        }
    }

    /// Returns when an admitted connection must end: the rules deny it now.
    ///
    /// `renewed` gives the caller's identity after an update in place, and `renewals` changes with it.
    pub(super) async fn wait_until_cut<T>(
        &self,
        caller: &MeshIdentity,
        port: u16,
        mut renewals: watch::Receiver<T>,
        renewed: impl Fn() -> Option<MeshIdentity>,
    ) {
        let denied = async {
            let mut changes = self.rules.subscribe();
            let mut newest = None;
            while self.denial(newest.as_ref().unwrap_or(caller), port).is_none() {
                tokio::select! {
                    Ok(()) = changes.changed() => {}
                    Ok(()) = renewals.changed() => {}
                    else => return,
                }
                newest = renewed();
            }
        };
        tokio::select! {
            // Each datagram is judged by its own port.
            () = denied, if port != super::flows::DATAGRAM_PORT => {}
            () = self.flows.reader_ended.notified(), if port == super::flows::DATAGRAM_PORT => {}
        }
    }

    /// Returns a moment after the allocation has ended.
    pub(crate) async fn ended(&self) {
        self.removed.cancelled().await;
        Box::pin(tokio::time::sleep(LAST_BYTES_TIME)).await;
    }
}
