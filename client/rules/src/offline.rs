//! What a node starts while it cannot ask a server.

use std::time::Duration;

use orch_model::Allocation;
use orch_model::allocation::ClientStatus;
use orch_model::job::JobType;

use crate::{LocalAlloc, LocalAllocs};

/// How long an allocation that no other node may take over waits for a server after a reboot. With a working link, a
/// server answers sooner, and tasks get current values instead of being restarted for them.
pub const SHORT_HOLD: Duration = Duration::from_secs(1);

/// The time after a reboot at which a wanted allocation starts without a server; `None` if it waits for one.
/// `configured` is the client's `offline_restart_delay`.
pub fn restart_delay(alloc: &Allocation, configured: Duration) -> Option<Duration> {
    let group = alloc.task_group().filter(|group| group.offline_limit().is_none())?;
    let is_irreplaceable = group.disconnect.as_ref().is_some_and(|disconnect| disconnect.replace == Some(false));
    match alloc.job.kind().unwrap_or(JobType::Service) {
        JobType::System => Some(SHORT_HOLD.min(configured)),
        JobType::Service | JobType::Batch | JobType::Sysbatch if is_irreplaceable => Some(SHORT_HOLD.min(configured)),
        JobType::Service => Some(configured),
        JobType::Batch | JobType::Sysbatch => None,
    }
}

/// Whether an allocation has failed, is still wanted, and may run again without a server.
pub fn may_retry(node: &impl LocalAllocs, local: LocalAlloc<'_>) -> bool {
    let alloc = local.alloc;
    // After a restore, the servers want the allocation again although its disk has passed on.
    let is_heir = |other: LocalAlloc<'_>| other.alloc.previous == Some(alloc.id) && other.has_begun();
    if local.status == ClientStatus::Failed && alloc.has_sticky_disk() && node.all().any(is_heir) {
        return false;
    }
    let Some(group) = alloc.task_group() else { return false };
    let is_wanted = !alloc.desired.is_stop() && !local.removed && !local.collected && !local.has_runner;
    // The servers may have repeated its work, or given its volume or its instance to another node.
    let needs_server = alloc.job.is_batch()
        || group.ends_on_success() && !alloc.keeps_node()
        || group.has_csi_volumes()
        || group.offline_limit().is_some();
    // An allocation that has not begun lacks its downloads, and the data of its predecessor.
    local.status == ClientStatus::Failed && is_wanted && local.has_begun() && !needs_server
}
