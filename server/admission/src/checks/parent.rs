//! The parent of a job. Tasks have its variables, policies and identity, so only a dispatch or a launch may set it.

use std::sync::Arc;

use orch_model::Job;

use crate::inputs::Inputs;

/// Replaces the parent that a submission names by the parent of the stored job.
pub(super) fn keep_stored(inputs: &Inputs<'_>, job: &mut Job) {
    // Earlier versions stored any parent that was sent.
    let is_child = |stored: &&Arc<Job>| {
        let suffix = stored.id.as_str().strip_prefix(&stored.parent_id).filter(|_| !stored.parent_id.is_empty());
        suffix.is_some_and(|suffix| suffix.starts_with("/dispatch-") || suffix.starts_with("/periodic-"))
    };
    let stored = inputs.state.job(&job.key());
    job.parent_id = stored.filter(is_child).map(|child| child.parent_id.clone()).unwrap_or_default();
    job.dispatched = stored.is_some_and(|stored| stored.dispatched);
}
