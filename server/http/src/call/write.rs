//! Proposing commands, and the parts of their replies that responses contain.

use orch_model::{EvalId, StateIndex};
use orch_state::{Command, Committed, Reply, Submitter};
use uuid::Uuid;

use super::Call;
use crate::Response;
use crate::clock::now;
use crate::control::Consistency;
use crate::error::Error;

/// Outcome of a write about a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JobWritten {
    /// The index of the write, and of the evaluation that it created.
    pub(crate) index: StateIndex,
    /// The created evaluation; none for a scaling event without a new count.
    pub(crate) eval_id: Option<EvalId>,
    /// The index of the job's specification.
    pub(crate) job_modify_index: StateIndex,
}

/// Outcome of a write about a deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeploymentWritten {
    /// The index of the write, and of the evaluation that it created.
    pub(crate) index: StateIndex,
    /// The evaluation that was created, if one was.
    pub(crate) eval_id: Option<EvalId>,
    /// The index of the deployment.
    pub(crate) modify_index: StateIndex,
    /// The version to which the job was reverted, if any.
    pub(crate) reverted_to: Option<u64>,
}

/// Outcome of a write that may create several evaluations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EvalsWritten {
    /// The index of the write, and of the evaluations.
    pub(crate) index: StateIndex,
    /// The evaluations that were created.
    pub(crate) eval_ids: Vec<EvalId>,
}

impl EvalsWritten {
    /// The index of the evaluations; 0 if there are none.
    pub(crate) fn eval_create_index(&self) -> StateIndex {
        if self.eval_ids.is_empty() { StateIndex(0) } else { self.index }
    }
}

/// A random evaluation id. It is part of the command, because `apply` must be deterministic.
pub(crate) fn new_eval_id() -> EvalId {
    EvalId::from_uuid(Uuid::new_v4())
}

/// A random seed from which `apply` derives the ids of several evaluations.
pub(crate) fn new_seed() -> u64 {
    Uuid::new_v4().as_u64_pair().0
}

impl Call {
    /// Proposes a command.
    pub(crate) async fn propose(&self, command: Command) -> Result<Committed, Error> {
        self.permit_command(&command)?;
        let committed = self.agent.control()?.propose(command).await?;
        if orch_telemetry::traces::is_enabled() {
            Box::pin(crate::call::traces::record_request(self, &committed.reply, now())).await;
        }
        Ok(committed)
    }

    /// The caller, as the author of a version of a job. `None` without a token, and for the owner.
    pub(crate) async fn submitter(&self) -> Result<Option<Submitter>, Error> {
        let caller = self.caller();
        let accessor = caller.accessor();
        let workload = caller.workload();
        if caller.is_owner() || (accessor.is_none() && workload.is_none()) {
            return Ok(None);
        }
        let view = self.agent.control()?.view(Consistency::Stale).await?;
        let name = match workload {
            Some(workload) => format!("task {} of job {}", workload.task, workload.job_id),
            None => accessor.and_then(|id| view.acl_token(&id)).map(|token| token.name.clone()).unwrap_or_default(),
        };
        Ok(Some(Submitter { name, accessor }))
    }

    /// Proposes a command. The response is empty except for the index.
    pub(crate) async fn write_plain(&self, command: Command) -> Result<Response, Error> {
        let index = self.propose(command).await?.index;
        Ok(self.done_at(index))
    }

    /// Proposes a command about a job.
    pub(crate) async fn write_job(&self, command: Command) -> Result<JobWritten, Error> {
        let Committed { index, reply } = self.propose(command).await?;
        match reply {
            Reply::Job { eval_id, job_modify_index } => Ok(JobWritten { index, eval_id, job_modify_index }),
            other => Err(unexpected(&other)),
        }
    }

    /// Proposes a command about a deployment.
    pub(crate) async fn write_deployment(&self, command: Command) -> Result<DeploymentWritten, Error> {
        let Committed { index, reply } = self.propose(command).await?;
        match reply {
            Reply::Deployment { eval_id, modify_index, reverted_to } => {
                Ok(DeploymentWritten { index, eval_id, modify_index, reverted_to })
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Proposes a command that creates evaluations.
    pub(crate) async fn write_evals(&self, command: Command) -> Result<EvalsWritten, Error> {
        let Committed { index, reply } = self.propose(command).await?;
        match reply {
            Reply::Evals { eval_ids } => Ok(EvalsWritten { index, eval_ids }),
            other => Err(unexpected(&other)),
        }
    }
}

/// The error for a reply that does not belong to the command.
pub(crate) fn unexpected(reply: &Reply) -> Error {
    Error::internal(format!("unexpected reply from the state machine: {reply:?}"))
}
