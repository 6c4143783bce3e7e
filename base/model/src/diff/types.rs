//! The diff of two versions of a job, as the HTTP API returns it.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::JobId;

/// Type of a difference.
// The order of the variants is the display order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema)]
pub enum DiffType {
    /// In both versions, with a difference.
    Edited,
    /// Only in the new version.
    Added,
    /// Only in the old version.
    Deleted,
    /// The same in both versions.
    #[default]
    None,
}

/// Difference between two versions of a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobDiff {
    /// Type of the difference.
    pub r#type: DiffType,
    /// ID of the job.
    #[json(rename = "ID")]
    pub id: JobId,
    /// Changed fields.
    pub fields: Vec<FieldDiff>,
    /// Changed blocks.
    pub objects: Vec<ObjectDiff>,
    /// All groups of both versions, ordered by name.
    pub task_groups: Vec<TaskGroupDiff>,
}

/// Difference of a group.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskGroupDiff {
    /// Type of the difference.
    pub r#type: DiffType,
    /// Name.
    pub name: String,
    /// Changed fields.
    pub fields: Vec<FieldDiff>,
    /// Changed blocks.
    pub objects: Vec<ObjectDiff>,
    /// All tasks of both versions, ordered by name.
    pub tasks: Vec<TaskDiff>,
    /// Number of allocations by effect of the change, such as `create` or `in-place update`. Only in plans.
    pub updates: BTreeMap<String, u64>,
}

/// Difference of a task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskDiff {
    /// Type of the difference.
    pub r#type: DiffType,
    /// Name.
    pub name: String,
    /// Changed fields.
    pub fields: Vec<FieldDiff>,
    /// Changed blocks.
    pub objects: Vec<ObjectDiff>,
    /// Effects of the change, such as `forces create`. Only in plans.
    pub annotations: Vec<String>,
}

/// Difference of a block.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ObjectDiff {
    /// Type of the difference.
    pub r#type: DiffType,
    /// Name of the block.
    pub name: String,
    /// All fields, including unchanged ones.
    pub fields: Vec<FieldDiff>,
    /// Changed blocks inside it.
    pub objects: Vec<ObjectDiff>,
}

/// Difference of a field.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct FieldDiff {
    /// Type of the difference. An empty value counts as absent.
    pub r#type: DiffType,
    /// Name of the field; `Meta[key]` for an entry of a map.
    pub name: String,
    /// Old value.
    pub old: String,
    /// New value.
    pub new: String,
    /// Effects of the change, such as `forces create`. Only in plans.
    pub annotations: Vec<String>,
}
