//! Tasks with the user of the mesh's relay, which no node starts.

use orch_model::Job;
use orch_model::job::Task;
use orch_model::mesh::RELAY_USER;

use super::{Risk, Survey, path_in_task};

const TITLE: &str = "The task's user is reserved";

pub(super) fn find(_: &Survey<'_>, job: &Job, risks: &mut Vec<Risk>) {
    for group in &job.task_groups {
        for task in group.tasks.iter().filter(|task| shares_user_with_relay(task)) {
            let message = format!(
                "{RELAY_USER} is the user of the mesh's relay, whose keys a task outside a container could read: choose another user"
            );
            risks.push(Risk::new(TITLE, path_in_task(group, task, "user"), String::new(), message));
        }
    }
}

fn shares_user_with_relay(task: &Task) -> bool {
    let user = task.user.split_once(':').map_or(task.user.as_str(), |(user, _group)| user);
    user.parse() == Ok(RELAY_USER) && !task.is_container()
}
