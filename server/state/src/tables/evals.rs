//! The table of evaluations.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;

use orch_model::evaluation::EvalStatus;
use orch_model::seed::Seed;
use orch_model::{EvalId, Evaluation, JobKey, NodeId, StateIndex};
use uuid::Uuid;

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::row::{GroupSummary, JobRow};
use crate::scope::{Scope, Table};
use crate::state::State;
use crate::tx::{Tx, adjust};

impl State {
    pub fn eval(&self, id: &EvalId) -> Option<&Arc<Evaluation>> {
        self.evals.get(id)
    }

    /// All evaluations by ID.
    pub fn evals(&self) -> impl Iterator<Item = &Arc<Evaluation>> {
        self.evals.values()
    }

    /// Evaluations of a job by ID.
    pub fn evals_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Evaluation>> {
        self.evals_by_job.get(key).into_iter().flatten().filter_map(|id| self.evals.get(id))
    }

    /// All pending and blocked evaluations, by job.
    pub fn live_evals(&self) -> impl Iterator<Item = &Arc<Evaluation>> {
        self.live_evals.iter().filter_map(|(_, id)| self.evals.get(id))
    }

    /// Pending and blocked evaluations of a job by ID. A job on a large fleet has thousands of ended ones.
    pub fn live_evals_of_job(&self, key: &JobKey) -> impl Iterator<Item = &Arc<Evaluation>> {
        let [first, last] = [Uuid::nil(), Uuid::max()].map(|id| (key.clone(), EvalId::from_uuid(id)));
        self.live_evals.range(first..=last).filter_map(|(_, id)| self.evals.get(id))
    }

    /// Evaluations with IDs from `first` to `last`, both included.
    pub fn evals_between(&self, first: EvalId, last: EvalId) -> impl DoubleEndedIterator<Item = &Arc<Evaluation>> {
        self.evals.range(first..=last).map(|(_, eval)| eval)
    }

    /// Evaluations ordered by creation index and ID; `range` limits both together.
    pub fn evals_by_creation(
        &self,
        range: impl RangeBounds<(StateIndex, EvalId)>,
    ) -> impl DoubleEndedIterator<Item = &Arc<Evaluation>> {
        self.evals_by_creation.range(range).filter_map(|(_, id)| self.evals.get(id))
    }
}

