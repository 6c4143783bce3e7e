//! Has the watchdog kill tasks before the servers take them for stopped by `stop_on_client_after`.
//!
//! The agent stops them in time itself. This covers an agent that is stopped, killed or frozen while its tasks run on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_driver::TaskId;
use orch_model::job::{LifecycleKind, TaskGroup};
use orch_model::{AllocId, Allocation};
use tracing::warn;

use super::registry::{AllocView, Registry};
use crate::session::{SentAt, ServerContact};
use crate::watchdog::{Action, Watchdog};

const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

/// How much earlier than the servers expect it the tasks are killed. The agent's own stop is over by then.
const MARGIN: Duration = Duration::from_secs(5);

/// The terms of an order to the watchdog: the last contact, the time that it allows, and the running tasks.
type WriterLease = (SentAt, Duration, Vec<TaskId>);

/// Never returns.
pub(crate) async fn renew(watchdog: Watchdog, registry: Registry, contact: Arc<ServerContact>) {
    let mut changes = registry.subscribe();
    let mut leases = BTreeMap::<AllocId, WriterLease>::new();
    loop {
        let former = std::mem::take(&mut leases);
        let is_limited = |view: &AllocView| view.alloc.task_group().and_then(TaskGroup::offline_limit).is_some();
        let users = registry.select(|view| view.runner.is_some() && is_limited(view));
        // An update in place may have removed the limit.
        for id in former.keys().filter(|id| registry.get(**id).is_some_and(|view| !is_limited(&view))) {
            watchdog.cancel(&id.to_string());
        }
        for view in &users {
            let lease = renew_one(&watchdog, view, &contact, former.get(&view.alloc.id)).await;
            leases.extend(lease.map(|lease| (view.alloc.id, lease)));
        }
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        if users.is_empty() {
            let _sender_is_in_registry = changes.changed().await;
        }
    }
}

/// Returns the lease that is in force.
async fn renew_one(
    watchdog: &Watchdog,
    view: &AllocView,
    contact: &ServerContact,
    former: Option<&WriterLease>,
) -> Option<WriterLease> {
    let name = view.alloc.id.to_string();
    let limit = view.alloc.task_group()?.stopped_after_loss()?.to_std().saturating_sub(MARGIN);
    let mut tasks = view.running_tasks().await.ok()?;
    // The servers do not wait for `poststop` tasks, so those may finish, unless their volume is given to another node.
    if view.alloc.csi_volumes().next().is_none() {
        tasks.retain(|running| !is_poststop(&view.alloc, &running.id.task));
    }
    let lease = (contact.last_sent(), limit, tasks.iter().map(|task| task.id.clone()).collect());
    if former == Some(&lease) {
        return Some(lease);
    }
    let mut groups = Vec::new();
    for task in &tasks {
        groups.push(task.driver.cgroup(&task.id).await.ok()?);
    }
    // With a long `heartbeat_interval`, the last contact can be older than the limit when the allocation arrives.
    let left = limit.checked_sub(contact.time_since_last()).filter(|left| former.is_some() || *left > MARGIN)?;
    // An agent that is still recovering its tasks must not withdraw the order of its predecessor.
    if !groups.is_empty()
        && let Err(error) = watchdog.arm(&name, left, Action::Kill, groups)
    {
        warn!(alloc_id = name, %error, "cannot renew the lease of an allocation: the watchdog may kill it, or miss it");
    }
    Some(lease)
}

fn is_poststop(alloc: &Allocation, name: &str) -> bool {
    let mut tasks = alloc.task_group().into_iter().flat_map(|group| &group.tasks);
    tasks.any(|task| task.name == name && task.lifecycle_kind() == Some(LifecycleKind::Poststop))
}
