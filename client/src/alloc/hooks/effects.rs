//! The `change_mode` actions after a task's files have changed.

use std::collections::BTreeSet;

use orch_model::allocation::EventKind;
use orch_model::job::ChangeScript;

/// The files of a task that have changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Changed {
    Templates,
    /// The tokens with which the task identifies itself.
    Identities,
    /// The token for Vault.
    VaultToken,
    /// The token for Consul.
    ConsulToken,
}

/// Combined actions after a change. A restart replaces all others.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Effects {
    pub(crate) restart: bool,
    pub(crate) signals: BTreeSet<String>,
    pub(crate) scripts: Vec<ChangeScript>,
}

impl Effects {
    pub(super) fn is_empty(&self) -> bool {
        !self.restart && self.signals.is_empty() && self.scripts.is_empty()
    }
}

impl Changed {
    /// Why the task restarts, for its events.
    pub(crate) const fn restart_reason(self) -> &'static str {
        match self {
            Self::Templates => "Template with change_mode restart re-rendered",
            Self::Identities => "Identity with change_mode restart renewed",
            Self::ConsulToken => "Consul: new token acquired",
            Self::VaultToken => "Vault: new token acquired",
        }
    }

    /// Why the task gets a signal, for its events.
    pub(crate) const fn signal_reason(self) -> &'static str {
        match self {
            Self::Templates => "Template re-rendered",
            Self::Identities => "Identity renewed",
            Self::ConsulToken => "Consul: new token acquired",
            Self::VaultToken => "Vault: new token acquired",
        }
    }

    /// The event for an action that has failed.
    pub(crate) fn failure(self, message: &str) -> EventKind {
        match self {
            Self::Templates => EventKind::Template(format!("Template failed: {message}").into()),
            Self::Identities => EventKind::SetupFailure(format!("Identity renewed: {message}").into()),
            Self::ConsulToken => EventKind::SetupFailure(format!("Consul: new token acquired: {message}").into()),
            Self::VaultToken => EventKind::SetupFailure(format!("Vault: new token acquired: {message}").into()),
        }
    }
}
