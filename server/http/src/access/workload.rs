//! Callers that are tasks of jobs, and identify themselves with a signed token.

use std::sync::Arc;

use orch_acl::Workload;
use orch_identity::{Claims, verify};
use orch_model::Timestamp;
use orch_model::acl::AclPolicy;
use orch_state::State;

use crate::error::{Error, Kind};

/// A task that has proven who it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TaskIdentity {
    pub(crate) workload: Workload,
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
        let workload = Workload {
            namespace: workload.namespace.to_string(),
            job_id: workload.job_id.to_string(),
            group,
            task: workload.task,
        };
        Ok(Self { workload, expires: exp.map(|seconds| Timestamp(seconds.saturating_mul(1_000_000_000))) })
    }
}

/// The policies that are attached to a task, by name.
pub(crate) fn policies_of<'a>(state: &'a State, workload: &'a Workload) -> impl Iterator<Item = &'a Arc<AclPolicy>> {
    state.acl_policies().filter(|policy| {
        policy.workloads.as_ref().is_some_and(|scope| {
            workload.is_covered_by(scope.namespace.as_str(), scope.job_id.as_str(), &scope.group, &scope.task)
        })
    })
}
