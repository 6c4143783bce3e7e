//! Deployments.

use std::sync::Arc;

use orch_api::deployment::{
    DeploymentAllocHealthRequest, DeploymentPauseRequest, DeploymentPromoteRequest, DeploymentUpdateResponse,
};
use orch_api::{AllocListStub, Deployment as DeploymentShape};
use orch_model::{AllocId, Deployment, DeploymentId, JobKey};
use orch_state::Command;
use orch_state::commands::{self, DeploymentChange, DeploymentFailure};

use super::allocations;
use crate::Response;
use crate::call::write::{DeploymentWritten, new_eval_id};
use crate::call::{Call, query};
use crate::control::{Scope, Table, View};
use crate::error::Error;
use crate::list::{Order, Page, Rows, created_range, page, sorted, to_value};
use crate::protocol::ids;
use crate::protocol::lenient::field_names;
use crate::protocol::params::Read;
use crate::route::{Access, Capability, Object, Route};

fn missing() -> Error {
    Error::not_found("deployment not found")
}

pub(crate) fn routes() -> Vec<Route> {
    const READ: Access = Access::Object(Object::Deployment, &[Capability::ReadJob]);
    const FAIL: Access = Access::Object(Object::Deployment, &[Capability::SubmitJob, Capability::FailDeployment]);
    const PAUSE: Access = Access::Object(Object::Deployment, &[Capability::SubmitJob, Capability::PauseDeployment]);
    const PROMOTE: Access = Access::Object(Object::Deployment, &[Capability::SubmitJob, Capability::PromoteDeployment]);
    const UNBLOCK: Access = Access::Object(Object::Deployment, &[Capability::SubmitJob, Capability::UnblockDeployment]);
    const HEALTH: Access =
        Access::Object(Object::Deployment, &[Capability::SubmitJob, Capability::SetAllocHealthDeployment]);
    vec![
        Route::get("/v1/deployments", Access::READ_JOB, "List deployments", all).lists::<DeploymentShape>(),
        Route::get("/v1/deployment/{deployment_id}", READ, "Read a deployment", read_deployment)
            .reads::<DeploymentShape>(),
        Route::get(
            "/v1/deployment/allocations/{deployment_id}",
            READ,
            "List the allocations of a deployment",
            allocations_of,
        )
        .lists::<AllocListStub>()
        .params(&allocations::PARTS),
        Route::put("/v1/deployment/fail/{deployment_id}", FAIL, "Fail a deployment", fail)
            .answers::<DeploymentUpdateResponse>(),
        Route::put("/v1/deployment/pause/{deployment_id}", PAUSE, "Pause or resume a deployment", pause)
            .takes::<DeploymentPauseRequest>()
            .answers::<DeploymentUpdateResponse>(),
        Route::put("/v1/deployment/promote/{deployment_id}", PROMOTE, "Promote canaries", promote)
            .takes::<DeploymentPromoteRequest>()
            .answers::<DeploymentUpdateResponse>(),
        Route::put(
            "/v1/deployment/allocation-health/{deployment_id}",
            HEALTH,
            "Set the health of allocations manually",
            set_health,
        )
        .takes::<DeploymentAllocHealthRequest>()
        .answers::<DeploymentUpdateResponse>(),
        Route::put(
            "/v1/deployment/unblock/{deployment_id}",
            UNBLOCK,
            "Let a multiregion rollout go on, although this deployment has failed",
            unblock,
        )
        .answers::<DeploymentUpdateResponse>(),
    ]
}

async fn all(call: Call) -> Result<Response, Error> {
    let scope = match call.read()?.namespace {
        Some(namespace) => Scope::Namespace(Table::Deployments, namespace),
        None => Scope::Table(Table::Deployments),
    };
    query::list(&call, &[scope], all_rows).await
}

fn all_rows(view: &View, read: &Read) -> Result<Page<DeploymentShape>, Error> {
    let is_wanted = |deployment: &&Arc<Deployment>| read.is_in(&deployment.job_key().namespace);
    if read.prefix.is_empty() {
        let found = view.deployments_by_creation(created_range(read, DeploymentId::from_uuid));
        return rows(read, Order::Created, found.filter(is_wanted).cloned());
    }
    let (first, last) = ids::range(&read.prefix)?;
    let found = view.deployments_between(DeploymentId::from_uuid(first), DeploymentId::from_uuid(last));
    rows(read, Order::Id, found.filter(is_wanted).cloned())
}

/// The deployments of a job, oldest first, including those of purged jobs with the same ID.
pub(crate) fn list_for_job(view: &View, key: &JobKey) -> Vec<Arc<Deployment>> {
    sorted(view.deployments_of_job(key), |deployment| (deployment.create_index, deployment.id))
}

/// A page of `deployments`, which must be in `order`.
pub(crate) fn rows(
    read: &Read,
    order: Order,
    deployments: impl IntoIterator<Item = Arc<Deployment>, IntoIter: DoubleEndedIterator>,
) -> Result<Page<DeploymentShape>, Error> {
    page(
        read,
        deployments,
        &Rows {
            key: &|deployment: &Arc<Deployment>| order.key(deployment.create_index, deployment.id),
            full: &|deployment| to_value(&DeploymentShape::of(deployment)),
            fields: field_names::<DeploymentShape>(),
            row: &|deployment| DeploymentShape::of(deployment),
        },
    )
}

