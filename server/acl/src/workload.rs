//! Tasks of jobs, which have an identity without a token.

use crate::capability::VariableCapability;

/// A task of a job. A dispatched or periodic job counts as its parent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Workload {
    pub namespace: String,
    pub job_id: String,
    pub group: String,
    pub task: String,
}

impl Workload {
    /// Capabilities for the variables below `nomad/jobs` that belong to the workload.
    pub(crate) const OWN_VARIABLES: [VariableCapability; 2] = [VariableCapability::List, VariableCapability::Read];

    /// Whether a policy that is attached to a job, a group or a task of it applies to this workload. Empty names stand for all.
    pub fn is_covered_by(&self, namespace: &str, job_id: &str, group: &str, task: &str) -> bool {
        let fits = |wanted: &str, own: &str| wanted.is_empty() || wanted == own;
        self.namespace == namespace && fits(job_id, &self.job_id) && fits(group, &self.group) && fits(task, &self.task)
    }

    /// Whether the path is one of the four whose variables each task of the job, the group or this task alone may read.
    pub fn owns(&self, namespace: &str, path: &str) -> bool {
        let Some(rest) = path.strip_prefix("nomad/jobs") else { return false };
        let Self { job_id, group, task, .. } = self;
        // A job's id may contain slashes, so the path is compared as a whole.
        let own =
            [String::new(), format!("/{job_id}"), format!("/{job_id}/{group}"), format!("/{job_id}/{group}/{task}")];
        self.namespace == namespace && own.iter().any(|own| own == rest)
    }
}
