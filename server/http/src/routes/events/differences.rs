//! The topics of events, and how each finds its events between two states.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_acl::{Acl, Level, NamespaceCapability, NodePoolCapability, VariableCapability};
use orch_api::event::Event;
use orch_api::{Allocation, Deployment, Evaluation, Node, Variable};
use orch_model::StateIndex;
use orch_model::service::ServiceRegistration;
use orch_state::{State, Table};
use serde::Serialize;
use serde_json::{Value, json};

type Emit<'a> = &'a mut dyn FnMut(Event);

/// A kind of objects with events.
pub(super) struct Topic {
    pub(super) name: &'static str,
    /// What it is made from.
    pub(super) table: Table,
    /// Whether the caller can see any of its events.
    pub(super) is_permitted: fn(&Acl) -> bool,
    /// Finds the events between two states that the caller may see.
    pub(super) collect: fn(&State, &State, &Acl, Emit<'_>),
}

const READ_JOB: &[NamespaceCapability] = &[NamespaceCapability::ReadJob];

fn reads_jobs(acl: &Acl) -> bool {
    acl.allows_somewhere(READ_JOB)
}

pub(super) const TOPICS: &[Topic] = &[
    Topic { name: "Job", table: Table::Jobs, is_permitted: reads_jobs, collect: jobs },
    Topic { name: "Evaluation", table: Table::Evals, is_permitted: reads_jobs, collect: evals },
    Topic { name: "Allocation", table: Table::Allocs, is_permitted: reads_jobs, collect: allocs },
    Topic { name: "Deployment", table: Table::Deployments, is_permitted: reads_jobs, collect: deployments },
    Topic { name: "Service", table: Table::Services, is_permitted: reads_jobs, collect: services },
    Topic { name: "Node", table: Table::Nodes, is_permitted: |acl| acl.allows_node(Level::Read), collect: nodes },
    Topic {
        name: "NodePool",
        table: Table::NodePools,
        is_permitted: |acl| acl.allows_some_node_pool(NodePoolCapability::Read),
        collect: node_pools,
    },
    Topic {
        name: "Variable",
        table: Table::Variables,
        is_permitted: |acl| acl.allows_some_variable(VariableCapability::List),
        collect: variables,
    },
    Topic { name: "ACLPolicy", table: Table::AclPolicies, is_permitted: Acl::is_management, collect: acl_policies },
    Topic { name: "ACLRole", table: Table::AclRoles, is_permitted: Acl::is_management, collect: acl_roles },
    Topic { name: "ACLToken", table: Table::AclTokens, is_permitted: Acl::is_management, collect: acl_tokens },
];

/// An event about an object, whose JSON is `{kind: object}`.
fn event(topic: &str, happened: &str, key: &str, index: StateIndex, object: impl Serialize) -> Event {
    let object = serde_json::to_value(object).unwrap_or_default();
    let kind = match topic {
        "Variable" => "Metadata",
        topic => topic,
    };
    Event {
        topic: topic.to_owned(),
        r#type: happened.to_owned(),
        key: key.to_owned(),
        index: index.0,
        payload: json!({ kind: object }),
        ..Event::default()
    }
}

/// IDs of related objects, without those that do not exist.
fn keys<const N: usize>(keys: [String; N]) -> Vec<String> {
    keys.into_iter().filter(|key| !key.is_empty()).collect()
}

fn jobs(old: &State, new: &State, acl: &Acl, emit: Emit<'_>) {
    for difference in new.changed_jobs(old) {
        let (before, now) = (difference.old.map(|row| &row.job), difference.new.map(|row| &row.job));
        // The row also has the status and counts, which change with allocations.
        if before.zip(now).is_some_and(|(before, now)| Arc::ptr_eq(before, now)) {
            continue;
        }
        let Some(row) = difference.new.or(difference.old) else { continue };
        let job = row.to_job();
        if !acl.allows(job.namespace.as_str(), READ_JOB) {
            continue;
        }
        let happened = if difference.new.is_none() || job.stop { "JobDeregistered" } else { "JobRegistered" };
        let index = if difference.new.is_none() { new.table_index(Table::Jobs) } else { job.modify_index };
        let mut found = event("Job", happened, job.id.as_str(), index, &job);
        found.payload["Deleted"] = Value::from(difference.new.is_none());
        emit(Event { namespace: job.namespace.to_string(), ..found });
    }
}

fn evals(old: &State, new: &State, acl: &Acl, emit: Emit<'_>) {
    for eval in new.changed_evals(old).filter_map(|difference| difference.new) {
        let namespace = eval.namespace.to_string();
        if acl.allows(&namespace, READ_JOB) {
            let id = eval.id.to_string();
            let found = event("Evaluation", "EvaluationUpdated", &id, eval.modify_index, Evaluation::of(eval));
            let deployment = eval.deployment_id.map(|id| id.to_string()).unwrap_or_default();
            emit(Event { namespace, filter_keys: keys([eval.job_id.to_string(), deployment]), ..found });
        }
    }
}

fn allocs(old: &State, new: &State, acl: &Acl, emit: Emit<'_>) {
    for difference in new.changed_allocs(old) {
        let Some(alloc) = difference.new else { continue };
        let namespace = alloc.job.namespace.to_string();
        if !acl.allows(&namespace, READ_JOB) {
            continue;
        }
        let is_planned = difference.old.is_none_or(|before| before.desired != alloc.desired);
        let happened = if is_planned { "PlanResult" } else { "AllocationUpdated" };
        let node = new.node(&alloc.node_id).map(|node| node.described.name.as_str()).unwrap_or_default();
        let eval = new.eval(&alloc.placing_eval()).map(Arc::as_ref);
        let shape = Allocation::of(alloc, node, eval);
        let mut found = event("Allocation", happened, &alloc.id.to_string(), alloc.modify_index, shape);
        // It is long, and has events of its own.
        found.payload["Allocation"]["Job"] = Value::Null;
        let deployment = alloc.deployment_id.map(|id| id.to_string()).unwrap_or_default();
        emit(Event { namespace, filter_keys: keys([alloc.job.id.to_string(), deployment]), ..found });
    }
}

fn deployments(old: &State, new: &State, acl: &Acl, emit: Emit<'_>) {
    for difference in new.changed_deployments(old) {
        let Some(deployment) = difference.new else { continue };
        let namespace = deployment.job.job.namespace.to_string();
        if acl.allows(&namespace, READ_JOB) {
            let happened = if difference.old.is_none() { "PlanResult" } else { "DeploymentStatusUpdate" };
            let (id, index) = (deployment.id.to_string(), deployment.modify_index);
            let found = event("Deployment", happened, &id, index, Deployment::of(deployment));
            emit(Event { namespace, filter_keys: keys([deployment.job.job.job_id.to_string()]), ..found });
        }
    }
}

/// Services have no records: they follow from allocations.
fn services(old: &State, new: &State, acl: &Acl, emit: Emit<'_>) {
    for difference in new.changed_allocs(old) {
        let Some(alloc) = difference.new.or(difference.old) else { continue };
        if !acl.allows(alloc.job.namespace.as_str(), READ_JOB) {
            continue;
        }
        let instances = |state: &State, alloc: Option<&Arc<orch_model::Allocation>>| {
            let all = alloc.into_iter().flat_map(|alloc| alloc.service_instances());
            all.map(|instance| (instance.id(), state.registration(&instance))).collect::<BTreeMap<_, _>>()
        };
        let (mut before, now) = (instances(old, difference.old), instances(new, difference.new));
        let mut send = |happened, service: ServiceRegistration, index| {
            let found = event("Service", happened, &service.id, index, &service);
            emit(Event {
                namespace: service.namespace,
                filter_keys: vec![service.job_id, service.service_name],
                ..found
            });
        };
        for (id, service) in now {
            if before.remove(&id).as_ref() != Some(&service) {
                let index = StateIndex(service.modify_index);
                send("ServiceRegistration", service, index);
            }
        }
        let index = difference.new.map_or_else(|| new.table_index(Table::Allocs), |alloc| alloc.modify_index);
        before.into_values().for_each(|service| send("ServiceDeregistration", service, index));
    }
}

fn nodes(old: &State, new: &State, acl: &Acl, emit: Emit<'_>) {
    if !acl.allows_node(Level::Read) {
        return;
    }
    for difference in new.changed_nodes(old) {
        let (happened, node, index) = match (difference.old, difference.new) {
            (None, Some(node)) => ("NodeRegistration", node, node.modify_index),
            (Some(before), Some(node)) if before.drain != node.drain => ("NodeDrain", node, node.modify_index),
            (Some(before), Some(node)) if before.eligibility != node.eligibility => {
                ("NodeEligibility", node, node.modify_index)
            }
            (Some(_), Some(node)) => ("NodeStreamEvent", node, node.modify_index),
            (Some(node), None) => ("NodeDeregistration", node, new.table_index(Table::Nodes)),
            (None, None) => continue,
        };
        emit(event("Node", happened, &node.id.to_string(), index, Node::of(node)));
    }
}

fn node_pools(old: &State, new: &State, acl: &Acl, emit: Emit<'_>) {
    for difference in new.changed_node_pools(old) {
        let Some(pool) = difference.new.or(difference.old) else { continue };
        if acl.allows_node_pool(&pool.name, NodePoolCapability::Read) {
            let happened = if difference.new.is_some() { "NodePoolUpserted" } else { "NodePoolDeleted" };
            emit(event("NodePool", happened, &pool.name, new.table_index(Table::NodePools), &**pool));
        }
    }
}

fn variables(old: &State, new: &State, acl: &Acl, emit: Emit<'_>) {
    for difference in new.changed_variables(old) {
        let Some(variable) = difference.new.or(difference.old) else { continue };
        let namespace = variable.namespace.to_string();
        if acl.allows_variable(&namespace, &variable.path, VariableCapability::List) {
            let is_deleted = difference.new.is_none();
            let index = if is_deleted { new.table_index(Table::Variables) } else { variable.modify_index };
            let mut found = event("Variable", "VariableUpdated", &variable.path, index, Variable::of(variable));
            found.payload["Deleted"] = Value::from(is_deleted);
            emit(Event { namespace, ..found });
        }
    }
}

fn acl_policies(old: &State, new: &State, acl: &Acl, emit: Emit<'_>) {
    for difference in new.changed_acl_policies(old).filter(|_| acl.is_management()) {
        let Some(policy) = difference.new.or(difference.old) else { continue };
        let happened = if difference.new.is_some() { "ACLPolicyUpserted" } else { "ACLPolicyDeleted" };
        let index = new.table_index(Table::AclPolicies);
        emit(event("ACLPolicy", happened, &policy.name, index, orch_api::acl::AclPolicy::of(policy)));
    }
}

fn acl_roles(old: &State, new: &State, acl: &Acl, emit: Emit<'_>) {
    for difference in new.changed_acl_roles(old).filter(|_| acl.is_management()) {
        let Some(role) = difference.new.or(difference.old) else { continue };
        let happened = if difference.new.is_some() { "ACLRoleUpserted" } else { "ACLRoleDeleted" };
        let index = new.table_index(Table::AclRoles);
        let found = event("ACLRole", happened, &role.id.to_string(), index, orch_api::acl::AclRole::of(role));
        emit(Event { filter_keys: vec![role.name.clone()], ..found });
    }
}

/// Without the secrets, which [`orch_api::acl::AclToken::of`] leaves out.
fn acl_tokens(old: &State, new: &State, acl: &Acl, emit: Emit<'_>) {
    for difference in new.changed_acl_tokens(old).filter(|_| acl.is_management()) {
        let Some(token) = difference.new.or(difference.old) else { continue };
        let happened = if difference.new.is_some() { "ACLTokenUpserted" } else { "ACLTokenDeleted" };
        let index = new.table_index(Table::AclTokens);
        emit(event("ACLToken", happened, &token.accessor.to_string(), index, orch_api::acl::AclToken::of(token)));
    }
}
