//! The table of recommendations. Each is about the current version of a job that is not stopped.

use std::sync::Arc;

use orch_model::sizing::Recommendation;
use orch_model::{Job, JobKey};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::row::RecommendationRow;
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    /// The recommendations that are not dismissed, by job, group, task and resource.
    pub fn recommendations(&self) -> impl Iterator<Item = &Recommendation> {
        all_rows(self).filter(|row| !row.is_dismissed).map(|row| &row.recommendation)
    }

    /// The recommendations of a job, dismissed ones included.
    pub fn recommendations_of(&self, job: &JobKey) -> &[RecommendationRow] {
        self.recommendations.get(job).map_or(&[], |rows| rows)
    }
}

fn all_rows(state: &State) -> impl Iterator<Item = &RecommendationRow> {
    state.recommendations.values().flat_map(|rows| rows.iter())
}

impl Tx<'_> {
    /// Replaces all recommendations of a job.
    pub(crate) fn put_recommendations(&mut self, job: &JobKey, mut rows: Vec<RecommendationRow>) {
        rows.sort_by(|a, b| a.recommendation.target().cmp(&b.recommendation.target()));
        let fields = rows.iter().flat_map(|row| [row.recommendation.value.into(), row.is_dismissed.into()]);
        self.digest.job(DigestTag::Recommendation, job, &fields.collect::<Vec<u64>>());
        if rows.is_empty() {
            self.state.recommendations.remove(job);
        } else {
            self.state.recommendations.insert(job.clone(), Arc::new(rows));
        }
        self.touch(Table::Recommendations, Some(&job.namespace));
    }

    /// Carries the recommendations of a job over to its new version, or removes them.
    pub(super) fn review_recommendations(&mut self, key: &JobKey) {
        let Some(rows) = self.state.recommendations.get(key) else { return };
        let job = self.state.job(key).filter(|job| !job.stop);
        let kept = rows.iter().filter_map(|row| {
            let recommendation =
                Recommendation { modify_index: self.index, ..carried_over(&row.recommendation, job?)? };
            Some(RecommendationRow { recommendation, is_dismissed: row.is_dismissed })
        });
        let is_applied = |old: &&Recommendation| {
            old.value != old.current
                && job.and_then(|job| old.resource.reserved_by(old.task_in(job)?)) == Some(old.value)
        };
        let applied: Vec<_> = rows.iter().map(|row| &row.recommendation).filter(is_applied).cloned().collect();
        self.put_recommendations(key, kept.collect());
        applied.iter().for_each(|recommendation| self.note_resize(recommendation));
    }
}

/// `None` if the new version follows the recommendation, or makes it obsolete.
fn carried_over(old: &Recommendation, job: &Job) -> Option<Recommendation> {
    let task = old.task_in(job).filter(|_| !old.enforce_version)?;
    let current = old.resource.reserved_by(task).filter(|current| *current != old.value)?;
    let has_policy = old.resource.policy_of(task).is_some_and(|policy| policy.enabled);
    let is_obsolete = old.automatic && (current != old.current || !has_policy);
    (!is_obsolete).then(|| Recommendation { current, job_version: job.version, ..old.clone() })
}

/// Checks that each recommendation names the current version and reservation.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    for RecommendationRow { recommendation: it, .. } in all_rows(state) {
        let job = state.job(&it.job_key()).filter(|job| !job.stop && job.version == it.job_version);
        if job.and_then(|job| it.resource.reserved_by(it.task_in(job)?)) != Some(it.current) {
            breaches.push(format!("recommendation {} does not match job {}", it.id, it.job_key()));
        }
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    all_rows(state).try_for_each(|row| writer.put(RecordTag::Recommendation, row))
}

pub(crate) fn load(loader: &mut SnapshotLoader, row: RecommendationRow) {
    Arc::make_mut(loader.state.recommendations.entry(row.recommendation.job_key()).or_default()).push(row);
}
