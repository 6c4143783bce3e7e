//! Defaults of services and checks.

use std::collections::BTreeMap;

use super::{bounded, default_text};
use crate::job::{Job, Service, ServiceCheck};

/// The job, group and possibly task that contain a service or scaling policy.
pub(super) struct BlockOwner<'a> {
    pub(super) job: &'a Job,
    pub(super) group: &'a str,
    pub(super) task: Option<&'a str>,
}

impl BlockOwner<'_> {
    /// The `Target` of a scaling policy in this block.
    pub(super) fn scaling_target(&self) -> BTreeMap<String, String> {
        let mut target = BTreeMap::from([
            ("Namespace".to_owned(), bounded(self.job.namespace.as_str()).to_owned()),
            ("Job".to_owned(), bounded(self.job.id.as_str()).to_owned()),
            ("Group".to_owned(), bounded(self.group).to_owned()),
        ]);
        if let Some(task) = self.task {
            target.insert("Task".to_owned(), bounded(task).to_owned());
        }
        target
    }

    fn base_name(&self) -> String {
        let parts = [Some(self.job.name.as_str()), Some(self.group), self.task];
        parts.into_iter().flatten().map(bounded).collect::<Vec<_>>().join("-")
    }

    /// `text` with `${JOB}`, `${TASKGROUP}`, `${TASK}` and `${BASE}` replaced.
    fn expanded(&self, text: &str) -> String {
        let base = self.base_name();
        let names = [
            ("${JOB}", &*self.job.name),
            ("${TASKGROUP}", self.group),
            ("${TASK}", self.task.unwrap_or_default()),
            ("${BASE}", &base),
        ];
        names
            .into_iter()
            .fold(text.to_owned(), |text, (variable, name)| bounded(&text).replace(variable, bounded(name)))
    }
}

pub(super) fn fill(service: &mut Service, owner: &BlockOwner<'_>) {
    service.name = if service.name.is_empty() { owner.base_name() } else { owner.expanded(&service.name) };
    service.name = bounded(&service.name).to_owned();
    default_text(&mut service.provider, "consul");
    default_text(&mut service.address_mode, "auto");
    default_text(&mut service.on_update, "require_healthy");
    default_text(&mut service.cluster, "default");
    let namespace = if service.provider == "nomad" { owner.job.namespace.as_str() } else { "default" };
    default_text(&mut service.namespace, bounded(namespace));
    // The API shows the task that contains a service.
    if owner.task == Some(&service.task_name) {
        service.task_name.clear();
    }
    let restart = service.check_restart.take();
    for check in &mut service.checks {
        if check.check_restart.is_none() {
            check.check_restart.clone_from(&restart);
        }
        check.r#type.make_ascii_lowercase();
        if check.runs_command() {
            default_text(&mut check.task_name, bounded(&service.task_name));
        }
        fill_check(check, &service.name, &service.on_update, owner);
    }
}

fn fill_check(check: &mut ServiceCheck, service: &str, on_update: &str, owner: &BlockOwner<'_>) {
    if check.name.is_empty() {
        check.name = format!("service: {service:?} check");
    }
    default_text(&mut check.on_update, bounded(on_update));
    if let Some(task) = owner.task {
        default_text(&mut check.task_name, bounded(task));
    }
}
