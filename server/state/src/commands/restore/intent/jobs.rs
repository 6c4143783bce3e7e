//! Jobs, and the records that follow them: rollouts over regions, and host names.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::admission::check_change;
use orch_model::diff::same_spec;
use orch_model::evaluation::Trigger;
use orch_model::job::{JobStatus, TaskGroup};
use orch_model::seed::Seed;
use orch_model::{Allocation, Job, JobKey};

use crate::commands::write_version;
use crate::region_rollout::RegionRollout;
use crate::row::JobRow;
use crate::state::State;
use crate::tx::Tx;

/// Writes a new version of each job that differs from the backup, and stops the jobs that the backup lacks.
pub(super) fn jobs(tx: &mut Tx<'_>, backup: &State) {
    let mut changed = Vec::new();
    for row in tx.state.clone().jobs() {
        if is_newer_than(backup, tx.state, row) {
            // Not a purge: its disks stay, and `job start` or a later backup brings it back.
            let stopped = Job { stop: true, version_tag: None, ..Job::clone(&row.job) };
            let submission = tx.state.submission(&row.job.version_key()).cloned();
            changed.push(write_version(tx, stopped, submission));
        }
    }
    for saved in backup.jobs().filter(|saved| !is_launch(&saved.job)) {
        changed.extend(restore_job(tx, backup, saved));
    }
    let evaluated = changed.iter().filter(|job| !job.is_template());
    let triggers =
        evaluated.map(|job| (job.key(), if job.stop { Trigger::JobDeregister } else { Trigger::JobRegister }));
    tx.add_evals(triggers, None, Seed::new(tx.index.0).next_u64());
}

/// A launched or dispatched run is a fact.
fn is_launch(job: &Job) -> bool {
    !job.parent_id.is_empty() && !job.is_template()
}

/// Whether a job runs that the backup lacks, or a launch of such a job.
fn is_newer_than(backup: &State, present: &State, row: &JobRow) -> bool {
    let job = &row.job;
    if job.stop {
        return false;
    }
    if !is_launch(job) {
        return backup.job(&job.key()).is_none();
    }
    let parent = JobKey::new(&job.namespace, &job.parent_id.as_str().into());
    row.status != JobStatus::Dead && present.job(&parent).is_some() && backup.job(&parent).is_none()
}

/// Returns the new version, unless the job is as it should be.
fn restore_job(tx: &mut Tx<'_>, backup: &State, saved: &JobRow) -> Option<Arc<Job>> {
    let key = saved.job.key();
    let present = tx.state.job(&key).cloned();
    // An earlier restore has written this specification in vain, so the job does not run it.
    let has_failed =
        tx.state.job_row(&key).is_some_and(|row| row.is_restored && tx.state.failed_deployment(&row.job).is_some());
    let is_in_force = |spec: &Job| !has_failed && present.as_ref().is_some_and(|present| same_spec(present, spec));
    if is_in_force(&wanted_spec(&saved.job, saved, present.as_deref())) {
        return None;
    }
    let working = working_version(tx.state, backup, saved);
    let source = &*working;
    let mut wanted = wanted_spec(source, saved, present.as_deref());
    wanted.stop |= has_done_work(tx.state, backup, saved);
    if is_in_force(&wanted) {
        return None;
    }
    match present {
        Some(present) if check_change(&present, &wanted).is_accepted() => {}
        // Another kind of job has got the name, or none has it.
        Some(_) | None => {
            tx.collect_job(&key);
            restore_history(tx, backup, saved, source);
        }
    }
    let submission = match working {
        Cow::Borrowed(version) => backup.submission(&version.version_key()).cloned(),
        // No file has these groups together.
        Cow::Owned(_) => None,
    };
    let written = write_version(tx, wanted, submission);
    let now = tx.now;
    tx.update_row(&key, |row, _| {
        row.is_restored = true;
        if row.job.is_periodic() && row.last_launch.is_none() {
            // A purge has taken the time of its last launch, which must not be repeated.
            row.last_launch = now;
        }
        false
    });
    skip_completed_groups(tx, saved, source, &written);
    Some(written)
}

/// The specification of `source` with the counts of the backup. Autoscaled groups keep theirs, because the load stays.
fn wanted_spec(source: &Job, saved: &JobRow, present: Option<&Job>) -> Job {
    let mut wanted = Job { version_tag: None, ..source.clone() };
    for group in &mut wanted.task_groups {
        if let Some(scaled) = saved.job.group(&group.name) {
            group.count = scaled.count;
        }
    }
    if let Some(present) = present {
        wanted.keep_autoscaled_counts(present, |scaling| scaling.enabled);
    }
    wanted
}

