//! What clients ask the servers on behalf of their tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::HeaderName;
use orch_acl::{Acl, Level, VariableCapability, Workload};
use orch_api::Variable;
use orch_api::variable::TaskVariables;
use orch_model::keyring::Sealed;
use orch_model::node::secret::hash_of_stored;
use orch_model::node::{ListedNode, NodeStatus};
use orch_model::variable::paths_of_task;
use orch_model::{AllocId, Allocation, Namespace, Node, NodeId, StateIndex};

use crate::Response;
use crate::access::denied;
use crate::call::{Call, query};
use crate::control::{Consistency, Scope, Table, View};
use crate::error::Error;
use crate::forward::{Answerer, to_keyring};
use crate::protocol::ids;
use crate::route::{Access, Route, text};
use crate::routes::variables::{opened, opened_items};
use crate::routes::workload_keys::WantedKeys;

/// The secret by which a node proves itself.
const NODE_SECRET: HeaderName = HeaderName::from_static("x-orch-node-secret");

const ALL_NAMESPACES: &str = "*";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(
            "/v1/internal/allocation/{alloc_id}/variables",
            Access::NodeSecret,
            "The variables that a task of an allocation may read, with their items",
            variables,
        )
        .params(&[
            text("node_id", "The node that asks"),
            text("task", "Name of the task"),
            text("paths", "Variables beside those of the task's job: `path@namespace`, with commas in between"),
            text("prefixes", "Variables to list, in the form of `paths`; the namespace `*` stands for all"),
            text("keys", "Paths of the variables of keys, with commas in between; that of a folder ends with `*`"),
        ])
        .reads::<TaskVariables>(),
        Route::get(
            "/v1/internal/allocation/{alloc_id}/nodes",
            Access::NodeSecret,
            "The nodes that are not down, by name; `null` for a task that may not read nodes",
            nodes,
        )
        .params(&[text("node_id", "The node that asks"), text("task", "Name of the task")])
        .reads::<Option<Vec<ListedNode>>>(),
    ]
}

async fn nodes(call: Call, id: String) -> Result<Response, Error> {
    let id: AllocId = ids::parse(&id, "alloc not found")?;
    // Before the wait, so that only nodes can hold a query open.
    let alloc = permitted_alloc(&call, &call.agent.control()?.view(Consistency::Linearizable).await?, id)?;
    let workload = workload_of(&alloc, call.params.get("task"))?;
    query::object(&call, &[Scope::Table(Table::Nodes), Scope::Table(Table::AclPolicies)], |view| {
        permitted_alloc(&call, view, id)?;
        let acl = call.agent.is_secured().then(|| call.callers.acl_of_task(view, &workload)).transpose()?;
        Ok(acl.is_none_or(|acl| acl.allows_node(Level::Read)).then(|| {
            let living = view.nodes().filter(|node| node.status != NodeStatus::Down);
            let mut listed: Vec<_> = living.map(|node| ListedNode::of(node)).collect();
            listed.sort_by(|a, b| a.name.cmp(&b.name));
            listed
        }))
    })
    .await
}

async fn variables(call: Call, id: String) -> Result<Response, Error> {
    let call = match to_keyring(call).await? {
        Answerer::Here(call) => call,
        Answerer::Forwarded(response) => return Ok(response),
    };
    let id: AllocId = ids::parse(&id, "alloc not found")?;
    let control = call.agent.control()?;
    let alloc = permitted_alloc(&call, &control.view(Consistency::Linearizable).await?, id)?;
    let workload = workload_of(&alloc, call.params.get("task"))?;
    let own = paths_of_task(&workload.job_id, &workload.group, &workload.task);
    let mut paths: Vec<_> = own.into_iter().map(|path| (alloc.job.namespace.clone(), path)).collect();
    let own_count = paths.len();
    for named in named_paths(call.params.get("paths"), &alloc.job.namespace) {
        if !paths.iter().take(own_count).any(|own| *own == named) {
            paths.push(named);
        }
    }
    let prefixes = named_paths(call.params.get("prefixes"), &alloc.job.namespace);
    let lists = prefixes.iter().map(|(namespace, _)| match namespace.as_str() {
        ALL_NAMESPACES => Scope::Table(Table::Variables),
        _ => Scope::Namespace(Table::Variables, namespace.clone()),
    });
    let scopes = paths.iter().map(|(namespace, path)| Scope::Variable(namespace.clone(), path.clone()));
    let keys = WantedKeys::parse(call.params.get("keys"), &alloc.job.namespace);
    let scopes: Vec<_> = scopes
        .chain(lists)
        .chain(keys.iter().flat_map(WantedKeys::scopes))
        .chain([Scope::Table(Table::AclPolicies)])
        .collect();
    query::object(&call, &scopes, |view| {
        // It may have moved or ended while this query waited.
        permitted_alloc(&call, view, id)?;
        let acl = call.agent.is_secured().then(|| call.callers.acl_of_task(view, &workload)).transpose()?;
        let mut answer = TaskVariables::default();
        for (namespace, path) in &paths {
            let may_read = |acl: &Acl| acl.allows_variable(namespace.as_str(), path, VariableCapability::Read);
            if !acl.as_ref().is_none_or(may_read) {
                answer.denied.push(format!("{path}@{namespace}"));
            } else if let Some(former) = former_items(view, &alloc, &workload.task, namespace, path) {
                let items = opened_items(&**control, namespace, path, former)?;
                let namespace = namespace.to_string();
                let path = path.clone();
                answer.variables.push(Variable { namespace, path, items, ..Variable::default() });
            } else if let Some(stored) = view.variable(namespace, path) {
                answer.variables.push(opened(&**control, stored)?);
            }
        }
        answer.listed = (!prefixes.is_empty()).then(|| listed(view, &prefixes, acl.as_ref()));
        let read = |namespace: &Namespace, path: &str| {
            let current = || view.variable(namespace, path).map(|stored| &stored.items);
            let sealed = former_items(view, &alloc, &workload.task, namespace, path).or_else(current);
            sealed.map(|sealed| opened_items(&**control, namespace, path, sealed)).transpose()
        };
        answer.keys = keys.map(|keys| keys.read(view, acl.as_ref(), &read)).transpose()?;
        Ok(answer)
    })
    .await
}

