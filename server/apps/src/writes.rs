//! The commands with which an application registers and stops jobs, also in several regions.

use std::sync::Arc;

use orch_api::JobSubmission;
use orch_api::job::JobRegisterRequest;
use orch_model::acl::SecretHash;
use orch_model::apps::{App, ManagedJob, Removal};
use orch_model::region::{OnFailure, OrderedRequest, RolloutId, RolloutOrder};
use orch_model::seed::Seed;
use orch_model::{EvalId, Job};
use orch_state::commands::{DeregisterJob, JobWrite, RegisterJob, RetryJob};
use orch_state::region_rollout::{RegionRollout, RegionalChange};
use orch_state::{State, Submission, Submitter};

use crate::rights::Cluster;

pub(crate) struct Writer<'a> {
    pub(crate) state: &'a State,
    pub(crate) cluster: Cluster<'a>,
    pub(crate) app: &'a App,
    /// The token with which other regions authorise a rollout.
    pub(crate) author: Option<SecretHash>,
    pub(crate) seed: Seed,
}

impl Writer<'_> {
    pub(crate) fn eval_id(&mut self) -> EvalId {
        EvalId::from_uuid(self.seed.uuid())
    }

    fn submitter(&self, managed: &ManagedJob) -> Option<Submitter> {
        let Some(source) = &self.app.source else {
            let revision = self.state.revisions(&self.app.key).next_back()?;
            let submitter = Submitter { name: revision.author.clone(), accessor: revision.accessor };
            return (submitter != Submitter::default()).then_some(submitter);
        };
        let name = format!("source {}, {} at {}", self.app.key.name, managed.rendering.file, source.applied_commit);
        Some(Submitter { name, accessor: None })
    }

    pub(crate) fn register(&mut self, managed: &ManagedJob, mut command: RegisterJob) -> Result<JobWrite, String> {
        let rendering = &managed.rendering;
        let sent = JobSubmission {
            source: rendering.text.clone(),
            format: rendering.format.clone(),
            variables: rendering.variables.clone(),
            ..JobSubmission::default()
        };
        let JobSubmission { source, format, variables, .. } = sent.clone();
        let submission =
            Submission { source, format, variables, submitter: self.submitter(managed), ..Submission::default() };
        command.submission = (submission != Submission::default()).then_some(submission);
        if rendering.job.regions().next().is_none() {
            return Ok(JobWrite::Register(Box::new(command)));
        }
        // Other regions get the job as its file has it, before admission fills in this region's values.
        let job = Some(Arc::new(rendering.job.clone()));
        let request = JobRegisterRequest { job, submission: Some(sent), ..JobRegisterRequest::default() };
        let body = serde_json::to_string(&request).map_err(|error| error.to_string())?;
        let strategy = rendering.job.multiregion.as_ref().and_then(|multiregion| multiregion.strategy.as_ref());
        let order = RolloutOrder {
            max_parallel: strategy.and_then(|strategy| strategy.max_parallel.try_into().ok()).unwrap_or_default(),
            on_failure: strategy.and_then(|strategy| OnFailure::parse(&strategy.on_failure)).unwrap_or_default(),
            ..self.order(&rendering.job, OrderedRequest::Register { body })?
        };
        Ok(self.rollout(order, RegionalChange::Register(Arc::new(command))))
    }

    pub(crate) fn retry(&mut self, managed: &ManagedJob) -> JobWrite {
        JobWrite::Retry(RetryJob { key: managed.key(), eval_id: self.eval_id(), submitter: self.submitter(managed) })
    }

    /// Only a command asks for a purge. Otherwise the job's versions and logs stay.
    pub(crate) fn stop(&mut self, managed: &ManagedJob) -> Result<JobWrite, String> {
        let purge = managed.removal() == Some(Removal::Purge);
        let command = DeregisterJob {
            job: managed.key(),
            purge,
            eval_id: self.eval_id(),
            eval_priority: None,
            no_shutdown_delay: false,
            submitter: self.submitter(managed),
        };
        if managed.rendering.job.regions().next().is_none() {
            return Ok(JobWrite::Stop(command));
        }
        let order = self.order(&managed.rendering.job, OrderedRequest::Stop { purge, no_shutdown_delay: false })?;
        Ok(self.rollout(order, RegionalChange::Stop(command)))
    }

    /// An order that all regions carry out at once.
    fn order(&mut self, job: &Job, request: OrderedRequest) -> Result<RolloutOrder, String> {
        if self.cluster.requires_tokens && self.author.is_none() {
            return Err(
                "a job for several regions needs a global token, as the item `token` of the source's credentials"
                    .to_owned(),
            );
        }
        let key = job.key();
        let id = RolloutId { stamp: self.state.next_rollout_stamp(&key, self.cluster.now), unique: self.seed.uuid() };
        let regions = job.regions().map(str::to_owned).collect();
        Ok(RolloutOrder {
            job: key,
            id,
            regions,
            max_parallel: 0,
            on_failure: OnFailure::FailLocal,
            author: self.author,
            request,
        })
    }

    fn rollout(&self, order: RolloutOrder, change: RegionalChange) -> JobWrite {
        JobWrite::RollOut(Box::new(RegionRollout::new(order, self.cluster.region.to_owned(), change)))
    }
}
