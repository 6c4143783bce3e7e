//! Labels of containers: the task's own, descriptive ones for other tools, and the labels by which the driver finds its
//! containers.

use std::collections::HashMap;

use orch_driver::{LogSpec, TaskId, TaskSpec};
use serde::{Deserialize, Serialize};

use super::NodeContext;
use crate::config::matches;
use crate::task_config::TaskConfig;

/// Label with the ID of the node that created the container.
pub(crate) const NODE_ID_LABEL: &str = "io.orch.node_id";
/// Label with a [`TaskLabel`] as JSON.
const TASK_LABEL: &str = "io.orch.task";
const PREFIX: &str = "com.hashicorp.nomad.";

/// The task that a container belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TaskLabel {
    pub(crate) id: TaskId,
    pub(crate) logs: LogSpec,
    /// Whether the job selects the CPU cores with `cpuset_cpus`, so that the driver must not change them.
    #[serde(default = "default_pinned")]
    pub(crate) pinned: bool,
}

/// Containers without the field were created when the driver never changed the cores of a container.
const fn default_pinned() -> bool {
    true
}

pub(super) fn labels(spec: &TaskSpec, task: &TaskConfig, node: NodeContext<'_>) -> HashMap<String, String> {
    // The task's own labels come first, so that they cannot override the driver's.
    let mut labels: HashMap<String, String> = task.labels.clone().into_iter().collect();
    let parent = ["/dispatch-", "/periodic-"].iter().find_map(|infix| spec.job_id.rfind(infix));
    let extra_labels = [
        ("job_name", spec.job_name.as_str()),
        ("job_id", &spec.job_id),
        ("parent_job_id", parent.and_then(|at| spec.job_id.get(..at)).unwrap_or_default()),
        ("task_group_name", &spec.group),
        ("task_name", &spec.id.task),
        ("namespace", &spec.namespace),
        ("node_name", &node.identity.node_name),
        ("node_id", &node.identity.node_id),
    ];
    for (name, value) in extra_labels {
        if !value.is_empty() && node.config.extra_labels.iter().any(|glob| matches(glob, name)) {
            labels.insert(format!("{PREFIX}{name}"), value.to_owned());
        }
    }
    labels.insert(format!("{PREFIX}alloc_id"), spec.id.alloc_id.to_string());
    labels.insert(NODE_ID_LABEL.to_owned(), node.config.dialect.owner(&node.identity.node_id));
    let logs = LogSpec { disabled: spec.logs.disabled || node.config.disable_log_collection, ..spec.logs.clone() };
    let label = TaskLabel { id: spec.id.clone(), logs, pinned: task.limits.cpuset_cpus.is_some() };
    labels.insert(TASK_LABEL.to_owned(), serde_json::to_string(&label).unwrap_or_default());
    labels
}

/// The task of a container with `labels`; `None` if it was not created by `node_id`.
pub(crate) fn task_label(labels: Option<&HashMap<String, String>>, node_id: &str) -> Option<TaskLabel> {
    let labels = labels?;
    if labels.get(NODE_ID_LABEL)? != node_id {
        return None;
    }
    serde_json::from_str(labels.get(TASK_LABEL)?).ok()
}
