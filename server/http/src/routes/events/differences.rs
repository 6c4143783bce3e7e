//! The topics of events, and how each finds its events between two states.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{self, Continue};
use std::sync::Arc;

use orch_acl::{Acl, Level, NamespaceCapability, NodePoolCapability, VariableCapability};
use orch_api::acl::{AclPolicy, AclRole, AclToken};
use orch_api::event::Event;
use orch_api::{Allocation, Deployment, Evaluation, HostVolume, Node, Variable};
use orch_model::StateIndex;
use orch_model::allocation::ServiceInstance;
use orch_model::csi::CsiVolume;
use orch_model::job::JobStatus;
use orch_state::{State, Table};
use serde::Serialize;
use serde_json::{Value, json};

use super::collector::Collector;
use crate::routes::csi;

/// Finds the events between two states that the caller may see. It is called only if the topic is permitted.
type Collect = fn(&State, &State, &Acl, &mut Collector<'_>) -> ControlFlow<()>;

/// A kind of objects with events.
pub(super) struct Topic {
    pub(super) name: &'static str,
    /// The table whose changes produce its events.
    pub(super) table: Table,
    /// Whether the caller can see any of its events.
    pub(super) is_permitted: fn(&Acl) -> bool,
    pub(super) collect: Collect,
}

const fn topic(name: &'static str, table: Table, is_permitted: fn(&Acl) -> bool, collect: Collect) -> Topic {
    Topic { name, table, is_permitted, collect }
}

const READ_JOB: &[NamespaceCapability] = &[NamespaceCapability::ReadJob];
const READ_VOLUME: &[NamespaceCapability] = &[NamespaceCapability::HostVolumeRead];
const READ_CSI_VOLUME: &[NamespaceCapability] = &[NamespaceCapability::CsiReadVolume];

fn reads_jobs(acl: &Acl) -> bool {
    acl.allows_somewhere(READ_JOB)
}

fn reads_volumes(acl: &Acl) -> bool {
    acl.allows_somewhere(READ_VOLUME)
}

/// The topics with payloads: Nomad's, and `Intention` and `GitOps`.
pub(super) const TOPICS: &[Topic] = &[
    topic("Job", Table::Jobs, reads_jobs, jobs),
    topic("Evaluation", Table::Evals, reads_jobs, evals),
    topic("Allocation", Table::Allocs, reads_jobs, allocs),
    topic("Deployment", Table::Deployments, reads_jobs, deployments),
    topic("Service", Table::Services, reads_jobs, services),
    topic("Node", Table::Nodes, |acl| acl.allows_node(Level::Read), nodes),
    topic("NodePool", Table::NodePools, |acl| acl.allows_some_node_pool(NodePoolCapability::Read), node_pools),
    topic("HostVolume", Table::HostVolumes, reads_volumes, host_volumes),
    topic("CSIVolume", Table::CsiVolumes, |acl| acl.allows_somewhere(READ_CSI_VOLUME), csi_volumes),
    topic("CSIPlugin", Table::CsiPlugins, reads_jobs, csi_plugins),
    topic("Variable", Table::Variables, |acl| acl.allows_some_variable(VariableCapability::List), variables),
    topic("ACLPolicy", Table::AclPolicies, Acl::is_management, acl_policies),
    topic("ACLRole", Table::AclRoles, Acl::is_management, acl_roles),
    topic("ACLToken", Table::AclTokens, Acl::is_management, acl_tokens),
    topic("Intention", Table::Intentions, reads_jobs, intentions),
    topic("GitOps", Table::Apps, reads_jobs, sources),
];

/// Topics that Nomad's clients do not know. Only streams without payloads have them.
pub(super) const OWN_TOPICS: &[Topic] = &[
    topic("Namespace", Table::Namespaces, Acl::knows_some_namespace, namespaces),
    topic("VolumeClaim", Table::VolumeClaims, reads_volumes, volume_claims),
];

/// An event about an object outside of namespaces. The collector adds topic, index and payload.
fn event(happened: &str, key: String) -> Event {
    Event { r#type: happened.to_owned(), key, ..Event::default() }
}

/// An event about an object in a namespace, with the IDs of related objects. Empty ones are left out.
fn event_in(namespace: &str, happened: &str, key: String, related: &[&str]) -> Event {
    let filter_keys = related.iter().filter(|key| !key.is_empty()).map(|key| (*key).to_owned()).collect();
    Event { namespace: namespace.to_owned(), filter_keys, ..event(happened, key) }
}

/// The JSON `{kind: object}`.
fn payload(kind: &str, object: impl Serialize) -> Value {
    let mut payload = json!({});
    payload[kind] = serde_json::to_value(object).unwrap_or_default();
    payload
}

fn with_deleted(mut payload: Value, is_deleted: bool) -> Value {
    payload["Deleted"] = Value::from(is_deleted);
    payload
}

fn jobs(old: &State, new: &State, acl: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_jobs(old) {
        let unedited = difference.old.zip(difference.new).filter(|(before, now)| Arc::ptr_eq(&before.job, &now.job));
        // The row also has counts, which change with allocations.
        if unedited.is_some_and(|(before, now)| before.status == now.status) {
            continue;
        }
        let Some(row) = difference.new.or(difference.old) else { continue };
        let job = &row.job;
        let is_deleted = difference.new.is_none();
        if acl.allows(job.namespace.as_str(), READ_JOB) {
            // Nomad names a change of the status after the write that has caused it. These are the usual ones.
            let happened = match unedited.map(|(_, now)| now.status) {
                Some(JobStatus::Pending) => "EvaluationUpdated",
                Some(JobStatus::Running) => "PlanResult",
                Some(JobStatus::Dead) => "AllocationUpdated",
                None if is_deleted || job.stop => "JobDeregistered",
                None => "JobRegistered",
            };
            let index = if is_deleted { new.table_index(Table::Jobs) } else { row.modify_index };
            let event = event_in(job.namespace.as_str(), happened, job.id.to_string(), &[]);
            found.add(index, event, &|| with_deleted(payload("Job", row.to_job()), is_deleted))?;
        }
    }
    Continue(())
}

fn evals(old: &State, new: &State, acl: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for eval in new.changed_evals(old).filter_map(|difference| difference.new) {
        let namespace = eval.namespace.as_str();
        if acl.allows(namespace, READ_JOB) {
            let deployment = eval.deployment_id.map(|id| id.to_string()).unwrap_or_default();
            let related = [eval.job_id.as_str(), deployment.as_str()];
            let event = event_in(namespace, "EvaluationUpdated", eval.id.to_string(), &related);
            found.add(eval.modify_index, event, &|| payload("Evaluation", Evaluation::of(eval)))?;
        }
    }
    Continue(())
}

fn allocs(old: &State, new: &State, acl: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_allocs(old) {
        let Some(alloc) = difference.new else { continue };
        let namespace = alloc.job.namespace.as_str();
        if !acl.allows(namespace, READ_JOB) {
            continue;
        }
        let is_planned = difference.old.is_none_or(|before| before.desired != alloc.desired);
        let happened = if is_planned { "PlanResult" } else { "AllocationUpdated" };
        let deployment = alloc.deployment_id.map(|id| id.to_string()).unwrap_or_default();
        let event = event_in(namespace, happened, alloc.id.to_string(), &[alloc.job.id.as_str(), deployment.as_str()]);
        found.add(alloc.modify_index, event, &|| {
            let node = new.node(&alloc.node_id).map(|node| node.described.name.as_str()).unwrap_or_default();
            let eval = new.eval(&alloc.placing_eval()).map(Arc::as_ref);
            let mut payload = payload("Allocation", Allocation::of(alloc, node, eval));
            // It is long, and has events of its own.
            payload["Allocation"]["Job"] = Value::Null;
            payload
        })?;
    }
    Continue(())
}

fn deployments(old: &State, new: &State, acl: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_deployments(old) {
        let Some(deployment) = difference.new else { continue };
        let job = &deployment.job.job;
        if acl.allows(job.namespace.as_str(), READ_JOB) {
            let happened = if difference.old.is_none() { "PlanResult" } else { "DeploymentStatusUpdate" };
            let event = event_in(job.namespace.as_str(), happened, deployment.id.to_string(), &[job.job_id.as_str()]);
            found.add(deployment.modify_index, event, &|| payload("Deployment", Deployment::of(deployment)))?;
        }
    }
    Continue(())
}

/// Services have no records: they follow from allocations.
fn services(old: &State, new: &State, acl: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_allocs(old) {
        let Some(alloc) = difference.new.or(difference.old) else { continue };
        let namespace = alloc.job.namespace.as_str();
        let is_same = difference.old.zip(difference.new).is_some_and(|(a, b)| a.services_index == b.services_index);
        if is_same || !acl.allows(namespace, READ_JOB) {
            continue;
        }
        let mut add = |state: &State, happened, id, instance: ServiceInstance<'_>, index| {
            let event = event_in(namespace, happened, id, &[alloc.job.id.as_str(), instance.name().as_str()]);
            found.add(index, event, &|| payload("Service", state.registration(&instance)))
        };
        let mut before = instances_by_id(difference.old);
        for (id, instance) in instances_by_id(difference.new) {
            before.remove(&id);
            add(new, "ServiceRegistration", id, instance, alloc.services_index)?;
        }
        let index = difference.new.map_or_else(|| new.table_index(Table::Allocs), |alloc| alloc.modify_index);
        for (id, instance) in before {
            add(old, "ServiceDeregistration", id, instance, index)?;
        }
    }
    Continue(())
}

fn instances_by_id(alloc: Option<&Arc<orch_model::Allocation>>) -> BTreeMap<String, ServiceInstance<'_>> {
    let instances = alloc.into_iter().flat_map(|alloc| alloc.service_instances());
    instances.map(|instance| (instance.id(), instance)).collect()
}