/// What has served when the backup was made. A restore has no canaries, so it must not deploy a version that was on trial
/// then, or had failed.
fn working_version<'a>(present: &State, backup: &'a State, saved: &'a JobRow) -> Cow<'a, Job> {
    let was_unfinished = saved.active_deployment.is_some() || backup.failed_deployment(&saved.job).is_some();
    let has_succeeded_since = present.job_version(&saved.job.version_key()).is_some_and(|version| version.stable);
    if !was_unfinished || has_succeeded_since {
        return Cow::Borrowed(&saved.job);
    }
    let mut older: BTreeMap<&str, &Job> = BTreeMap::new();
    let mut is_data_ahead = false;
    for group in &saved.job.task_groups {
        if let Some(version) = earlier_serving_version(backup, saved, group) {
            older.insert(&group.name, version);
        } else if group.writes_data() && !group.ends_on_success() {
            is_data_ahead = true;
        }
    }
    let Some(oldest) = older.values().copied().min_by_key(|version| version.version) else {
        return Cow::Borrowed(&saved.job);
    };
    let has_one_version = older.values().all(|version| version.version == oldest.version);
    if has_one_version && !is_data_ahead {
        return Cow::Borrowed(oldest);
    }
    // An older program must not meet data that a newer one may have migrated, so each group gets its own version.
    let mut mixed = Job::clone(&saved.job);
    for group in &mut mixed.task_groups {
        let Some(version) = older.get(group.name.as_str()) else { continue };
        let Some(served) = version.group(&group.name) else { continue };
        *group = served.clone();
        // The job's `meta` often names the version of its programs.
        for (name, value) in version.meta.iter().filter(|(name, value)| saved.job.meta.get(*name) != Some(value)) {
            group.meta.entry(name.clone()).or_insert_with(|| value.clone());
        }
    }
    Cow::Owned(mixed)
}

/// The earlier version that has served a group in the backup, unless a newer one had started on the group's data.
fn earlier_serving_version<'a>(backup: &'a State, saved: &JobRow, group: &TaskGroup) -> Option<&'a Job> {
    let Some(serving) = saved.serving.of_group(&group.name) else {
        // The version on trial may have added or renamed the group.
        let key = saved.job.key();
        let stable =
            backup.job_versions(&key).filter(|version| version.stable).max_by_key(|version| version.version)?;
        let is_new = stable.group(&group.name).is_none() && !group.writes_data();
        if !is_new {
            return None;
        }
        return backup.job_version(&stable.version_key()).map(Arc::as_ref);
    };
    if serving.version == saved.job.version || serving.instances_ahead().next().is_some() {
        return None;
    }
    backup.earlier_version(&saved.job, serving.version).map(Arc::as_ref)
}

/// Whether it is a batch job that had ended in the backup, or of which an instance has succeeded. A new version would
/// repeat that work.
fn has_done_work(present: &State, backup: &State, saved: &JobRow) -> bool {
    if !saved.job.is_batch() || saved.job.is_template() {
        return false;
    }
    let key = saved.job.key();
    let is_done =
        |alloc: &Arc<Allocation>| alloc.job.job_modify_index == saved.job.job_modify_index && alloc.has_succeeded();
    saved.status == JobStatus::Dead || backup.allocs_of_job(&key).chain(present.allocs_of_job(&key)).any(is_done)
}

/// Gives a job that is created again its earlier versions, so that users can revert to them.
fn restore_history(tx: &mut Tx<'_>, backup: &State, saved: &JobRow, source: &Job) {
    let key = saved.job.key();
    for version in backup.job_versions(&key) {
        // The caller writes that one.
        if version.version == saved.job.version && version.version == source.version {
            continue;
        }
        // Nodes and caches know versions by their keys, so those of the removed job are not used again.
        let copy = Job { create_index: tx.index, ..Job::clone(version) };
        let copy_key = copy.version_key();
        tx.put_job(copy);
        if let Some(submission) = backup.submission(&version.version_key()) {
            tx.put_submission(copy_key, Arc::clone(submission));
        }
    }
}

/// A migration that had completed for the restored version does not run again, perhaps after a newer one.
fn skip_completed_groups(tx: &mut Tx<'_>, saved: &JobRow, source: &Job, written: &Job) {
    if saved.progress.runs.is_empty() {
        return;
    }
    tx.update_progress(&written.key(), |progress| {
        for (name, runs) in &mut progress.runs {
            if saved.progress.is_complete(source, name) {
                runs.completed_in.insert(written.version);
            }
        }
    });
}

/// A restore counts as the operator's latest change in this region, also against an order that has not arrived yet.
pub(super) fn regions(tx: &mut Tx<'_>, backup: &State) {
    for rollout in tx.state.clone().region_rollouts() {
        let key = &rollout.order.job;
        let is_rewritten = tx.state.job(key).is_some_and(|job| job.job_modify_index == tx.index);
        let is_newer = backup.region_rollout(key).is_none_or(|saved| saved.order.id != rollout.order.id);
        let mut rollout = RegionRollout::clone(rollout);
        if is_rewritten || is_newer {
            rollout.supersede();
        }
        rollout.overridden_at = Some(tx.now);
        tx.put_region_rollout(rollout);
    }
}

/// Host names return to their holders. A newer job of another namespace is stopped, but still names its hosts.
pub(super) fn held_hosts(tx: &mut Tx<'_>, backup: &State) {
    for saved in backup.held_hosts() {
        if tx.state.held_host(&saved.host) != Some(saved) {
            tx.set_host_holder(&saved.host, Some(saved.clone()));
        }
    }
}
