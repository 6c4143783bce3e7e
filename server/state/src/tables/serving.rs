//! Keeps the serving versions in the rows of jobs up to date. They are saved, restored and removed with their job.

use std::sync::Arc;

use orch_model::deployment::DeploymentStatus;
use orch_model::job::TaskGroup;
use orch_model::serving::ServingVersions;
use orch_model::{Allocation, Deployment, DeploymentId, Job, JobKey, JobVersionKey};

use crate::row::JobRow;
use crate::rules::RULES_WITH_SERVING_VERSIONS;
use crate::state::State;
use crate::tx::Tx;

impl State {
    /// The deployment of a job's current version, if it has failed.
    pub fn failed_deployment(&self, job: &Job) -> Option<&Arc<Deployment>> {
        let latest = self.latest_deployment(&job.key())?;
        (latest.job == job.version_key() && latest.status == DeploymentStatus::Failed).then_some(latest)
    }

    /// A version in the history of `job`, by its number.
    pub fn earlier_version(&self, job: &Job, version: u64) -> Option<&Arc<Job>> {
        self.job_version(&JobVersionKey { version, ..job.version_key() })
    }

    /// The serving versions of a job from before they were recorded: the newest stable version, where it still runs.
    fn derive_serving_versions(&self, job: &Job) -> ServingVersions {
        let key = job.key();
        let mut serving = ServingVersions::default();
        for version in self.job_versions(&key) {
            serving.follow_version(version);
            if !version.stable {
                continue;
            }
            for group in &version.task_groups {
                let runs_it = |alloc: &Arc<Allocation>| {
                    alloc.job.version_key() == version.version_key() && alloc.group_name() == group.name
                };
                // Without an allocation, a newer version may have served for a long time.
                if version.version == job.version || self.allocs_of_job(&key).any(runs_it) {
                    serving.set(version, &group.name);
                }
            }
        }
        for alloc in self.allocs_of_job(&key) {
            let is_in_history = self.job_version(&alloc.job.version_key()).is_some();
            if is_in_history && serving.is_behind(alloc) {
                serving.keep_version_of(alloc);
            }
        }
        serving
    }
}

impl JobRow {
    /// Whether a higher count adds no instance to a group, because of a deployment of the current version.
    pub fn is_halted_by(&self, deployment: &Deployment, group: &TaskGroup) -> bool {
        let can_serve = deployment.status == DeploymentStatus::Failed && self.serving.of_group(&group.name).is_some();
        !can_serve && deployment.halts(group, self.progress.gate(&group.name))
    }
}

impl Tx<'_> {
    /// Follows a deployment that has just ended.
    pub(crate) fn serve_deployed_version(&mut self, id: &DeploymentId) {
        if self.rules < RULES_WITH_SERVING_VERSIONS {
            return;
        }
        let Some(deployment) = self.state.deployment(id).cloned() else { return };
        let Some(job) = self.state.job_version(&deployment.job).cloned() else { return };
        self.update_serving(&job.key(), |serving| serving.follow_deployment(&deployment, &job));
    }

    /// Binds an instance to the version of its allocation, once that has mounted the instance's data.
    pub(crate) fn note_mounted_data(&mut self, key: &JobKey, alloc: &Allocation) {
        let Some(row) = self.state.job_row(key) else { return };
        if row.job.create_index == alloc.job.create_index && row.serving.is_behind(alloc) {
            self.update_serving(key, |serving| serving.keep_version_of(alloc));
        }
    }

    /// Gives serving versions to the jobs of an upgraded cluster, or of an older backup.
    pub(crate) fn derive_serving_versions(&mut self) {
        let jobs: Vec<_> =
            self.state.jobs().filter(|row| row.serving.is_empty()).map(|row| Arc::clone(&row.job)).collect();
        for job in jobs {
            let derived = self.state.derive_serving_versions(&job);
            if !derived.is_empty() {
                self.update_serving(&job.key(), |serving| *serving = derived);
            }
        }
    }

    fn update_serving(&mut self, key: &JobKey, change: impl FnOnce(&mut ServingVersions)) {
        self.update_row(key, |row, _| {
            change(Arc::make_mut(&mut row.serving));
            false
        });
    }
}
