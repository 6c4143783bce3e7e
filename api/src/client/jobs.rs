//! Jobs.

use std::sync::Arc;

use http::Method;
use orch_model::Job;
use orch_model::job::ScalingPolicy;
use orch_model::scaling::AutoscalingStatus;

use super::{Client, Error, NO_BODY, QueryMeta, QueryOptions, path, unset_fields};
use crate::allocation::AllocListStub;
use crate::deployment::Deployment;
use crate::evaluation::Evaluation;
use crate::job::{
    EvalOptions, JobDeregisterResponse, JobDispatchRequest, JobDispatchResponse, JobEvaluateRequest, JobListStub,
    JobParseRequest, JobPlanRequest, JobPlanResponse, JobRegisterRequest, JobRegisterResponse, JobRevertRequest,
    JobStabilityRequest, JobStabilityResponse, JobSubmission, JobSummary, JobTagResponse, JobValidateRequest,
    JobValidateResponse, JobVersionsResponse, PeriodicForceResponse, TagVersionRequest,
};
use crate::job_statuses::JobStatusRow;
use crate::queue::{JobQueue, QueueCancelResponse};
use crate::scaling::{JobScaleStatus, ScalingPolicyListStub, ScalingRequest};
use crate::why::JobReasons;

/// Options for stopping a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DeregisterOptions {
    /// Whether the job is deleted as well.
    pub purge: bool,
    pub no_shutdown_delay: bool,
    /// Priority of the evaluation; defaults to the job's priority.
    pub eval_priority: Option<u16>,
}

impl Client {
    pub async fn jobs(&self, options: &QueryOptions) -> Result<(Vec<JobListStub>, QueryMeta), Error> {
        self.get("/v1/jobs", options).await
    }

    /// Jobs with the state of their allocations; with the parameter `counts=true`, with their health instead.
    pub async fn job_statuses(&self, options: &QueryOptions) -> Result<(Vec<JobStatusRow>, QueryMeta), Error> {
        self.get("/v1/jobs/statuses", options).await
    }

    /// A job as it is stored.
    pub async fn job(&self, id: &str, options: &QueryOptions) -> Result<(Job, QueryMeta), Error> {
        self.get(&path(["job", id]), options).await
    }

    /// Why a job is in its present state.
    pub async fn job_reasons(&self, id: &str) -> Result<JobReasons, Error> {
        self.get(&path(["orch", "job", id, "why"]), &QueryOptions::default()).await.map(|(reasons, _)| reasons)
    }

    /// A sentence for each volume, host path and sticky disk of a job, with its node.
    pub async fn job_local_data(&self, id: &str) -> Result<Vec<String>, Error> {
        self.get(&path(["orch", "job", id, "local-data"]), &QueryOptions::default()).await.map(|(places, _)| places)
    }

    /// Registers a job; safe to repeat with the same content.
    pub async fn register_job(&self, request: &JobRegisterRequest) -> Result<JobRegisterResponse, Error> {
        self.write(Method::PUT, "/v1/jobs", &[], Some(&unset_fields::as_null(request)?)).await
    }

    /// Stops a job; safe to repeat.
    pub async fn deregister_job(&self, id: &str, options: DeregisterOptions) -> Result<JobDeregisterResponse, Error> {
        self.deregister(id, options, &[]).await
    }

    /// As [`Self::deregister_job`], in all regions of a multiregion job. A region that is away follows when it returns.
    pub async fn deregister_job_globally(
        &self,
        id: &str,
        options: DeregisterOptions,
    ) -> Result<JobDeregisterResponse, Error> {
        self.deregister(id, options, &[("global", "true")]).await
    }

    async fn deregister(
        &self,
        id: &str,
        options: DeregisterOptions,
        more: &[(&str, &str)],
    ) -> Result<JobDeregisterResponse, Error> {
        let priority = options.eval_priority.map(|priority| priority.to_string());
        let mut params = vec![("purge", bool_text(options.purge))];
        params.extend(more);
        if options.no_shutdown_delay {
            params.push(("no_shutdown_delay", "true"));
        }
        if let Some(priority) = &priority {
            params.push(("eval_priority", priority));
        }
        self.write(Method::DELETE, &path(["job", id]), &params, NO_BODY).await
    }

    /// Parses a job specification in HCL.
    pub async fn parse_job(&self, request: &JobParseRequest) -> Result<Job, Error> {
        self.write(Method::PUT, "/v1/jobs/parse", &[], Some(request)).await
    }

