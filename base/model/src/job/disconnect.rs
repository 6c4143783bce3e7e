//! How long an allocation may run on a node that has lost its servers: `disconnect.stop_on_client_after`.

use super::{LifecycleKind, Task, TaskGroup};
use crate::time::Nanos;

/// Time without an answered heartbeat after which a client counts as cut off. No allocation is stopped before.
pub const CONTACT_TIMEOUT: Nanos = Nanos::from_secs(10);

/// The margin that the servers wait beyond the time that a stop takes.
///
/// A client that was restarted while it was cut off waits for [`CONTACT_TIMEOUT`] before it stops allocations. The rest
/// is for timers that are late under load.
const MARGIN: Nanos = Nanos::from_secs(15);

impl TaskGroup {
    /// How long a client lets it run without contact to a server; `None` for ever.
    pub fn offline_limit(&self) -> Option<Nanos> {
        self.disconnect.as_ref()?.stop_on_client_after
    }

    /// Time after the loss of a node by which its client has stopped the group; `None` if it never does.
    pub fn stopped_after_loss(&self) -> Option<Nanos> {
        let parts = [self.offline_limit()?, self.longest_stop(), MARGIN];
        Some(Nanos(parts.iter().fold(0, |sum, part| part.0.saturating_add(sum))))
    }

    /// The longest time from the decision to stop the group until its last task is killed, without poststop tasks.
    ///
    /// The leader stops first, then the other tasks, then the sidecars.
    fn longest_stop(&self) -> Nanos {
        let mut steps = [0; 3];
        for task in &self.tasks {
            let step = match task.lifecycle_kind() {
                Some(LifecycleKind::Poststop) => continue,
                _ if task.leader => 0,
                Some(LifecycleKind::Prestart { sidecar: true } | LifecycleKind::Poststart { sidecar: true }) => 2,
                Some(LifecycleKind::Main | LifecycleKind::Prestart { .. } | LifecycleKind::Poststart { .. }) | None => {
                    1
                }
            };
            if let Some(longest) = steps.get_mut(step) {
                *longest = stop_time(task).max(*longest);
            }
        }
        let delay = self.shutdown_delay.unwrap_or_default().0.max(0);
        Nanos(steps.into_iter().fold(delay, i64::saturating_add))
    }
}

fn stop_time(task: &Task) -> i64 {
    task.shutdown_delay.0.max(0).saturating_add(task.kill_timeout.0.max(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::{DisconnectStrategy, TaskLifecycleConfig};

    #[test]
    fn servers_wait_for_the_stop_of_each_step_and_a_margin() {
        let task = |secs, hook: &str, sidecar| Task {
            kill_timeout: Nanos::from_secs(secs),
            lifecycle: (!hook.is_empty()).then(|| TaskLifecycleConfig { hook: hook.into(), sidecar }),
            ..Task::default()
        };
        let leader = Task { leader: true, shutdown_delay: Nanos::from_secs(3), ..task(1, "", false) };
        let others =
            [task(10, "", false), task(20, "", false), task(30, "prestart", true), task(99, "poststop", false)];
        let mut group = TaskGroup {
            tasks: [leader].into_iter().chain(others).collect(),
            shutdown_delay: Some(Nanos::from_secs(7)),
            ..TaskGroup::default()
        };
        assert_eq!(group.stopped_after_loss(), None);
        let stop_on_client_after = Some(Nanos::from_secs(60));
        group.disconnect = Some(DisconnectStrategy { stop_on_client_after, ..DisconnectStrategy::default() });
        let stop = 7 + (3 + 1) + 20 + 30;
        assert_eq!(group.stopped_after_loss(), Some(Nanos::from_secs(60 + stop + 15)));
    }
}
