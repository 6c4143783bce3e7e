//! The stored intentions are the ones that users have written. Only their commands and restores change them.

use std::collections::BTreeMap;

use orch_model::StateIndex;
use orch_model::mesh::{IntentionAction, IntentionKey};
use orch_state::Command;
use orch_state::commands::IntentionChange;

use super::Change;

type Rules = BTreeMap<IntentionKey, IntentionAction>;

/// The expected intentions, by the index from which they apply.
#[derive(Debug, Default)]
pub(super) struct Intentions(BTreeMap<StateIndex, Rules>);

impl Intentions {
    fn at(&self, index: StateIndex) -> Rules {
        self.0.range(..=index).next_back().map(|(_, rules)| rules.clone()).unwrap_or_default()
    }

    pub(super) fn restore(&mut self, saved: StateIndex, now: StateIndex) {
        self.0.insert(now, self.at(saved));
    }

    pub(super) fn check(&mut self, change: &Change<'_>) {
        let index = change.after.last_index();
        let mut expected = self.at(index);
        if let Command::ChangeIntentions(command) = change.command {
            assert_eq!(change.is_accepted(), apply(&mut expected, &command.change), "the reply to {command:?}");
            self.0.insert(index, expected.clone());
        }
        let stored: Rules = change.after.intentions().map(|intention| (intention.key(), intention.action)).collect();
        assert_eq!(stored, expected, "the intentions after {}", change.command.name());
    }
}

/// Returns whether the change is accepted.
fn apply(rules: &mut Rules, change: &IntentionChange) -> bool {
    match change {
        IntentionChange::Create(new) => return *rules.entry(new.key()).or_insert(new.action) == new.action,
        IntentionChange::Delete(key) => {
            let count = rules.len();
            rules.retain(|old, _| old != key && IntentionKey { ports: Vec::new(), ..old.clone() } != *key);
            return rules.len() < count;
        }
        IntentionChange::Put(new) => rules.extend([(new.key(), new.action)]),
        IntentionChange::Replace { destination, intentions } => {
            rules.retain(|old, _| old.destination != *destination);
            rules.extend(intentions.iter().map(|new| (new.key(), new.action)));
        }
    }
    true
}
