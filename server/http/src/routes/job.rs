//! One job. Its ID may contain slashes.

use std::sync::Arc;

use orch_api::job::{
    JobDeregisterResponse, JobEvaluateRequest, JobPlanRequest, JobPlanResponse, JobRegisterRequest,
    JobRegisterResponse, JobSummary, PlanAnnotations,
};
use orch_api::{AllocListParts, AllocListStub, AllocMetric, Deployment, Evaluation, JobSubmission};
use orch_model::evaluation::{EvalStatus, Trigger};
use orch_model::{Allocation, Job, JobKey, diff};
use orch_state::{Command, commands};

use super::{admission, allocations, deployments, evaluations, jobs};
use crate::Response;
use crate::call::write::new_eval_id;
use crate::call::{Call, query};
use crate::clock::now;
use crate::control::{Consistency, Scope, Table, View};
use crate::error::{Error, Kind};
use crate::forward::region_rollout;
use crate::list::Order;
use crate::route::{Access, Capability, Home, Param, Route, flag, number};

pub(crate) fn routes() -> Vec<Route> {
    const PLAN: Access = Access::Body(&[Capability::SubmitJob, Capability::PlanJob]);
    const EVALUATE: Access = Access::Namespace(&[Capability::SubmitJob, Capability::EvaluateJob]);
    const RETRY: Access = Access::Namespace(&[Capability::SubmitJob]);
    const PURGE: Access = Access::Namespace(&[Capability::SubmitJob, Capability::PurgeJob, Capability::DeregisterJob]);
    const ALL: Param = flag("all", "Include those of earlier jobs with the same ID");
    vec![
        Route::get("/v1/job/{job_id*}", Access::READ_JOB, "Read a job", get).reads::<Arc<Job>>(),
        Route::put("/v1/job/{job_id*}", jobs::REGISTER, "Register a new version of a job", jobs::register_one)
            .at_home(Home::OfJob)
            .takes::<JobRegisterRequest>()
            .answers::<JobRegisterResponse>(),
        Route::delete("/v1/job/{job_id*}", PURGE, "Stop a job", deregister)
            .params(&[
                flag("purge", "Remove the job, too, instead of keeping it as stopped"),
                flag("global", "Stop a multiregion job in all its regions"),
                flag("no_shutdown_delay", "Skip the shutdown delays of its groups and tasks"),
                number("eval_priority", "Priority of the evaluation, from 1 to 100; default: the job's"),
            ])
            .answers::<JobDeregisterResponse>(),
        Route::get("/v1/job/{job_id*}/allocations", Access::READ_JOB, "List the allocations of a job", allocations)
            .lists::<AllocListStub>()
            .params(&[ALL, allocations::SORT])
            .params(&allocations::PARTS),
        Route::get("/v1/job/{job_id*}/evaluations", Access::READ_JOB, "List the evaluations of a job", evaluations)
            .lists::<Evaluation>(),
        Route::get("/v1/job/{job_id*}/deployments", Access::READ_JOB, "List the deployments of a job", deployments)
            .lists::<Deployment>()
            .params(&[ALL]),
        Route::get("/v1/job/{job_id*}/deployment", Access::READ_JOB, "Read the newest deployment", latest_deployment)
            .reads::<Option<Deployment>>(),
        Route::get("/v1/job/{job_id*}/summary", Access::READ_JOB, "Count the allocations of a job by status", summary)
            .reads::<JobSummary>(),
        Route::get(
            "/v1/job/{job_id*}/submission",
            Access::READ_JOB,
            "Read the job file that a job was registered from",
            submission,
        )
        .reads::<JobSubmission>()
        .params(&[number("version", "Version of the job")]),
        Route::put("/v1/job/{job_id*}/plan", PLAN, "Show what registering a job would change", plan)
            .changes_nothing()
            .at_home(Home::OfJob)
            .takes::<JobPlanRequest>()
            .answers::<JobPlanResponse>(),
        Route::put("/v1/job/{job_id*}/evaluate", EVALUATE, "Create an evaluation of a job", evaluate)
            .takes::<JobEvaluateRequest>()
            .answers::<JobRegisterResponse>(),
        Route::put("/v1/orch/job/{job_id*}/retry", RETRY, "Run the failed and skipped groups of a job again", retry)
            .answers::<JobRegisterResponse>(),
    ]
}

