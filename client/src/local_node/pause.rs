//! Freezes the users of a volume for an export. If the agent dies meanwhile, the watchdog thaws them.

use std::time::Duration;

use orch_failure::ErrorChain;
use orch_host::cgroup::TaskCgroup;
use orch_model::AllocId;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use super::error::RequestError;
use super::files::blocking;
use crate::alloc::registry::{AllocView, Registry};
use crate::node::volumes::HostVolumeError;
use crate::watchdog::{Action, Watchdog};

/// Time after which the watchdog thaws the tasks, unless the agent renews the pause.
const LEASE: Duration = Duration::from_secs(10);

/// The tasks go on when this is dropped.
#[derive(Debug)]
pub(super) struct PausedTasks {
    groups: Vec<TaskCgroup>,
    watchdog: Watchdog,
    name: String,
    _renewal: AbortOnDropHandle<()>,
}

impl PausedTasks {
    /// `name` is unique among the pauses of the node.
    pub(super) async fn begin(
        users: &[AllocView],
        registry: Registry,
        watchdog: Watchdog,
        name: String,
    ) -> Result<Self, RequestError> {
        let mut groups = Vec::new();
        for user in users {
            let tasks = user.running_tasks().await?;
            let is_running = |name: &str| tasks.iter().any(|task| task.id.task == name);
            let all = user.alloc.task_group().into_iter().flat_map(|group| &group.tasks);
            let mut mounting = all.filter(|task| !task.volume_mounts.is_empty() && task.lifecycle.is_none());
            // It could be past the point where it would wait for the export.
            let is_starting = |name: &str| {
                !is_running(name) && user.task(name).is_some_and(|task_state| task_state.finished_at.is_none())
            };
            if let Some(task) = mounting.find(|task| is_starting(&task.name)) {
                return Err(refused(&format!(
                    "task {} of allocation {} is starting: try again",
                    task.name,
                    user.alloc.id.short()
                )));
            }
            for task in &tasks {
                groups.push(task.driver.cgroup(&task.id).await?);
            }
        }
        let arm = {
            let watchdog = watchdog.clone();
            let name = name.clone();
            let groups = groups.clone();
            move || watchdog.arm(&name, LEASE, Action::Thaw, groups.clone())
        };
        arm().map_err(|error| refused(&format!("the watchdog does not start: {error}")))?;
        let ids = users.iter().map(|user| user.alloc.id).collect();
        let frozen = groups.clone();
        let renewal = tokio::spawn(async move {
            let renewing = async {
                loop {
                    tokio::time::sleep(LEASE / 4).await;
                    if let Err(error) = arm() {
                        warn!(%error, "cannot renew the pause of tasks: their export will fail");
                    }
                }
            };
            tokio::select! {
                () = renewing => {}
                // A frozen task cannot stop in order, and would be killed. The watchdog follows up on a failure.
                () = stop_of_any(&registry, ids) => frozen.iter().for_each(|group| drop(group.thaw())),
            }
        });
        let paused = Self { groups, watchdog, name, _renewal: AbortOnDropHandle::new(renewal) };
        blocking(move || {
            let frozen = paused.groups.iter().try_for_each(TaskCgroup::freeze);
            frozen.map(|()| paused).map_err(|error| refused(&ErrorChain(&error).to_string()))
        })
        .await
    }

    /// Whether no task has run or ended since the pause began.
    pub(super) fn has_held(&self) -> bool {
        self.groups.iter().all(|group| group.is_frozen() && !group.is_vacant())
    }
}

impl Drop for PausedTasks {
    fn drop(&mut self) {
        let failures: Vec<_> = self.groups.iter().filter_map(|group| group.thaw().err()).collect();
        match failures.first() {
            Some(error) => warn!(%error, "cannot thaw a task after an export: the watchdog tries again"),
            None => self.watchdog.cancel(&self.name),
        }
    }
}

async fn stop_of_any(registry: &Registry, users: Vec<AllocId>) {
    let mut changes = registry.subscribe();
    while !users.iter().filter_map(|id| registry.get(*id)).any(|user| user.alloc.is_terminal()) {
        let _sender_is_in_registry = changes.changed().await;
    }
}

fn refused(why: &str) -> RequestError {
    HostVolumeError::Conflict(format!("cannot pause the users of the volume: {why}")).into()
}
