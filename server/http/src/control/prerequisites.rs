//! Waiting for what the first leader of a cluster creates in the moments after its election.
//!
//! Signing keys and the certificates of services need no wait: they are created on demand.

use std::time::Duration;

use orch_state::{OLDEST_SHARED_RULES, Scope, State, Table};
use tokio::time::Instant;

use super::{Consistency, ControlPlane};
use crate::error::Error;

/// How long a request waits. Then its handler answers from the state as it is.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Longest pause between two checks. The cluster's ID and this server's certificate are in no table.
const CHECK_INTERVAL: Duration = Duration::from_millis(25);

const SCOPES: [Scope; 2] = [Scope::Table(Table::RootKeys), Scope::Table(Table::Enrolment)];

/// Something that a request needs and a new cluster lacks at first, in the order of creation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prerequisite {
    /// The entries that form the cluster: its ID, its rules version, the scheduler's configuration, and the default
    /// namespace and node pools. Without them, the servers seem to be of the oldest version.
    Cluster,
    /// The active root key, which encrypts secrets.
    RootKey,
    /// The built-in CA.
    CertificateAuthority,
    /// This server's own certificate.
    ServerCertificate,
}

impl Prerequisite {
    /// Waits until it exists, for a few seconds at most.
    ///
    /// Returns at once if nothing is about to create it: without a leader.
    pub async fn wait(self, control: &dyn ControlPlane) {
        let deadline = Instant::now() + TIMEOUT;
        while let Ok(view) = control.view(Consistency::Stale).await {
            if !view.known_leader || !self.is_pending(control, &view) || Instant::now() >= deadline {
                return;
            }
            let seen = view.newest(&SCOPES);
            drop(view);
            control.wait(&SCOPES, seen, deadline.min(Instant::now() + CHECK_INTERVAL)).await;
        }
    }

    /// Like [`Self::wait`], for a request that needs a leader anyway, and may have arrived before the first election.
    pub(crate) async fn wait_with_election(self, control: &dyn ControlPlane) -> Result<(), Error> {
        if self.is_pending(control, &*control.view(Consistency::Stale).await?) {
            // A linearizable read waits for a leader.
            control.view(Consistency::Linearizable).await?;
            self.wait(control).await;
        }
        Ok(())
    }

    fn is_pending(self, control: &dyn ControlPlane, state: &State) -> bool {
        state.meta().cluster_id.is_none()
            || state.rules() < OLDEST_SHARED_RULES
            || match self {
                Self::Cluster => false,
                Self::RootKey => state.active_root_key().is_none(),
                Self::CertificateAuthority => state.certificate_authority().is_none(),
                Self::ServerCertificate => control.region_root().is_none(),
            }
    }
}
