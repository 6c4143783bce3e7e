//! All jobs: listing, registering, parsing, validating.

use std::sync::Arc;

use orch_api::job::{
    JobChildrenSummary, JobListStub, JobParseRequest, JobRegisterRequest, JobRegisterResponse, JobTextError,
    JobValidateRequest, JobValidateResponse, TaskGroupSummary,
};
use orch_api::{JobSubmission, JobSummary};
use orch_model::admission;
use orch_model::job::JobStatus;
use orch_model::{Job, JobKey, Namespace, StateIndex};
use orch_state::{Command, GroupSummary, JobRow, Submission};

use super::admission::{admit_optimistically, examine, permit_use_of_nodes};
use crate::Response;
use crate::caches::row_texts;
use crate::call::write::{JobWritten, new_eval_id};
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table, View};
use crate::error::Error;
use crate::forward::region_rollout;
use crate::list::{Key, Page, Rows, page, to_value};
use crate::protocol::lenient::field_names;
use crate::protocol::params::{Read, eval_priority};
use crate::route::{Access, Capability, Home, Param, Route, flag};

/// Capabilities for registering a job.
pub(crate) const REGISTER: Access = Access::Body(&[Capability::SubmitJob, Capability::RegisterJob]);

/// Parameter of lists of jobs.
pub(crate) const META: Param = flag("meta", "Include the metadata of the jobs");

pub(crate) fn routes() -> Vec<Route> {
    const PARSE: Access = Access::Namespace(&[Capability::ParseJob, Capability::SubmitJob]);
    vec![
        Route::get("/v1/jobs", Access::Namespace(&[Capability::ListJobs]), "List jobs", list)
            .lists::<JobListStub>()
            .params(&[META]),
        Route::put("/v1/jobs", REGISTER, "Register a job", |call| register(call, None))
            .at_home(Home::OfJob)
            .takes::<JobRegisterRequest>()
            .answers::<JobRegisterResponse>(),
        Route::put("/v1/jobs/parse", PARSE, "Convert an HCL specification to JSON", parse)
            .changes_nothing()
            .takes::<JobParseRequest>()
            .answers::<Job>(),
        Route::put(
            "/v1/orch/job-text-errors",
            PARSE,
            "List the errors of an HCL specification with their places",
            errors,
        )
        .changes_nothing()
        .takes::<JobParseRequest>()
        .answers::<Vec<JobTextError>>(),
        Route::put("/v1/validate/job", Access::Body(&[Capability::ReadJob]), "Validate a job", validate)
            .changes_nothing()
            .at_home(Home::OfJob)
            .takes::<JobValidateRequest>()
            .answers::<JobValidateResponse>(),
    ]
}

async fn list(call: Call) -> Result<Response, Error> {
    list_where(&call, &|_| true).await
}

/// Answers with the requested page of the jobs that `is_wanted` accepts.
pub(crate) async fn list_where(call: &Call, is_wanted: &(dyn Fn(&Job) -> bool + Sync)) -> Result<Response, Error> {
    let meta = call.params.flag("meta")?.unwrap_or(false);
    let scopes = scopes(call.read()?.namespace.as_ref());
    if call.params.pretty() {
        return query::list(call, &scopes, |view, read| rows(view, read, is_wanted, &|row| stub(view, row, meta)))
            .await;
    }
    query::list_as::<JobListStub, _>(call, &scopes, |view, read| {
        call.job_texts.forget_outdated();
        let text = |row: &Arc<JobRow>| {
            // The children of a template are counted from their own rows.
            if meta || row.job.is_template() {
                row_texts::render(&stub(view, row, meta))
            } else {
                call.job_texts.text_of(row, || stub(view, row, false))
            }
        };
        let Page { items, next_token } = rows(view, read, is_wanted, &text)?;
        Ok(Page { items: items.into_iter().collect::<Result<_, _>>()?, next_token })
    })
    .await
}

fn rows<R>(
    view: &View,
    read: &Read,
    is_wanted: &dyn Fn(&Job) -> bool,
    row: &dyn Fn(&Arc<JobRow>) -> R,
) -> Result<Page<R>, Error> {
    let mut jobs = select(view, &read.prefix, |namespace| read.is_in(namespace));
    jobs.retain(|row| is_wanted(&row.job));
    let key = &|row: &Arc<JobRow>| Key::Namespaced(row.job.namespace.to_string(), row.job.id.to_string());
    page(read, jobs, &Rows { key, full: &|row| to_value(&row.to_job()), fields: field_names::<Job>(), row })
}

