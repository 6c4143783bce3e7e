//! Applications. A restore across a rename takes data back to a former writer, so it is a handover too.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::apps::{AppliedJob, DataStore, Departure, ManagedJob, Removal, Rendering, Revision};
use orch_model::{Allocation, Job, StateIndex};

use crate::commands::advance_app::write_without_instances;
use crate::state::State;
use crate::tx::Tx;

/// The applications of the backup return, and its sources are paused. Their batch jobs that have completed since stay complete.
pub(super) fn apps(tx: &mut Tx<'_>, backup: &State) {
    let present = tx.state.clone();
    for app in present.apps() {
        tx.remove_app(&app.key);
    }
    for app in backup.apps() {
        tx.put_restored_app(app);
        for managed in backup.managed_jobs(&app.key) {
            tx.put_managed_job(ManagedJob::clone(managed));
        }
        for revision in backup.revisions(&app.key) {
            tx.add_revision(Revision::clone(revision));
        }
    }
    for managed in backup.sources().flat_map(|source| present.managed_jobs(&source.key)) {
        tx.keep_if_completed(managed);
    }
    let leaving: Vec<_> = present.allocs().filter(|alloc| gives_data_up(&present, alloc)).collect();
    if leaving.is_empty() {
        return;
    }
    for app in backup.apps() {
        for managed in backup.managed_jobs(&app.key).filter(|managed| managed.applied.is_some()) {
            await_handover(tx, managed, &leaving);
        }
    }
}

/// What a group of the job writes to.
fn stores(job: &Job, group: &str) -> BTreeSet<DataStore> {
    job.group(group).into_iter().flat_map(|group| job.data_uses_of(group)).map(|used| used.store).collect()
}

/// Whether it still writes to something that its job no longer has in its group.
fn gives_data_up(state: &State, alloc: &Allocation) -> bool {
    if alloc.is_client_terminal() {
        return false;
    }
    let job = state.job(&alloc.job_key()).filter(|job| !job.stop);
    let kept = job.map(|job| stores(job, alloc.group_name())).unwrap_or_default();
    alloc.data_uses().any(|used| !kept.contains(&used.store))
}

fn takes_from(job: &Job, group: &str, alloc: &Allocation) -> bool {
    let is_same_group = alloc.job_key() == job.key() && alloc.group_name() == group;
    if is_same_group || alloc.job.namespace != job.namespace {
        return false;
    }
    DataStore::any_overlap(&stores(job, group), &stores(&alloc.job, alloc.group_name()))
}

/// Holds back the groups of a restored job that take data from `leaving`. Its application writes them once those have ended.
fn await_handover(tx: &mut Tx<'_>, managed: &ManagedJob, leaving: &[&Arc<Allocation>]) {
    let restored = tx.state.job(&managed.key()).filter(|job| job.job_modify_index == tx.index && !job.stop);
    let Some(job) = restored.cloned() else { return };
    let mut groups = Vec::new();
    for group in &job.task_groups {
        for giver in leaving.iter().filter(|alloc| takes_from(&job, &group.name, alloc)) {
            groups.push(group.name.clone());
            keep_giver(tx, managed, giver);
        }
    }
    if groups.is_empty() {
        return;
    }
    write_without_instances(tx, &job, &groups);
    let applied = managed.applied.clone().map(|applied| AppliedJob { index: StateIndex(0), ..applied });
    tx.put_managed_job(ManagedJob { applied, ..managed.clone() });
}

/// A job that the backup lacks has been stopped. The application waits only for jobs that it has a record of.
fn keep_giver(tx: &mut Tx<'_>, taker: &ManagedJob, giver: &Allocation) {
    let key = giver.job_key();
    if tx.state.ownership(&key).is_some() || tx.state.managed_job(&taker.app, &key).is_some() {
        return;
    }
    let job = tx.state.job(&key).unwrap_or(&giver.job).clone();
    let rendering = Arc::new(Rendering { job: Job::clone(&job), ..Rendering::default() });
    tx.put_managed_job(ManagedJob {
        departure: Some(Departure { index: tx.index, time: tx.now, is_confirmed: true, removal: Removal::Stop }),
        applied: Some(AppliedJob::adopted(job, StateIndex(0))),
        ..ManagedJob::new(taker.app.clone(), rendering, tx.index)
    });
}
