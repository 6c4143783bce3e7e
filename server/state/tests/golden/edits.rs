//! Rules 11: writes with a condition.

use orch_model::namespace::NamespaceSpec;
use orch_state::commands::{CheckAndSet, PutNamespace, SettingWrite};

use super::*;

/// `first` is the index of the first of them.
pub(super) fn commands(first: u64) -> Vec<Command> {
    let put = |expected, description: &str| {
        let namespace = NamespaceSpec { name: "edited".into(), description: description.into(), ..Default::default() };
        let write = SettingWrite::Namespace(PutNamespace { namespace: namespace.into() });
        Command::CheckAndSet(Box::new(CheckAndSet { expected, write }))
    };
    vec![put(None, "new"), put(Some(StateIndex(first)), "changed")]
}