fn intentions(old: &State, new: &State, acl: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_intentions(old) {
        let Some(intention) = difference.new.or(difference.old) else { continue };
        let destination = &intention.destination;
        if acl.allows(&destination.namespace, READ_JOB) {
            let (happened, index) = match difference.new {
                Some(intention) => ("IntentionUpserted", StateIndex(intention.modify_index)),
                None => ("IntentionDeleted", new.table_index(Table::Intentions)),
            };
            let event = event_in(&destination.namespace, happened, destination.name.clone(), &[&intention.source.name]);
            found.add(index, event, &|| payload("Intention", &**intention))?;
        }
    }
    Continue(())
}

fn sources(old: &State, new: &State, acl: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_apps(old) {
        let Some(app) = difference.new.or(difference.old) else { continue };
        let Some(source) = &app.source else { continue };
        let namespace = app.key.namespace.as_str();
        if acl.allows(namespace, READ_JOB) {
            let (happened, index) = match difference.new {
                Some(source) => ("SourceUpserted", source.modify_index),
                None => ("SourceDeleted", new.table_index(Table::Apps)),
            };
            // Without its status, which takes a look at each of its jobs.
            let summary = serde_json::json!({
                "Name": app.key.name,
                "Namespace": namespace,
                "Commit": source.commit,
                "AppliedCommit": source.applied_commit,
                "Error": crate::routes::sources::visible_error(acl, app, &source.error),
                "Paused": app.is_paused,
            });
            found.add(index, event_in(namespace, happened, app.key.name.clone(), &[]), &|| {
                payload("Source", &summary)
            })?;
        }
    }
    Continue(())
}