/// Namespaces and paths from `path@namespace,path`.
fn named_paths(names: &str, own: &Namespace) -> Vec<(Namespace, String)> {
    let parse = |named: &str| {
        let (path, namespace) = named.split_once('@').unwrap_or((named, own.as_str()));
        (namespace.into(), path.to_owned())
    };
    names.split(',').filter(|named| !named.is_empty()).map(parse).collect()
}

/// The variables below `prefixes` that may be listed, each once.
fn listed(view: &View, prefixes: &[(Namespace, String)], acl: Option<&Acl>) -> Vec<Variable> {
    let mut found = BTreeMap::new();
    for (namespace, prefix) in prefixes {
        let below: Vec<_> = match namespace.as_str() {
            ALL_NAMESPACES => view.variables().filter(|variable| variable.path.starts_with(prefix)).collect(),
            _ => view.variables_below(namespace, prefix).collect(),
        };
        found.extend(below.into_iter().map(|variable| ((variable.namespace.as_str(), &variable.path), variable)));
    }
    found.retain(|(namespace, path), _| {
        acl.is_none_or(|acl| acl.allows_variable(namespace, path, VariableCapability::List))
    });
    found.into_values().map(|variable| Variable { lock: None, ..Variable::of(variable) }).collect()
}

/// The items that a task goes on to read although the variable has others by now, which are being rolled out.
fn former_items<'a>(
    view: &'a View,
    alloc: &Allocation,
    task: &str,
    namespace: &Namespace,
    path: &str,
) -> Option<&'a Sealed> {
    let task = alloc.task_group()?.tasks.iter().find(|known| known.name == task)?;
    let name = format!("{path}@{namespace}");
    let index = task.templates.iter().find_map(|template| template.variable_indexes.get(&name))?;
    view.former_items(namespace, path, StateIndex(*index))
}

/// A task as access control knows it.
pub(super) fn workload_of(alloc: &Allocation, task: &str) -> Result<Workload, Error> {
    let group = alloc.task_group().filter(|group| group.tasks.iter().any(|known| known.name == task));
    let group = group.ok_or_else(|| Error::not_found(format!("the allocation has no task {task:?}")))?;
    let job = &alloc.job;
    Ok(Workload {
        namespace: job.namespace.to_string(),
        job_id: job.submitted_id().to_owned(),
        group: group.name.clone(),
        task: task.to_owned(),
    })
}

/// The allocation, if the caller proves to be the node on which it lives.
pub(super) fn permitted_alloc(call: &Call, view: &View, id: AllocId) -> Result<Arc<Allocation>, Error> {
    let node = permitted_node(call, view)?;
    let alloc = view.alloc(&id).filter(|alloc| alloc.node_id == node.id && !alloc.is_client_terminal());
    alloc.cloned().ok_or_else(denied)
}

/// The node in the query, if the caller proves to be it.
pub(super) fn permitted_node<'a>(call: &Call, view: &'a View) -> Result<&'a Node, Error> {
    let node: NodeId = call.params.get("node_id").parse().map_err(|_| denied())?;
    let node = view.node(&node).ok_or_else(denied)?;
    let secret = &node.described.secret_id;
    if secret.reveal().is_empty() || call.header_hash(&NODE_SECRET) != hash_of_stored(secret) {
        return Err(denied());
    }
    Ok(node)
}
