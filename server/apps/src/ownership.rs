//! Which application a job belongs to.
//!
//! A record in the state decides. A job without one belongs to the project or pack that its `meta` names, so what
//! earlier releases and Nomad Pack have deployed is adopted as it is.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::apps::{App, AppKey, AppKind, ManagedJob};
use orch_model::diff::same_spec;
use orch_model::marks;
use orch_model::{Job, JobKey, Namespace};
use orch_state::State;

use crate::health::is_in_service;

pub fn exists(state: &State, key: &AppKey) -> bool {
    state.app(key).is_some() || !marked_jobs(state, key).is_empty()
}

/// All applications of the namespaces that `is_in` accepts, each with its jobs that have no record.
pub fn all_apps(state: &State, is_in: &dyn Fn(&Namespace) -> bool) -> BTreeMap<AppKey, Vec<Arc<Job>>> {
    let recorded = state.apps().filter(|app| is_in(&app.key.namespace));
    let mut apps: BTreeMap<_, _> = recorded.map(|app| (app.key.clone(), Vec::new())).collect();
    for row in state.jobs().filter(|row| is_in(&row.job.namespace) && is_unrecorded(state, &row.job)) {
        apps.entry(AppKey::marked_in(&row.job)).or_default().push(Arc::clone(&row.job));
    }
    apps
}

/// The jobs of an application that have no record.
pub(crate) fn marked_jobs(state: &State, key: &AppKey) -> Vec<Arc<Job>> {
    let named = |id: &str| state.job(&JobKey::new(&key.namespace, &id.into()));
    let candidates: Vec<&Arc<Job>> = match key.kind {
        AppKind::Git => Vec::new(),
        AppKind::Job => named(&key.name).into_iter().collect(),
        AppKind::Compose => named(&key.name).into_iter().chain(named(&format!("{}-global", key.name))).collect(),
        AppKind::Pack => state.jobs_in(key.namespace.as_str()).collect(),
    };
    let is_marked = |job: &&Arc<Job>| is_unrecorded(state, job) && AppKey::marked_in(job) == *key;
    candidates.into_iter().filter(is_marked).cloned().collect()
}

/// A launch has the `meta` of its periodic job.
fn is_unrecorded(state: &State, job: &Job) -> bool {
    job.parent_id.is_empty() && state.ownership(&job.key()).is_none()
}

/// The jobs that an application has or wants.
pub(crate) fn members(state: &State, key: &AppKey) -> BTreeSet<JobKey> {
    let recorded = state.managed_jobs(key).map(|managed| managed.key());
    recorded.chain(marked_jobs(state, key).iter().map(|job| job.key())).collect()
}

/// The other application that a command would take a job from.
pub(crate) fn rival(state: &State, key: &AppKey, job: &JobKey) -> Option<AppKey> {
    let owner = match (state.ownership(job), state.job(job)) {
        (Some(owned), _) => owned.app.clone(),
        (None, Some(stored)) => AppKey::marked_in(stored),
        (None, None) => state.app_that_wants(job).filter(|app| app.is_submitted())?.key.clone(),
    };
    (owner != *key).then_some(owner)
}

/// Why a command may not write `wanted` over the job of `owner` unasked.
pub(crate) fn refusal(state: &State, key: &AppKey, wanted: &Job, owner: &AppKey) -> Option<String> {
    let stored = state.job(&wanted.key());
    let record = state.managed_job(owner, &wanted.key());
    if stored.is_none() && !owner.kind.is_git() && record.is_some_and(|record| record.applied.is_some()) {
        return None;
    }
    // An earlier revision has dropped it, and it has no `meta` that says so.
    let mut former = state.revisions(key).flat_map(|revision| &revision.renderings);
    if owner.kind == AppKind::Job && stored.is_some_and(|job| job.stop) && former.any(|it| it.job.id == wanted.id) {
        return None;
    }
    // As in Nomad Pack, a deployment can move to another registry or pack.
    let deployment = wanted.meta.get(marks::DEPLOYMENT);
    let is_same_deployment = stored.is_some_and(|stored| stored.meta.get(marks::DEPLOYMENT) == deployment);
    if key.kind == AppKind::Pack && owner.kind == AppKind::Pack && is_same_deployment {
        return None;
    }
    let id = wanted.id.as_str();
    let verb = if key.kind == AppKind::Compose { "up" } else { "run" };
    let other_name = if key.kind == AppKind::Compose { "choose another name with -p" } else { "rename the job" };
    let (whose, advice) = match owner.kind {
        AppKind::Job => (format!("exists, and is no part of {}", key.described()), other_name),
        AppKind::Git => (format!("belongs to {}", owner.described()), "change it in git"),
        AppKind::Pack if key.kind == AppKind::Pack => (format!("belongs to {}", owner.described()), "use its -name"),
        AppKind::Pack | AppKind::Compose => (format!("belongs to {}", owner.described()), other_name),
    };
    Some(format!("the job {id:?} {whose}: {advice}, or take it over with `{verb} -deploy-override`"))
}

/// Whether the stored job is the application's, or becomes that with the next write although it differs.
pub(crate) fn may_replace(state: &State, app: &App, managed: &ManagedJob) -> bool {
    let adopts = app.source.as_ref().is_some_and(|source| source.settings.adopt) && !managed.is_displaced;
    match state.ownership(&managed.key()) {
        Some(owned) if owned.app == app.key => true,
        Some(owned) if owned.app.kind.is_git() => !owned.is_wanted(),
        Some(_) => adopts,
        None => adopts || !state.job_row(&managed.key()).is_some_and(|row| is_in_service(row)),
    }
}

/// The conflict with the job that has the ID of `admitted`, if the application may not replace it.
pub(crate) fn conflict(state: &State, app: &App, managed: &ManagedJob, admitted: &Job) -> Option<String> {
    if may_replace(state, app, managed) {
        return None;
    }
    let owner = state.ownership(&managed.key()).map(|owned| &owned.app);
    match owner {
        Some(owner) if owner.kind.is_git() => return Some(format!("The job belongs to the source {owner}")),
        Some(owner) if app.is_submitted() => return Some(format!("The job belongs to {}", owner.described())),
        Some(owner) if managed.is_displaced => {
            let owner = owner.described();
            return Some(format!(
                "A command has given the job to {owner}. To take it back, apply the source with -adopt"
            ));
        }
        Some(_) | None => {}
    }
    let stored = state.job_row(&admitted.key()).filter(|row| is_in_service(row))?;
    let mut written = admitted.clone();
    ManagedJob::keep_scaled_counts(&mut written, &stored.job);
    let mut found = Job::clone(&stored.job);
    for job in [&mut written, &mut found] {
        job.pin_variables(|_, _| Default::default());
    }
    if same_spec(&written, &found) {
        return None;
    }
    if app.is_submitted() {
        return Some("Somebody has run another job of this name meanwhile".to_owned());
    }
    let whose = owner.map_or_else(|| "has no source".to_owned(), |owner| format!("belongs to {}", owner.described()));
    Some(format!(
        "A job of this name exists, differs, and {whose}. Read `orch gitops diff` for what would change; to replace it, \
         apply the source with -adopt"
    ))
}
