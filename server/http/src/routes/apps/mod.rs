//! Applications of all kinds. The routes for their sources are in `sources`.

mod submission;
mod variables;

use std::sync::Arc;

use orch_api::apps::{App, AppChange, AppKind, AppRevert, AppRevision, AppSubmission};
use orch_api::gitops::SourceJobDiff;
use orch_api::job::JobPlanResponse;
use orch_apps::{Cluster, Detail, JobPreview};
use orch_model::Job;
use orch_model::apps::AppKey;
use orch_state::State;

use super::{job, sources};
use crate::Response;
use crate::agent::Agent;
use crate::call::{Call, query};
use crate::clock::now;
use crate::control::View;
use crate::error::Error;
use crate::list::{Key, Rows, page, to_value};
use crate::protocol::lenient::field_names;
use crate::route::{Access, Capability, Param, Route, text};

pub(crate) fn routes() -> Vec<Route> {
    const WRITE: Access = Access::Namespace(&[Capability::SubmitJob]);
    const PLAN: Access = Access::Namespace(&[Capability::SubmitJob, Capability::PlanJob]);
    const APP: &str = "/v1/app/{name*}";
    const KIND: [Param; 1] = [text("kind", "`git`, `compose`, `pack` or `job`; needed if several have the name")];
    const SUBMITTED: [Param; 1] = [text("kind", "`compose` or `pack`")];
    vec![
        Route::get("/v1/apps", Access::READ_JOB, "List applications, with each job that belongs to none", list)
            .lists::<App>(),
        Route::get(APP, Access::READ_JOB, "Read an application, with the status of its jobs", read)
            .params(&KIND)
            .reads::<App>(),
        Route::put(APP, WRITE, "Submit a revision of a Compose project or a pack", submission::submit)
            .params(&SUBMITTED)
            .takes::<AppSubmission>()
            .answers::<AppChange>(),
        Route::put("/v1/app/{name*}/plan", PLAN, "Show what a submission would change", submission::plan)
            .changes_nothing()
            .params(&SUBMITTED)
            .takes::<AppSubmission>()
            .answers::<AppChange>(),
        Route::get("/v1/app/{name*}/revisions", Access::READ_JOB, "List the revisions of an application", revisions)
            .params(&KIND)
            .reads::<Vec<AppRevision>>(),
        Route::put("/v1/app/{name*}/revert", WRITE, "Submit the jobs of an earlier revision", submission::revert)
            .params(&KIND)
            .takes::<AppRevert>()
            .answers::<AppChange>(),
    ]
}

pub(super) fn cluster(agent: &Agent) -> Cluster<'_> {
    let info = &agent.info;
    let requires_tokens = agent.is_secured();
    Cluster { settings: &info.admission, region: &info.region, requires_tokens, allowed_urls: &[], now: now() }
}

/// Adds the scheduler's verdict on a changed job.
pub(super) async fn planned(call: &Call, preview: JobPreview) -> SourceJobDiff {
    let JobPreview { key, file, changed_job, differs, mut notes } = preview;
    let mut plan = None;
    if let Some(job) = changed_job {
        match job::dry_run(call, job, true).await {
            // The index of the whole log would make two equal diffs differ.
            Ok(planned) => plan = Some(JobPlanResponse { index: 0, ..planned }),
            Err(error) => notes.push(format!("It would be refused: {error}")),
        }
    }
    SourceJobDiff { id: key.job_id.to_string(), namespace: key.namespace.to_string(), file, differs, notes, plan }
}

fn kind(call: &Call) -> Result<Option<AppKind>, Error> {
    match call.params.get("kind") {
        "" => Ok(None),
        kind => {
            AppKind::parse(kind).map(Some).ok_or_else(|| Error::invalid("the kind must be git, compose, pack or job"))
        }
    }
}

/// The application of that name, which must exist.
fn find(call: &Call, state: &State, name: &str) -> Result<AppKey, Error> {
    let kinds = kind(call)?.map_or(AppKind::ALL.to_vec(), |kind| vec![kind]);
    let keys = kinds.into_iter().map(|kind| AppKey::new(&call.params.namespace(), kind, name));
    let mut found: Vec<_> = keys.filter(|key| orch_apps::exists(state, key)).collect();
    if found.len() > 1 {
        let kinds: Vec<_> = found.iter().map(|key| key.kind.as_str()).collect();
        return Err(Error::invalid(format!(
            "several applications have this name: choose the kind {}",
            kinds.join(" or ")
        )));
    }
    found.pop().ok_or_else(not_found)
}

fn not_found() -> Error {
    Error::not_found("application not found")
}

/// Without what concerns namespaces that the caller may not read.
fn status(call: &Call, view: &View, key: &AppKey, detail: Detail<'_>) -> Option<App> {
    let mut app = orch_apps::status(view, key, detail, now())?;
    if let Some(recorded) = view.app(key).filter(|recorded| !sources::reads_all(&call.acl(), recorded)) {
        app.jobs.retain(|job| sources::may_read(call, &job.namespace));
        app.services.retain(|service| sources::may_read(call, &service.namespace));
        app.error = sources::visible_error(&call.acl(), recorded, &app.error).to_owned();
        app.warnings.clear();
        app.data.clear();
        app.data_losses.clear();
    }
    Some(app)
}

async fn list(call: Call) -> Result<Response, Error> {
    query::list(&call, &sources::scopes(&call, call.read()?.namespace).await?, |view, read| {
        let mut apps = Vec::from_iter(orch_apps::all_apps(view, &|namespace| read.is_in(namespace)));
        apps.retain(|(key, _)| key.name.starts_with(&read.prefix));
        let row = |(key, marked): &(AppKey, Vec<Arc<Job>>)| {
            status(&call, view, key, Detail::Summary(marked)).unwrap_or_default()
        };
        // No name has a control character, so this sorts as the keys do.
        let key = |(key, _): &(AppKey, _)| {
            Key::Namespaced(key.namespace.to_string(), format!("{}\t{}", key.name, key.kind as u8))
        };
        page(read, apps, &Rows { key: &key, full: &|app| to_value(&row(app)), fields: field_names::<App>(), row: &row })
    })
    .await
}

async fn read(call: Call, name: String) -> Result<Response, Error> {
    query::object(&call, &sources::scopes(&call, Some(call.params.namespace())).await?, |view| {
        status(&call, view, &find(&call, view, &name)?, Detail::Full).ok_or_else(not_found)
    })
    .await
}

async fn revisions(call: Call, name: String) -> Result<Response, Error> {
    query::object(&call, &sources::scopes(&call, Some(call.params.namespace())).await?, |view| {
        Ok(orch_apps::history(view, &find(&call, view, &name)?))
    })
    .await
}
