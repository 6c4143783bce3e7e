//! Signs the certificates of a node's allocations in the mesh, and sends the node the CAs and the revoked nodes.
//!
//! Certificates are not stored. All that they say comes from the state: the client only names allocations and its relay's key.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use orch_failure::{ErrorChain, OutageLog};
use orch_model::job::TaskGroup;
use orch_model::mesh::{INGRESS_MEMBER, MeshIdentity};
use orch_model::{AllocId, Allocation, NodeId};
use orch_proto::v1::server_frame::Frame;
use orch_proto::v1::{MeshCertificate, MeshCredentials, MeshRequest};
use orch_state::State;
use orch_tls::{WorkloadName, root_hash};
use tokio::sync::watch;
use tracing::warn;

use super::client_session::alloc_id;
use super::{Session, SessionContext};
use crate::clock::wall_clock;
use crate::enrolment::authorities;
use crate::keyring::Keyring;

/// Pause while this server cannot use the CA.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The open requests of one session; `None` before its first.
#[derive(Debug, Default)]
pub(super) struct CertificateRequests(watch::Sender<Option<OpenRequests>>);

#[derive(Debug, Clone, Default)]
struct OpenRequests {
    node: NodeId,
    public_key: Vec<u8>,
    allocs: BTreeSet<AllocId>,
}

impl CertificateRequests {
    /// Ignores the allocations that `node` may not speak for.
    pub(super) fn add(&self, request: MeshRequest, node: NodeId, state: &State) {
        let asked = request.alloc_ids.iter().filter_map(|bytes| alloc_id(bytes));
        let granted =
            asked.filter(|id| *id == INGRESS_MEMBER || state.alloc(id).is_some_and(|alloc| is_granted(alloc, node)));
        self.0.send_modify(|open| {
            let open = open.get_or_insert_default();
            open.node = node;
            open.public_key = request.public_key;
            open.allocs.extend(granted);
        });
    }

    /// Answers requests. From the first on, also sends each change of the CAs and of the revoked nodes. Never returns.
    pub(super) async fn serve(&self, context: &SessionContext, session: &Session) {
        let mut requests = self.0.subscribe();
        // Fails only without the sender, which `self` has.
        drop(requests.wait_for(Option::is_some).await);
        let mut security = context.security.subscribe();
        let mut revoked = context.security.revoked_nodes();
        let mut outage = OutageLog::default();
        let mut is_retry = false;
        loop {
            security.mark_unchanged();
            let revoked_nodes = revoked.borrow_and_update().clone();
            let open = requests.borrow_and_update().clone().unwrap_or_default();
            let state = context.store.snapshot();
            let trust = MeshCredentials { revoked_nodes, ..trust(&state) };
            let signed = sign_in_background(context, state, open.clone()).await;
            outage.record(&signed, |error| warn!(node_id = %session.node_id, error, "cannot sign mesh certificates"));
            let has_failed = signed.is_err();
            if !has_failed {
                self.remove(&open.allocs);
            }
            // A revocation needs no key, so it goes out even if signing fails.
            if !(has_failed && is_retry) {
                session.send(Frame::Mesh(MeshCredentials { certificates: signed.unwrap_or_default(), ..trust })).await;
            }
            is_retry = tokio::select! {
                _ = requests.changed() => false,
                Ok(()) = security.changed() => false,
                Ok(()) = revoked.changed() => false,
                () = tokio::time::sleep(RETRY_DELAY), if has_failed => true,
            };
        }
    }

    fn remove(&self, answered: &BTreeSet<AllocId>) {
        // Without a notification, which would count as a further request.
        self.0.send_if_modified(|open| {
            open.iter_mut().for_each(|open| open.allocs.retain(|alloc| !answered.contains(alloc)));
            false
        });
    }
}

fn is_granted(alloc: &Allocation, node: NodeId) -> bool {
    let is_in_mesh = alloc.task_group().is_some_and(TaskGroup::is_in_mesh);
    alloc.node_id == node && is_in_mesh && !alloc.is_client_terminal()
}

/// The CAs and the time.
fn trust(state: &State) -> MeshCredentials {
    let signing = state.certificate_authority().and_then(|stored| root_hash(&stored.certificate));
    MeshCredentials {
        roots: authorities::roots(state),
        authority: signing.map(hex::encode).unwrap_or_default(),
        time_ns: wall_clock().0,
        ..MeshCredentials::default()
    }
}

async fn sign_in_background(
    context: &SessionContext,
    state: Arc<State>,
    open: OpenRequests,
) -> Result<Vec<MeshCertificate>, String> {
    if open.allocs.is_empty() {
        return Ok(Vec::new());
    }
    let keyring = Arc::clone(&context.keyring);
    let cluster = context.identity.cluster_id_text();
    let signed = tokio::task::spawn_blocking(move || sign(&state, &keyring, &cluster, &open));
    signed.await.map_err(|error| error.to_string())?
}

fn sign(state: &State, keyring: &Keyring, cluster: &str, open: &OpenRequests) -> Result<Vec<MeshCertificate>, String> {
    let stored = state.certificate_authority().ok_or("the cluster has no certificate authority yet")?;
    let authority = authorities::open(keyring, &stored.certificate, &stored.key);
    let authority = authority.map_err(|error| ErrorChain(&error).to_string())?;
    let intermediates = authorities::intermediates(stored);
    let identity_of = |id: AllocId| {
        if id == INGRESS_MEMBER { Some(MeshIdentity::ingress()) } else { MeshIdentity::of_alloc(state.alloc(&id)?) }
    };
    let certificates = open.allocs.iter().filter_map(|id| Some((id, identity_of(*id)?))).map(|(id, identity)| {
        let name = WorkloadName {
            cluster: cluster.to_owned(),
            claims: identity.to_claims(),
            namespace: identity.namespace,
            job: identity.job,
            alloc: id.to_string(),
            node: open.node.to_string(),
        };
        let leaf = authority.issue_for_workload(&name, &open.public_key).map_err(|error| error.to_string())?;
        Ok(MeshCertificate { alloc_id: id.as_uuid().as_bytes().to_vec(), chain: leaf + &intermediates })
    });
    certificates.collect()
}

#[cfg(test)]
mod tests {
    use orch_model::allocation::ClientStatus;
    use orch_model::job::ConsulConnect;
    use orch_model::job::Service;
    use orch_model::testing;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_node_gets_certificates_only_for_its_own_running_allocations_with_a_sidecar() {
        let mut job = testing::job("db", 1);
        let plain = testing::alloc(1, &Arc::new(job.clone()));
        let connect = Some(ConsulConnect { sidecar_service: Some(Default::default()), ..ConsulConnect::default() });
        job.task_groups[0].services = vec![Service { connect, ..Service::default() }];
        let in_mesh = testing::alloc(1, &Arc::new(job));
        let node = in_mesh.node_id;
        assert!(is_granted(&in_mesh, node));
        assert!(!is_granted(&in_mesh, NodeId::from_uuid(Uuid::max())));
        assert!(!is_granted(&plain, node));
        assert!(!is_granted(&Allocation { client_status: ClientStatus::Complete, ..in_mesh }, node));
    }
}
