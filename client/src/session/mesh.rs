//! Asks the server for the certificates of this node's allocations in the mesh, in one session.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_model::mesh::MeshIdentity;
use orch_model::{AllocId, Nanos, Timestamp};
use orch_proto::v1;
use orch_proto::v1::client_frame::Frame;
use orch_relay::{Duties, IssuedCertificate};
use orch_tls::MeshTrust;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::error;

use super::frames::{alloc_bytes, alloc_id};
use crate::networks::Networks;

/// How often the age of certificates is checked. It costs no traffic.
const CHECK_INTERVAL: Duration = Duration::from_hours(24);

#[derive(Debug)]
pub(super) struct CertificateRequests {
    networks: Arc<Networks>,
    duties: watch::Receiver<Duties>,
    /// The allocations of unanswered requests; `None` before the first request, which also subscribes to the trust.
    asked: Option<BTreeMap<AllocId, MeshIdentity>>,
    last_answer: Option<ServerAnswer>,
    /// Whether anything has changed since the last search for due certificates.
    may_be_due: bool,
    next_check: Instant,
}

#[derive(Debug)]
struct ServerAnswer {
    authority: String,
    server_time: Timestamp,
    received: Instant,
}

impl ServerAnswer {
    fn server_time_now(&self) -> Timestamp {
        self.server_time.plus(self.received.elapsed().into())
    }
}

impl CertificateRequests {
    pub(super) fn new(networks: Arc<Networks>) -> Self {
        let duties = networks.relay_duties();
        let next_check = Instant::now() + CHECK_INTERVAL;
        Self { networks, duties, asked: None, last_answer: None, may_be_due: true, next_check }
    }

    /// Waits until there is something to ask for. Cancel safe.
    pub(super) async fn next_frame(&mut self) -> Frame {
        loop {
            if std::mem::take(&mut self.may_be_due)
                && let Some(request) = self.request()
            {
                return Frame::Mesh(request);
            }
            tokio::select! {
                Ok(()) = self.duties.changed() => {}
                () = tokio::time::sleep_until(self.next_check) => self.begin_check(),
            }
            self.may_be_due = true;
        }
    }

    /// Asks again if the cluster's time has stepped to `now`: the certificates of other nodes expire by the last answer.
    pub(super) fn follow_time(&mut self, now: Timestamp) {
        let Some(answer) = &self.last_answer else { return };
        if now.since(answer.server_time_now()).0.saturating_abs() > Nanos::from_secs(3600).0 {
            (self.asked, self.last_answer, self.may_be_due) = (None, None, true);
        }
    }

    fn begin_check(&mut self) {
        self.next_check = Instant::now() + CHECK_INTERVAL;
        self.asked.iter_mut().for_each(BTreeMap::clear);
        if let Some(answer) = &self.last_answer {
            self.networks.mesh_certificates.set_server_time(start_of_day(answer.server_time_now()));
        }
    }

    fn request(&mut self) -> Option<v1::MeshRequest> {
        let members = self.duties.borrow_and_update().members.clone();
        if members.is_empty() {
            return None;
        }
        let certificates = &self.networks.mesh_certificates;
        // First, because a new key makes all certificates due.
        let public_key =
            certificates.public_key().inspect_err(|error| error!(%error, "cannot generate the relay's key")).ok()?;
        let is_first = self.asked.is_none();
        let asked = self.asked.get_or_insert_default();
        let server = self.last_answer.as_ref().map(|answer| (answer.authority.as_str(), answer.server_time_now()));
        let mut alloc_ids = Vec::new();
        for (alloc, member) in members {
            if !asked.contains_key(&alloc) && certificates.is_due(alloc, &member.spec.identity, server) {
                asked.insert(alloc, member.spec.identity.clone());
                alloc_ids.push(alloc_bytes(alloc));
            }
        }
        (is_first || !alloc_ids.is_empty()).then_some(v1::MeshRequest { public_key, alloc_ids })
    }

    pub(super) fn receive(&mut self, credentials: v1::MeshCredentials) {
        let v1::MeshCredentials { certificates, roots, authority, revoked_nodes, time_ns } = credentials;
        let issued_at = Timestamp(time_ns);
        let issued = certificates.into_iter().filter_map(|v1::MeshCertificate { alloc_id: id, chain }| {
            let (alloc, identity) = self.asked.as_mut()?.remove_entry(&alloc_id(&id)?)?;
            Some((alloc, IssuedCertificate { chain: chain.into(), authority: authority.clone(), identity, issued_at }))
        });
        let issued: Vec<_> = issued.collect();
        let revoked_nodes = revoked_nodes.into_iter().collect();
        let trust = MeshTrust { roots, revoked_nodes, heard_at: start_of_day(issued_at) };
        self.networks.update_mesh_credentials(trust, issued);
        self.last_answer = Some(ServerAnswer { authority, server_time: issued_at, received: Instant::now() });
        self.may_be_due = true;
    }
}

/// In seconds since 1970. A finer time would make each answer new trust, which closes kept links and is written to disk.
fn start_of_day(time: Timestamp) -> u64 {
    let seconds = time.since(Timestamp::NONE).to_std().as_secs();
    seconds - seconds % Duration::from_hours(24).as_secs()
}
