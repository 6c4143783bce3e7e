//! Callers that are tasks of jobs, and identify themselves with a signed token.

use orch_acl::Workload;
use orch_identity::{Claims, verify};
use orch_model::Timestamp;
use orch_state::State;

use crate::error::{Error, Kind};

/// A task that has proven who it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TaskIdentity {
    pub(crate) workload: Workload,
    /// Whether the job gives the task one of its tokens. Only a server knows that.
    pub(super) has_own_token: bool,
    /// When its token expires. It ends with its allocation, too.
    pub(crate) expires: Option<Timestamp>,
}

impl TaskIdentity {
    /// The task that `token` belongs to. Fails if the token is not valid, or its allocation has ended.
    pub(super) fn from_token(state: &State, token: &str) -> Result<Self, Error> {
        let forbidden = |reason: String| Error::new(Kind::Forbidden, reason);
        let claims =
            verify(token, |id| state.signing_key(id).cloned()).map_err(|error| forbidden(error.to_string()))?;
        let Claims { exp, workload, .. } = claims;
        let alloc = state.alloc(&workload.alloc_id).filter(|alloc| !alloc.is_client_terminal());
        let alloc = alloc.ok_or_else(|| forbidden("the allocation of the identity token has ended".into()))?;
        let group = alloc.task_group().map(|group| group.name.clone()).unwrap_or_default();
        let task = alloc.task_group().and_then(|group| group.task(&workload.task));
        let mut identities = task.into_iter().flat_map(|task| task.identity.iter().chain(&task.identities));
        let has_own_token = identities.any(|identity| identity.env || identity.file);
        let workload = Workload {
            namespace: workload.namespace.to_string(),
            job_id: workload.job_id.to_string(),
            group,
            task: workload.task,
        };
        Ok(Self {
            workload,
            has_own_token,
            expires: exp.map(|seconds| Timestamp(seconds.saturating_mul(1_000_000_000))),
        })
    }
}
