//! Rolls out changed variables: jobs whose templates ask for it get a new version.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use orch_model::job::PinnedVariable;
use orch_model::{EvalId, Job, StateIndex};
use orch_state::commands::RollOutVariables;
use orch_state::{Command, State, Table};
use tracing::info;
use uuid::Uuid;

use super::{IDLE, Task};
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

#[derive(Debug, Default)]
pub(super) struct RollOutChangedVariables {
    /// The index of the variables when the jobs were last checked.
    checked: StateIndex,
}

#[async_trait]
impl Task for RollOutChangedVariables {
    fn name(&self) -> &'static str {
        "roll_out_variables"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        IDLE
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        &[Table::Variables]
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        let index = state.table_index(Table::Variables);
        if index == self.checked {
            return Ok(());
        }
        for command in due(&state) {
            info!(job = %command.key, "a variable has changed: rolling out a new version of the job");
            context.consensus.propose(Command::RollOutVariables(command)).await?;
        }
        self.checked = index;
        Ok(())
    }
}

/// The jobs that render former items of a variable, and have never rendered the present ones.
///
/// A version that was reverted after it had failed is not tried again: the variable itself stays as it was written.
fn due(state: &State) -> Vec<RollOutVariables> {
    let jobs = state.jobs().map(|row| &row.job).filter(|job| !job.stop && job.pinned_variables().next().is_some());
    let command = |job: &Job| RollOutVariables {
        key: job.key(),
        version: job.version,
        eval_id: EvalId::from_uuid(Uuid::new_v4()),
    };
    jobs.filter(|job| has_new_items(state, job)).map(|job| command(job)).collect()
}

fn has_new_items(state: &State, job: &Job) -> bool {
    let mut newest = BTreeMap::new();
    for PinnedVariable { namespace, path, index } in
        state.job_versions(&job.key()).flat_map(|version| version.pinned_variables())
    {
        let known = newest.entry((namespace, path)).or_insert(index);
        *known = index.max(*known);
    }
    let is_new = |pinned: PinnedVariable| {
        let now = state.items_index(&pinned.namespace, &pinned.path);
        newest.get(&(pinned.namespace, pinned.path)).is_none_or(|known| now > *known)
    };
    job.pinned_variables().any(is_new)
}
