//! Whether running allocations can be updated in place to a new version of their job.

use std::collections::BTreeSet;

use serde_json::Value;

use super::compare::tree;
use super::table::{Child, GROUP, Matching, Shape, TASK};
use crate::ids::StateIndex;
use crate::job::{Job, JobStatus, ScalingPolicy, Service, TaskGroup};
use crate::time::Timestamp;

/// Effect of a new job version on the running allocations of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum UpdateKind {
    /// None: nothing has changed for the group.
    None,
    /// The allocations are updated without a restart, if their node is still feasible.
    InPlace,
    /// The allocations must be replaced.
    Destructive,
}

/// The effect of the change from `old` to `new`, both canonical, on the running allocations of a group.
///
/// `Destructive` if only one of the jobs has the group. The scheduler must check separately whether the node is still
/// feasible: datacenter, pool, constraints and resources.
pub fn update_kind(old: &Job, new: &Job, group: &str) -> UpdateKind {
    let (Some(before), Some(after)) = (old.group(group), new.group(group)) else { return UpdateKind::Destructive };
    if before.volumes == after.volumes {
        return literal_update_kind(old, new, group);
    }
    let mut reworded = after.clone();
    reworded.word_volumes_like(before, |_, _| true);
    if replaces(old, before, new, &reworded) { UpdateKind::Destructive } else { UpdateKind::InPlace }
}

/// [`update_kind`] or [`literal_update_kind`].
pub type UpdateRule = fn(&Job, &Job, &str) -> UpdateKind;

/// [`update_kind`] as entries up to rules 10 are applied: stating the default mode of a volume replaces the allocations.
pub fn literal_update_kind(old: &Job, new: &Job, group: &str) -> UpdateKind {
    let (Some(before), Some(after)) = (old.group(group), new.group(group)) else { return UpdateKind::Destructive };
    if replaces(old, before, new, after) {
        return UpdateKind::Destructive;
    }
    if before == after && same_around_groups(old, new) { UpdateKind::None } else { UpdateKind::InPlace }
}

fn replaces(old_job: &Job, old: &TaskGroup, new_job: &Job, new: &TaskGroup) -> bool {
    let names = |group: &TaskGroup| group.tasks.iter().map(|task| task.name.clone()).collect::<BTreeSet<_>>();
    if names(old) != names(new) || old.tasks.len() != new.tasks.len() {
        return true;
    }
    // Servers trust this promise to fence a volume only if the allocation has begun with it.
    let is_stricter = new.offline_limit().is_some_and(|new| old.offline_limit().is_none_or(|old| new < old));
    // The network shows the ports of sidecars only while they are open.
    let sidecar_ports =
        |group: &TaskGroup| group.services.iter().filter_map(Service::unpublished_port).collect::<BTreeSet<_>>();
    (is_stricter && new.has_csi_volumes())
        || sidecar_ports(old) != sidecar_ports(new)
        || shape_replaces(&GROUP, &tree(old), &tree(new))
        || old.tasks.iter().any(|task| {
            let Some(after) = new.task(&task.name) else { return true };
            shape_replaces(&TASK, &tree(task), &tree(after))
                || old_job.combined_meta(&old.name, &task.name) != new_job.combined_meta(&new.name, &after.name)
        })
}

/// Whether a `replacing` field differs, in this object or a nested one.
fn shape_replaces(shape: &Shape, old: &Value, new: &Value) -> bool {
    let child_of = |field: &str| shape.children.iter().find(|child| child.field == field);
    shape.replacing.iter().any(|field| {
        let relevant = |value: &Value| child_of(field).map_or_else(|| value.clone(), |child| relevant(child, value));
        relevant(&old[field]) != relevant(&new[field])
    }) || shape.children.iter().any(|child| child_replaces(child, &old[child.field], &new[child.field]))
}

fn child_replaces(child: &Child, old: &Value, new: &Value) -> bool {
    match child.matching {
        Matching::One => shape_replaces(child.shape, old, new),
        // Added and removed objects matter only if a replacing field of theirs is set.
        Matching::Score(_) => child.shape.replacing.iter().any(|field| {
            let set = |value: &Value| {
                let items = value.as_array().into_iter().flatten();
                items.map(|item| item[*field].to_string()).filter(|text| text != "null").collect::<BTreeSet<_>>()
            };
            set(old) != set(new)
        }),
        Matching::Free | Matching::Set | Matching::Content | Matching::Key(_) | Matching::MapKey | Matching::Tree => {
            false
        }
    }
}

/// A nested value without hidden fields, and with sets in a canonical order.
fn relevant(child: &Child, value: &Value) -> Value {
    match value {
        Value::Array(items) => {
            let mut items: Vec<_> = items.iter().map(|item| relevant(child, item)).collect();
            match child.matching {
                Matching::Key(_) | Matching::Set => items.sort_by_key(Value::to_string),
                Matching::One
                | Matching::Free
                | Matching::Content
                | Matching::MapKey
                | Matching::Score(_)
                | Matching::Tree => {}
            }
            Value::Array(items)
        }
        Value::Object(fields) => {
            let kept = fields.iter().filter(|(name, _)| !child.shape.hidden.contains(&name.as_str()));
            let nested = |name: &str| child.shape.children.iter().find(|child| child.field == name);
            kept.map(|(name, value)| {
                (name.clone(), nested(name).map_or_else(|| value.clone(), |child| relevant(child, value)))
            })
            .collect()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value.clone(),
    }
}

/// Whether two jobs have the same specification. Fields that the servers set are ignored.
pub fn same_spec(old: &Job, new: &Job) -> bool {
    spec_of(old) == spec_of(new)
}

/// Whether two jobs have the same specification except for their groups.
fn same_around_groups(old: &Job, new: &Job) -> bool {
    let around = |job: &Job| spec_of(&Job { task_groups: crate::SharedVec::default(), ..job.clone() });
    around(old) == around(new)
}

/// The job without the fields that the servers set.
fn spec_of(job: &Job) -> Job {
    let mut spec = Job {
        status: JobStatus::default(),
        status_description: String::new(),
        stable: false,
        version: 0,
        submit_time: Timestamp::NONE,
        create_index: StateIndex::default(),
        modify_index: StateIndex::default(),
        job_modify_index: StateIndex::default(),
        version_tag: None,
        sole_writer: false,
        ..job.clone()
    };
    for group in &mut spec.task_groups {
        group.scaling.iter_mut().for_each(forget_identity);
        group.tasks.iter_mut().flat_map(|task| &mut task.scaling_policies).for_each(forget_identity);
    }
    spec
}

fn forget_identity(policy: &mut ScalingPolicy) {
    policy.id.clear();
    policy.create_index = StateIndex::default();
    policy.modify_index = StateIndex::default();
}
