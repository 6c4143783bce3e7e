//! The order in which the jobs of a revision are registered.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::{Job, JobKey};

/// The other jobs that a job depends on.
pub(crate) fn targets(job: &Job) -> impl Iterator<Item = JobKey> {
    job.dependencies().map(|dependency| dependency.job_key(job)).filter(|target| *target != job.key())
}

/// Sorts `items` so that the targets of `depends_on` come first. Jobs in a cycle come last, where admission refuses them.
pub(crate) fn targets_first<T>(items: Vec<T>, job_of: impl Fn(&T) -> &Job) -> Vec<T> {
    let mut waiting: BTreeMap<JobKey, T> = items.into_iter().map(|item| (job_of(&item).key(), item)).collect();
    let mut unmet: BTreeMap<JobKey, BTreeSet<JobKey>> = BTreeMap::new();
    let mut dependents: BTreeMap<JobKey, Vec<JobKey>> = BTreeMap::new();
    for (key, item) in &waiting {
        for target in targets(job_of(item)).filter(|target| waiting.contains_key(target)) {
            if unmet.entry(key.clone()).or_default().insert(target.clone()) {
                dependents.entry(target).or_default().push(key.clone());
            }
        }
    }
    let mut ready: BTreeSet<JobKey> = waiting.keys().filter(|key| !unmet.contains_key(*key)).cloned().collect();
    let mut sorted = Vec::new();
    while let Some(key) = ready.pop_first() {
        sorted.extend(waiting.remove(&key));
        for dependent in dependents.remove(&key).unwrap_or_default() {
            if unmet.get_mut(&dependent).is_some_and(|targets| targets.remove(&key) && targets.is_empty()) {
                ready.insert(dependent);
            }
        }
    }
    sorted.extend(waiting.into_values());
    sorted
}
