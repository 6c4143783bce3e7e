//! What a request asks for, in the words that the audit log records.

use std::sync::Arc;

use orch_state::State;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Characters of a subject. It may come from a request that is about to be refused.
const MAX_SUBJECT: usize = 256;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Action {
    /// Such as `Stop a job`.
    pub(crate) text: String,
    /// The name of what it changes.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) subject: String,
    /// Whether a search for changes leaves it out.
    pub(crate) read_only: bool,
}

/// The action of a request, as soon as it is known. The audit log adds it to a request as an extension.
#[derive(Debug, Clone, Default)]
pub(crate) struct KnownAction(Arc<Mutex<Option<Action>>>);

impl KnownAction {
    /// `about` is the description of the route, whose first clause says what it does.
    pub(crate) fn set(&self, about: &str, read_only: bool) {
        let text = about.split([';', ':', '.']).next().unwrap_or_default().to_owned();
        *self.0.lock() = Some(Action { text, subject: String::new(), read_only });
    }

    pub(crate) fn set_text(&self, text: &str) {
        if let Some(action) = &mut *self.0.lock() {
            text.clone_into(&mut action.text);
            action.read_only = false;
        }
    }

    pub(crate) fn set_subject(&self, subject: &str) {
        if let Some(action) = &mut *self.0.lock() {
            action.subject = subject.chars().take(MAX_SUBJECT).collect();
        }
    }

    pub(crate) fn get(&self) -> Option<Action> {
        self.0.lock().clone()
    }
}

/// The name that users know for the record whose ID stands in a path with this pattern.
pub(crate) fn name_of(pattern: &str, id: &str, state: &State) -> Option<String> {
    let (_, parameter) = pattern.split_once('{')?;
    match parameter.split(['}', '*']).next()? {
        "node_id" => Some(state.node(&id.parse().ok()?)?.described.name.clone()),
        "alloc_id" => Some(state.alloc(&id.parse().ok()?)?.name().to_string()),
        "deployment_id" => Some(state.deployment(&id.parse().ok()?)?.job_key().job_id.to_string()),
        "volume_id" => Some(state.host_volume(&id.parse().ok()?)?.name.clone()),
        "accessor_id" => Some(state.acl_token(&id.parse().ok()?)?.name.clone()),
        "role_id" => Some(state.acl_role(&id.parse().ok()?)?.name.clone()),
        _ => None,
    }
}
