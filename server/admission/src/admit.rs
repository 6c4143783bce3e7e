//! From a submitted job to the command that registers it.

use orch_acl::NamespaceCapability::{RegisterJob, SubmitJob};
use orch_model::admission::Report;
use orch_model::{EvalId, Job};
use orch_state::commands;

use crate::checks::{Denial, examine, permit_use_of_nodes};
use crate::inputs::Inputs;

/// A job that has its defaults, is valid, and that its submitter may register. Only [`admit`] makes one.
#[derive(Debug)]
pub struct AdmittedJob {
    job: Job,
    /// The warnings for the submitter.
    pub report: Report,
}

impl AdmittedJob {
    pub fn job(&self) -> &Job {
        &self.job
    }

    /// The command that registers the job. Its options have their defaults.
    pub fn into_command(self, eval_id: EvalId) -> commands::RegisterJob {
        commands::RegisterJob::new(self.job, eval_id)
    }
}

/// Why a job is not admitted.
#[derive(Debug)]
pub enum Refusal {
    /// The submitter lacks a permission. This takes precedence over errors in the job.
    Denied(Denial),
    /// The job has errors. It is handed back, so that the caller can try again with a newer state.
    Invalid { report: Report, job: Box<Job> },
}

/// Runs all checks on a job that is to be registered.
pub fn admit(inputs: &Inputs<'_>, mut job: Job) -> Result<AdmittedJob, Refusal> {
    // First, so that permissions are checked for the job as it will be stored, for example with its default namespace.
    let report = examine(inputs, &mut job);
    let submitter = inputs.permissions.submitter;
    // Not in the list of checks, because a revert runs those too, and has a capability of its own.
    if !submitter.allows(job.namespace.as_str(), &[SubmitJob, RegisterJob]) {
        return Err(Refusal::Denied(Denial::default()));
    }
    permit_use_of_nodes(submitter, &job).map_err(Refusal::Denied)?;
    if !report.is_accepted() {
        return Err(Refusal::Invalid { report, job: Box::new(job) });
    }
    Ok(AdmittedJob { job, report })
}
