//! The checks that the standalone services of each revision pass.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::apps::{App, AppKey, MAX_SERVICE_BYTES, ManagedService, Rendering, ServiceRendering};
use orch_model::mesh::MAX_STANDALONE_SERVICES;
use orch_model::{Job, Timestamp, document};
use orch_state::State;
use orch_state::commands::{Rejection, ServiceAction};

use super::{due_actions, fate, try_action};
use crate::intentions;

/// What can be told without the cluster. `jobs` are those of the same revision.
pub(crate) fn check_files(services: &[Arc<ServiceRendering>], jobs: &[Arc<Rendering>]) -> Result<(), String> {
    let bytes = document::encode(&services).map_err(|error| error.to_string())?.len();
    if services.len() > MAX_STANDALONE_SERVICES || bytes > MAX_SERVICE_BYTES {
        let kibibytes = MAX_SERVICE_BYTES >> 10;
        return Err(format!("an application can have {MAX_STANDALONE_SERVICES} services, of {kibibytes} KiB in all"));
    }
    let mut files = BTreeMap::new();
    let mut written = BTreeMap::new();
    for job in jobs {
        written.extend(job.intentions.iter().map(|intention| (intention.key(), (intention, &job.file))));
    }
    for ServiceRendering { service, file, intentions } in services.iter().map(Arc::as_ref) {
        if file.contains(char::is_control) {
            return Err(format!("the name of the file {file:?} has a control character"));
        }
        if let Some(other) = files.insert(service.key(), file) {
            return Err(format!("{file}: the service {:?} is also in {other}", service.name));
        }
        intentions::check_namespace(intentions, &service.namespace).map_err(|problem| format!("{file}: {problem}"))?;
        for intention in intentions {
            // A job and a service of one name share their file of intentions.
            if let Some((twin, other)) = written.insert(intention.key(), (intention, file))
                && twin != intention
            {
                return Err(format!("{file}: the intention {intention} contradicts one of {other}"));
            }
        }
    }
    Ok(())
}

/// The services of a revision, in their order, unless they are those in force.
pub(crate) fn changed(app: Option<&App>, mut wanted: Vec<Arc<ServiceRendering>>) -> Option<Vec<Arc<ServiceRendering>>> {
    wanted.sort_by_key(|rendering| rendering.service.key());
    let is_unchanged = app.into_iter().flat_map(App::wanted_services).eq(&wanted);
    (!is_unchanged).then_some(wanted)
}

/// Fails if a command would take a service from another application, or replace one that was applied by hand.
pub(crate) fn refuse_rivals(
    state: &State,
    key: &AppKey,
    replaced: Option<&AppKey>,
    wanted: &ServiceRendering,
    takes_over: bool,
) -> Result<(), String> {
    let name = wanted.service.key();
    let submitted = state.app_that_wants_service(&name).filter(|app| app.is_submitted());
    match state.service_owner(&name).or(submitted) {
        Some(owner) if owner.key == *key || Some(&owner.key) == replaced => Ok(()),
        Some(owner) if owner.service(&name).is_some_and(|owned| !owned.is_wanted) => Ok(()),
        Some(owner) => {
            Err(format!("the service {:?} belongs to {}: remove it there first", name.name, owner.key.described()))
        }
        None => match state.standalone_service(&name) {
            Some(stored) if !takes_over && !stored.is_stored_form_of(&wanted.service) => Err(format!(
                "the service {:?} exists, differs, and is no part of {}: rename it, or set `TakeOver`",
                name.name,
                key.described()
            )),
            Some(_) | None => Ok(()),
        },
    }
}

/// Tries all writes of a revision that `future` has just accepted. `future` keeps the writes that precede the jobs.
pub(crate) fn rehearse(future: &mut State, app: &App, now: Timestamp) -> Result<(), Rejection> {
    let due = due_actions(future, app, now);
    for (managed, action) in &due {
        let tried = try_action(future, app, managed, action.clone());
        // The revision is not to blame for a service that others have changed.
        if managed.is_due {
            tried.map_err(|rejection| about(managed, rejection))?;
        }
    }
    let Some(app) = future.app(&app.key) else { return Ok(()) };
    let mut later = future.clone();
    for managed in app.services.iter().filter(|managed| managed.is_due) {
        if fate::conflict(future, app, managed).is_none() {
            try_action(&mut later, app, managed, ServiceAction::Write)
                .map_err(|rejection| about(managed, rejection))?;
        }
    }
    Ok(())
}

fn about(managed: &ManagedService, rejection: Rejection) -> Rejection {
    let ServiceRendering { service, file, .. } = &*managed.rendering;
    let place = if file.is_empty() { String::new() } else { format!("{file}: ") };
    Rejection { message: format!("{place}service {:?}: {}", service.name, rejection.message), ..rejection }
}

/// Those of `orch service apply`, beside the jobs as the revision leaves them. `accepted` has the revision.
pub(crate) fn warnings(accepted: &State, app: &App, managed: &ManagedService) -> Vec<String> {
    let service = &managed.rendering.service;
    let own = accepted.managed_jobs(&app.key).filter(|managed| managed.is_wanted());
    let mut jobs: Vec<&Job> = own.map(|managed| &managed.rendering.job).collect();
    let others =
        accepted.jobs_in(&service.namespace).filter(|job| accepted.managed_job(&app.key, &job.key()).is_none());
    jobs.extend(others.map(|job| &**job));
    let warnings = orch_admission::standalone::warnings(accepted, service, &jobs);
    warnings.iter().map(|warning| format!("service {:?}: {warning}", service.name)).collect()
}
