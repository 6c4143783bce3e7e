//! The context in which an entry is applied. All writes to tables go through it.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::{DeploymentId, EvalId, Evaluation, StateIndex, Timestamp};

use crate::digest::Digest;
use crate::rules::{
    RULES_WITH_DEPLOYMENTS, RULES_WITH_DISCONNECT, RULES_WITH_JOB_CHECKS, RULES_WITH_PREEMPTION, RULES_WITH_RESTARTS,
    RULES_WITH_SYSTEM_JOBS,
};
use crate::scope::{Scope, Table};
use crate::state::State;

mod changes;

pub use changes::Changes;

/// An entry that is being applied: its index, time and rules, and what it has changed so far.
#[derive(Debug)]
pub(crate) struct Tx<'a> {
    pub(crate) state: &'a mut State,
    pub(crate) index: StateIndex,
    pub(crate) now: Timestamp,
    /// The rules to apply it by.
    pub(crate) rules: u16,
    /// Whether the entry has no ID, so that its command has to recognise a repetition by itself.
    pub(crate) may_be_repetition: bool,
    pub(crate) digest: Digest,
    pub(crate) changes: Changes,
    /// Deployments that were written. They are hashed once, at the end of the entry.
    pub(crate) deployments_written: BTreeSet<DeploymentId>,
}

impl Tx<'_> {
    /// Continues the entry on a copy of the state. [`Tx::adopt`] commits the result; dropping it is a rollback.
    pub(crate) fn trial<'b>(&self, state: &'b mut State) -> Tx<'b> {
        Tx {
            state,
            index: self.index,
            now: self.now,
            rules: self.rules,
            may_be_repetition: self.may_be_repetition,
            digest: self.digest,
            changes: self.changes.clone(),
            deployments_written: self.deployments_written.clone(),
        }
    }

    /// Commits the result of a trial.
    pub(crate) fn adopt(
        &mut self,
        state: State,
        digest: Digest,
        changes: Changes,
        deployments: BTreeSet<DeploymentId>,
    ) {
        *self.state = state;
        self.digest = digest;
        self.changes = changes;
        self.deployments_written = deployments;
    }

    /// The evaluation that an earlier delivery of an entry without an ID has created.
    pub(crate) fn eval_of_first_delivery(&self, id: &EvalId) -> Option<&Arc<Evaluation>> {
        self.state.evals.get(id).filter(|_| self.may_be_repetition)
    }

    /// See [`RULES_WITH_DEPLOYMENTS`].
    pub(crate) const fn knows_deployments(&self) -> bool {
        self.rules >= RULES_WITH_DEPLOYMENTS
    }

    /// See [`RULES_WITH_DISCONNECT`].
    pub(crate) const fn knows_disconnect(&self) -> bool {
        self.rules >= RULES_WITH_DISCONNECT
    }

    /// See [`RULES_WITH_SYSTEM_JOBS`].
    pub(crate) const fn knows_system_jobs(&self) -> bool {
        self.rules >= RULES_WITH_SYSTEM_JOBS
    }

    /// See [`RULES_WITH_PREEMPTION`].
    pub(crate) const fn knows_preemption(&self) -> bool {
        self.rules >= RULES_WITH_PREEMPTION
    }

    /// See [`RULES_WITH_JOB_CHECKS`].
    pub(crate) const fn checks_job_changes(&self) -> bool {
        self.rules >= RULES_WITH_JOB_CHECKS
    }

    /// See [`RULES_WITH_RESTARTS`].
    pub(crate) const fn knows_restarts(&self) -> bool {
        self.rules >= RULES_WITH_RESTARTS
    }

    /// Records a write to a table, and to its part in a namespace.
    pub(crate) fn touch(&mut self, table: Table, namespace: Option<&orch_model::Namespace>) {
        // All writes of an entry have the same index, so the first one is enough.
        if !self.changes.scopes.contains(&Scope::Table(table)) {
            self.changes.scopes.insert(Scope::Table(table));
            self.state.table_indexes.insert(table, self.index);
        }
        let Some(namespace) = namespace else { return };
        let scope = Scope::Namespace(table, namespace.clone());
        if !self.changes.scopes.contains(&scope) {
            self.changes.scopes.insert(scope);
            self.state.namespace_indexes.insert((table, namespace.clone()), self.index);
        }
    }

    pub(crate) fn touch_scheduler_config(&mut self) {
        self.touch(Table::SchedulerConfig, None);
    }
}

/// Updates a count for a thing that `was` counted before the change and `is` counted after it.
pub(crate) const fn adjust(count: u32, was: bool, is: bool) -> u32 {
    match (was, is) {
        (false, true) => count.saturating_add(1),
        (true, false) => count.saturating_sub(1),
        (true, true) | (false, false) => count,
    }
}
