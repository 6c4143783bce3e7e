//! The audit records of an application's writes, in the form of the requests that would have made them.

use orch_http::AuditStage;
use orch_model::JobKey;
use orch_model::apps::App;
use orch_model::load::ServiceName;
use orch_state::commands::{AppStep, ServiceAction, ServiceStep, WriteCause};
use serde_json::{Map, json};
use uuid::Uuid;

use super::AppRunner;
use crate::consensus::ConsensusError;

const PRUNE: &str = "prune";

/// A step that changes a job or a standalone service.
pub(super) struct Write {
    pub(super) subject: Subject,
    pub(super) cause: &'static str,
}

pub(super) enum Subject {
    Job(JobKey),
    Service(ServiceName),
}

impl Write {
    pub(super) fn of(app: &App, step: &AppStep) -> Option<Self> {
        if let AppStep::Yield { job, .. } = step {
            return Some(Self { subject: Subject::Job(job.clone()), cause: "handover" });
        }
        if let AppStep::Service(ServiceStep { name, action, .. }) = step {
            let cause = match action {
                ServiceAction::Write if app.service(name)?.is_due => "commit",
                ServiceAction::Write if app.sync.is_some() => "sync",
                ServiceAction::Write => "heal",
                ServiceAction::Prune => PRUNE,
                ServiceAction::Refuse(_) => return None,
            };
            return Some(Self { subject: Subject::Service(name.clone()), cause });
        }
        let AppStep::Write { job, cause, .. } = step else { return None };
        let cause = match cause {
            WriteCause::Commit => "commit",
            WriteCause::Sync => "sync",
            WriteCause::Heal => "heal",
            WriteCause::Prune => PRUNE,
        };
        Some(Self { subject: Subject::Job(job.clone()), cause })
    }
}

/// Carries `write` out between its two records. As for a request, nothing is written unless the first record is.
pub(super) async fn recorded(
    runner: &AppRunner,
    app: &App,
    Write { subject, cause }: &Write,
    write: impl Future<Output = Result<(), ConsensusError>>,
) -> Result<(), ConsensusError> {
    let Some(trail) = &runner.server.config.gitops.audit else { return write.await };
    let state = runner.server.node.store().snapshot();
    let (endpoint, target_namespace, file) = match subject {
        Subject::Job(job) => {
            let file = state.managed_job(&app.key, job).map(|managed| managed.rendering.file.clone());
            (format!("/v1/job/{}", job.job_id), job.namespace.as_str(), file)
        }
        Subject::Service(name) => {
            let file = app.service(name).map(|managed| managed.rendering.file.clone());
            (format!("/v1/orch/standalone-service/{}", name.name), name.namespace.as_str(), file)
        }
    };
    let revision = state.revisions(&app.key).next_back().cloned();
    drop(state);
    let mut request = json!({
        "id": Uuid::new_v4(),
        "operation": if *cause == PRUNE { "DELETE" } else { "PUT" },
        "endpoint": endpoint,
        "namespace": { "id": target_namespace },
        "node_meta": { "ip": trail.address },
    });
    let (name, namespace) = (&app.key.name, &app.key.namespace);
    let by = if let Some(revision) = revision.filter(|_| app.is_submitted()) {
        let (number, accessor) = (revision.number, revision.accessor);
        request["application"] = json!({
            "name": name, "kind": app.key.kind, "revision": number, "accessor_id": accessor, "cause": cause,
        });
        format!("revision {number} of {}", app.key.described())
    } else {
        let commit = app.applied_commit();
        request["source"] =
            json!({ "name": name, "namespace": namespace, "file": file, "commit": commit, "cause": cause });
        format!("source {name} at {commit}")
    };
    let unrecorded = |error| ConsensusError::Internal(format!("cannot write the audit log: {error}"));
    trail.write(AuditStage::OperationReceived, &request, Map::new()).await.map_err(unrecorded)?;
    let result = write.await;
    let status_code = match &result {
        Ok(()) => 200,
        Err(ConsensusError::Rejected(_)) => 409,
        Err(_) => 500,
    };
    let (kind, name) = match subject {
        Subject::Job(job) => ("job", job.job_id.to_string()),
        Subject::Service(service) => ("standalone service", service.name.to_string()),
    };
    let verb = if *cause == PRUNE { "Stop" } else { "Deploy and run" };
    let details = [
        ("action".to_owned(), json!({ "text": format!("{verb} a {kind}"), "subject": name, "read_only": false })),
        ("decision".to_owned(), json!({ "allowed": true, "by": by })),
        ("response".to_owned(), json!({ "status_code": status_code })),
    ];
    trail.write(AuditStage::OperationComplete, &request, Map::from_iter(details)).await.map_err(unrecorded)?;
    result
}
