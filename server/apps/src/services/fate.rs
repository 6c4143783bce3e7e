//! Decides for each standalone service of an application whether it is written, deleted or left as it is.

use std::sync::Arc;

use orch_api::gitops::SourceJobStatus::{self, Conflict, Drifted, Healthy, Orphaned, Waiting};
use orch_model::Timestamp;
use orch_model::apps::{App, ManagedJob, ManagedService};
use orch_model::mesh::StandaloneService;
use orch_state::State;
use orch_state::commands::is_in_the_way;

use crate::health::{self, Standing};
use crate::{intentions, orphans};

pub(super) enum Fate {
    Write,
    Prune,
    Keep(Standing),
}

struct Judge<'a> {
    state: &'a State,
    app: &'a App,
    /// The jobs of the revision.
    wanted: Vec<&'a Arc<ManagedJob>>,
    /// The jobs that are not healthy. Empty unless a service may have to wait for them.
    unfinished: Vec<(&'a ManagedJob, SourceJobStatus)>,
}

/// By namespace and name.
pub(super) fn judge<'a>(state: &State, app: &'a App, now: Timestamp) -> Vec<(&'a ManagedService, Fate)> {
    let mut judge = Judge { state, app, wanted: Vec::new(), unfinished: Vec::new() };
    if app.services.iter().any(|managed| managed.is_due || !managed.is_wanted) {
        judge.wanted = state.managed_jobs(&app.key).filter(|managed| managed.is_wanted()).collect();
        judge.unfinished = orphans::unfinished(state, &judge.wanted, now);
    }
    let fate = |managed: &ManagedService| if managed.is_wanted { judge.wanted(managed) } else { judge.orphan(managed) };
    app.services.iter().map(|managed| (managed, fate(managed))).collect()
}

/// The drift of the service or its intentions from the last write of its application.
pub(crate) fn drift(state: &State, managed: &ManagedService) -> Option<String> {
    if !managed.is_wanted || managed.is_due {
        return None;
    }
    let applied = managed.applied.as_ref()?;
    match state.standalone_service(&managed.key()) {
        None => Some("The service was deleted".to_owned()),
        Some(stored) if !stored.is_stored_form_of(&applied.service) => Some("The service was changed".to_owned()),
        Some(_) => intentions::drift(state, &applied.intentions),
    }
}

/// Why the application may not write a service that it does not own yet.
pub(super) fn conflict(state: &State, app: &App, managed: &ManagedService) -> Option<Standing> {
    if managed.applied.is_some() {
        return None;
    }
    let name = managed.key();
    if let Some(owner) = state.service_owner(&name) {
        if owner.service(&name).is_some_and(|owned| !owned.is_wanted) {
            return None;
        }
        // The same commit may have taken the file out of the owner's folder.
        let is_lagging = owner.is_sibling_of(app) && !owner.has_looked_since(managed.changed);
        let status = if is_lagging && !owner.is_paused && owner.fetch_error().is_empty() { Waiting } else { Conflict };
        return Some((status, format!("The service belongs to {}", owner.key.described())));
    }
    let stored = state.standalone_service(&name)?;
    // The check of a submission has asked already.
    let adopts = app.source.as_ref().is_none_or(|source| source.settings.adopt);
    if adopts || stored.is_stored_form_of(&managed.rendering.service) {
        return None;
    }
    let reason =
        "A service of this name exists, differs, and has no source. To replace it, apply the source with -adopt";
    Some((Conflict, reason.to_owned()))
}

