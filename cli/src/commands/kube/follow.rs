//! Waits for the jobs of a command.

use std::time::Duration;

use orch_api::client::QueryOptions;
use orch_api::why::JobHealth;
use orch_kube::Phase;
use orch_model::job::JobStatus;

use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, SUCCESS};
use crate::output::Verbose;
use crate::views::reasons;
use crate::{monitor, retry, terminal};

/// A job whose change has yet to end.
pub(super) struct Followed {
    pub(super) context: Context,
    pub(super) job: String,
    pub(super) phase: Phase,
    pub(super) start: Start,
    /// Whether the command fails unless the job is well in the end.
    pub(super) must_serve: bool,
}

pub(super) enum Start {
    /// The evaluation of this command's request.
    Evaluation(String),
    /// The servers make a version for a changed secret, after this index of the job.
    VersionAfter(u64),
    /// An earlier command has begun the change.
    Earlier,
    /// Nothing changes.
    Never,
}

pub(super) enum BatchState {
    /// Collected, or never submitted.
    Absent,
    Running,
    Completed,
    Failed(String),
}

pub(super) async fn batch_state(context: &Context, name: &str) -> anyhow::Result<BatchState> {
    let options = QueryOptions::default();
    let job = match retry::read(async || context.client.job(name, &options).await).await {
        Err(error) if error.is_not_found() => return Ok(BatchState::Absent),
        found => found?.0,
    };
    if !job.is_batch() {
        return Ok(BatchState::Absent);
    } else if job.status != JobStatus::Dead {
        return Ok(BatchState::Running);
    }
    let reasons = retry::read(async || context.job_reasons(name).await).await?;
    Ok(match reasons.health {
        Some(JobHealth::Complete | JobHealth::ScaledToZero) => BatchState::Completed,
        Some(JobHealth::Failing | JobHealth::Degraded | JobHealth::Stopped) => BatchState::Failed(reasons.summary.text),
        _ => BatchState::Running,
    })
}

impl Followed {
    /// Returns whether the hook has succeeded.
    pub(super) async fn wait_for_hook(&self) -> anyhow::Result<bool> {
        let mut options = QueryOptions { wait: Some(monitor::WAIT), ..QueryOptions::default() };
        loop {
            match batch_state(&self.context, &self.job).await? {
                BatchState::Absent | BatchState::Completed => return Ok(true),
                BatchState::Failed(cause) => {
                    terminal::err(format!("The hook {} has failed: {cause}. The same command runs it again", self.job));
                    return Ok(false);
                }
                BatchState::Running => {}
            }
            let allocations = async || self.context.client.job_allocations(&self.job, false, &options).await;
            options.index = retry::read(allocations).await?.1.index;
        }
    }

    /// `None` if there is nothing to follow.
    async fn evaluation(&self) -> anyhow::Result<Option<String>> {
        let client = &self.context.client;
        match self.start {
            Start::Evaluation(ref id) => return Ok(Some(id.clone()).filter(|id| !id.is_empty())),
            Start::VersionAfter(index) => {
                // No version comes if only the credentials of a registry have changed.
                let mut options = QueryOptions::default();
                let wait = async {
                    loop {
                        let (job, meta) = retry::read(async || client.job(&self.job, &options).await).await?;
                        if job.job_modify_index.0 > index {
                            return anyhow::Ok(());
                        }
                        options.index = meta.index;
                    }
                };
                let Ok(changed) = tokio::time::timeout(Duration::from_secs(10), wait).await else { return Ok(None) };
                changed?;
            }
            Start::Never => return Ok(None),
            Start::Earlier => {}
        }
        let (evaluations, _) = client.job_evaluations(&self.job, &QueryOptions::default()).await?;
        Ok(evaluations.into_iter().max_by_key(|evaluation| evaluation.create_index).map(|evaluation| evaluation.id))
    }
}

/// The exit code is the worst of `job run` for each job, and a failure if a job is not well afterwards.
pub(super) async fn all(jobs: &[Followed], verbose: Verbose) -> CommandResult {
    let mut worst = SUCCESS;
    for followed in jobs {
        // A hook behind a workload that has failed would wait for nothing.
        if followed.phase == Phase::After && worst != SUCCESS {
            break;
        }
        let Some(evaluation) = followed.evaluation().await? else { continue };
        terminal::out(format!("\n{}\n", followed.context.style.bold(&format!("Job {}", followed.job))));
        let code = monitor::rollout(&followed.context, &evaluation, verbose).await?;
        if followed.phase != Phase::Main && (code != SUCCESS || !followed.wait_for_hook().await?) {
            return Ok(code.max(FAILURE));
        }
        worst = worst.max(code);
    }
    if worst != SUCCESS {
        return Ok(worst);
    }
    // A deployment that has succeeded does not say that its job is still well, and an unchanged job has none.
    for followed in jobs.iter().filter(|followed| followed.must_serve) {
        let why = retry::read(async || followed.context.job_reasons(&followed.job).await).await?;
        if let Some(health) = why.health.filter(|health| health.is_problem()) {
            let next = reasons::next_step(&why.summary.command);
            terminal::err(
                format!("Job {} is {health}: {}\n{next}", followed.job, reasons::sentence(&why.summary)).trim_end(),
            );
            worst = FAILURE;
        }
    }
    Ok(worst)
}
