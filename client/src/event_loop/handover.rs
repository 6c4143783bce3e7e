//! Outdated allocations that run on in place of their successor on this node.
//!
//! Such a stand-in runs while its successor downloads or could not start without a link, and after the successor has
//! failed. If a new version fails while no server can be told, the last healthy one is started again as a
//! stand-in.
//!
//! The servers stop an old allocation and place its successor in one plan, and the client decides when the two change
//! over. So a hand-over needs no link. The old allocation also stands in while one of its tasks holds off the update.

use std::sync::Arc;
use std::time::Duration;

use orch_model::allocation::{ClientStatus, EventKind, StopReason};
use orch_model::job::UpdateStrategy;
use orch_model::{AllocId, Allocation};
use tracing::warn;

use super::{AllocEntry, EventLoop};
use crate::alloc::dir::AllocDir;
use crate::alloc::hooks::task::{has_downloads, needs_link};
use crate::alloc::runner::KillReason;
use crate::state::{StandIn, StoredTask};

/// For so long after an answer of a server, the link counts as working. It may die without a sign.
const FRESH_CONTACT: Duration = Duration::from_secs(10);

/// How often a handover that waits for the link looks at the last contact.
pub(super) const LINK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl AllocEntry {
    /// Whether a task holds off updates, as far as its runner has reported.
    pub(super) fn is_held(&self) -> bool {
        self.update.as_ref().is_some_and(|update| update.tasks.iter().any(|task| task.hold.is_some()))
    }

    pub(super) fn has_failed(&self) -> bool {
        self.status() == ClientStatus::Failed || self.health == Some(false)
    }

    /// Whether the allocation has yet to become healthy in its deployment.
    pub(super) fn is_on_trial(&self) -> bool {
        self.alloc.deployment_id.is_some() && self.health != Some(true) && !self.alloc.is_healthy()
    }
}

/// Why an allocation stops that the servers no longer want.
pub(super) fn stop_reason(alloc: &Allocation) -> KillReason {
    if alloc.stop_reason == Some(StopReason::Updated) { KillReason::Replaced } else { KillReason::Requested }
}

impl EventLoop {
    /// Lets the predecessor of a new allocation, or the stand-in of that, stand in for it.
    pub(super) fn assign_stand_in(&mut self, new: &Allocation) {
        let Some(previous) = new.previous else { return };
        let inherited = self.stand_ins.iter().find(|(id, stand_in)| **id == previous || stand_in.successor == previous);
        let may_run_on = |entry: &AllocEntry| {
            entry.runner.as_ref().is_some_and(|runner| !runner.is_stopping())
                && entry.alloc.stop_reason == Some(StopReason::Updated)
                && entry.tasks().iter().any(|task| !task.started_at.is_none())
                && (entry.is_held() || has_downloads(&self.context, new) || !self.can_create_directory(new))
        };
        let id = inherited
            .map(|(id, _)| *id)
            .or_else(|| self.allocs.get(&previous).is_some_and(may_run_on).then_some(previous));
        if let Some(id) = id {
            self.set_stand_in(id, Some(StandIn { successor: new.id, is_fallback: false }));
        }
    }

    /// Creates the directory of a successor before its predecessor stops. If that fails, its staging tries again.
    fn can_create_directory(&self, new: &Allocation) -> bool {
        let dir = AllocDir::new(&self.context.config.alloc_dir, new.id);
        !dir.is_disk_full() && dir.create_shared(false).is_ok()
    }

    pub(super) fn set_stand_in(&mut self, id: AllocId, stand_in: Option<StandIn>) {
        let before = match stand_in {
            Some(stand_in) => self.stand_ins.insert(id, stand_in),
            None => self.stand_ins.remove(&id),
        };
        if before != stand_in {
            self.save_alloc(id);
        }
    }

    /// The allocation that stands in for `successor`, or is about to.
    pub(super) fn stand_in_for(&self, successor: AllocId) -> Option<&AllocEntry> {
        let (id, _) = self.stand_ins.iter().find(|(_, stand_in)| stand_in.successor == successor)?;
        self.allocs.get(id).filter(|entry| entry.runner.is_some() || self.is_due_again(entry))
    }

    /// Whether the node has gone back to an allocation that has yet to start.
    fn is_due_again(&self, entry: &AllocEntry) -> bool {
        let id = entry.alloc.id;
        self.fallbacks.contains(&id) && self.earlier_tasks.has_started(id) && !entry.collected
    }