async fn read_deployment(call: Call, id: String) -> Result<Response, Error> {
    let id: DeploymentId = parse(&id)?;
    query::object(&call, &[Scope::Deployment(id)], |view| {
        view.deployment(&id)
            .map(|deployment| crate::routes::rollouts::with_stages(view, deployment))
            .ok_or_else(missing)
    })
    .await
}

fn parse(id: &str) -> Result<DeploymentId, Error> {
    id.parse().map_err(|_| missing())
}

async fn fail(call: Call, id: String) -> Result<Response, Error> {
    change(&call, parse(&id)?, DeploymentChange::Fail(DeploymentFailure::ByUser)).await
}

async fn unblock(call: Call, id: String) -> Result<Response, Error> {
    let command = commands::ChangeRollout::Unblock { deployment: parse(&id)? };
    updated(&call, &call.write_deployment(Command::ChangeRollout(command)).await?)
}

async fn allocations_of(call: Call, id: String) -> Result<Response, Error> {
    let id = parse(&id)?;
    let parts = allocations::parts(&call)?;
    // Allocations change without their deployment, so a blocking query waits for the job's allocations.
    let view = call.agent.control()?.view(call.read()?.consistency).await?;
    let of_job = view.deployment(&id).map(|deployment| Scope::Job(Table::Allocs, deployment.job_key().clone()));
    drop(view);
    let scopes: Vec<_> = of_job.into_iter().chain([Scope::Deployment(id)]).collect();
    query::list(&call, &scopes, |view, read| {
        allocations::stubs(view, read, Order::Id, view.allocs_of_deployment(&id).cloned().collect::<Vec<_>>(), parts)
    })
    .await
}

/// Returns an error if the deployment IDs in body and path differ.
fn same(named: &str, deployment: DeploymentId) -> Result<(), Error> {
    if named.is_empty() || named.parse() == Ok(deployment) {
        return Ok(());
    }
    Err(Error::invalid("Deployment ID does not match the one in the path"))
}

async fn change(call: &Call, id: DeploymentId, change: DeploymentChange) -> Result<Response, Error> {
    let command = commands::ChangeDeployment { id, change, eval_id: new_eval_id() };
    let written = call.write_deployment(Command::ChangeDeployment(command)).await?;
    updated(call, &written)
}

async fn pause(mut call: Call, id: String) -> Result<Response, Error> {
    let deployment = parse(&id)?;
    let request: DeploymentPauseRequest = call.json().await?;
    same(&request.deployment_id, deployment)?;
    call.note_action(if request.pause { "Pause a deployment" } else { "Resume a deployment" });
    let wanted = if request.pause { DeploymentChange::Pause } else { DeploymentChange::Resume };
    change(&call, deployment, wanted).await
}

async fn promote(mut call: Call, id: String) -> Result<Response, Error> {
    let id = parse(&id)?;
    let request: DeploymentPromoteRequest = call.json().await?;
    same(&request.deployment_id, id)?;
    change(&call, id, DeploymentChange::Promote { groups: request.groups }).await
}

async fn set_health(mut call: Call, id: String) -> Result<Response, Error> {
    let deployment = parse(&id)?;
    let request: DeploymentAllocHealthRequest = call.json().await?;
    same(&request.deployment_id, deployment)?;
    let healthy = alloc_ids(&request.healthy_allocation_ids)?;
    let unhealthy = alloc_ids(&request.unhealthy_allocation_ids)?;
    if healthy.is_empty() && unhealthy.is_empty() {
        return Err(Error::invalid("must specify at least one healthy or unhealthy allocation ID"));
    }
    if let Some(both) = healthy.iter().find(|id| unhealthy.contains(id)) {
        return Err(Error::invalid(format!("allocation {both} cannot be both healthy and unhealthy")));
    }
    let command = commands::SetAllocHealth { deployment, healthy, unhealthy, eval_id: new_eval_id() };
    let written = call.write_deployment(Command::SetAllocHealth(command)).await?;
    updated(&call, &written)
}

fn alloc_ids(texts: &[String]) -> Result<Vec<AllocId>, Error> {
    let invalid = |text: &str| Error::invalid(format!("{text:?} is not the complete ID of an allocation"));
    texts.iter().map(|text| text.parse().map_err(|_| invalid(text))).collect()
}

fn updated(call: &Call, written: &DeploymentWritten) -> Result<Response, Error> {
    let DeploymentWritten { index, eval_id, modify_index, reverted_to } = written;
    let response = DeploymentUpdateResponse {
        eval_id: eval_id.map(|id| id.to_string()).unwrap_or_default(),
        eval_create_index: eval_id.map_or(0, |_| index.0),
        deployment_modify_index: modify_index.0,
        reverted_job_version: *reverted_to,
        index: index.0,
    };
    call.written(&response, *index)
}