fn nodes(old: &State, new: &State, _: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_nodes(old) {
        let (happened, node) = match (difference.old, difference.new) {
            (None, Some(node)) => ("NodeRegistration", node),
            // The node has only reported on its allocations.
            (Some(before), Some(node)) if before.modify_index == node.modify_index => continue,
            (Some(before), Some(node)) if before.drain != node.drain => ("NodeDrain", node),
            (Some(before), Some(node)) if before.eligibility != node.eligibility => ("NodeEligibility", node),
            (Some(_), Some(node)) => ("NodeStreamEvent", node),
            (Some(node), None) => ("NodeDeregistration", node),
            (None, None) => continue,
        };
        let index = difference.new.map_or_else(|| new.table_index(Table::Nodes), |node| node.modify_index);
        found.add(index, event(happened, node.id.to_string()), &|| payload("Node", Node::of(node)))?;
    }
    Continue(())
}

fn node_pools(old: &State, new: &State, acl: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_node_pools(old) {
        let Some(pool) = difference.new.or(difference.old) else { continue };
        if acl.allows_node_pool(&pool.name, NodePoolCapability::Read) {
            let happened = if difference.new.is_some() { "NodePoolUpserted" } else { "NodePoolDeleted" };
            let index = new.table_index(Table::NodePools);
            found.add(index, event(happened, pool.name.clone()), &|| payload("NodePool", &**pool))?;
        }
    }
    Continue(())
}

