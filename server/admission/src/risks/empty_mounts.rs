//! Docker's spelling of a volume, `pgdata:/data`, which mounts a directory that is deleted with the allocation.

use orch_model::Job;
use orch_model::job::EmptyMount;

use super::{Risk, Survey, path_in_task};

const TITLE: &str = "Data is deleted with the allocation";

pub(super) fn find(_: &Survey<'_>, job: &Job, risks: &mut Vec<Risk>) {
    for group in &job.task_groups {
        for task in &group.tasks {
            for mount in task.empty_mounts().into_iter().filter(EmptyMount::loses_data) {
                let path = path_in_task(group, task, "config");
                risks.push(Risk::new(TITLE, path, mount.source.to_owned(), mount.advice()));
            }
        }
    }
}
