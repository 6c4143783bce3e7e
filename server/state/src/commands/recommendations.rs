//! Making and removing recommendations. Applying one is a registration of its job.

use orch_model::JobKey;
use orch_model::sizing::Recommendation;
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::row::RecommendationRow;
use crate::tx::Tx;

/// Change the recommendations of one job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeRecommendations {
    /// Create a recommendation, or replace the one for the same task and resource, which keeps its ID.
    ///
    /// Region, `current`, time and indexes are ignored. If it is automatic or has `enforce_version`, it must name the
    /// current version.
    Put(Box<Recommendation>),
    /// A user declines recommendations. Unknown IDs are ignored.
    Dismiss { job: JobKey, ids: Vec<String> },
    /// The leader takes back an automatic recommendation.
    Withdraw { job: JobKey, id: String },
}

impl ChangeRecommendations {
    pub(super) fn namespace(&self) -> &orch_model::Namespace {
        match self {
            Self::Put(recommendation) => &recommendation.namespace,
            Self::Dismiss { job, .. } | Self::Withdraw { job, .. } => &job.namespace,
        }
    }

    pub fn job_key(&self) -> JobKey {
        match self {
            Self::Put(recommendation) => recommendation.job_key(),
            Self::Dismiss { job, .. } | Self::Withdraw { job, .. } => job.clone(),
        }
    }

    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let job = self.job_key();
        let mut rows = tx.state.recommendations_of(&job).to_vec();
        match self {
            Self::Put(new) => {
                let old = rows.extract_if(.., |row| row.recommendation.target() == new.target()).next();
                match completed(tx, new, old.filter(|old| !old.is_dismissed).map(|old| old.recommendation)) {
                    Ok(recommendation) => rows.push(RecommendationRow { recommendation, is_dismissed: false }),
                    Err(rejection) => return rejection,
                }
            }
            Self::Dismiss { ids, .. } => rows.retain_mut(|row| {
                row.is_dismissed |= ids.contains(&row.recommendation.id);
                row.recommendation.automatic || !row.is_dismissed
            }),
            Self::Withdraw { id, .. } => {
                rows.retain(|row| row.recommendation.id != *id || !row.recommendation.automatic)
            }
        }
        if rows != tx.state.recommendations_of(&job) {
            tx.put_recommendations(&job, rows);
        }
        Reply::Done
    }
}

/// `new` with the fields that the servers set.
fn completed(tx: &Tx<'_>, new: &Recommendation, old: Option<Recommendation>) -> Result<Recommendation, Reply> {
    let Recommendation { job_id, group, task: name, resource, .. } = new;
    let job = tx.state.job(&new.job_key()).filter(|job| !job.stop);
    let job =
        job.ok_or_else(|| Reply::not_found(format!("job {:?} does not exist, or is stopped", job_id.as_str())))?;
    let task =
        new.task_in(job).ok_or_else(|| Reply::invalid(format!("the job has no task {name:?} in group {group:?}")))?;
    let current =
        resource.reserved_by(task).ok_or_else(|| Reply::invalid(format!("task {name:?} reserves whole cores")))?;
    if (new.automatic || new.enforce_version) && new.job_version != job.version {
        return Err(Reply::conflict(format!("the job has version {}, not {}", job.version, new.job_version)));
    }
    if new.automatic && old.as_ref().is_some_and(|old| !old.automatic) {
        return Err(Reply::conflict("a recommendation was submitted for this task and resource"));
    }
    let minimum = resource.minimum_for(task);
    if new.value < minimum {
        return Err(Reply::invalid(format!("Value must be at least {minimum} {}", resource.unit())));
    }
    let (id, create_index) = old.map_or_else(|| (new.id.clone(), tx.index), |old| (old.id, old.create_index));
    Ok(Recommendation {
        id,
        region: job.region.clone(),
        job_version: job.version,
        current,
        submit_time: tx.now,
        create_index,
        modify_index: tx.index,
        ..new.clone()
    })
}