fn namespaces(old: &State, new: &State, acl: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_namespaces(old) {
        let Some(namespace) = difference.new.or(difference.old) else { continue };
        if acl.knows_namespace(namespace.name.as_str()) {
            let (happened, index) = match difference.new {
                Some(namespace) => ("NamespaceUpserted", namespace.modify_index),
                None => ("NamespaceDeleted", new.table_index(Table::Namespaces)),
            };
            found.add(index, event(happened, namespace.name.to_string()), &Value::default)?;
        }
    }
    Continue(())
}

fn host_volumes(old: &State, new: &State, acl: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_host_volumes(old) {
        let Some(volume) = difference.new.or(difference.old) else { continue };
        if acl.allows(volume.namespace.as_str(), READ_VOLUME) {
            let (happened, index) = match difference.new {
                Some(volume) => ("HostVolumeRegistered", volume.modify_index),
                None => ("HostVolumeDeleted", new.table_index(Table::HostVolumes)),
            };
            let id = volume.id.to_string();
            let related = [id.as_str(), volume.name.as_str(), volume.plugin_id.as_str()];
            let event = event_in(volume.namespace.as_str(), happened, id.clone(), &related);
            found.add(index, event, &|| payload("Volume", HostVolume::new(volume, Vec::new())))?;
        }
    }
    Continue(())
}

fn csi_volumes(old: &State, new: &State, acl: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_csi_volumes(old) {
        let Some(volume) = difference.new.or(difference.old) else { continue };
        let namespace = volume.key.namespace.as_str();
        let id = &volume.key.id;
        if acl.allows(namespace, READ_CSI_VOLUME) {
            // Its users and attachments change nothing but the index.
            let is_unedited =
                |old: &CsiVolume| CsiVolume { modify_index: volume.modify_index, ..old.clone() } == **volume;
            let (happened, index) = match (difference.old, difference.new) {
                (_, None) => ("CSIVolumeDeregistered", new.table_index(Table::CsiVolumes)),
                (Some(old), _) if is_unedited(old) => ("CSIVolumeClaim", volume.modify_index),
                _ => ("CSIVolumeRegistered", volume.modify_index),
            };
            let event = event_in(namespace, happened, id.clone(), &[id, &volume.name, &volume.plugin_id]);
            found.add(index, event, &|| payload("Volume", csi::volume_shape(new, volume)))?;
        }
    }
    Continue(())
}