impl Judge<'_> {
    fn wanted(&self, managed: &ManagedService) -> Fate {
        let Self { state, app, .. } = *self;
        if managed.is_due {
            return conflict(state, app, managed)
                .or_else(|| self.awaited_instances(managed))
                .map_or(Fate::Write, Fate::Keep);
        }
        // A refusal stands for a `sync` that could not be carried out.
        if !managed.refusal.is_empty() {
            return Fate::Write;
        }
        match drift(state, managed) {
            Some(_) if app.heals() || app.sync.is_some() => Fate::Write,
            Some(drift) => Fate::Keep((Drifted, drift)),
            None => Fate::Keep((Healthy, String::new())),
        }
    }

    /// Holds a switch back while it would lead to no ready instance, and a job is on its way to give it one.
    fn awaited_instances(&self, managed: &ManagedService) -> Option<Standing> {
        let wanted = &managed.rendering.service;
        let stored = self.state.standalone_service(&managed.key())?;
        let selector = wanted.select.as_ref()?;
        if stored.select == wanted.select || self.blocks_revision(stored) {
            return None;
        }
        for job in self.state.jobs_in(&wanted.namespace) {
            if self.state.allocs_of_job(&job.key()).any(|alloc| alloc.is_ready() && selector.selects(alloc)) {
                return None;
            }
        }
        let (awaited, _) = self.unfinished.iter().find(|(job, _)| {
            let job = &job.rendering.job;
            job.namespace.as_str() == wanted.namespace && selector.groups(job).next().is_some()
        })?;
        let id = awaited.rendering.job.id.as_str();
        Some((Waiting, format!("It is switched once an instance of the job {id:?} is ready")))
    }

    fn orphan(&self, managed: &ManagedService) -> Fate {
        let Self { state, app, .. } = *self;
        let Some(stored) = state.standalone_service(&managed.key()) else { return Fate::Prune };
        if let Some(heir) = state.app_that_wants_service(&managed.key()) {
            return Fate::Keep((Waiting, format!("It passes to {}", heir.key.described())));
        }
        if !app.prunes() {
            let reason = "Its file is gone. Delete the service, or apply the source with -prune";
            return Fate::Keep((Orphaned, reason.to_owned()));
        }
        if !app.is_up_to_date() {
            return Fate::Keep((Orphaned, "It is deleted once the newest commit is valid".to_owned()));
        }
        if self.blocks_revision(stored) {
            return Fate::Prune;
        }
        self.last_callers(managed).or_else(|| self.lagging_sibling(managed)).map_or(Fate::Prune, Fate::Keep)
    }

    /// The former versions of the changed jobs, and the jobs that leave with the service, may still call it.
    fn last_callers(&self, managed: &ManagedService) -> Option<Standing> {
        if let Some((job, status)) = self.unfinished.iter().find(|(job, _)| job.changed >= managed.changed) {
            let id = job.rendering.job.id.as_str();
            return Some((*status, format!("It is deleted once the job {id:?} is healthy")));
        }
        let leaving = self.state.managed_jobs(&self.app.key).find(|job| {
            let has_left_since = job.departure.is_some_and(|departure| departure.index >= managed.changed);
            has_left_since && self.state.job_row(&job.key()).is_some_and(|row| health::is_in_service(row))
        })?;
        // That job's own status says whether a user has to act.
        Some((Orphaned, format!("It is deleted once the job {:?} is stopped", leaving.rendering.job.id.as_str())))
    }

    fn lagging_sibling(&self, managed: &ManagedService) -> Option<Standing> {
        let mut siblings = self.state.apps_in(&self.app.key.namespace).filter(|other| other.is_sibling_of(self.app));
        let lagging = siblings.find(|sibling| !sibling.has_looked_since(managed.changed))?;
        let status = if lagging.is_paused || !lagging.fetch_error().is_empty() { Orphaned } else { Waiting };
        let name = &lagging.key.name;
        Some((status, format!("Its file may have moved to the source {name}. It is deleted once that has this commit")))
    }

    /// Whether a stored service has a name or a node port that another part of the revision needs, so that it cannot wait.
    fn blocks_revision(&self, stored: &StandaloneService) -> bool {
        let is_taken = |number| {
            let mut others = self.app.wanted_services().filter(|other| other.service.key() != stored.key());
            others.any(|other| other.service.node_ports().any(|port| port.node_port == number))
        };
        stored.node_ports().any(|port| is_taken(port.node_port))
            || self.wanted.iter().any(|job| is_in_the_way(stored, &job.rendering.job))
    }
}
