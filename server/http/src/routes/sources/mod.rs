//! The sources of GitOps.

mod diff;
mod grant;
mod webhook;

use orch_acl::Acl;
use orch_api::gitops::{GitSource, JobOrigin, SourceDiff, SourceSettings, SourceWriteResponse};
use orch_model::Namespace;
use orch_model::apps::{App, AppKey, SyncRequest};
use orch_state::Command;
use orch_state::commands::{ChangeSource, SourceChange};

use super::jobs;
use crate::Response;
use crate::call::{Call, query};
use crate::clock::now;
use crate::control::{Consistency, Scope, Table, View};
use crate::error::{Error, Kind};
use crate::list::Page;
use crate::route::{Access, Capability, Route, flag, text};

/// The tables on which the status of a source depends.
const TABLES: [Table; 7] = [
    Table::Apps,
    Table::Jobs,
    Table::Allocs,
    Table::Evals,
    Table::Deployments,
    Table::Intentions,
    Table::StandaloneServices,
];

pub(crate) fn routes() -> Vec<Route> {
    const WRITE: Access = Access::Namespace(&[Capability::SubmitJob]);
    const SOURCE: &str = "/v1/gitops/source/{name}";
    let change = |path, about, change: SourceChange| {
        let handler = move |call: Call, name: String| write(call, name, change.clone(), Vec::new());
        Route::put(path, WRITE, about, handler).answers::<SourceWriteResponse>()
    };
    vec![
        Route::get("/v1/gitops/sources", Access::READ_JOB, "List sources, with their jobs", list).reads::<Vec<GitSource>>(),
        Route::get(SOURCE, Access::READ_JOB, "Read a source, with the status of its jobs", read).reads::<GitSource>(),
        Route::put(SOURCE, WRITE, "Create a source, or replace its settings", put)
            .of_leader()
            .takes::<SourceSettings>()
            .answers::<SourceWriteResponse>(),
        Route::delete(SOURCE, WRITE, "Delete a source, and leave its jobs running", delete).answers::<SourceWriteResponse>(),
        Route::get("/v1/gitops/source/{name}/diff", Access::READ_JOB, "Compare the cluster with a commit of a source", diff::read)
            .params(&[text("ref", "A branch, tag or commit, for which the caller needs `plan-job` or `submit-job`; default: the applied commit")])
            .reads::<SourceDiff>(),
        Route::put("/v1/gitops/source/{name}/sync", WRITE, "Fetch now, undo drift, and try failed jobs again", sync)
            .params(&[flag("confirm", "Prune any number of jobs, and start tasks without their data")])
            .answers::<SourceWriteResponse>(),
        Route::put("/v1/gitops/source/{name}/webhook", Access::Anyone, "Fetch now, for a git host with the source's `webhook_secret`", webhook::receive)
            .params(&[text("namespace", "Namespace of the source")])
            .answers::<()>(),
        change("/v1/gitops/source/{name}/pause", "Stop all fetches and writes of a source", SourceChange::Pause),
        change("/v1/gitops/source/{name}/resume", "End the pause of a source", SourceChange::Resume),
        Route::get("/v1/orch/job/{job_id*}/source", Access::READ_JOB, "Read the source, file and commit of a job", origin)
            .reads::<JobOrigin>(),
    ]
}

fn key(call: &Call, name: String) -> AppKey {
    AppKey::of_source(&call.params.namespace(), &name)
}

fn not_found() -> Error {
    Error::not_found("source not found")
}

pub(super) fn may_read(call: &Call, namespace: &str) -> bool {
    call.acl().allows(namespace, &[Capability::ReadJob])
}

/// Whatever concerns a whole source concerns its jobs in all namespaces.
fn permit_further_namespaces(call: &Call, source: &App, capability: Capability) -> Result<(), Error> {
    if source.further_namespaces().iter().all(|namespace| call.acl().allows(namespace, &[capability])) {
        return Ok(());
    }
    Err(Error::new(Kind::Forbidden, "Permission denied: the token needs this right in all namespaces of the source"))
}

pub(super) fn reads_all(acl: &Acl, source: &App) -> bool {
    source.further_namespaces().iter().all(|namespace| acl.allows(namespace, &[Capability::ReadJob]))
}