    /// Shows what registering a job would change.
    pub async fn plan_job(&self, id: &str, request: &JobPlanRequest) -> Result<JobPlanResponse, Error> {
        self.write(Method::PUT, &path(["job", id, "plan"]), &[], Some(&unset_fields::as_null(request)?)).await
    }

    /// Validates a job without registering it.
    pub async fn validate_job(&self, job: Arc<Job>) -> Result<JobValidateResponse, Error> {
        let request = unset_fields::as_null(&JobValidateRequest { job: Some(job) })?;
        self.write(Method::PUT, "/v1/validate/job", &[], Some(&request)).await
    }

    /// Creates an evaluation of a job.
    pub async fn evaluate_job(&self, id: &str, force_reschedule: bool) -> Result<JobRegisterResponse, Error> {
        let request = JobEvaluateRequest { job_id: id.to_owned(), eval_options: EvalOptions { force_reschedule } };
        self.write(Method::PUT, &path(["job", id, "evaluate"]), &[], Some(&request)).await
    }

    /// Runs the failed and skipped groups of a job again.
    pub async fn retry_job(&self, id: &str) -> Result<JobRegisterResponse, Error> {
        self.write(Method::PUT, &path(["orch", "job", id, "retry"]), &[], None::<&()>).await
    }

    /// Dispatches a parameterized job; safe to repeat with an idempotency token.
    pub async fn dispatch_job(
        &self,
        id: &str,
        request: &JobDispatchRequest,
        idempotency_token: &str,
    ) -> Result<JobDispatchResponse, Error> {
        let params = [("idempotency_token", idempotency_token)];
        self.write(Method::PUT, &path(["job", id, "dispatch"]), &params, Some(request)).await
    }

    /// The first `limit` waiting jobs of each namespace, or only `job` and its children.
    pub async fn job_queue(&self, job: Option<&str>, limit: u32) -> Result<JobQueue, Error> {
        let limit = limit.to_string();
        let params = [("job", job.unwrap_or_default()), ("limit", limit.as_str())];
        self.get_with("/v1/orch/queue", &QueryOptions::default(), &params).await.map(|(queue, _)| queue)
    }

    /// Starts no more children of a parameterized or periodic job.
    pub async fn hold_children(&self, id: &str) -> Result<(), Error> {
        self.write_bytes(Method::PUT, &path(["orch", "job", id, "queue", "hold"]), &[], None::<&()>).await.map(drop)
    }

    /// Ends a hold.
    pub async fn resume_children(&self, id: &str) -> Result<(), Error> {
        self.write_bytes(Method::PUT, &path(["orch", "job", id, "queue", "resume"]), &[], None::<&()>).await.map(drop)
    }

    /// Stops the children of a job that wait.
    pub async fn cancel_children(&self, id: &str) -> Result<QueueCancelResponse, Error> {
        self.write(Method::PUT, &path(["orch", "job", id, "queue", "cancel"]), &[], None::<&()>).await
    }

    /// Gives a version of a job a name.
    pub async fn tag_job_version(
        &self,
        id: &str,
        name: &str,
        request: &TagVersionRequest,
    ) -> Result<JobTagResponse, Error> {
        self.write(Method::PUT, &path(["job", id, "versions", name, "tag"]), &[], Some(request)).await
    }

    /// Removes the name of a version of a job.
    pub async fn untag_job_version(&self, id: &str, name: &str) -> Result<JobTagResponse, Error> {
        self.write(Method::DELETE, &path(["job", id, "versions", name, "tag"]), &[], NO_BODY).await
    }

    /// The scaling policies of jobs; `job` and `kind` limit the list unless they are empty.
    pub async fn scaling_policies(
        &self,
        job: &str,
        kind: &str,
        options: &QueryOptions,
    ) -> Result<(Vec<ScalingPolicyListStub>, QueryMeta), Error> {
        let given = [("job", job), ("type", kind)].into_iter().filter(|(_, value)| !value.is_empty());
        self.get_with("/v1/scaling/policies", options, &given.collect::<Vec<_>>()).await
    }

    /// A scaling policy by its ID, or by a unique prefix of it.
    pub async fn scaling_policy(&self, id: &str, options: &QueryOptions) -> Result<(ScalingPolicy, QueryMeta), Error> {
        self.get(&path(["scaling", "policy", id]), options).await
    }

