//! Warnings of a canary analysis that may get no requests.

use orch_model::Job;
use orch_model::job::TaskGroup;
use orch_model::load::fixed_services;

use crate::inputs::Inputs;

/// A warning for each analysed group that keeps no service name of its running stable version.
pub(super) fn warnings(&Inputs { state, .. }: &Inputs<'_>, job: &Job) -> Vec<String> {
    let key = job.key();
    let warning = |group: &TaskGroup| {
        // Not the stored version, which may be a failed attempt at the same rename.
        let mut serving = state.allocs_of_job(&key).filter(|alloc| !alloc.is_terminal() && !alloc.canary);
        let old = serving.find(|alloc| alloc.group_name() == group.name)?;
        renamed_service(&old.job, job, &group.name)
    };
    job.task_groups.iter().filter(|group| group.canary_analysis().is_some()).filter_map(warning).collect()
}

fn renamed_service(old: &Job, new: &Job, group: &str) -> Option<String> {
    let before = fixed_services(old, old.group(group)?);
    let after = fixed_services(new, new.group(group)?);
    let is_kept = before.iter().any(|(old, _)| after.iter().any(|(new, _)| old.eq_ignore_ascii_case(new)));
    let (name, _) = before.first().filter(|_| !is_kept)?;
    Some(format!(
        "group {group:?}: canaries get no share of the requests for the service {name:?}, which this version does not have, \
         so their analysis may fail: rename a service in a version without `analysis`"
    ))
}

#[cfg(test)]
mod tests {
    use orch_model::job::Service;

    use super::*;

    #[test]
    fn only_a_version_that_keeps_no_service_name_is_warned_of() {
        let with = |names: &[&str]| {
            let mut job = orch_model::testing::job("web", 1);
            job.task_groups[0].services =
                names.iter().map(|&name| Service { name: name.into(), ..Service::default() }).collect();
            job
        };
        let warning = |old, new| renamed_service(&with(old), &with(new), "web");
        assert!(warning(&["shop"], &["store"]).unwrap().contains("the service \"shop\""));
        assert_eq!(warning(&["shop", "metrics"], &["store", "Shop"]), None);
        assert_eq!(warning(&[], &["shop"]), None);
    }
}
