//! Submissions, their dry runs, and reverts.

use std::sync::Arc;

use orch_admission::task_variables::policies_of;
use orch_api::apps::{
    AppChange, AppKind, AppRevert, AppSubmission, Removal, SubmittedJob, SubmittedService, SubmittedVolume,
};
use orch_apps::{CheckedSubmission, JobPreview, Submission, SubmittedBy};
use orch_model::apps::{AppKey, Folder, Grant, MAX_JOBS, Rendering, ServiceRendering, WantedVolume};
use orch_model::mesh::{Intention, MAX_INTENTIONS, MAX_STANDALONE_SERVICES};
use orch_model::{Job, JobKey, StateIndex};
use orch_node_api::volume_definition::VolumeOrigin;
use orch_state::commands::TooNew;
use orch_state::{Command, RULES_WITH_APPS, State};

use super::{cluster, find, kind, planned, variables};
use crate::Response;
use crate::call::Call;
use crate::control::{Consistency, View};
use crate::error::{Error, Kind};
use crate::forward::{Answerer, region_rollout, to_keyring};
use crate::routes::{jobs, sources, volumes};

/// Of the ID and the path of a folder, and of the name of a file.
const MAX_PATH_BYTES: usize = 4096;
/// Of one job.
const MAX_VOLUMES: usize = 1000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Write,
    DryRun,
}

pub(super) async fn submit(call: Call, name: String) -> Result<Response, Error> {
    Box::pin(receive(call, &name, Mode::Write)).await
}

pub(super) async fn plan(call: Call, name: String) -> Result<Response, Error> {
    Box::pin(receive(call, &name, Mode::DryRun)).await
}

async fn receive(call: Call, name: &str, mode: Mode) -> Result<Response, Error> {
    let mut call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let kind = kind(&call)?.ok_or_else(|| Error::invalid("name the kind: compose or pack"))?;
    let key = AppKey::new(&call.params.namespace(), kind, name);
    let request: AppSubmission = call.json().await?;
    let view = current_state(&call).await?;
    let submission = decode(&call, &view, &key, request)?;
    carry_out(call, view, key, submission, mode).await
}

pub(super) async fn revert(mut call: Call, name: String) -> Result<Response, Error> {
    let request: AppRevert = call.json().await?;
    let view = current_state(&call).await?;
    let key = find(&call, &view, &name)?;
    match key.kind {
        AppKind::Git => {
            return Err(Error::invalid("git decides what a source runs: `git revert` the commit, and push"));
        }
        AppKind::Job => return Err(Error::invalid("the revisions of a plain job are its versions: revert the job")),
        AppKind::Compose | AppKind::Pack => {}
    }
    let number = request.revision;
    let revision = view.revisions(&key).find(|revision| revision.number == number);
    let revision =
        revision.ok_or_else(|| Error::not_found(format!("the application has no revision {number}, or no longer")))?;
    let (stopped, running): (Vec<_>, Vec<_>) = revision.renderings.iter().partition(|rendering| rendering.job.stop);
    let submission = Submission {
        expected_revision: request.expected_revision,
        subject: format!("revert to {number}"),
        renderings: running.into_iter().map(|rendering| Rendering::clone(rendering)).collect(),
        stop: stopped.into_iter().map(|rendering| rendering.job.key()).collect(),
        services: revision.services.clone(),
        removal: if key.kind == AppKind::Compose { Removal::Purge } else { Removal::AfterRollout },
        is_confirmed: request.confirm,
        ..Submission::default()
    };
    let mode = if request.dry_run { Mode::DryRun } else { Mode::Write };
    Box::pin(carry_out(call, view, key, submission, mode)).await
}

async fn current_state(call: &Call) -> Result<View, Error> {
    let view = call.agent.control()?.view(Consistency::Linearizable).await?;
    if view.rules() < RULES_WITH_APPS {
        return Err(Error::invalid(TooNew.to_string()));
    }
    Ok(view)
}

async fn carry_out(
    mut call: Call,
    view: View,
    key: AppKey,
    submission: Submission,
    mode: Mode,
) -> Result<Response, Error> {
    let mut jobs = submission.renderings.iter().map(|rendering| &rendering.job);
    let needs_author = submission.is_global || jobs.any(|job| job.multiregion.is_some());
    let by = SubmittedBy {
        acl: orch_acl::Acl::clone(&call.acl()),
        grant: grant(&call, &view),
        author: if needs_author { region_rollout::author(&mut call) } else { None },
        submitter: call.submitter().await?,
    };
    let former_revision = view.revision_number(&key);
    let agent = Arc::clone(&call.agent);
    let check = move || orch_apps::submit(&view, cluster(&agent), &key, &submission, &by);
    let checked = call.read_threads.run(&call.caller(), check).await?;
    let checked = checked.map_err(|rejection| crate::control::rejected(&rejection))?;
    let CheckedSubmission { command, jobs, mut services, dropped, missing_volumes, data_losses, warnings } = checked;

    let changed =
        command.is_some() || !dropped.is_empty() || !services.is_empty() || jobs.iter().any(|job| job.differs);
    // The notes quote the stored services.
    services.retain(|service| sources::may_read(&call, &service.namespace));
    let mut change = AppChange {
        former_revision,
        changed,
        services,
        dropped: dropped.iter().map(|job| job.job_id.to_string()).collect(),
        volumes: missing_volumes,
        data_losses,
        warnings,
        ..AppChange::default()
    };
    for job in jobs {
        let changed_job = if mode == Mode::DryRun { job.changed_job } else { None };
        change.jobs.push(planned(&call, JobPreview { changed_job, ..job }).await);
    }
    let Some(command) = command.filter(|_| mode == Mode::Write) else { return call.answer(&change) };
    if !change.data_losses.is_empty() {
        return Err(Error::new(Kind::Conflict, orch_api::apps::data_question(&change.data_losses, "add -confirm")));
    }
    let index = call.propose(Command::SubmitApp(Box::new(command))).await?.index;
    change.index = index.0;
    call.written(&change, index)
}