async fn get(call: Call, id: String) -> Result<Response, Error> {
    jobs::must_be_named(&id)?;
    let key = jobs::key(&call, &id);
    let scopes = [Scope::Job(Table::Jobs, key.clone())];
    query::object(&call, &scopes, |view| {
        view.job_row(&key).map(|row| Arc::new(jobs::read_back(view, row.to_job()))).ok_or_else(jobs::not_found)
    })
    .await
}

async fn deregister(mut call: Call, id: String) -> Result<Response, Error> {
    jobs::must_be_named(&id)?;
    let purge = call.params.flag("purge")?.unwrap_or(false);
    let namespace = call.params.namespace();
    // `deregister-job` only permits to stop jobs.
    if purge {
        call.note_action("Stop and purge a job");
        call.require(namespace.as_str(), &[Capability::SubmitJob, Capability::PurgeJob])?;
    }
    let command = commands::DeregisterJob {
        job: jobs::key(&call, &id),
        eval_id: new_eval_id(),
        eval_priority: call.params.eval_priority()?,
        purge,
        no_shutdown_delay: call.params.flag("no_shutdown_delay")?.unwrap_or(false),
        submitter: call.submitter().await?,
    };
    let everywhere = match call.params.flag("global")? {
        Some(true) => region_rollout::stop(&mut call, &command).await?,
        Some(false) | None => None,
    };
    let written = match everywhere {
        Some(written) => Ok(written),
        None => {
            region_rollout::withdraw(&call, command.job.clone()).await?;
            call.write_job(Command::DeregisterJob(command)).await
        }
    };
    let written = match written {
        // The job is gone, as the caller wants. So a request may be repeated.
        Err(error) if error.kind() == Kind::NotFound => return call.answer(&JobDeregisterResponse::default()),
        written => written?,
    };
    let response = JobDeregisterResponse {
        eval_id: written.eval_id.map(|id| id.to_string()).unwrap_or_default(),
        eval_create_index: written.index.0,
        job_modify_index: written.job_modify_index.0,
        index: written.index.0,
        ..JobDeregisterResponse::default()
    };
    call.written(&response, written.index)
}

async fn allocations(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let all = call.params.flag("all")?.unwrap_or(false);
    let parts = allocations::parts(&call)?;
    let rank = allocations::rank(&call)?;
    let scopes = [Scope::Job(Table::Allocs, key.clone())];
    query::list::<AllocListStub>(&call, &scopes, |view, read| {
        let mut allocs: Vec<_> = view.allocs_of_job(&key).cloned().collect();
        if let Some(job) = view.job(&key).filter(|_| !all) {
            allocs.retain(|alloc| alloc.job.create_index == job.create_index);
        }
        match rank {
            Some(rank) => allocations::ranked(view, read, rank, allocs.iter(), parts),
            None => allocations::stubs(view, read, Order::Id, allocs, parts),
        }
    })
    .await
}

async fn evaluations(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let scopes = [Scope::Job(Table::Evals, key.clone())];
    query::list::<Evaluation>(&call, &scopes, |view, read| {
        evaluations::rows(view, read, Order::Id, view.evals_of_job(&key).cloned().collect::<Vec<_>>())
    })
    .await
}

async fn deployments(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let all = call.params.flag("all")?.unwrap_or(false);
    let scopes = [Scope::Job(Table::Deployments, key.clone())];
    query::list::<Deployment>(&call, &scopes, |view, read| {
        let mut found = deployments::list_for_job(view, &key);
        if let Some(job) = view.job(&key).filter(|_| !all) {
            found.retain(|deployment| deployment.job.created == job.create_index);
        }
        deployments::rows(read, Order::Created, found)
    })
    .await
}

/// The newest deployment of the current job; `null` if there is none.
async fn latest_deployment(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let scopes = [Scope::Job(Table::Deployments, key.clone())];
    query::object(&call, &scopes, |view| {
        let Some(job) = view.job(&key) else { return Ok(None) };
        let found = deployments::list_for_job(view, &key);
        let latest = found.iter().rev().find(|deployment| deployment.job.created == job.create_index);
        Ok(latest.map(|deployment| crate::routes::rollouts::with_stages(view, deployment)))
    })
    .await
}

async fn summary(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let scopes = [Table::Jobs, Table::Allocs, Table::Evals].map(|table| Scope::Job(table, key.clone()));
    query::object::<JobSummary>(&call, &scopes, |view| {
        Ok(jobs::summary(view, view.job_row(&key).ok_or_else(jobs::not_found)?))
    })
    .await
}

async fn submission(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let version: u64 = call
        .params
        .number("version")?
        .ok_or_else(|| Error::invalid("Failed to parse value of \"version\": a version is required"))?;
    let scopes = [Scope::Job(Table::Jobs, key.clone())];
    let missing = || Error::not_found("job source not found");
    query::object(&call, &scopes, |view| submission_of(view, &key, version).ok_or_else(missing)).await
}