fn stub(view: &View, row: &JobRow, meta: bool) -> JobListStub {
    let stub = JobListStub::of(&row.job, Some(summary(view, row)), meta);
    JobListStub { status: row.status, modify_index: row.modify_index.0, ..stub }
}

/// Scopes of a list of jobs: it also shows summaries of allocations and evaluations.
pub(crate) fn scopes(namespace: Option<&Namespace>) -> Vec<Scope> {
    let scope = |table| match namespace {
        Some(namespace) => Scope::Namespace(table, namespace.clone()),
        None => Scope::Table(table),
    };
    vec![scope(Table::Jobs), scope(Table::Allocs), scope(Table::Evals)]
}

/// The jobs of the namespaces that `is_in` accepts whose id starts with `prefix`, by namespace and id.
pub(crate) fn select(view: &View, prefix: &str, is_in: impl Fn(&Namespace) -> bool) -> Vec<Arc<JobRow>> {
    let is_wanted = |job: &Job| job.id.as_str().starts_with(prefix) && is_in(&job.namespace);
    view.jobs().filter(|row| is_wanted(&row.job)).cloned().collect()
}

/// A stored version of a job, as the API returns it.
pub(crate) fn read_back(view: &View, job: Job) -> Job {
    let accessor = view.submission(&job.version_key()).and_then(|submission| submission.submitter.as_ref()?.accessor);
    Job { nomad_token_id: accessor.map(|id| id.to_string()).unwrap_or_default(), ..admission::read_back(job) }
}

/// Counts of a job's allocations by status.
pub(crate) fn summary(view: &View, row: &JobRow) -> JobSummary {
    let job = &row.job;
    JobSummary {
        job_id: job.id.to_string(),
        namespace: job.namespace.to_string(),
        summary: row.summary.iter().map(|(group, counts)| (group.clone(), group_summary(counts))).collect(),
        children: Some(if job.is_template() { children(view, &job.key()) } else { JobChildrenSummary::default() }),
        create_index: job.create_index.0,
        modify_index: row.summary_index.0,
    }
}

fn children(view: &View, parent: &JobKey) -> JobChildrenSummary {
    let mut children = JobChildrenSummary::default();
    for row in view.children_of(parent) {
        match row.status {
            JobStatus::Pending => children.pending += 1,
            JobStatus::Running => children.running += 1,
            JobStatus::Dead => children.dead += 1,
        }
    }
    children
}

fn group_summary(counts: &GroupSummary) -> TaskGroupSummary {
    let GroupSummary { queued, complete, failed, running, starting, lost, unknown } = *counts;
    TaskGroupSummary {
        queued: queued.into(),
        complete: complete.into(),
        failed: failed.into(),
        running: running.into(),
        starting: starting.into(),
        lost: lost.into(),
        unknown: unknown.into(),
    }
}

/// Registers the job in the body. Its id must match the path.
pub(crate) async fn register_one(call: Call, id: String) -> Result<Response, Error> {
    must_be_named(&id)?;
    register(call, Some(id)).await
}

async fn register(mut call: Call, id: Option<String>) -> Result<Response, Error> {
    let mut request: JobRegisterRequest = call.json().await?;
    let mut job = given(&call, request.job.take(), id.as_deref())?;
    call.note_action("Deploy and run a job");
    call.note_subject(job.id.as_str());
    // Other regions get the job as it was sent, before admission fills in this region's values.
    let for_regions =
        job.multiregion.is_some().then(|| JobRegisterRequest { job: Some(Arc::new(job.clone())), ..request.clone() });
    if job.id.as_str().is_empty() && job.name.is_empty() {
        return Err(Error::invalid("Job ID hasn't been provided"));
    }
    // Admission checks this too, but a denial takes precedence over an invalid priority.
    permit_use_of_nodes(&call, &job)?;
    let eval_priority = eval_priority(request.eval_priority)?;
    if request.preserve_counts
        && let Some(stored) = call.agent.control()?.view(Consistency::Stale).await?.job(&job.key())
    {
        // Otherwise admission would warn of a count that is not used.
        job.keep_autoscaled_counts(stored, |_| true);
    }
    let admitted = admit_optimistically(&call, job).await?;
    let warnings = admitted.report.warnings_text();
    let mut command = admitted.into_command(new_eval_id());
    command.eval_priority = eval_priority;
    command.enforce_index = request.enforce_index.then_some(StateIndex(request.job_modify_index));
    command.submission = request.submission.map(submission);
    command.preserve_counts = request.preserve_counts;
    command.preserve_resources = request.preserve_resources;
    if let Some(submitter) = call.submitter().await? {
        command.submission.get_or_insert_default().submitter = Some(submitter);
    }
    // A child job has its parent's `multiregion` block, but belongs to one region.
    if let Some(request) = for_regions.filter(|_| command.job.parent_id.is_empty()) {
        let written =
            Box::pin(region_rollout::register(&mut call, request, command)).await.map_err(Error::about_job)?;
        return registered(&call, &written, warnings);
    }
    let key = command.job.key();
    let written = call.write_job(Command::RegisterJob(Box::new(command))).await.map_err(Error::about_job)?;
    region_rollout::withdraw(&call, key).await?;
    registered(&call, &written, warnings)
}

