//! The audit records of a source's writes, in the form of the requests that would have made them.

use orch_http::AuditStage;
use orch_model::JobKey;
use orch_model::gitops::GitSource;
use orch_state::commands::WriteCause;
use serde_json::{Map, json};
use uuid::Uuid;

use super::SourceRunner;
use crate::consensus::ConsensusError;

/// Carries `write` out between its two records. As for a request, nothing is written unless the first record is.
pub(super) async fn recorded(
    runner: &SourceRunner,
    source: &GitSource,
    job: &JobKey,
    cause: WriteCause,
    write: impl Future<Output = Result<(), ConsensusError>>,
) -> Result<(), ConsensusError> {
    let Some(trail) = &runner.server.config.gitops.audit else { return write.await };
    let file = runner
        .server
        .node
        .store()
        .snapshot()
        .managed_job(&source.key, job)
        .map(|managed| managed.rendering.file.clone());
    let request = json!({
        "id": Uuid::new_v4(),
        "operation": if cause == WriteCause::Prune { "DELETE" } else { "PUT" },
        "endpoint": format!("/v1/job/{}", job.job_id),
        "namespace": { "id": job.namespace },
        "node_meta": { "ip": trail.address },
        "source": { "name": source.key.name, "namespace": source.key.namespace, "file": file, "commit": source.applied_commit, "cause": cause },
    });
    let unrecorded = |error| ConsensusError::Internal(format!("cannot write the audit log: {error}"));
    trail.write(AuditStage::OperationReceived, &request, Map::new()).await.map_err(unrecorded)?;
    let result = write.await;
    let status_code = match &result {
        Ok(()) => 200,
        Err(ConsensusError::Rejected(_)) => 409,
        Err(_) => 500,
    };
    let details = [
        (
            "decision".to_owned(),
            json!({ "allowed": true, "by": format!("source {} at {}", source.key.name, source.applied_commit) }),
        ),
        ("response".to_owned(), json!({ "status_code": status_code })),
    ];
    trail.write(AuditStage::OperationComplete, &request, Map::from_iter(details)).await.map_err(unrecorded)?;
    result
}
