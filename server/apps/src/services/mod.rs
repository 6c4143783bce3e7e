//! The standalone services of an application.
//!
//! A new service is written before the jobs, because they may call it. A service that is in use waits, so that no call
//! is lost: a switch until its new instances are ready, and a deletion until the rollout has ended.

mod checking;
mod fate;

use orch_acl::NamespaceCapability;
use orch_admission::standalone::check_cluster;
use orch_api::apps::{AppService, ServiceDiff};
use orch_api::gitops::SourceJobStatus::{Drifted, Failed, Progressing, Waiting};
use orch_model::Timestamp;
use orch_model::apps::{App, ManagedService};
use orch_model::mesh::StandaloneService;
use orch_scheduler::what_if;
use orch_state::commands::{AdvanceApp, AppStep, Rejection, ServiceAction, ServiceStep};
use orch_state::{Command, Reply, State};

pub(crate) use self::checking::{changed, check_files, refuse_rivals, rehearse, warnings};
pub(crate) use self::fate::drift;
use self::fate::{Fate, judge};
use crate::intentions;
use crate::rights::{Cluster, Rights, invalid};

/// The steps that are due. Each write is tried on `future`, which then has it.
pub(crate) fn steps(state: &State, future: &mut State, cluster: Cluster<'_>, app: &App) -> Vec<AppStep> {
    let due = due_actions(state, app, cluster.now);
    if due.is_empty() {
        return Vec::new();
    }
    let rights = Rights::new(state, cluster, app).map_err(invalid);
    let mut steps = Vec::new();
    for (managed, action) in due {
        let permitted = rights.as_ref().map_err(Clone::clone).and_then(|rights| permit(rights, managed));
        match permitted.and_then(|()| try_action(future, app, managed, action)) {
            Ok(step) => steps.push(step),
            Err(rejection) if rejection.message == managed.refusal => {}
            Err(rejection) => steps.push(step(state, managed, ServiceAction::Refuse(rejection.message))),
        }
    }
    steps
}

/// Actions that may free a node port come first.
fn due_actions<'a>(state: &State, app: &'a App, now: Timestamp) -> Vec<(&'a ManagedService, ServiceAction)> {
    let mut due = Vec::new();
    for (managed, fate) in judge(state, app, now) {
        match fate {
            Fate::Write => due.push((managed, ServiceAction::Write)),
            Fate::Prune => due.push((managed, ServiceAction::Prune)),
            Fate::Keep(_) => {}
        }
    }
    due.sort_by_key(|(managed, _)| {
        let stored = state.standalone_service(&managed.key());
        (managed.is_wanted, stored.is_none_or(|stored| stored.node_ports().next().is_none()))
    });
    due
}

pub(crate) fn permit(rights: &Rights<'_>, managed: &ManagedService) -> Result<(), Rejection> {
    rights.permit(&managed.rendering.service.namespace.as_str().into(), &[NamespaceCapability::SubmitJob])
}

fn step(state: &State, managed: &ManagedService, action: ServiceAction) -> AppStep {
    let name = managed.key();
    let seen = state.standalone_service(&name).map_or(0, |stored| stored.modify_index);
    AppStep::Service(ServiceStep { name, seen, action })
}

fn try_action(
    future: &mut State,
    app: &App,
    managed: &ManagedService,
    action: ServiceAction,
) -> Result<AppStep, Rejection> {
    if action == ServiceAction::Write {
        check_cluster(future, &managed.rendering.service).map_err(invalid)?;
    }
    let step = step(future, managed, action);
    let command = Command::AdvanceApp(Box::new(AdvanceApp::new(app, step.clone())));
    if let Reply::Rejected(rejection) = what_if::commit(future, command) {
        return Err(rejection);
    }
    Ok(step)
}

/// `is_held`: the revision waits for a confirmation about data.
pub(crate) fn report(state: &State, app: &App, is_held: bool, now: Timestamp) -> Vec<AppService> {
    let mut rows = Vec::new();
    for (managed, fate) in judge(state, app, now) {
        let (status, reason) = match fate {
            Fate::Keep(standing) => standing,
            _ if is_held => (Waiting, "It is changed after `sync -confirm`".to_owned()),
            _ if !managed.refusal.is_empty() => (Failed, managed.refusal.clone()),
            Fate::Write if let Some(drift) = drift(state, managed) => (Drifted, drift),
            Fate::Write => (Progressing, "It has yet to be written".to_owned()),
            Fate::Prune => (Progressing, "Its file is gone, and it is being deleted".to_owned()),
        };
        let StandaloneService { name, namespace, .. } = managed.rendering.service.clone();
        rows.push(AppService { name, namespace, file: managed.rendering.file.clone(), status, reason });
    }
    rows
}

/// What would change in `state`, for `app` with its new revision.
pub(crate) fn differences(state: &State, app: &App) -> Vec<ServiceDiff> {
    let mut differences = Vec::new();
    for managed in &app.services {
        let wanted = &managed.rendering.service;
        let stored = state.standalone_service(&managed.key());
        let mut notes = Vec::new();
        match stored {
            None if managed.is_wanted => notes.push(format!("It would be created with {}", described(wanted))),
            Some(stored) if managed.is_wanted && !stored.is_stored_form_of(wanted) => {
                notes.push(format!("It has {}", described(stored)));
                notes.push(format!("It would get {}", described(wanted)));
            }
            Some(_) if !managed.is_wanted => {
                let fate = if app.prunes() { "it would be deleted" } else { "it would stay, as an orphan" };
                notes.push(format!("Its file is gone, so {fate}"));
            }
            Some(_) | None => {}
        }
        if managed.is_wanted {
            let former = managed.applied.as_ref().map_or(&[][..], |applied| &applied.intentions);
            notes.extend(intentions::notes(state, former, &managed.rendering.intentions));
            notes.extend(fate::conflict(state, app, managed).map(|(_, reason)| reason));
        }
        if !notes.is_empty() {
            let (name, namespace) = (wanted.name.clone(), wanted.namespace.clone());
            differences.push(ServiceDiff { name, namespace, file: managed.rendering.file.clone(), notes });
        }
    }
    differences
}

fn described(service: &StandaloneService) -> String {
    let mut parts = vec![match &service.select {
        Some(selector) => format!("select {selector}"),
        None => format!("external {}", service.external),
    }];
    parts.extend(service.ports.iter().map(|port| format!("port {port}")));
    if service.headless {
        parts.push("headless".to_owned());
    }
    if !service.tags.is_empty() {
        parts.push(format!("tags {:?}", service.tags));
    }
    parts.join("; ")
}