    /// What the built-in autoscaler sees and decides for the groups of a job.
    pub async fn job_autoscaling(&self, id: &str) -> Result<Vec<AutoscalingStatus>, Error> {
        self.get(&path(["orch", "job", id, "autoscaling"]), &QueryOptions::default()).await.map(|(groups, _)| groups)
    }

    /// Launches a periodic job now.
    pub async fn force_periodic_job(&self, id: &str) -> Result<PeriodicForceResponse, Error> {
        self.write(Method::PUT, &path(["job", id, "periodic", "force"]), &[], NO_BODY).await
    }

    /// The allocations of a job; with `all`, also those of earlier incarnations.
    pub async fn job_allocations(
        &self,
        id: &str,
        all: bool,
        options: &QueryOptions,
    ) -> Result<(Vec<AllocListStub>, QueryMeta), Error> {
        self.get_with(&path(["job", id, "allocations"]), options, &[("all", bool_text(all))]).await
    }

    /// The evaluations of a job.
    pub async fn job_evaluations(
        &self,
        id: &str,
        options: &QueryOptions,
    ) -> Result<(Vec<Evaluation>, QueryMeta), Error> {
        self.get(&path(["job", id, "evaluations"]), options).await
    }

    /// Number of a job's allocations per status.
    pub async fn job_summary(&self, id: &str, options: &QueryOptions) -> Result<(JobSummary, QueryMeta), Error> {
        self.get(&path(["job", id, "summary"]), options).await
    }

    /// The versions of a job, newest first; with `diffs`, also the changes between them.
    pub async fn job_versions(
        &self,
        id: &str,
        diffs: bool,
        options: &QueryOptions,
    ) -> Result<(JobVersionsResponse, QueryMeta), Error> {
        self.get_with(&path(["job", id, "versions"]), options, &[("diffs", bool_text(diffs))]).await
    }

    /// Reverts a job to an earlier version; with `enforce_prior`, only if it is at that version now.
    pub async fn revert_job(
        &self,
        id: &str,
        version: u64,
        enforce_prior: Option<u64>,
    ) -> Result<JobRegisterResponse, Error> {
        let request =
            JobRevertRequest { job_id: id.to_owned(), job_version: version, enforce_prior_version: enforce_prior };
        self.write(Method::PUT, &path(["job", id, "revert"]), &[], Some(&request)).await
    }

    /// Marks a version of a job as stable or not; safe to repeat.
    pub async fn set_job_stability(&self, id: &str, version: u64, stable: bool) -> Result<JobStabilityResponse, Error> {
        let request = JobStabilityRequest { job_id: id.to_owned(), job_version: version, stable };
        self.write(Method::PUT, &path(["job", id, "stable"]), &[], Some(&request)).await
    }

    /// Scaling status of a job's groups.
    pub async fn job_scale_status(
        &self,
        id: &str,
        options: &QueryOptions,
    ) -> Result<(JobScaleStatus, QueryMeta), Error> {
        self.get(&path(["job", id, "scale"]), options).await
    }

    /// Changes the count of a group, or records a scaling event.
    pub async fn scale_job(&self, id: &str, request: &ScalingRequest) -> Result<JobRegisterResponse, Error> {
        self.write(Method::PUT, &path(["job", id, "scale"]), &[], Some(request)).await
    }

    /// The deployments of a job, newest last; with `all`, also those of earlier incarnations.
    pub async fn job_deployments(
        &self,
        id: &str,
        all: bool,
        options: &QueryOptions,
    ) -> Result<(Vec<Deployment>, QueryMeta), Error> {
        self.get_with(&path(["job", id, "deployments"]), options, &[("all", bool_text(all))]).await
    }

    /// The newest deployment of a job, if it has one.
    pub async fn job_latest_deployment(
        &self,
        id: &str,
        options: &QueryOptions,
    ) -> Result<(Option<Deployment>, QueryMeta), Error> {
        self.get(&path(["job", id, "deployment"]), options).await
    }

    /// The source from which a version of a job was parsed.
    pub async fn job_submission(
        &self,
        id: &str,
        version: u64,
        options: &QueryOptions,
    ) -> Result<(JobSubmission, QueryMeta), Error> {
        let version = version.to_string();
        self.get_with(&path(["job", id, "submission"]), options, &[("version", &version)]).await
    }
}

pub(super) const fn bool_text(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}
