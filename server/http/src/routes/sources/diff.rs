//! What a commit would change, with the scheduler's verdict on each job.

use std::sync::Arc;

use orch_api::gitops::SourceDiff;
use orch_apps::Preview;
use orch_model::gitops::check_reference;

use super::{key, may_read, not_found, permit_further_namespaces};
use crate::Response;
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table};
use crate::error::{Error, Kind};
use crate::route::Capability;
use crate::routes::apps;

pub(super) async fn read(call: Call, name: String) -> Result<Response, Error> {
    let key = key(&call, name);
    let control = call.agent.control()?;
    let (view, meta) = query::view(&call, &[Scope::Namespace(Table::Apps, key.namespace.clone())]).await?;
    let source = Arc::clone(view.app(&key).ok_or_else(not_found)?);
    drop(view);
    permit_further_namespaces(&call, &source, Capability::ReadJob)?;
    let commit = match call.params.get("ref") {
        "" if source.applied_commit().is_empty() => {
            return Err(Error::new(Kind::Conflict, "the source has no valid commit yet"));
        }
        "" => None,
        reference => {
            // It uses the source's credentials, for files that the cluster does not run.
            call.require(key.namespace.as_str(), &[Capability::PlanJob, Capability::SubmitJob])?;
            check_reference(reference).map_err(Error::invalid)?;
            Some(control.render_commit(&source, reference).await?)
        }
    };

    let id = commit.as_ref().map_or(source.applied_commit(), |commit| &commit.id).to_owned();
    let view = control.view(Consistency::Linearizable).await?;
    let agent = Arc::clone(&call.agent);
    let preview =
        tokio::task::spawn_blocking(move || orch_apps::preview(&view, apps::cluster(&agent), &source, commit.as_ref()));
    let Preview { jobs, mut services, warnings } =
        preview.await.map_err(|error| Error::internal(error.to_string()))?.map_err(Error::invalid)?;

    services.retain(|service| may_read(&call, &service.namespace));
    let mut diff = SourceDiff { commit: id, jobs: Vec::new(), services, warnings };
    for job in jobs.into_iter().filter(|job| may_read(&call, job.key.namespace.as_str())) {
        diff.jobs.push(apps::planned(&call, job).await);
    }
    let mut response = call.answer(&diff)?;
    meta.write_to(response.headers_mut());
    Ok(response)
}
