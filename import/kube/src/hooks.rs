//! The hooks of Helm: Jobs that run before or after the other workloads of their app change.

use std::collections::BTreeMap;

use orch_model::job::Dependency;

use crate::object::Object;
use crate::workload::Workload;

const HOOK: &str = "helm.sh/hook";
/// The key in the `meta` of a hook's job that makes it run at each upgrade.
const REVISION_META: &str = "orch.kube.revision";
/// That of the `depends_on` blocks of a job.
const MAX_AWAITED: usize = 100;

/// When a workload changes, among those of its app.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Before,
    Main,
    After,
    /// A hook of an installation at an upgrade, or the reverse.
    Never,
}

fn has_event(object: &Object, event: &str) -> bool {
    object.annotation(HOOK).is_some_and(|events| events.split(',').any(|own| own.trim() == event))
}

impl Object {
    /// Whether it is a workload that runs at the installation or the upgrades of its app.
    pub fn is_hook(&self) -> bool {
        self.id.kind.is_workload() && self.annotation(HOOK).is_some()
    }

    /// Whether an upgrade leaves it as it is, such as a Secret with a password that the installation has made up.
    pub fn is_written_once(&self) -> bool {
        self.annotation(HOOK).is_some()
            && !self.is_hook()
            && !has_event(self, "pre-upgrade")
            && !has_event(self, "post-upgrade")
    }

    /// Whether it stays when its app drops it, or is deleted. Helm also leaves the hooks that are no Jobs.
    pub fn outlives_app(&self) -> bool {
        self.annotation("helm.sh/resource-policy") == Some("keep") || self.is_written_once()
    }
}

/// The annotation of a hook that neither an installation nor an upgrade runs. Those of Argo CD count too, because
/// they tear down what the other objects have built.
pub(crate) fn skipping_annotation(object: &Object) -> Option<&'static str> {
    let of_helm = ["pre-install", "post-install", "pre-upgrade", "post-upgrade"];
    let of_argo = ["PreSync", "Sync", "PostSync"];
    let is_never_due = |annotation: &str, due: &[&str]| {
        object.annotation(annotation).is_some_and(|events| !events.split(',').any(|event| due.contains(&event.trim())))
    };
    let tools = [(HOOK, &of_helm[..]), ("argocd.argoproj.io/hook", &of_argo[..])];
    tools.into_iter().find(|(annotation, due)| is_never_due(annotation, due)).map(|(annotation, _)| annotation)
}

pub(crate) fn phase(workload: &Workload<'_>) -> Phase {
    let object = workload.site.object;
    let occasion = if object.settings.revision > 1 { "upgrade" } else { "install" };
    match () {
        // Helm waits only for Jobs and Pods.
        () if !object.is_hook() || !workload.job.is_batch() || workload.job.periodic.is_some() => Phase::Main,
        () if has_event(object, &format!("pre-{occasion}")) => Phase::Before,
        () if has_event(object, &format!("post-{occasion}")) => Phase::After,
        () => Phase::Never,
    }
}

/// Sorts the workloads into the order of their submission, lets each wait for those before it, and drops the hooks that are not due.
pub(crate) fn order(workloads: &mut Vec<Workload<'_>>) {
    let weight =
        |workload: &Workload<'_>| workload.site.object.annotation("helm.sh/hook-weight")?.trim().parse::<i64>().ok();
    workloads.retain(|workload| phase(workload) != Phase::Never);
    workloads.sort_by_cached_key(|workload| match phase(workload) {
        Phase::Main => (Phase::Main, 0, String::new()),
        phase => (phase, weight(workload).unwrap_or(0), workload.job.name.clone()),
    });
    // By app: its latest hook, and its services since then.
    let mut awaited: BTreeMap<&str, (Option<String>, Vec<String>)> = BTreeMap::new();
    for workload in workloads {
        let object = workload.site.object;
        let (hook, services) = awaited.entry(&object.settings.app).or_default();
        let dependency =
            |job: String, condition: &str| Dependency { job, condition: condition.to_owned(), ..Dependency::default() };
        if workload.job.periodic.is_none() {
            workload.job.depends_on.extend(hook.clone().map(|hook| dependency(hook, "completed")));
        }
        if phase(workload) == Phase::Main {
            services.extend((!workload.job.is_batch()).then(|| workload.job.name.clone()));
            continue;
        }
        if services.len() >= MAX_AWAITED {
            workload.site.fail(format!("a hook can wait for {} workloads", MAX_AWAITED - 1));
        }
        workload.job.depends_on.extend(services.drain(..).map(|service| dependency(service, "healthy")));
        workload.job.meta.insert(REVISION_META.to_owned(), object.settings.revision.max(1).to_string());
        *hook = Some(workload.job.name.clone());
    }
}
