//! Chooses between several live allocations of one instance.

use orch_model::Allocation;
use orch_model::allocation::{ClientStatus, Score, Scorer};
use orch_model::job::{Reconcile, TaskGroup};
use orch_model::time::Timestamp;

use super::versions::GroupAlloc;

/// The allocation to keep; `candidates` are sorted by age, oldest first.
///
/// An instance has several live allocations after a node reconnects whose allocations had been replaced. The group's
/// `disconnect.reconcile` decides between the original and its replacement; by default, the better score wins.
pub(super) fn choose<'a>(group: &TaskGroup, candidates: &[GroupAlloc<'a>]) -> Option<GroupAlloc<'a>> {
    let rule = group.disconnect.as_ref().and_then(|disconnect| disconnect.reconcile()).unwrap_or(Reconcile::BestScore);
    let (first, others) = candidates.split_first()?;
    Some(others.iter().fold(*first, |original, replacement| {
        if keeps_replacement(rule, original.alloc, replacement.alloc) { *replacement } else { original }
    }))
}

fn keeps_replacement(rule: Reconcile, original: &Allocation, replacement: &Allocation) -> bool {
    if replacement.job.version != original.job.version {
        return replacement.job.version > original.job.version;
    }
    match rule {
        Reconcile::KeepOriginal => false,
        Reconcile::KeepReplacement => true,
        Reconcile::LongestRunning => started(replacement) < started(original),
        Reconcile::BestScore => {
            let runs = |alloc: &Allocation| alloc.client_status == ClientStatus::Running;
            normalized(replacement) > normalized(original) && (runs(replacement) || !runs(original))
        }
    }
}

/// Start time of the first task; an allocation that has not started sorts last.
fn started(alloc: &Allocation) -> Timestamp {
    let starts = alloc.tasks.iter().map(|task| task.started_at);
    let Some(first) = starts.filter(|start| !start.is_none()).min() else { return Timestamp(i64::MAX) };
    // The clocks of two nodes cannot be compared, but the servers know between which times it has started.
    first.max(alloc.create_time).min(alloc.modify_time.max(alloc.create_time))
}

fn normalized(alloc: &Allocation) -> Score {
    alloc.scores.iter().find(|entry| entry.scorer == Scorer::Normalized).map_or(Score::default(), |entry| entry.score)
}