    /// Starts and stops stand-ins according to their successors. Returns whether one runs on only for lack of a link.
    pub(super) fn settle_stand_ins(&mut self) -> bool {
        let mut awaits_link = false;
        for (id, StandIn { successor, is_fallback }) in self.stand_ins.clone() {
            // The record that is under way may say that it goes on.
            let is_settled = !self.hold.allocs.contains(&id) && !self.desired.is_outdated(id);
            let Some(entry) = self.allocs.get(&id).filter(|_| is_settled) else { continue };
            let must_stop =
                matches!(entry.alloc.stop_reason, Some(StopReason::NodeTainted | StopReason::StoppedByUser));
            let next = self.allocs.get(&successor).filter(|next| !next.removed && !next.alloc.desired.is_stop());
            let next = next.filter(|_| !must_stop);
            match (&entry.runner, next) {
                (None, Some(next)) if is_fallback => {
                    let note = format!("The node goes back to version {}", entry.alloc.job.version);
                    match &next.runner {
                        Some(runner) => {
                            runner.stop(KillReason::Failed(Box::new(EventKind::TaskSetup(note.into()).into())));
                        }
                        None => self.start(id),
                    }
                }
                // The servers have replaced the failed version sooner than it has stopped.
                (None, Some(next)) if self.is_due_again(entry) => {
                    let failed = next.alloc.previous.and_then(|failed| self.allocs.get(&failed));
                    if failed.is_none_or(|failed| failed.runner.is_none()) {
                        self.start(id);
                    }
                }
                (None, _) => {
                    self.set_stand_in(id, None);
                    if self.waiting.contains(&successor) {
                        self.start(successor);
                    }
                }
                (Some(runner), None) => drop(runner.stop(KillReason::Requested)),
                (Some(_), Some(next)) if next.has_failed() => {
                    self.set_stand_in(id, Some(StandIn { successor, is_fallback: true }));
                }
                (Some(runner), Some(next)) => {
                    let is_downloading = next.runner.as_ref().is_some_and(|runner| runner.is_downloading());
                    if is_fallback || is_downloading || entry.is_held() || self.hold.allocs.contains(&successor) {
                        continue;
                    }
                    if self.has_link() || !needs_link(&next.alloc) {
                        runner.stop(KillReason::Replaced);
                    } else {
                        awaits_link = true;
                    }
                }
            }
        }
        awaits_link
    }

    fn has_link(&self) -> bool {
        self.context.servers.is_connected() && self.offline.contact().silence() < FRESH_CONTACT
    }

    /// Goes back to the last healthy version, if `failed` was on trial and this node still has that version.
    /// With a server, only if it has done so before, or a revert might wait for its downloads or never come: else the
    /// servers decide.
    pub(super) fn fall_back(&mut self, failed: AllocId, is_cut_off: bool) {
        let Some(entry) = self.allocs.get(&failed).filter(|entry| entry.is_on_trial()) else { return };
        let is_covered = self.stand_ins.values().any(|stand_in| stand_in.successor == failed);
        let Some(healthy) = self.last_healthy(&entry.alloc).filter(|_| !is_covered && may_fall_back(&entry.alloc))
        else {
            return;
        };
        let may_wait = self.has_slow_downloads(&healthy) || may_miss_revert(&entry.alloc);
        if !is_cut_off && !self.fallbacks.contains(&healthy.id) && !may_wait {
            return;
        }
        self.fallbacks.insert(healthy.id);
        warn!(alloc_id = %failed, version = healthy.job.version, "new version failed: rolling back on this node");
        let ended = self.allocs.get(&healthy.id).map(|entry| Arc::clone(entry.tasks())).unwrap_or_default();
        for (index, task) in healthy.task_group().into_iter().flat_map(|group| &group.tasks).enumerate() {
            // As a later run, it begins with the files and the image that it has.
            let mut fresh = StoredTask { run: 1, ..StoredTask::default() };
            // By this the servers tell its reports from those of its first life.
            fresh.state.restarts = ended.get(index).map_or(0, |state| state.restarts).saturating_add(1);
            self.context.state.put_task(healthy.id, &task.name, &fresh);
            self.earlier_tasks.put(healthy.id, &task.name, fresh);
        }
        self.set_stand_in(healthy.id, Some(StandIn { successor: failed, is_fallback: true }));
    }

    /// The newest earlier allocation of the instance on this node that has proven itself, if its directory is still there.
    pub(super) fn last_healthy(&self, alloc: &Allocation) -> Option<Arc<Allocation>> {
        let mut earlier: Vec<_> = self
            .allocs
            .values()
            .filter(|other| other.alloc.create_index <= alloc.create_index && other.alloc.is_same_instance(alloc))
            .filter(|other| other.alloc.runs_beside_instance() == alloc.runs_beside_instance())
            .collect();
        earlier.sort_by_key(|other| other.alloc.create_index);
        let has_proven_itself =
            |other: &AllocEntry| other.alloc.id != alloc.id && !other.is_on_trial() && !other.has_failed();
        let position = earlier.iter().rposition(|other| has_proven_itself(other))?;
        let (found, later) = earlier[position..].split_first()?;
        // If the instance has been elsewhere since, or has begun anew, that version is not the one that it had last.
        if !later.iter().all(|other| other.alloc.previous.is_some_and(|id| self.allocs.contains_key(&id))) {
            return None;
        }
        let is_usable = !found.collected && !found.removed && found.runner.is_none();
        (is_usable && found.alloc.job.version != alloc.job.version).then(|| Arc::clone(&found.alloc))
    }
}

/// Whether the job asks for a revert, but the servers may keep the version for the other nodes: this failure may be
/// within `max_failures`, or come after the rollout.
fn may_miss_revert(failed: &Allocation) -> bool {
    let may_be_kept =
        |update: &UpdateStrategy| update.auto_revert == Some(true) && (update.is_staged() || failed.job.stable);
    failed.keeps_node() && failed.update_strategy().is_some_and(may_be_kept)
}

fn may_fall_back(failed: &Allocation) -> bool {
    let Some(group) = failed.task_group() else { return false };
    // The new version may have migrated the data. A sticky disk has also moved to it.
    let is_asked_to = failed.update_strategy().is_some_and(|update| update.auto_revert == Some(true));
    if group.has_sticky_disk() || (group.writes_data() && !is_asked_to) {
        return false;
    }
    !failed.desired.is_stop() && group.offline_limit().is_none() && !group.ends_on_success()
}
