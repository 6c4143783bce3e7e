//! Chooses the version of a job that serves in Nomad. orch deploys a copy at once, without canaries or a version to go back to.

use orch_model::Job;
use orch_model::job::UpdateStrategy;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Serving {
    Newest,
    /// The version with this number. No later version has completed its deployment.
    Earlier(u64),
    /// The newest version has canaries, and no version has completed a deployment.
    Unknown,
}

/// The version that serves, or that served until the job was stopped. `versions` begin with the newest.
pub(super) fn serving_version(versions: &[&Job]) -> Serving {
    // A stop is a version of its own. Nothing of the versions before an earlier stop is left.
    let since_start: Vec<_> = versions.iter().skip_while(|job| job.stop).take_while(|job| !job.stop).collect();
    let is_deployed = |job: &Job| job.stable || updates(job).next().is_none();
    match (since_start.iter().position(|job| is_deployed(job)), &since_start[..]) {
        (Some(position @ 1..), _) => Serving::Earlier(since_start[position].version),
        (None, [newest, _, ..]) if updates(newest).any(|update| update.canary() > 0) => Serving::Unknown,
        (Some(0) | None, _) => Serving::Newest,
    }
}

/// The `update` blocks that make a deployment for the version.
fn updates(job: &Job) -> impl Iterator<Item = &UpdateStrategy> {
    let groups = job.task_groups.iter().filter(|group| job.r#type == "service" && group.count > 0);
    groups.filter_map(|group| group.update.as_ref()).filter(|update| update.is_rolling())
}

/// Gives an earlier version the counts of the `newest` one. Scaling makes a version too, and takes effect at once.
pub(super) fn take_counts(job: &mut Job, newest: &Job) {
    for group in &mut job.task_groups {
        group.count = newest
            .task_groups
            .iter()
            .find(|candidate| candidate.name == group.name)
            .map_or(group.count, |candidate| candidate.count);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The choice among versions that are given oldest first.
    fn serving(history: &str) -> Serving {
        let version = |(number, kind): (usize, &str)| {
            let update = json!({"MaxParallel": u8::from(kind != "at-once"), "Canary": u8::from(kind == "canary")});
            let groups = json!([{"Count": 2, "Update": update}]);
            let stop = kind == "stop";
            let stable = kind == "stable";
            let job =
                json!({"Type": "service", "Version": number, "Stop": stop, "Stable": stable, "TaskGroups": groups});
            serde_json::from_value::<Job>(job).unwrap()
        };
        let versions: Vec<_> = history.split(' ').enumerate().map(version).collect();
        serving_version(&versions.iter().rev().collect::<Vec<_>>())
    }

    #[test]
    fn a_version_serves_once_its_deployment_has_succeeded_or_if_there_is_no_other() {
        for (history, expected) in [
            ("stable stable stop", Serving::Newest),
            ("stable canary", Serving::Earlier(0)),
            ("stable stable canary rolling stop", Serving::Earlier(1)),
            ("at-once canary stop", Serving::Earlier(0)),
            ("stable at-once", Serving::Newest),
            ("stable stop canary", Serving::Newest),
            ("rolling rolling", Serving::Newest),
            ("rolling canary stop", Serving::Unknown),
            ("stop", Serving::Newest),
        ] {
            assert_eq!(serving(history), expected, "{history}");
        }
    }
}