/// The rights with which the leader writes the revision.
fn grant(call: &Call, state: &State) -> Grant {
    let caller = call.caller();
    if caller.acl().is_management() {
        return Grant { is_management: true, ..Grant::default() };
    }
    if let Some(token) = caller.accessor().and_then(|accessor| state.acl_token(&accessor)) {
        return Grant { policies: token.policies.clone(), roles: token.roles.clone(), ..Grant::default() };
    }
    let policies = match caller.workload() {
        Some(workload) => policies_of(state, workload).map(|policy| policy.name.clone()).collect(),
        None => vec![orch_model::acl::ANONYMOUS.to_owned()],
    };
    Grant { policies, ..Grant::default() }
}

fn decode(call: &Call, state: &State, key: &AppKey, request: AppSubmission) -> Result<Submission, Error> {
    if [request.jobs.len(), request.stop.len(), request.keep.len(), request.drop.len()].iter().any(|n| *n > MAX_JOBS) {
        return Err(Error::invalid(format!("an application can have {MAX_JOBS} jobs")));
    }
    if request.folder.as_ref().is_some_and(|folder| folder.id.len().max(folder.path.len()) > MAX_PATH_BYTES) {
        return Err(Error::invalid(format!("the ID and the path of a folder have at most {MAX_PATH_BYTES} bytes")));
    }
    if request.services.len() > MAX_STANDALONE_SERVICES {
        return Err(Error::invalid(format!("an application can have {MAX_STANDALONE_SERVICES} services")));
    }
    let keys = |ids: &[String]| ids.iter().map(|id| JobKey::new(&key.namespace, &id.as_str().into())).collect();
    let mut submission = Submission {
        expected_revision: request.expected_revision,
        subject: request.subject,
        stop: keys(&request.stop),
        keep: keys(&request.keep),
        drop: keys(&request.drop),
        is_partial: request.partial,
        removal: request.removal,
        is_global: request.global,
        variables: variables::changes(call, state, request.variables)?,
        is_copy: request.folder.as_ref().is_some_and(|folder| folder.copy),
        folder: request.folder.map(|folder| Folder { id: folder.id, path: folder.path }),
        is_confirmed: request.confirm,
        takes_over: request.take_over,
        ..Submission::default()
    };
    for sent in request.jobs {
        let check_index = sent.check_index;
        let mut rendering = rendering(call, sent)?;
        if let Some(stored) = state.job(&rendering.job.key()) {
            rendering.job.preserve(stored, request.preserve_counts, request.preserve_resources);
        }
        submission.enforced.extend(check_index.map(|index| (rendering.job.key(), StateIndex(index))));
        submission.renderings.push(rendering);
    }
    for sent in request.services {
        submission.services.push(Arc::new(service(call, sent)?));
    }
    Ok(submission)
}

fn service(call: &Call, sent: SubmittedService) -> Result<ServiceRendering, Error> {
    let mut service = sent.service.ok_or_else(|| Error::invalid("missing service definition: set Service"))?;
    if service.namespace.is_empty() {
        service.namespace = call.params.namespace().to_string();
    }
    let service = service.canonical().map_err(Error::invalid)?;
    let intentions = intentions(call, sent.intentions)?;
    Ok(ServiceRendering { service, file: file(sent.file)?, intentions })
}

fn intentions(call: &Call, sent: Vec<Intention>) -> Result<Vec<Intention>, Error> {
    if sent.len() > MAX_INTENTIONS {
        return Err(Error::invalid(format!("a namespace has at most {MAX_INTENTIONS} intentions")));
    }
    sent.into_iter().map(|intention| crate::routes::intentions::canonical(call, intention)).collect()
}

fn file(name: String) -> Result<String, Error> {
    if name.len() > MAX_PATH_BYTES {
        return Err(Error::invalid(format!("the name of a file has at most {MAX_PATH_BYTES} bytes")));
    }
    Ok(name)
}

fn rendering(call: &Call, sent: SubmittedJob) -> Result<Rendering, Error> {
    let mut job: Job = jobs::given(call, sent.job, None)?;
    if job.id.as_str().is_empty() {
        job.id = job.name.as_str().into();
    }
    if job.stop {
        return Err(Error::invalid(format!("the job {:?} is stopped: name it in `Stop`", job.id.as_str())));
    }
    if sent.volumes.len() > MAX_VOLUMES {
        return Err(Error::invalid(format!("a job has at most {MAX_VOLUMES} volumes")));
    }
    let volumes = sent.volumes.into_iter().map(|volume| wanted_volume(call, volume)).collect::<Result<_, _>>()?;
    let text = sent.submission.unwrap_or_default();
    Ok(Rendering {
        job,
        intentions: intentions(call, sent.intentions)?,
        file: file(sent.file)?,
        text: text.source,
        format: text.format,
        variables: text.variables,
        volumes,
        ..Rendering::default()
    })
}

fn wanted_volume(call: &Call, sent: SubmittedVolume) -> Result<WantedVolume, Error> {
    let volume = sent.volume.ok_or_else(|| Error::invalid("missing volume definition: set Volume"))?;
    let origin = if volume.host_path.is_empty() { VolumeOrigin::Created } else { VolumeOrigin::Registered };
    let definition = serde_json::to_string(&volume).map_err(|error| Error::internal(error.to_string()))?;
    let name = volume.name.clone();
    volumes::checked(call, volume, origin)?;
    Ok(WantedVolume { name, definition, neighbours: sent.neighbours, home: sent.home })
}
