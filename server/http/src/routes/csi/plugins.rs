//! CSI plugins, put together from their jobs and from the reports of nodes.

use std::collections::{BTreeMap, BTreeSet};

use orch_api::csi::{CsiInfo, CsiPlugin, CsiPluginJob, CsiPluginStub};
use orch_api::{AllocListParts, AllocListStub};
use orch_model::csi::{PluginRole, Protocol};
use orch_model::job::{JobType, TaskGroup};
use orch_model::node::NodeStatus;
use orch_model::{Allocation, Job};
use orch_state::State;

use crate::Response;
use crate::call::{Call, query};
use crate::control::{Scope, Table, View};
use crate::error::Error;
use crate::list::{Key, Rows, page, to_value};
use crate::protocol::lenient::field_names;
use crate::route::{Capability, Level};
use crate::routes::allocations::node_name;

/// The tables that plugins are derived from.
pub(super) const SCOPES: [Scope; 2] = [Scope::Table(Table::CsiPlugins), Scope::Table(Table::Jobs)];

/// The plugins that a job runs or a volume needs.
pub(crate) fn ids(state: &State) -> Vec<String> {
    let of_jobs = state.csi_plugin_jobs().filter(|job| !job.is_stopped()).flat_map(|job| job.csi_plugins());
    let ids: BTreeSet<_> =
        of_jobs.map(|plugin| &plugin.id).chain(state.csi_volumes().map(|volume| &volume.plugin_id)).collect();
    ids.into_iter().cloned().collect()
}

pub(super) fn exists(state: &State, id: &str) -> bool {
    Protocol::of_plugin(id).is_some() || ids(state).iter().any(|known| known == id)
}

/// Clients match on the text.
pub(super) fn missing(id: &str) -> Error {
    Error::invalid(format!("no CSI plugin named: {id} could be found; run a job with its `csi_plugin` block first"))
}

type HasRole = fn(PluginRole) -> bool;

/// A plugin without its allocations. Visits all jobs and nodes.
pub(crate) fn describe(state: &State, id: &str) -> CsiPlugin {
    let mut plugin = CsiPlugin { id: id.to_owned(), ..CsiPlugin::default() };
    for node in state.nodes().filter(|node| node.status != NodeStatus::Down) {
        let reachable = |info: CsiInfo| CsiInfo { healthy: info.healthy && node.status == NodeStatus::Ready, ..info };
        let entry = |info| (node.id.to_string(), reachable(info));
        plugin.controllers.extend(node.described.csi_controller(id).map(CsiInfo::of_controller).map(entry));
        plugin.nodes.extend(node.described.csi_node_plugin(id).map(CsiInfo::of_node).map(entry));
    }
    if let Some(info) =
        plugin.controllers.values().chain(plugin.nodes.values()).find(|report| !report.provider.is_empty())
    {
        (plugin.provider, plugin.version) = (info.provider.clone(), info.provider_version.clone());
    }
    let healthy = |tasks: &BTreeMap<String, CsiInfo>| tasks.values().filter(|info| info.healthy).count() as u64;
    (plugin.controllers_healthy, plugin.nodes_healthy) = (healthy(&plugin.controllers), healthy(&plugin.nodes));
    let jobs =
        || state.csi_plugin_jobs().filter(|job| !job.is_stopped() && job.csi_plugins().any(|plugin| plugin.id == id));
    for job in jobs() {
        let roles: [(_, _, HasRole); 2] = [
            (&mut plugin.controller_jobs, &mut plugin.controllers_expected, PluginRole::controls),
            (&mut plugin.node_jobs, &mut plugin.nodes_expected, PluginRole::mounts),
        ];
        for (described, total, has_role) in roles {
            let runs_it =
                |group: &TaskGroup| group.csi_plugins().any(|plugin| plugin.id == id && has_role(plugin.role()));
            if job.task_groups.iter().any(runs_it) {
                let namespace = job.namespace.to_string();
                let expected = expected(state, job, &runs_it);
                *total += expected;
                let entry = CsiPluginJob { id: job.id.to_string(), namespace: namespace.clone(), expected };
                described.entry(namespace).or_default().insert(entry.id.clone(), entry);
            }
        }
    }
    if Protocol::of_plugin(id).is_some() {
        (plugin.controllers_expected, plugin.nodes_expected) =
            (plugin.controllers.len() as u64, plugin.nodes.len() as u64);
    }
    plugin.controller_required = !plugin.controller_jobs.is_empty() || !plugin.controllers.is_empty();
    if let Some(first) = jobs().min_by_key(|job| job.create_index) {
        (plugin.create_index, plugin.create_time) = (first.create_index.0, first.submit_time.0);
    }
    plugin.modify_index = state.table_index(Table::CsiPlugins).0.max(plugin.create_index);
    let reports = plugin.controllers.values().chain(plugin.nodes.values());
    plugin.modify_time = reports.map(|info| info.update_time.0.0).fold(plugin.create_time, i64::max);
    plugin
}

