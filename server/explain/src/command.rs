//! Where reasons send a user: commands that can be pasted into a shell, and pages of the web UI.

pub use orch_model::command::command;
use orch_model::{Namespace, Node};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// The path below `/ui/` of the page of a job or source.
pub(crate) fn page(list: &str, namespace: &Namespace, name: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    format!("{list}/{}@{}", utf8_percent_encode(name, ESCAPED), utf8_percent_encode(namespace.as_str(), ESCAPED))
}

pub(crate) fn status_command(node: &Node) -> String {
    format!("orch node status {}", short_id(&node.id))
}

/// The start of an ID, as the tables of the command line show it.
pub(crate) fn short_id(id: &dyn std::fmt::Display) -> String {
    id.to_string().chars().take(8).collect()
}
