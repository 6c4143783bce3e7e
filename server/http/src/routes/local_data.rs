//! The data that lives only on one node, for the commands that take a job or a node out of service.

use orch_acl::NamespaceCapability as Capability;
use orch_model::{Namespace, NodeId};

use super::{jobs, nodes};
use crate::Response;
use crate::call::{Call, query};
use crate::control::{Scope, Table};
use crate::error::Error;
use crate::protocol::ids;
use crate::route::{Access, Level, Route};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/orch/job/{job_id*}/local-data",
            Access::READ_JOB,
            "Name the volumes, host paths and sticky disks of a job, each with its node, in sentences",
            of_job,
        )
        .reads::<Vec<String>>(),
        Route::get(
            "/v1/orch/node/{node_id}/local-data",
            Access::Node(Level::Read),
            "Name the volumes, host paths and sticky disks on a node, in sentences",
            of_node,
        )
        .reads::<Vec<String>>(),
    ]
}

async fn of_job(call: Call, id: String) -> Result<Response, Error> {
    let key = jobs::key(&call, &id);
    query::object(&call, &[Scope::Job(Table::Allocs, key.clone())], |view| {
        view.job(&key).ok_or_else(jobs::not_found)?;
        Ok(orch_explain::data_of_job(view, &key))
    })
    .await
}

async fn of_node(call: Call, id: String) -> Result<Response, Error> {
    let id: NodeId = ids::parse(&id, nodes::MISSING)?;
    query::object(&call, &[Scope::Table(Table::Allocs)], |view| {
        view.node(&id).ok_or_else(|| Error::not_found(nodes::MISSING))?;
        let acl = call.acl();
        let is_visible = |namespace: &Namespace| acl.allows(namespace.as_str(), &[Capability::ReadJob]);
        Ok(orch_explain::data_on_node(view, &id, &[], &is_visible))
    })
    .await
}
