//! All jobs: listing, registering, parsing, validating.

use std::sync::Arc;

use orch_acl::Acl;
use orch_api::job::{
    JobChildrenSummary, JobListStub, JobParseRequest, JobRegisterRequest, JobRegisterResponse, JobValidateRequest,
    JobValidateResponse, TaskGroupSummary,
};
use orch_api::{JobSubmission, JobSummary};
use orch_model::admission::{self, FieldError, FieldPath, Report, Step};
use orch_model::job::{JobStatus, JobType, Schedule, UpdateStrategy};
use orch_model::{Job, JobKey, Namespace, StateIndex};
use orch_state::{
    Command, GroupSummary, JobRow, RULES_WITH_CANARIES, RULES_WITH_CANARY_ANALYSIS, RULES_WITH_CLIENT_LIMITS,
    RULES_WITH_DEVICES, RULES_WITH_DISPATCH, RULES_WITH_EXTENDED_CRON, RULES_WITH_FLEETS, RULES_WITH_JOB_CHECKS,
    RULES_WITH_KEYRING, RULES_WITH_PARTITIONS, RULES_WITH_PERIODIC_JOBS, RULES_WITH_SYSTEM_JOBS, RULES_WITH_TASK_PORTS,
    Submission, commands,
};

use crate::Response;
use crate::access::denied;
use crate::call::Call;
use crate::control::{Consistency, Scope, Table, View};
use crate::error::Error;
use crate::lenient::field_names;
use crate::list::{Key, Page, Rows, page, to_value};
use crate::params::{Read, eval_priority};
use crate::route::{Access, Capability, Home, Param, Route, flag};
use crate::write::{JobWritten, new_eval_id, now};
use crate::{query, region_rollout, row_texts};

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
            .takes::<JobParseRequest>()
            .answers::<Job>(),
        Route::put("/v1/validate/job", Access::Body(&[Capability::ReadJob]), "Validate a job", validate)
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
                call.job_texts.of(row, || stub(view, row, false))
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
    let accessor = view.submission(&job.version_key()).and_then(|it| it.submitter.as_ref()?.accessor);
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
    // Before admission fills in the values of this region.
    let for_regions =
        job.multiregion.is_some().then(|| JobRegisterRequest { job: Some(Arc::new(job.clone())), ..request.clone() });
    if job.id.as_str().is_empty() && job.name.is_empty() {
        return Err(Error::invalid("Job ID hasn't been provided"));
    }
    permit_use_of_nodes(&call.acl(), &job)?;
    let eval_priority = eval_priority(request.eval_priority)?;
    if request.preserve_counts
        && let Some(stored) = call.agent.control()?.view(Consistency::Stale).await?.job(&job.key())
    {
        // Or admission would warn of a count that is not used.
        job.keep_autoscaled_counts(stored, |_| true);
    }
    let report = admit_for_registration(&call, &mut job).await?;
    let mut command = commands::RegisterJob {
        job,
        eval_id: new_eval_id(),
        eval_priority,
        enforce_index: request.enforce_index.then_some(StateIndex(request.job_modify_index)),
        submission: request.submission.map(submission),
        preserve_counts: request.preserve_counts,
        preserve_resources: request.preserve_resources,
    };
    if let Some(submitter) = call.submitter().await? {
        command.submission.get_or_insert_default().submitter = Some(submitter);
    }
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    if view.rules() < RULES_WITH_JOB_CHECKS {
        command.preserve_early(view.job(&command.job.key()).map(Arc::as_ref));
    }
    drop(view);
    // A child has the block of its parent, but belongs to one region.
    if let Some(request) = for_regions.filter(|_| command.job.parent_id.is_empty()) {
        let written =
            Box::pin(region_rollout::register(&mut call, request, command)).await.map_err(Error::about_job)?;
        return registered(&call, &written, report.warnings_text());
    }
    let key = command.job.key();
    let written = call.write_job(Command::RegisterJob(Box::new(command))).await.map_err(Error::about_job)?;
    region_rollout::withdraw(&call, key).await?;
    registered(&call, &written, report.warnings_text())
}

