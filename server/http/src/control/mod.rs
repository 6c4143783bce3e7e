//! The interface between the HTTP API and the servers: state snapshots, blocking waits, writes, membership.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use orch_model::StateIndex;
use orch_state::{Rejection, RejectionKind, State};

mod backups;
mod forwarding;
mod keys;
mod membership;
mod notifiers;
mod operations;
mod planning;
mod prerequisites;
mod regions;
mod requests;
mod security;
mod sources;
mod state_access;
mod volumes;

pub use backups::Backups;
pub use forwarding::Forwarding;
pub use keys::KeyManagement;
pub use membership::ServerMembership;
pub use notifiers::{CheckedReceiver, NotifierReceivers};
pub use operations::{Operations, Schedulers};
pub use orch_node_api::volume_definition::PutHostVolume;
pub use orch_state::{Scope, Table};
pub use planning::JobPlanning;
pub use prerequisites::Prerequisite;
pub use regions::RegionAccess;
pub use requests::{AclBootstrapFiles, Backup, DeleteHostVolume, DryRun, HostVolumeWritten, Joined, LeadershipTarget};
pub use security::ClusterSecurity;
pub use sources::SourceRepositories;
pub use state_access::StateAccess;
pub use volumes::VolumeManagement;

use crate::error::{Error, Kind};

/// Consistency level of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Consistency {
    /// Includes every write that was acknowledged before the read began.
    #[default]
    Linearizable,
    /// This server's local state, even without a leader.
    Stale,
}

/// An immutable snapshot of the state, with its freshness.
#[derive(Debug, Clone)]
pub struct View {
    /// The state.
    pub state: Arc<State>,
    /// Whether the server knew a leader when the snapshot was taken.
    pub known_leader: bool,
    /// Time since the server had heard from the leader when the snapshot was taken.
    pub last_contact: Duration,
}

impl View {
    /// Index of the last write in `scopes`; at least 1.
    pub(crate) fn newest(&self, scopes: &[Scope]) -> StateIndex {
        scopes.iter().map(|scope| self.scope_index(scope)).max().unwrap_or_default().max(StateIndex(1))
    }
}

impl Deref for View {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

/// Converts a rejection of the state machine into an HTTP error.
pub fn rejected(rejection: &Rejection) -> Error {
    let kind = match rejection.kind {
        RejectionKind::NotFound => Kind::NotFound,
        RejectionKind::Invalid => Kind::Invalid,
        RejectionKind::Conflict => Kind::Conflict,
        RejectionKind::Forbidden => Kind::Forbidden,
        RejectionKind::TooMany => Kind::TooMany,
    };
    let error = Error::new(kind, rejection.message.clone());
    match rejection.code {
        Some(code) => error.with_code(code),
        None => error,
    }
}

/// The servers of a region, as any of them sees it.
///
/// Each subject is a trait of its own. A `dyn ControlPlane` has their methods without importing them.
pub trait ControlPlane:
    StateAccess
    + KeyManagement
    + ClusterSecurity
    + JobPlanning
    + VolumeManagement
    + Backups
    + ServerMembership
    + Forwarding
    + RegionAccess
    + Operations
    + SourceRepositories
    + NotifierReceivers
    + Send
    + Sync
    + 'static
{
}
