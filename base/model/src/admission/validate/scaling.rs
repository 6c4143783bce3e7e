//! Rules about the `policy` of a `scaling` block.

use super::Checks;
use crate::job::{ScalingPolicy, Task, TaskGroup};
use crate::load::fixed_services;
use crate::scaling::{Policy, PolicyError, SizingPolicy};
use crate::sizing::Resource;

pub(super) fn policy(checks: &mut Checks<'_>, scaling: &ScalingPolicy, group: &TaskGroup) {
    match Policy::parse(scaling) {
        Ok(Some(policy)) => valid(checks, &policy, group),
        Ok(None) if scaling.policy.is_empty() => {}
        Ok(None) => checks.warn_of("policy", "has no `check`, so the group is not scaled automatically"),
        Err(error) => unusable(checks, scaling, error),
    }
}

pub(super) fn sizing_policy(checks: &mut Checks<'_>, scaling: &ScalingPolicy, task: &Task) {
    let Some(resource) = Resource::ALL.into_iter().find(|resource| resource.policy_type() == scaling.r#type) else {
        return;
    };
    if resource == Resource::Cpu && resource.reserved_by(task).is_none() {
        checks.warn_of("policy", "has no effect: the task reserves `cores`");
    }
    match SizingPolicy::parse(scaling, resource) {
        Ok(policy) => policy.warnings.iter().for_each(|warning| checks.warn_of("policy", warning)),
        Err(error) => unusable(checks, scaling, error),
    }
}

fn unusable(checks: &mut Checks<'_>, scaling: &ScalingPolicy, error: PolicyError) {
    if error.is_foreign {
        checks.warn_of("policy", &format!("is left to a separate autoscaler: {error}"));
    } else if scaling.enabled {
        // No refusal: Nomad and version 0.2.0 store any content, for third-party autoscalers.
        checks.warn_of("policy", &format!("has no effect: {error}"));
    } else {
        checks.warn_of("policy", &format!("cannot be enabled: {error}"));
    }
}

fn valid(checks: &mut Checks<'_>, policy: &Policy, group: &TaskGroup) {
    policy.warnings.iter().for_each(|warning| checks.warn_of("policy", warning));
    if checks.job.is_template() {
        return;
    }
    let services = fixed_services(checks.job, group);
    if policy.reads_traffic() && services.is_empty() {
        checks.refuse("policy", "reads traffic, so the group needs a `service` with the same name in all allocations");
    }
    let is_variable_rule =
        |tag: &&String| tag.contains("${") && (tag.contains(".rule") || tag.starts_with("urlprefix-"));
    if policy.idle_after.is_some()
        && let Some(tag) = services.iter().flat_map(|(_, tags)| tags).find(is_variable_rule)
    {
        checks.warn_of(
            "policy",
            &format!("requests for {tag:?} cannot wake the group: the rule depends on an allocation"),
        );
    }
}
