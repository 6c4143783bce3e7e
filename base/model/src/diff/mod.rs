//! Differences between two versions of a job: a [`JobDiff`] to display, and an [`UpdateKind`] for the scheduler.
//!
//! Both are derived from the rules in `table`. For each object of a job, they state which fields are displayed, how the
//! elements of lists are matched, and which changes replace running allocations.

mod table;
mod types;

mod annotate;
mod compare;
mod update;

pub use annotate::annotate;
pub use compare::diff;
pub use types::{DiffType, FieldDiff, JobDiff, ObjectDiff, TaskDiff, TaskGroupDiff};
pub use update::{UpdateKind, UpdateRule, literal_update_kind, same_spec, update_kind};

#[cfg(test)]
mod tests;
