//! Node pools.

use std::collections::BTreeSet;

use orch_api::scaling::PoolScaling;
use orch_api::{JobListStub, NodeListStub, NodePool};
use orch_state::{Command, commands};

use super::{jobs, nodes};
use crate::Response;
use crate::call::{Call, query};
use crate::control::{Scope, Table, View};
use crate::error::Error;
use crate::list::{Key, Rows, page, to_value};
use crate::protocol::lenient::field_names;
use crate::route::{Access, Capability, Home, Level, NodePoolCapability, Route};

const SCOPES: [Scope; 1] = [Scope::Table(Table::NodePools)];

pub(crate) fn routes() -> Vec<Route> {
    const READ: Access = Access::NodePool(NodePoolCapability::Read);
    const WRITE: Access = Access::NodePool(NodePoolCapability::Write);
    vec![
        Route::get("/v1/node/pools", READ, "List node pools", all).lists::<NodePool>(),
        Route::put("/v1/node/pools", WRITE, "Create or update a node pool", |call| put(call, String::new()))
            .at_home(Home::Authority)
            .takes::<NodePool>(),
        Route::get("/v1/node/pool/{node_pool}", READ, "Read a node pool", read_pool).reads::<NodePool>(),
        Route::put("/v1/node/pool/{node_pool}", WRITE, "Create or update a node pool", put)
            .at_home(Home::Authority)
            .takes::<NodePool>(),
        Route::delete(
            "/v1/node/pool/{node_pool}",
            Access::NodePool(NodePoolCapability::Delete),
            "Delete a node pool without nodes and jobs",
            delete,
        )
        .at_home(Home::Authority),
        Route::get(
            "/v1/node/pool/{node_pool}/nodes",
            Access::All(&[Access::Node(Level::Read), Access::NodePool(NodePoolCapability::Read)]),
            "List the nodes of a pool",
            nodes_of,
        )
        .lists::<NodeListStub>()
        .params(&nodes::PARTS),
        Route::get(
            "/v1/node/pool/{node_pool}/jobs",
            Access::All(&[Access::Namespace(&[Capability::ListJobs]), Access::NodePool(NodePoolCapability::Read)]),
            "List the jobs of a pool",
            jobs_of,
        )
        .lists::<JobListStub>()
        .params(&[jobs::META]),
        Route::get("/v1/orch/node/pool/{node_pool}/autoscaling", READ, "Explain the autoscaling of a pool", scaling)
            .answers::<Option<PoolScaling>>()
            .of_leader(),
    ]
}

async fn scaling(call: Call, name: String) -> Result<Response, Error> {
    call.answer(&call.agent.control()?.pool_scaling(&name))
}

async fn all(call: Call) -> Result<Response, Error> {
    query::list(&call, &SCOPES, |view, read| {
        let mut pools: Vec<_> = collect_pools(view).into_iter().map(with_hash).collect();
        let acl = &read.visible.acl;
        pools.retain(|pool| {
            pool.name.starts_with(&read.prefix) && acl.allows_node_pool(&pool.name, NodePoolCapability::Read)
        });
        page(
            read,
            pools,
            &Rows {
                key: &|pool: &NodePool| Key::Text(pool.name.clone()),
                full: &to_value,
                fields: field_names::<NodePool>(),
                row: &NodePool::clone,
            },
        )
    })
    .await
}

/// All pools by name. Before an upgrade is complete there are no records, and pools are derived from the nodes.
pub(crate) fn collect_pools(view: &View) -> Vec<NodePool> {
    let stored: Vec<_> = view.node_pools().map(|pool| NodePool::of(pool)).collect();
    if !stored.is_empty() {
        return stored;
    }
    let of_nodes = view.nodes().map(|node| node.described.node_pool.as_str());
    let names: BTreeSet<_> = of_nodes.chain([NodePool::ALL, NodePool::DEFAULT]).collect();
    names.into_iter().map(NodePool::named).collect()
}

fn find(view: &View, name: &str) -> Result<NodePool, Error> {
    let pool = collect_pools(view).into_iter().find(|pool| pool.name == name);
    pool.map(with_hash).ok_or_else(|| Error::not_found("node pool not found"))
}

async fn read_pool(call: Call, name: String) -> Result<Response, Error> {
    query::object(&call, &SCOPES, |view| find(view, &name)).await
}

async fn delete(call: Call, name: String) -> Result<Response, Error> {
    call.write_plain(Command::DeleteNodePool(commands::DeleteNodePool { name })).await
}

async fn put(mut call: Call, name: String) -> Result<Response, Error> {
    let mut given: NodePool = call.json().await?;
    if given.name.is_empty() {
        given.name = name;
    } else if !name.is_empty() && given.name != name {
        return Err(Error::invalid("node pool name does not match the one in the path"));
    }
    call.note_subject(&given.name);
    let pool = given.to_model().map_err(Error::invalid)?;
    call.write_plain(Command::PutNodePool(commands::PutNodePool { pool })).await
}

async fn nodes_of(call: Call, name: String) -> Result<Response, Error> {
    let parts = nodes::parts(&call)?;
    query::list(&call, &[Scope::Table(Table::Nodes)], |view, read| {
        let mut found = nodes::with_prefix(view, read)?;
        found.retain(|node| name == NodePool::ALL || node.described.node_pool == name);
        nodes::stubs(read, found, parts)
    })
    .await
}

async fn jobs_of(call: Call, name: String) -> Result<Response, Error> {
    jobs::list_where(&call, &|job| job.node_pool == name).await
}

fn with_hash(pool: NodePool) -> NodePool {
    let content = NodePool { create_index: 0, modify_index: 0, ..pool.clone() };
    NodePool { hash: super::acl::hash(&content).ok(), ..pool }
}
