//! What a commit would change, with the scheduler's verdict on each job.

use std::sync::Arc;

use orch_api::gitops::{SourceDiff, SourceJobDiff};
use orch_api::job::JobPlanResponse;
use orch_apps::{Cluster, JobPreview, Preview};
use orch_model::gitops::check_reference;

use super::{key, may_read, not_found, permit_further_namespaces};
use crate::Response;
use crate::access::denied;
use crate::call::{Call, query};
use crate::clock::now;
use crate::control::{Consistency, Scope, Table};
use crate::error::{Error, Kind};
use crate::route::Capability;
use crate::routes::job;

pub(super) async fn read(call: Call, name: String) -> Result<Response, Error> {
    let key = key(&call, name);
    let control = call.agent.control()?;
    let (view, meta) = query::view(&call, &[Scope::Namespace(Table::Sources, key.namespace.clone())]).await?;
    let source = Arc::clone(view.source(&key).ok_or_else(not_found)?);
    drop(view);
    permit_further_namespaces(&call, &source, Capability::ReadJob)?;
    let commit = match call.params.get("ref") {
        "" if source.applied_commit.is_empty() => {
            return Err(Error::new(Kind::Conflict, "the source has no valid commit yet"));
        }
        "" => None,
        // It uses the source's credentials, for files that the cluster does not run.
        _ if !call.acl().allows(key.namespace.as_str(), &[Capability::PlanJob, Capability::SubmitJob]) => {
            return Err(denied());
        }
        reference => {
            check_reference(reference).map_err(Error::invalid)?;
            Some(control.render_commit(&source, reference).await?)
        }
    };

    let id = commit.as_ref().map_or(&source.applied_commit, |commit| &commit.id).clone();
    let view = control.view(Consistency::Linearizable).await?;
    let agent = Arc::clone(&call.agent);
    let preview = tokio::task::spawn_blocking(move || {
        let requires_tokens = agent.is_secured();
        let cluster = Cluster {
            settings: &agent.info.admission,
            region: &agent.info.region,
            requires_tokens,
            allowed_urls: &[],
            now: now(),
        };
        orch_apps::preview(&view, cluster, &source, commit.as_ref())
    });
    let Preview { jobs, warnings } =
        preview.await.map_err(|error| Error::internal(error.to_string()))?.map_err(Error::invalid)?;

    let mut diff = SourceDiff { commit: id, jobs: Vec::new(), warnings };
    for JobPreview { key, file, changed_job, differs, mut notes } in jobs {
        if !may_read(&call, key.namespace.as_str()) {
            continue;
        }
        let plan = match changed_job {
            Some(job) => job::dry_run(&call, job, true)
                .await
                .map_err(|error| notes.push(format!("It would be refused: {error}")))
                .ok()
                // That of the whole log would make two equal diffs differ.
                .map(|plan| JobPlanResponse { index: 0, ..plan }),
            None => None,
        };
        diff.jobs.push(SourceJobDiff {
            id: key.job_id.to_string(),
            namespace: key.namespace.to_string(),
            file,
            differs,
            notes,
            plan,
        });
    }
    let mut response = call.answer(&diff)?;
    meta.write_to(response.headers_mut());
    Ok(response)
}
