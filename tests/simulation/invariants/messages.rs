//! A receiver hears only of its scope, and ends up knowing the lasting alerts. It hears of one twice only if the delivery
//! was not recorded.

use std::collections::BTreeMap;

use orch_model::StateIndex;
use orch_model::notify::{Alert, Notifier, NotifierKey, NotifierScope};
use orch_state::State;
use serde_json::Value;

use super::Change;

/// The alerts that each receiver takes for lasting, by their ID.
#[derive(Debug, Default)]
pub(crate) struct ReceivedMessages(BTreeMap<(NotifierKey, StateIndex), BTreeMap<String, Alert>>);

impl ReceivedMessages {
    pub(crate) fn receive(&mut self, notifier: &Notifier, body: &Value) {
        let lasting = self.0.entry((notifier.key.clone(), notifier.create_index)).or_default();
        for sent in body["Alerts"].as_array().unwrap() {
            let id = ["Kind", "Namespace", "Subject"].map(|field| sent[field].as_str().unwrap()).join("/");
            let alert = &notifier.alerts[&id];
            assert!(is_in_scope(notifier, alert), "the notifier of {} hears of {id}", notifier.key.namespace);
            if sent["Status"] == "resolved" {
                lasting.remove(&id);
            } else if let Some(earlier) = lasting.insert(id.clone(), alert.clone()) {
                let is_same = (earlier.since, earlier.severity) == (alert.since, alert.severity);
                assert!(!is_same || earlier.queued == alert.queued, "{id} is announced twice");
            }
        }
    }

    /// A receiver is owed nothing about a deleted notifier, or outside a narrowed scope.
    pub(super) fn follow(&mut self, change: &Change<'_>) {
        let mut followed = BTreeMap::new();
        for notifier in change.after.notifiers() {
            let key = (notifier.key.clone(), notifier.create_index);
            // A notifier that a restore brings back goes on where its backup ends.
            let as_stored =
                || notifier.alerts.clone().into_iter().filter(|(_, alert)| alert.queued.is_none()).collect();
            let mut lasting: BTreeMap<_, _> = self.0.remove(&key).unwrap_or_else(as_stored);
            lasting.retain(|_, alert| is_in_scope(notifier, alert));
            followed.insert(key, lasting);
        }
        self.0 = followed;
    }

    pub(super) fn check(&self, state: &State) {
        for notifier in state.notifiers() {
            let heard: Vec<_> = self.0[&(notifier.key.clone(), notifier.create_index)].keys().collect();
            let stored: Vec<_> = notifier.alerts.keys().collect();
            assert_eq!(heard, stored, "the receiver in {} has missed a message", notifier.key.namespace);
        }
    }
}

fn is_in_scope(notifier: &Notifier, alert: &Alert) -> bool {
    notifier.settings.scope == NotifierScope::Cluster || alert.namespace == notifier.key.namespace.as_str()
}