/// The submitted source of a job. The state machine assigns the version.
fn submission(sent: JobSubmission) -> Submission {
    let JobSubmission {
        source,
        format,
        variable_flags,
        variables,
        namespace: _,
        job_id: _,
        version: _,
        job_modify_index: _,
    } = sent;
    Submission { source, format, variable_flags, variables, submitter: None }
}

/// Renders the response to a write of a job.
pub(crate) fn registered(call: &Call, written: &JobWritten, warnings: String) -> Result<Response, Error> {
    let JobWritten { index, eval_id, job_modify_index } = written;
    let response = JobRegisterResponse {
        eval_id: eval_id.map(|id| id.to_string()).unwrap_or_default(),
        eval_create_index: index.0,
        job_modify_index: job_modify_index.0,
        warnings,
        index: index.0,
        ..JobRegisterResponse::default()
    };
    call.written(&response, *index)
}

/// The job of a request, with the request's namespace as default.
pub(crate) fn given(call: &Call, job: Option<Arc<Job>>, id: Option<&str>) -> Result<Job, Error> {
    let mut job = Arc::unwrap_or_clone(job.ok_or_else(|| Error::invalid("Job must be specified"))?);
    if id.is_some_and(|id| id != job.id.as_str()) {
        return Err(Error::invalid("Job ID does not match the one in the path"));
    }
    if job.namespace.is_empty() {
        job.namespace = call.params.namespace();
    }
    call.permit(&job.namespace)?;
    // The region of the request takes precedence. Clients send `global` if the job has no region.
    if !call.params.get("region").is_empty() {
        job.region.clone_from(&call.agent.info.region);
    } else if job.region != "global" && job.multiregion.is_none() {
        call.agent.info.check_region(&job.region)?;
    }
    Ok(job)
}

async fn parse(mut call: Call) -> Result<Response, Error> {
    let request: JobParseRequest = call.json().await?;
    if request.job_hcl.is_empty() {
        return Err(Error::invalid("Job spec is empty"));
    }
    let canonicalize = request.canonicalize;
    let mut job = crate::call::hcl::parse_job(&call, request).await?;
    if job.namespace.is_empty() && call.params.find("namespace").is_some() {
        job.namespace = call.params.namespace();
    }
    if canonicalize {
        let info = &call.agent.info;
        admission::canonicalize(&mut job, &info.admission.context(&info.region));
        admission::remove_derived(&mut job);
    }
    call.answer_as::<Job>(&crate::routes::parsed_job::render(&job, canonicalize)?)
}

async fn errors(mut call: Call) -> Result<Response, Error> {
    let request: JobParseRequest = call.json().await?;
    let failure = crate::call::hcl::try_to_parse_job(&call, request).await?.err();
    call.answer(&failure.unwrap_or_default().errors)
}

async fn validate(mut call: Call) -> Result<Response, Error> {
    let request: JobValidateRequest = call.json().await?;
    let mut job = given(&call, request.job, None)?;
    // A stale read also works without a leader.
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    let report = examine(&call, &view, &mut job);
    call.answer(&JobValidateResponse {
        driver_config_validated: true,
        validation_errors: report.errors.iter().map(ToString::to_string).collect(),
        error: if report.is_accepted() { String::new() } else { report.to_string() },
        warnings: report.warnings_text(),
    })
}

/// An error for `/v1/job/` without an id.
pub(crate) fn must_be_named(id: &str) -> Result<(), Error> {
    if id.is_empty() { Err(Error::invalid("Missing job ID")) } else { Ok(()) }
}

pub(crate) fn not_found() -> Error {
    Error::not_found("job not found")
}

/// An error if the job ids in body and path differ.
pub(crate) fn same_id(named: &str, id: &str) -> Result<(), Error> {
    if named.is_empty() || named == id {
        return Ok(());
    }
    Err(Error::invalid("Job ID does not match the one in the path"))
}

/// The job that a path names, in the request's namespace.
pub(crate) fn key(call: &Call, id: &str) -> JobKey {
    JobKey::new(&call.params.namespace(), &id.into())
}