/// A plugin is what nodes report, so it changes with them.
fn csi_plugins(old: &State, new: &State, _: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    let mut changed = BTreeMap::new();
    for difference in new.changed_nodes(old) {
        let index = difference.new.map_or(new.table_index(Table::CsiPlugins), |node| node.modify_index);
        let [before, after] = [difference.old, difference.new].map(|node| {
            let reports =
                node.into_iter().flat_map(|node| node.described.csi_plugins.iter().map(|plugin| (plugin, node.status)));
            reports.collect::<Vec<_>>()
        });
        for (report, _) in before.iter().chain(&after).filter(|entry| !before.contains(entry) || !after.contains(entry))
        {
            changed.entry(&report.id).and_modify(|newest| *newest = index.max(*newest)).or_insert(index);
        }
    }
    for (id, index) in changed {
        let event = Event { filter_keys: vec![id.clone()], ..event("NodeRegistration", id.clone()) };
        found.add(index, event, &|| payload("Plugin", csi::describe_plugin(new, id)))?;
    }
    Continue(())
}

fn volume_claims(old: &State, new: &State, acl: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_volume_claims(old) {
        let Some(claim) = difference.new.or(difference.old) else { continue };
        let namespace = claim.job.namespace.as_str();
        if acl.allows(namespace, READ_VOLUME) {
            let (happened, index) = match difference.new {
                Some(claim) => ("VolumeClaimUpserted", claim.modify_index),
                None => ("VolumeClaimDeleted", new.table_index(Table::VolumeClaims)),
            };
            let volume = claim.volume_id.to_string();
            let related = [claim.job.job_id.as_str(), volume.as_str()];
            found.add(index, event_in(namespace, happened, claim.id.to_string(), &related), &Value::default)?;
        }
    }
    Continue(())
}

fn variables(old: &State, new: &State, acl: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_variables(old) {
        let Some(variable) = difference.new.or(difference.old) else { continue };
        let namespace = variable.namespace.as_str();
        if acl.allows_variable(namespace, &variable.path, VariableCapability::List) {
            let is_deleted = difference.new.is_none();
            let index = if is_deleted { new.table_index(Table::Variables) } else { variable.modify_index };
            let event = event_in(namespace, "VariableUpdated", variable.path.clone(), &[]);
            found.add(index, event, &|| with_deleted(payload("Metadata", Variable::of(variable)), is_deleted))?;
        }
    }
    Continue(())
}

fn acl_policies(old: &State, new: &State, _: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_acl_policies(old) {
        let Some(policy) = difference.new.or(difference.old) else { continue };
        let happened = if difference.new.is_some() { "ACLPolicyUpserted" } else { "ACLPolicyDeleted" };
        let index = new.table_index(Table::AclPolicies);
        found.add(index, event(happened, policy.name.clone()), &|| payload("ACLPolicy", AclPolicy::of(policy)))?;
    }
    Continue(())
}

fn acl_roles(old: &State, new: &State, _: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_acl_roles(old) {
        let Some(role) = difference.new.or(difference.old) else { continue };
        let happened = if difference.new.is_some() { "ACLRoleUpserted" } else { "ACLRoleDeleted" };
        let event = Event { filter_keys: vec![role.name.clone()], ..event(happened, role.id.to_string()) };
        found.add(new.table_index(Table::AclRoles), event, &|| payload("ACLRole", AclRole::of(role)))?;
    }
    Continue(())
}

/// Without the secrets, which [`AclToken::of`] leaves out.
fn acl_tokens(old: &State, new: &State, _: &Acl, found: &mut Collector<'_>) -> ControlFlow<()> {
    for difference in new.changed_acl_tokens(old) {
        let Some(token) = difference.new.or(difference.old) else { continue };
        let happened = if difference.new.is_some() { "ACLTokenUpserted" } else { "ACLTokenDeleted" };
        let event = event(happened, token.accessor.to_string());
        found.add(new.table_index(Table::AclTokens), event, &|| payload("ACLToken", AclToken::of(token)))?;
    }
    Continue(())
}
