//! Writing a setting only if it is as the caller has read it.

use orch_model::StateIndex;
use orch_model::acl::{AclPolicy, AclRole, AclToken};
use serde::{Deserialize, Serialize};

use super::{ChangeAcl, ChangeNotifier, Command, PutNamespace, Reply, Subject};
use crate::state::State;
use crate::tx::Tx;

/// Write a record unless it was written since the caller has read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckAndSet {
    /// The [`SettingWrite::stored_index`] that the caller has read; `None` if the record must not exist.
    pub expected: Option<StateIndex>,
    pub write: SettingWrite,
}

/// A write that replaces a whole record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SettingWrite {
    Policy(AclPolicy),
    Role(AclRole),
    /// The update of a token that exists.
    Token(AclToken),
    Namespace(PutNamespace),
    Notifier(ChangeNotifier),
}

impl CheckAndSet {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if self.write.stored_index(tx.state) != self.expected {
            return Reply::conflict(self.conflict());
        }
        self.write.clone().into_command().apply(tx)
    }

    pub(super) fn subject(&self) -> Subject<'_> {
        match &self.write {
            SettingWrite::Notifier(change) => Subject::Namespace(&change.key.namespace),
            SettingWrite::Policy(_) | SettingWrite::Role(_) | SettingWrite::Token(_) | SettingWrite::Namespace(_) => {
                Subject::Cluster
            }
        }
    }

    fn conflict(&self) -> String {
        match self.expected {
            None => format!("{} exists already", self.write.title()),
            Some(_) => self.write.changed_meanwhile(),
        }
    }
}

impl SettingWrite {
    /// The same write without a condition.
    pub fn into_command(self) -> Command {
        let of_acl = |change| Command::ChangeAcl(Box::new(change));
        match self {
            Self::Policy(policy) => of_acl(ChangeAcl::PutPolicy(policy)),
            Self::Role(role) => of_acl(ChangeAcl::PutRole(role)),
            Self::Token(token) => of_acl(ChangeAcl::UpdateToken(token)),
            Self::Namespace(put) => Command::PutNamespace(put),
            Self::Notifier(change) => Command::ChangeNotifier(Box::new(change)),
        }
    }

    /// The index at which the record was last written, if it exists.
    pub fn stored_index(&self, state: &State) -> Option<StateIndex> {
        match self {
            Self::Policy(policy) => Some(state.acl_policy(&policy.name)?.modify_index),
            Self::Role(role) => Some(state.acl_role(&role.id)?.modify_index),
            Self::Token(token) => Some(state.acl_token(&token.accessor)?.modify_index),
            Self::Namespace(put) => Some(state.namespace(&put.namespace.name)?.modify_index),
            Self::Notifier(change) => Some(state.notifier(&change.key)?.configured),
        }
    }

    /// The error message if the record is not the one that the caller has read.
    pub fn changed_meanwhile(&self) -> String {
        format!("{} was changed or deleted since it was read", self.title())
    }

    fn title(&self) -> String {
        match self {
            Self::Policy(policy) => format!("the policy {}", policy.name),
            Self::Role(role) => format!("the role {}", role.name),
            Self::Token(token) => format!("the token {}", token.accessor),
            Self::Namespace(put) => format!("the namespace {}", put.namespace.name),
            Self::Notifier(change) => format!("the notifier {}", change.key.name),
        }
    }
}
