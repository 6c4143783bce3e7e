//! Settings of isolated tasks that need a [`Permission`] which nodes do not give.

use orch_model::Job;
use orch_model::driver::{Permission, Request};
use orch_model::job::TaskGroup;

use super::{Risk, Survey, path_in_task};

const TITLE: &str = "A task lacks a permission of its node";

pub(super) fn find(survey: &Survey<'_>, job: &Job, risks: &mut Vec<Risk>) {
    for group in &job.task_groups {
        for task in &group.tasks {
            let driver = task.driver.as_str();
            for Request { permission, setting } in task.requests() {
                let is_lacking = survey.is_denied_everywhere(driver, permission)
                    || (!task.is_bound_to(permission) && survey.runs_without(job, group, driver, permission));
                if is_lacking {
                    let advice = permission.advice(driver);
                    let message = format!("{setting} needs the permission of a node's operator: {advice}");
                    let subject = format!("{driver} {} {setting}", permission.name());
                    risks.push(Risk::new(TITLE, path_in_task(group, task, "config"), subject, message));
                }
            }
        }
    }
}

impl Survey<'_> {
    /// Whether nodes have the driver, and none of them gives the permission. Without such nodes, a job waits for them.
    fn is_denied_everywhere(&self, driver: &str, permission: Permission) -> bool {
        *self.denied_everywhere.borrow_mut().entry((driver.to_owned(), permission)).or_insert_with(|| {
            let mut answers =
                self.state.nodes().filter_map(|node| node.described.permits(driver, permission)).peekable();
            answers.peek().is_some() && answers.all(|is_given| !is_given)
        })
    }

    /// Whether the group runs on a node that does not give the permission.
    fn runs_without(&self, job: &Job, group: &TaskGroup, driver: &str, permission: Permission) -> bool {
        let key = job.key();
        let allocs = self.state.allocs_of_job(&key).filter(|alloc| !alloc.is_terminal());
        let of_group = allocs.filter(|alloc| alloc.task_group().is_some_and(|own| own.name == group.name));
        let mut nodes = of_group.filter_map(|alloc| self.state.node(&alloc.node_id));
        nodes.any(|node| node.described.permits(driver, permission) == Some(false))
    }
}