/// The number of allocations that a job should have of the groups that `runs_it` accepts.
fn expected(state: &State, job: &Job, runs_it: &dyn Fn(&TaskGroup) -> bool) -> u64 {
    if job.kind() == Some(JobType::System) {
        let key = job.key();
        let living = state.allocs_of_job(&key).filter(|alloc| !alloc.is_terminal());
        return living.filter(|alloc| alloc.task_group().is_some_and(runs_it)).count() as u64;
    }
    job.task_groups.iter().filter(|group| runs_it(group)).map(|group| u64::try_from(group.count).unwrap_or(0)).sum()
}

pub(super) async fn list(call: Call) -> Result<Response, Error> {
    let is_shown = call.params.get("type") == "csi" && call.acl().allows_plugin(Level::List);
    query::list(&call, &SCOPES, |view, read| {
        let wanted = ids(view).into_iter().filter(|id| is_shown && id.starts_with(&read.prefix));
        let rows = Rows {
            key: &|plugin: &CsiPlugin| Key::Text(plugin.id.clone()),
            full: &|plugin| to_value(plugin),
            fields: field_names::<CsiPlugin>(),
            row: &stub,
        };
        page(read, wanted.map(|id| describe(view, &id)).collect::<Vec<_>>(), &rows)
    })
    .await
}

fn stub(plugin: &CsiPlugin) -> CsiPluginStub {
    CsiPluginStub {
        id: plugin.id.clone(),
        provider: plugin.provider.clone(),
        controller_required: plugin.controller_required,
        controllers_healthy: plugin.controllers_healthy,
        controllers_expected: plugin.controllers_expected,
        nodes_healthy: plugin.nodes_healthy,
        nodes_expected: plugin.nodes_expected,
        create_index: plugin.create_index,
        modify_index: plugin.modify_index,
    }
}

pub(super) async fn one(call: Call, id: String) -> Result<Response, Error> {
    query::object(&call, &SCOPES, |view| {
        if !exists(view, &id) {
            return Err(Error::not_found("plugin not found"));
        }
        let mut plugin = describe(view, &id);
        let acl = call.acl();
        let jobs = view.csi_plugin_jobs().filter(|job| acl.allows(job.namespace.as_str(), &[Capability::ReadJob]));
        for key in jobs.map(|job| job.key()) {
            let runs_it = |group: &TaskGroup| group.csi_plugins().any(|plugin| plugin.id == id);
            let allocs = view
                .allocs_of_job(&key)
                .filter(|alloc| !alloc.is_client_terminal() && alloc.task_group().is_some_and(runs_it));
            plugin.allocations.extend(allocs.map(|alloc| alloc_stub(view, alloc)));
        }
        Ok(plugin)
    })
    .await
}

pub(super) fn alloc_stub(view: &View, alloc: &Allocation) -> AllocListStub {
    AllocListStub::of(alloc, &node_name(view, alloc.node_id), AllocListParts { resources: false, task_states: true })
}
