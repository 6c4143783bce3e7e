//! Rules about the `policy` of a group's `scaling` block.

use super::Checks;
use crate::admission::Step;
use crate::job::{ScalingPolicy, TaskGroup};
use crate::load::fixed_services;
use crate::scaling::{Policy, PolicyError};

pub(super) fn policy(checks: &mut Checks<'_>, scaling: &ScalingPolicy, group: &TaskGroup) {
    match Policy::parse(scaling) {
        Ok(Some(policy)) => valid(checks, &policy, group),
        Ok(None) if scaling.policy.is_empty() => {}
        Ok(None) => checks.warn_of("policy", "has no `check`, so the group is not scaled automatically"),
        Err(error) if error.is_foreign => {
            checks.warn_of("policy", &format!("is left to a separate autoscaler: {error}"));
        }
        Err(error) if !scaling.enabled => checks.warn_of("policy", &format!("cannot be enabled: {error}")),
        Err(PolicyError { keys, message, .. }) => {
            let mut error = checks.about("policy", message);
            error.path.0.extend(keys.into_iter().map(Step::Key));
            checks.report.refuse(error);
        }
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