/// Fails unless the caller may use what the job takes from nodes: their volumes, their CSI plugins, their agent's binary.
pub(super) fn permit_use_of_nodes(acl: &Acl, job: &Job) -> Result<(), Error> {
    // A signature names no nodes, so a job with a copied one would reach those that the operator has left out.
    let mut tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    if tasks.any(|task| task.driver == "agent_upgrade") && !acl.allows_node(orch_acl::Level::Write) {
        let message = r#"Permission denied: the driver agent_upgrade needs a policy with `node { policy = "write" }`"#;
        return Err(Error::new(crate::error::Kind::Forbidden, message));
    }
    if !crate::csi_admission::is_permitted(acl, job) {
        return Err(denied());
    }
    for group in &job.task_groups {
        for (name, volume) in group.volumes.iter().filter(|(_, volume)| volume.r#type != "csi") {
            let mounts = group.tasks.iter().flat_map(|task| &task.volume_mounts).filter(|mount| mount.volume == *name);
            // Such a mount can write even if the volume is read-only.
            let is_shared = mounts.into_iter().any(|mount| mount.propagation_mode == "bidirectional");
            if !acl.allows_host_volume(&volume.source, volume.read_only && !is_shared) {
                return Err(denied());
            }
        }
    }
    Ok(())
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

/// Fills in defaults and validates a job. The error lists all problems.
pub(crate) async fn admit(call: &Call, job: &mut Job) -> Result<Report, Error> {
    let report = examine(call, job, &call.agent.control()?.view(Consistency::Linearizable).await?);
    if report.is_accepted() { Ok(report) } else { Err(Error::job_refused(report.to_string())) }
}

/// Like [`admit`], for a job that is registered next.
///
/// `apply` repeats the checks that depend on the state, so local state is enough to accept a job, which saves a round
/// trip to the quorum. Local state may be behind, for example lack a new namespace, so only a linearizable read can
/// reject a job.
async fn admit_for_registration(call: &Call, job: &mut Job) -> Result<Report, Error> {
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    if view.rules() >= RULES_WITH_PARTITIONS {
        let report = examine(call, job, &view);
        if report.is_accepted() {
            return Ok(report);
        }
    }
    drop(view);
    admit(call, job).await
}

/// Replaces the parent that a submission names by that of the stored job. Tasks have the variables, policies and identity
/// of their job's parent, so only a dispatch or a launch may set it.
fn keep_stored_parent(job: &mut Job, view: &View) {
    // Earlier versions stored any parent that was sent.
    let is_child = |stored: &&Arc<Job>| {
        let own = stored.id.as_str().strip_prefix(&stored.parent_id).filter(|_| !stored.parent_id.is_empty());
        own.is_some_and(|own| own.starts_with("/dispatch-") || own.starts_with("/periodic-"))
    };
    let stored = view.job(&job.key());
    job.parent_id = stored.filter(is_child).map(|child| child.parent_id.clone()).unwrap_or_default();
    job.dispatched = stored.is_some_and(|stored| stored.dispatched);
}

fn examine(call: &Call, job: &mut Job, view: &View) -> Report {
    let mut context = call.agent.info.admission_context();
    let region_errors = region_rollout::specialise(job, context.region, view);
    admission::canonicalize(job, &context);
    keep_stored_parent(job, view);
    let stored = view.job(&job.key()).map(Arc::as_ref);
    stored.inspect(|stored| admission::keep_stored_forms(job, stored));
    crate::denied_variables::unpin(call, view, job);
    admission::move_task_ports(job, |_| view.rules() < RULES_WITH_TASK_PORTS);
    context.memory_oversubscription = view.oversubscribes_memory(&job.node_pool);
    let mut report = crate::external_drivers::validate(view, job, stored, &context);
    report.errors.extend(region_errors);
    report.errors.extend(partition_errors(view, job));
    if let Some(namespace) = view.namespace(&job.namespace) {
        report.warnings.extend(namespace.unknown_claims(job));
    }
    if report.is_accepted() {
        crate::dependencies::admit(view, job, &mut report);
        report.warnings.extend(crate::autoscaling::admit(
            view,
            job,
            call.agent.info.admission.metric_sources.as_deref(),
        ));
        report.warnings.extend(crate::canary_warnings::of_job(view, job));
        report.warnings.extend(crate::volume_warnings::of_job(view, job));
        report.warnings.extend(crate::route_claims::warnings(view, job, &call.acl()));
        report.warnings.extend(crate::csi_admission::warnings(view, job));
        report.warnings.extend(crate::kill_timeouts::warnings(view, job));
        report.warnings.extend(crate::denied_variables::warnings(call, view, job));
    }
    if job.is_periodic() && !job.is_parameterized() && job.next_launch(now()).is_none() {
        report.warnings.push("the schedule of the job has no launch ahead".to_owned());
    }
    let runs_per_node = matches!(job.kind(), Some(JobType::System | JobType::Sysbatch));
    let has_canaries =
        job.task_groups.iter().any(|group| group.update.as_ref().is_some_and(|update| update.canary() > 0));
    let has_analysis = job.task_groups.iter().any(|group| group.canary_analysis().is_some());
    let is_staged = job.task_groups.iter().any(|group| group.update.as_ref().is_some_and(UpdateStrategy::is_staged));
    let has_run_limit = job.task_groups.iter().any(|group| group.max_run_duration.is_some());
    let has_offline_limit = job.task_groups.iter().any(|group| group.offline_limit().is_some());
    let has_schedule = job.task_groups.iter().flat_map(|group| &group.tasks).any(|task| task.schedule.is_some());
    let schedule = job.periodic.as_ref().and_then(|periodic| Schedule::parse(periodic).ok());
    let has_extended_cron = schedule.is_some_and(|schedule| schedule.has_extended_syntax());
    let has_task_ports = job.task_groups.iter().any(|group| !group.task_ports().is_empty());
    let has_fences = job.csi_plugins().any(|plugin| plugin.fences.is_some());
    let new_features = [
        ("resources.network", has_task_ports && view.rules() < RULES_WITH_TASK_PORTS),
        ("type", runs_per_node && view.rules() < RULES_WITH_SYSTEM_JOBS),
        ("max_run_duration", has_run_limit && view.rules() < RULES_WITH_CLIENT_LIMITS),
        ("disconnect.stop_on_client_after", has_offline_limit && view.rules() < RULES_WITH_CLIENT_LIMITS),
        ("schedule", has_schedule && view.rules() < RULES_WITH_CLIENT_LIMITS),
        ("update.canary", has_canaries && view.rules() < RULES_WITH_CANARIES),
        ("update", is_staged && view.rules() < RULES_WITH_FLEETS),
        ("update.analysis", has_analysis && view.rules() < RULES_WITH_CANARY_ANALYSIS),
        ("change_mode", job.pinned_variables().next().is_some() && view.rules() < RULES_WITH_KEYRING),
        ("device", requests_devices(job) && view.rules() < RULES_WITH_DEVICES),
        ("csi", view.rules() < orch_state::RULES_WITH_CSI && crate::csi_admission::uses_csi(job)),
        ("csi_plugin.fences", has_fences && view.rules() < orch_state::RULES_WITH_CSI_OWNERS),
        ("periodic", job.is_periodic() && view.rules() < RULES_WITH_PERIODIC_JOBS),
        ("periodic.crons", has_extended_cron && view.rules() < RULES_WITH_EXTENDED_CRON),
        ("parameterized", job.is_parameterized() && view.rules() < RULES_WITH_DISPATCH),
    ];
    for (field, _) in new_features.into_iter().filter(|(_, is_too_new)| *is_too_new) {
        let message = "is not supported by all servers yet: upgrade them first".to_owned();
        report.errors.push(FieldError { path: FieldPath(vec![Step::Attr(field)]), message });
    }
    report.limited()
}

fn requests_devices(job: &Job) -> bool {
    let tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    tasks.filter_map(|task| task.resources.as_ref()).any(|resources| !resources.devices.is_empty())
}

/// Errors for a missing namespace or node pool, and for drivers and networks that the namespace forbids.
fn partition_errors(view: &View, job: &Job) -> Vec<FieldError> {
    let error = |field, message| FieldError { path: FieldPath(vec![Step::Attr(field)]), message };
    if !view.has_partitions() {
        return Vec::new();
    }
    let mut errors = Vec::new();
    match view.namespace(&job.namespace) {
        Some(namespace) => {
            let refusals = namespace.refusals(job).into_iter().chain(view.foreign_plugin_error(job));
            errors.extend(refusals.map(|refusal| error("namespace", refusal)));
        }
        None => errors.push(error("namespace", commands::no_namespace(job))),
    }
    if view.node_pool(&job.node_pool).is_none() {
        errors.push(error("node_pool", commands::no_node_pool(job)));
    }
    errors
}

async fn parse(mut call: Call) -> Result<Response, Error> {
    let request: JobParseRequest = call.json().await?;
    if request.job_hcl.is_empty() {
        return Err(Error::invalid("Job spec is empty"));
    }
    let canonicalize = request.canonicalize;
    let mut job = crate::hcl::parse_job(&call, request).await?;
    if job.namespace.is_empty() && call.params.find("namespace").is_some() {
        job.namespace = call.params.namespace();
    }
    if canonicalize {
        admission::canonicalize(&mut job, &call.agent.info.admission_context());
        admission::remove_derived(&mut job);
    }
    call.answer_as::<Job>(&crate::parsed_job::render(&job, canonicalize)?)
}

async fn validate(mut call: Call) -> Result<Response, Error> {
    let request: JobValidateRequest = call.json().await?;
    let mut job = given(&call, request.job, None)?;
    // A stale read also works without a leader.
    let report = examine(&call, &mut job, &call.agent.control()?.view(Consistency::Stale).await?);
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
