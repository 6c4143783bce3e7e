//! Removes locks of variables that have expired, which wakes the blocking queries that wait for them.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_model::Timestamp;
use orch_model::variable::Variable;
use orch_state::commands::{ChangeVariable, VariableChange};
use orch_state::{Command, State, Table};

use super::{BUSY, IDLE, Task};
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

#[derive(Default)]
pub(super) struct ExpireVariableLocks {
    has_locks: bool,
}

/// Commands for the locks that others can acquire by now.
fn expired(state: &State, now: Timestamp) -> Vec<ChangeVariable> {
    let command = |variable: &Arc<Variable>| {
        let change = VariableChange::Expire { lock: variable.lock.filter(|lock| lock.is_free(now))?.id };
        Some(ChangeVariable { namespace: variable.namespace.clone(), path: variable.path.clone(), change })
    };
    state.variables().filter_map(command).collect()
}

#[async_trait]
impl Task for ExpireVariableLocks {
    fn name(&self) -> &'static str {
        "expire_variable_locks"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        if self.has_locks { BUSY } else { IDLE }
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        &[Table::Variables]
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        self.has_locks = state.variables().any(|variable| variable.lock.is_some());
        for command in expired(&state, wall_clock()) {
            context.consensus.propose(Command::ChangeVariable(Box::new(command))).await?;
        }
        Ok(())
    }
}