/// An error may quote the files of each namespace of its source.
pub(super) fn visible_error<'a>(acl: &Acl, source: &App, error: &'a str) -> &'a str {
    if error.is_empty() || reads_all(acl, source) {
        error
    } else {
        "the cause needs `read-job` in all namespaces of the source"
    }
}

/// Without the jobs in namespaces that the caller may not read.
pub(super) fn report(call: &Call, view: &View, source: &App) -> GitSource {
    let mut report = orch_apps::report(view, source, now());
    report.jobs.retain(|job| may_read(call, &job.namespace));
    report.services.retain(|service| may_read(call, &service.namespace));
    report.error = visible_error(&call.acl(), source, &report.error).to_owned();
    if !reads_all(&call.acl(), source) {
        report.warnings.clear();
        report.data_losses.clear();
    }
    report
}

/// A source with further namespaces waits for the changes in all.
pub(super) async fn scopes(call: &Call, namespace: Option<Namespace>) -> Result<[Scope; 7], Error> {
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    let is_closed =
        |namespace: &Namespace| view.apps_in(namespace).all(|source| source.further_namespaces().is_empty());
    let namespace = namespace.filter(is_closed);
    Ok(TABLES
        .map(|table| namespace.clone().map_or(Scope::Table(table), |namespace| Scope::Namespace(table, namespace))))
}

async fn list(call: Call) -> Result<Response, Error> {
    query::list(&call, &scopes(&call, call.read()?.namespace).await?, |view, read| {
        let sources = view.sources().filter(|source| read.is_in(&source.key.namespace));
        Ok(Page::whole(sources.map(|source| report(&call, view, source)).collect()))
    })
    .await
}

async fn read(call: Call, name: String) -> Result<Response, Error> {
    let key = key(&call, name);
    query::object(&call, &scopes(&call, Some(key.namespace.clone())).await?, |view| {
        Ok(report(&call, view, view.app(&key).ok_or_else(not_found)?))
    })
    .await
}

async fn origin(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    query::object(&call, &[Scope::Table(Table::Apps), Scope::Job(Table::Jobs, key.clone())], |view| {
        let missing = || Error::not_found("the job has no source");
        let managed = view.ownership(&key).filter(|managed| managed.app.kind.is_git()).ok_or_else(missing)?;
        let source = view.app(&managed.app).ok_or_else(missing)?;
        Ok(JobOrigin {
            source: source.key.name.clone(),
            source_namespace: source.key.namespace.to_string(),
            job: orch_apps::report_job(view, source, managed, now()),
        })
    })
    .await
}

async fn put(mut call: Call, name: String) -> Result<Response, Error> {
    let settings: SourceSettings = call.json().await?;
    let settings = settings.canonical().map_err(Error::invalid)?;
    let key = key(&call, name);
    key.check().map_err(Error::invalid)?;
    let control = call.agent.control()?;
    let view = control.view(Consistency::Linearizable).await?;
    let grant = grant::of_caller(&call, &view, &settings)?;
    let mut warnings = Vec::new();
    if !control.has_git() {
        warnings.push(format!(
            "git is not installed on the server {}, so it cannot fetch the source",
            call.agent.info.name
        ));
    }
    if view.app(&key).is_some_and(|source| source.is_paused) {
        warnings.push(format!("the source stays paused: {}", key.command("resume")));
    }
    drop(view);
    write(call, key.name, SourceChange::Put { settings: Box::new(settings), grant }, warnings).await
}

async fn sync(call: Call, name: String) -> Result<Response, Error> {
    let is_confirmed = call.params.flag("confirm")?.unwrap_or(false);
    write(call, name, SourceChange::Sync(SyncRequest { is_confirmed }), Vec::new()).await
}

async fn delete(call: Call, name: String) -> Result<Response, Error> {
    write(call, name, SourceChange::Delete, Vec::new()).await
}

async fn write(call: Call, name: String, change: SourceChange, warnings: Vec<String>) -> Result<Response, Error> {
    let command = ChangeSource { key: key(&call, name), change };
    if let Some(source) = call.agent.control()?.view(Consistency::Linearizable).await?.app(&command.key) {
        permit_further_namespaces(&call, source, Capability::SubmitJob)?;
    }
    let index = call.propose(Command::ChangeSource(Box::new(command))).await?.index;
    call.written(&SourceWriteResponse { warnings, index: index.0 }, index)
}
