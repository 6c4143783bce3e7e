//! Programs that write a variable, name its readers, and compete for its lock.

use orch_model::RootKeyId;
use orch_model::keyring::{RootKeyState, Sealed};
use orch_model::variable::VariableLock;

use super::*;
use crate::invariants::readers::{READERS, VARIABLE};
use crate::scenario::VariableAction;

impl Cluster {
    pub(super) fn add_root_key(&mut self) {
        let key = testing::root_key(RootKeyId::default(), RootKeyState::Active);
        self.apply(Command::ChangeRootKeys(ChangeRootKeys::Add { key, former: FormerKey { id: None, rekey: false } }));
    }

    pub(super) fn act_on_variable(&mut self, action: VariableAction) -> Option<String> {
        let namespace = self.random_tenant();
        let path = VARIABLE.to_owned();
        let items = Sealed { key_id: RootKeyId::default(), bytes: self.seed.next_u64().to_le_bytes().into() };
        // Also programs whose lock has expired.
        let lock = self.random_item(&self.ledger.locks.latest_holders(&namespace));
        let shown = lock.filter(|_| self.chance(50));
        let index = self.state.variable(&namespace, &path).map(|variable| variable.modify_index).unwrap_or_default();
        let check_index = self.chance(50).then_some(index);
        let change = match action {
            VariableAction::Put => {
                let named = READERS.into_iter().filter(|_| self.chance(60)).map(str::to_owned).collect();
                let readers = self.chance(60).then_some(named);
                VariableChange::Put { items, check_index, lock: shown, same_since: None, readers }
            }
            VariableAction::Delete => VariableChange::Delete { check_index, lock: shown },
            VariableAction::Lock => {
                let ttl = Nanos::from_secs(i64::try_from(self.between(10, 60)).unwrap());
                let delay = Nanos::from_secs(5);
                let lock = VariableLock { id: self.seed.uuid(), ttl, delay, renewed: Timestamp::NONE };
                VariableChange::Lock { lock, items, replace: self.chance(50) }
            }
            VariableAction::Renew => VariableChange::Renew { lock: lock? },
            VariableAction::Unlock => VariableChange::Unlock { lock: lock? },
        };
        let line = format!("var {action:?} {namespace}/{path}");
        self.propose(Command::ChangeVariable(ChangeVariable { namespace, path, change }.into()), Proposer::User);
        Some(line)
    }

    pub(super) fn expire_locks(&mut self) {
        for variable in self.state.variables().cloned().collect::<Vec<_>>() {
            let Some(lock) = variable.lock.filter(|lock| lock.is_free(self.now().wall)) else { continue };
            let change = VariableChange::Expire { lock: lock.id };
            let command = ChangeVariable { namespace: variable.namespace.clone(), path: variable.path.clone(), change };
            self.propose_for(LeaderTask::Locks, Command::ChangeVariable(command.into()));
        }
    }
}