impl Tx<'_> {
    /// Writes an evaluation. Does nothing if it has already ended, or if its ID belongs to an evaluation of another
    /// job.
    pub(crate) fn put_eval(&mut self, mut eval: Evaluation) {
        let old = self.state.evals.get(&eval.id).cloned();
        if let Some(old) = &old
            && (old.status.is_terminal() || old.job_key() != eval.job_key())
        {
            return;
        }
        match &old {
            Some(old) => {
                eval.create_index = old.create_index;
                eval.create_time = old.create_time;
            }
            None => {
                eval.create_index = self.index;
                eval.create_time = self.now;
            }
        }
        eval.modify_index = self.index;
        eval.modify_time = self.now;
        let key = eval.job_key();
        let was_live = old.as_ref().is_some_and(|old| !old.status.is_terminal());
        let is_live = !eval.status.is_terminal();
        let done = eval.status == EvalStatus::Complete;
        // Cancelled and failed evaluations have an outdated outcome, from when they were last processed.
        let is_fresh = done || eval.status == EvalStatus::Blocked;
        self.state.recent.share_eval(&mut eval);
        let mut summary = None;
        if is_fresh && let Some((row, outcome)) = self.state.jobs.get(&key).zip(eval.outcome.as_ref()) {
            summary = summary_with_queued(row, &outcome.queued);
        }
        if let Some(summary) = &mut summary {
            self.state.recent.share_summary(summary);
        }
        self.update_row(&key, |row, index| {
            row.live_evals = adjust(row.live_evals, was_live, is_live);
            row.evaluated |= done;
            row.evals_index = index;
            let Some(summary) = summary else { return false };
            row.summary = summary;
            row.summary_index = index;
            true
        });
        self.digest.id(DigestTag::Eval, eval.id.as_uuid(), &[eval.status as u64, eval.create_index.0]);
        self.index_in_queue(old.as_deref(), Some(&eval));
        let eval = Arc::new(eval);
        self.state.evals.insert(eval.id, Arc::clone(&eval));
        if is_live && !was_live {
            self.state.live_evals.insert((key.clone(), eval.id));
        } else if was_live && !is_live {
            self.state.live_evals.remove(&(key.clone(), eval.id));
        }
        if old.is_none() {
            self.state.evals_by_job.entry(key.clone()).or_default().insert(eval.id);
            self.state.evals_by_creation.insert((eval.create_index, eval.id));
        }
        self.touch(Table::Evals, Some(&key.namespace));
        self.changes.scopes.insert(Scope::Eval(eval.id));
        self.changes.scopes.insert(Scope::Job(Table::Evals, key));
        self.changes.evals.push(eval);
    }

    pub(crate) fn remove_eval(&mut self, id: &EvalId) {
        let Some(eval) = self.state.evals.remove(id) else { return };
        self.digest.id(DigestTag::Gone, id.as_uuid(), &[]);
        self.state.evals_by_creation.remove(&(eval.create_index, *id));
        self.index_in_queue(Some(&eval), None);
        let key = eval.job_key();
        self.state.live_evals.remove(&(key.clone(), *id));
        if let Some(ids) = self.state.evals_by_job.get_mut(&key) {
            ids.remove(id);
            if ids.is_empty() {
                self.state.evals_by_job.remove(&key);
            }
        }
        self.update_row(&key, |row, index| {
            row.evals_index = index;
            row.live_evals = adjust(row.live_evals, !eval.status.is_terminal(), false);
            false
        });
        self.touch(Table::Evals, Some(&key.namespace));
        self.changes.scopes.insert(Scope::Eval(*id));
        self.changes.scopes.insert(Scope::Job(Table::Evals, key));
    }

    /// Creates a pending evaluation for each of `jobs`. Their IDs are derived from `seed`, in the order of the keys.
    pub(crate) fn add_evals(
        &mut self,
        jobs: impl IntoIterator<Item = (JobKey, orch_model::evaluation::Trigger)>,
        node: Option<NodeId>,
        seed: u64,
    ) -> Vec<EvalId> {
        let mut seed = Seed::new(seed);
        // `collect` would compile a sort for each caller.
        let mut triggers = BTreeMap::new();
        triggers.extend(jobs);
        let mut ids = Vec::with_capacity(triggers.len());
        for (key, trigger) in triggers {
            let id = EvalId::from_uuid(seed.uuid());
            let Some(eval) = self.eval_for(id, &key, trigger, node) else { continue };
            ids.push(id);
            self.put_eval(eval);
        }
        ids
    }

    /// A pending evaluation of a job; `None` if neither the job nor an allocation of it exists.
    fn eval_for(
        &self,
        id: EvalId,
        key: &JobKey,
        trigger: orch_model::evaluation::Trigger,
        node: Option<NodeId>,
    ) -> Option<Evaluation> {
        let job = self
            .state
            .job(key)
            .cloned()
            .or_else(|| self.state.allocs_of_job(key).next().map(|alloc| Arc::clone(&alloc.job)))?;
        let priority = u16::try_from(job.priority).unwrap_or_default();
        let kind = job.kind().unwrap_or(orch_model::job::JobType::Service);
        let mut eval = Evaluation::new(id, key, priority, kind, trigger);
        eval.job_modify_index = job.job_modify_index;
        eval.node_id = node;
        Some(eval)
    }
}

/// The summary of a job with the `queued` instances of an evaluation's outcome; `None` if it has those already.
fn summary_with_queued(row: &JobRow, queued: &BTreeMap<String, u32>) -> Option<Arc<BTreeMap<String, GroupSummary>>> {
    let queued_of = |group: &String| queued.get(group).copied().unwrap_or(0);
    if row.summary.iter().all(|(group, counts)| counts.queued == queued_of(group)) {
        return None;
    }
    let mut summary = BTreeMap::clone(&row.summary);
    for (group, counts) in &mut summary {
        counts.queued = queued_of(group);
    }
    Some(Arc::new(summary))
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.evals().try_for_each(|eval| writer.put(RecordTag::Eval, &**eval))
}

pub(crate) fn load(loader: &mut SnapshotLoader, mut eval: Evaluation) {
    loader.state.recent.share_eval(&mut eval);
    if !eval.status.is_terminal() {
        loader.state.live_evals.insert((eval.job_key(), eval.id));
    }
    loader.state.evals_by_job.entry(eval.job_key()).or_default().insert(eval.id);
    loader.state.evals_by_creation.insert((eval.create_index, eval.id));
    loader.state.evals.insert(eval.id, Arc::new(eval));
}
