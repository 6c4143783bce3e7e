//! Has the watchdog kill the users of CSI volumes before the servers take them for stopped by `stop_on_client_after`.
//!
//! The agent stops them in time itself. This covers an agent that is stopped, killed or frozen while its tasks write on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_driver::TaskId;
use orch_model::job::TaskGroup;
use orch_model::{AllocId, Timestamp};
use tracing::warn;

use super::registry::{AllocView, Registry};
use crate::session::ServerContact;
use crate::watchdog::{Action, Watchdog};

const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

/// How much earlier than the servers expect it the tasks are killed. The agent's own stop is over by then.
const MARGIN: Duration = Duration::from_secs(5);

/// What an order was given for: the last contact, the time that it allows, and the running tasks.
type Lease = (Timestamp, Duration, Vec<TaskId>);

/// Never returns.
pub(crate) async fn renew(watchdog: Watchdog, registry: Registry, contact: Arc<ServerContact>) {
    let (mut changes, mut leases) = (registry.subscribe(), BTreeMap::<AllocId, Lease>::new());
    loop {
        let users = registry.select(|view| view.runner.is_some() && view.alloc.csi_volumes().next().is_some());
        let former = std::mem::take(&mut leases);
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
    former: Option<&Lease>,
) -> Option<Lease> {
    let name = view.alloc.id.to_string();
    let limit = view.alloc.task_group().and_then(TaskGroup::stopped_after_loss);
    let Some(limit) = limit.map(|limit| limit.to_std().saturating_sub(MARGIN)) else {
        // An update in place may have removed the limit.
        watchdog.cancel(&name);
        return None;
    };
    let tasks = view.running_tasks().await.ok()?;
    let lease = (contact.last(), limit, tasks.iter().map(|task| task.id.clone()).collect());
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
        warn!(alloc_id = name, %error, "cannot renew the lease of a volume's user: the watchdog may kill it, or miss it");
    }
    Some(lease)
}
