//! The product of tags and instances. Each instance of a service brings a copy of its tags to every node that serves it.

use orch_model::Job;
use orch_model::admission::FieldPath;

use super::{Risk, Survey};

const MAX_COPIES: i64 = 250_000;

pub(super) fn find(_survey: &Survey<'_>, job: &Job, risks: &mut Vec<Risk>) {
    let mut copies: i64 = 0;
    for group in &job.task_groups {
        let tags: usize =
            group.all_services().map(|(_, service)| service.tags.len().max(service.canary_tags.len())).sum();
        let of_group = i64::try_from(tags).unwrap_or(i64::MAX).saturating_mul(super::writers::instances(group));
        copies = copies.saturating_add(of_group);
    }
    if copies > MAX_COPIES {
        let message = format!(
            "the tags of its services, times their instances, are {copies}, and the limit is {MAX_COPIES}: use fewer tags, \
             such as one rule for several hosts"
        );
        let risk = Risk::new("A job has too many tags", FieldPath(Vec::new()), String::new(), message);
        risks.push(Risk { extent: copies, ..risk });
    }
}
