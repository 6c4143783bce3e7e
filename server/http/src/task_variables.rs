//! The variables that the tasks of a job name.

use std::collections::BTreeSet;

use orch_acl::Workload;
use orch_model::Job;
use orch_model::admission::read_variables;
use orch_model::job::Task;

/// Each task of a job, with its identity.
pub(crate) fn workloads(job: &Job) -> impl Iterator<Item = (Workload, &Task)> {
    job.task_groups.iter().flat_map(move |group| {
        group.tasks.iter().map(move |task| {
            let (namespace, job_id) = (job.namespace.to_string(), job.submitted_id().to_owned());
            (Workload { namespace, job_id, group: group.name.clone(), task: task.name.clone() }, task)
        })
    })
}

/// Namespace and path of one of [`named_variables`].
pub(crate) fn locate<'a>(named: &'a str, workload: &'a Workload) -> (&'a str, &'a str) {
    let (path, namespace) = named.split_once('@').unwrap_or((named, ""));
    (if namespace.is_empty() { &workload.namespace } else { namespace }, path.trim_matches('/'))
}

/// The variables whose paths are written out in the task's templates and `secret` blocks, as `PATH` or `PATH@NAMESPACE`.
pub(crate) fn named_variables(task: &Task) -> BTreeSet<String> {
    let of_templates = task.templates.iter().filter_map(read_variables).flatten();
    // A region may follow the namespace, and only the template engine tells the two apart.
    let of_templates = of_templates.filter(|named| !named.contains('.')).map(|named| named.trim().to_owned());
    let of_secrets = task.secrets.iter().filter(|secret| secret.provider == "nomad").map(|secret| {
        match secret.config.get("namespace").and_then(serde_json::Value::as_str) {
            Some(namespace) => format!("{}@{namespace}", secret.path),
            None => secret.path.clone(),
        }
    });
    of_templates.chain(of_secrets.filter(|named| !named.contains("${"))).collect()
}