/// The submitted source of a version of a job.
fn submission_of(view: &View, key: &JobKey, version: u64) -> Option<JobSubmission> {
    let job = view.job_versions(key).find(|job| job.version == version)?;
    let submission = view.submission(&job.version_key()).filter(|submission| !submission.lacks_source())?;
    Some(JobSubmission {
        source: submission.source.clone(),
        format: submission.format.clone(),
        variable_flags: submission.variable_flags.clone(),
        variables: submission.variables.clone(),
        namespace: key.namespace.to_string(),
        job_id: key.job_id.to_string(),
        version,
        job_modify_index: job.job_modify_index.0,
    })
}

async fn plan(mut call: Call, id: String) -> Result<Response, Error> {
    let request: JobPlanRequest = call.json().await?;
    let mut job = jobs::given(&call, request.job, Some(&id))?;
    let report = admission::dry_run(&call, &mut job).await?;
    if job.pinned_variables().next().is_some() {
        // As a registration would, or the job would always differ from the stored one.
        let view = call.agent.control()?.view(Consistency::Linearizable).await?;
        job.pin_variables(|namespace, path| view.items_index(namespace, path));
    }
    let response = JobPlanResponse { warnings: report.warnings_text(), ..dry_run(&call, job, request.diff).await? };
    call.written(&response, orch_model::StateIndex(response.index))
}

/// What the registration of an admitted job would do.
pub(super) async fn dry_run(call: &Call, job: orch_model::Job, with_diff: bool) -> Result<JobPlanResponse, Error> {
    let job = Arc::new(job);
    let run = call.agent.control()?.plan_job(job.clone()).await?;
    let diff = with_diff.then(|| {
        let mut diff = diff::diff(run.stored.as_deref(), &job);
        diff::annotate(&mut diff, &run.updates);
        diff
    });
    let parts = AllocListParts { resources: false, task_states: false };
    let acl = call.acl();
    let readable = |alloc: &&Arc<Allocation>| acl.allows(alloc.job.namespace.as_str(), &[Capability::ReadJob]);
    let preempted = run.preempted.iter().filter(readable).map(|alloc| AllocListStub::of(alloc, "", parts)).collect();
    let mut failed_tg_allocs = AllocMetric::by_group(&run.failed);
    AllocMetric::add_asks(&mut failed_tg_allocs, &job);
    let created = |eval: &orch_model::Evaluation| {
        let mut shape = Evaluation::of(eval);
        if eval.status == EvalStatus::Blocked {
            shape.failed_tg_allocs.clone_from(&failed_tg_allocs);
        }
        Evaluation { create_time: now().0, modify_time: now().0, ..shape }
    };
    Ok(JobPlanResponse {
        created_evals: run.created_evals.iter().map(created).collect(),
        annotations: Some(PlanAnnotations::of(&run.updates, preempted)),
        failed_tg_allocs,
        job_modify_index: run.stored.map_or(0, |stored| stored.job_modify_index.0),
        diff,
        next_periodic_launch: job.next_launch(now()).map(orch_api::Time).unwrap_or_default(),
        warnings: String::new(),
        index: run.index.0,
        waits_for: run.waits_for,
    })
}

async fn evaluate(mut call: Call, id: String) -> Result<Response, Error> {
    let request: JobEvaluateRequest = call.json_if_any().await?.unwrap_or_default();
    jobs::same_id(&request.job_id, &id)?;
    let key: JobKey = jobs::key(&call, &id);
    if request.eval_options.force_reschedule {
        let view = call.agent.control()?.view(Consistency::Stale).await?;
        let failed = view.allocs_of_job(&key).filter(|alloc| allocations::is_unreplaced(alloc)).map(|alloc| alloc.id);
        let failed: Vec<_> = failed.collect();
        drop(view);
        if !failed.is_empty() {
            allocations::reschedule(&call, failed, Trigger::JobRegister).await?;
        }
    }
    let command = commands::EvaluateJob { job: key, eval_id: new_eval_id() };
    let written = call.write_job(Command::EvaluateJob(command)).await?;
    jobs::registered(&call, &written, String::new())
}

async fn retry(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    let submitter = call.submitter().await?;
    let command = commands::RetryJob { key, eval_id: new_eval_id(), submitter };
    let written = call.write_job(Command::RetryJob(command)).await?;
    jobs::registered(&call, &written, String::new())
}
