//! The product of services and instances. Each instance brings a copy of its services to every node that uses them.

use orch_model::Job;
use orch_model::admission::FieldPath;
use orch_model::job::TaskGroup;
use orch_model::load::fixed_variables;

use super::writers::instances;
use super::{Risk, Survey};

const MAX_MIB: usize = 64;

/// What each part counts for, in bytes, beside its text.
const TEXT: usize = 128;
const PROBED: usize = 512;
/// A tag that differs between instances is a route for each of them.
const VARYING_TEXT: usize = 2048;
/// Services and checks beyond the usual number. Each takes a connection at the start of an instance.
const FURTHER_PROBED: usize = 8192;
const USUAL_PROBED: usize = 32;

pub(super) fn find(_survey: &Survey<'_>, job: &Job, risks: &mut Vec<Risk>) {
    let mut bytes: usize = 0;
    for group in &job.task_groups {
        let instances = usize::try_from(instances(group)).unwrap_or_default();
        if instances > 0 && bytes <= MAX_MIB << 20 {
            bytes = bytes.saturating_add(size_of_instance(job, group).saturating_mul(instances));
        }
    }
    if bytes > MAX_MIB << 20 {
        let message = format!(
            "its services count as more than {MAX_MIB} MiB, because each instance has a copy of their tags, meta and checks: \
             use fewer or shorter ones, or fewer instances"
        );
        let risk = Risk::new("A job's services are too large", FieldPath(Vec::new()), String::new(), message);
        risks.push(Risk { extent: i64::try_from(bytes).unwrap_or(i64::MAX), ..risk });
    }
}

/// Stops counting beyond the limit, because variables can make a short job very large.
fn size_of_instance(job: &Job, group: &TaskGroup) -> usize {
    let probed: usize = group.all_services().map(|(_, service)| 1 + service.checks.len()).sum();
    let mut bytes = probed * PROBED + probed.saturating_sub(USUAL_PROBED) * FURTHER_PROBED;
    for (task, service) in group.all_services() {
        let fill = fixed_variables(job, group, task);
        let meta = service.meta.iter().chain(&service.canary_meta).flat_map(|(key, value)| [key, value]);
        for text in service.tags.iter().chain(&service.canary_tags).chain(meta) {
            let filled = fill(text);
            bytes += filled.len() + if filled.contains("${") { VARYING_TEXT } else { TEXT };
            if bytes > MAX_MIB << 20 {
                return bytes;
            }
        }
    }
    bytes
}
