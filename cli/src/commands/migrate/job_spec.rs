//! Turns a job as Nomad stores it back into the job that its author submitted.

use orch_model::Job;
use orch_model::job::{ScalingPolicy, Task, TaskGroup};
use serde_json::{Value, json};

/// Removes what belongs to the Nomad cluster. Returns a note for each change of the job's meaning.
///
/// `json` is the document that `job` was decoded from.
pub(super) fn adapt(job: &mut Job, json: &Value) -> Vec<String> {
    let mut lost = Vec::new();
    find_lost_fields("", json, &json!(job), &mut lost);
    let mut notes: Vec<_> =
        lost.iter().map(|path| format!("orch does not know the field {path}: it is left out")).collect();
    job.region.clear();
    job.nomad_token_id.clear();
    job.version_tag = None;
    job.stable = false;
    for group in &mut job.task_groups {
        notes.extend(remove_sidecars(group));
        group.tasks.iter_mut().for_each(remove_placeholders);
    }
    notes
}

/// Removes values that Nomad stores for unset fields, and that orch would refuse.
fn remove_placeholders(task: &mut Task) {
    for policy in &mut task.scaling_policies {
        policy.max.take_if(|max| *max == -1);
    }
}

/// Removes the Envoy tasks and ports that Nomad has added for `sidecar_service`. orch connects upstreams itself.
fn remove_sidecars(group: &mut TaskGroup) -> Vec<String> {
    let sidecars: Vec<_> = group.tasks.extract_if(.., |task| task.kind.starts_with("connect-proxy:")).collect();
    for network in &mut group.networks {
        network.dynamic_ports.retain(|port| sidecars.iter().all(|task| task.kind.replacen(':', "-", 1) != port.label));
    }
    sidecars
        .iter()
        .map(|task| format!("the sidecar task {:?} of group {:?} is left out", task.name, group.name))
        .collect()
}

/// Collects the paths of the fields that are set in `original` and missing in `decoded`.
fn find_lost_fields(path: &str, original: &Value, decoded: &Value, lost: &mut Vec<String>) {
    for (index, item) in original.as_array().into_iter().flatten().enumerate() {
        find_lost_fields(&format!("{path}[{index}]"), item, &decoded[index], lost);
    }
    for (name, field) in original.as_object().into_iter().flatten().filter(|(_, field)| is_set(field)) {
        let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        match decoded.get(name) {
            Some(decoded) => find_lost_fields(&path, field, decoded, lost),
            None => lost.push(path),
        }
    }
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(_) => *value != 0,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => fields.values().any(is_set),
    }
}

fn policies(job: &Job) -> impl Iterator<Item = &ScalingPolicy> {
    let groups = job.task_groups.iter();
    groups.flat_map(|group| group.scaling.iter().chain(group.tasks.iter().flat_map(|task| &task.scaling_policies)))
}

/// Enables the scaling policies again that Nomad has disabled when it stopped the job. `versions` begin with the newest.
pub(super) fn restore_scaling(job: &mut Job, versions: &[&Job]) {
    let Some(running) = versions.iter().find(|version| !version.stop) else { return };
    for group in &mut job.task_groups {
        for policy in group.scaling.iter_mut().chain(group.tasks.iter_mut().flat_map(|task| &mut task.scaling_policies))
        {
            let is_same = |earlier: &&ScalingPolicy| earlier.r#type == policy.r#type && earlier.target == policy.target;
            policy.enabled |= policies(running).find(is_same).is_some_and(|earlier| earlier.enabled);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adapted(json: &Value) -> (Job, Vec<String>) {
        let mut job = serde_json::from_value(json.clone()).unwrap();
        let notes = adapt(&mut job, json);
        (job, notes)
    }

    #[test]
    fn unknown_fields_are_named_without_their_values_if_they_are_set() {
        let task = json!({"Env": {"Key": "value"}, "Newer": "secret", "Unset": {"Count": 0, "List": []}});
        let (_, notes) = adapted(&json!({"TaskGroups": [{"Tasks": [task]}]}));
        assert_eq!(notes, ["orch does not know the field TaskGroups[0].Tasks[0].Newer: it is left out"]);
    }

    #[test]
    fn the_sidecar_that_nomad_has_added_is_removed_with_its_port() {
        let (job, notes) = adapted(&json!({"TaskGroups": [{
            "Name": "front",
            "Networks": [{"DynamicPorts": [{"Label": "http"}, {"Label": "connect-proxy-web", "To": -1}]}],
            "Tasks": [{"Name": "server"}, {"Name": "connect-proxy-web", "Kind": "connect-proxy:web"}],
        }]}));
        let group = &job.task_groups[0];
        assert_eq!(group.tasks.iter().map(|task| &task.name).collect::<Vec<_>>(), ["server"]);
        assert_eq!(group.networks[0].ports().map(|port| &port.label).collect::<Vec<_>>(), ["http"]);
        assert_eq!(notes, ["the sidecar task \"connect-proxy-web\" of group \"front\" is left out"]);
    }

    #[test]
    fn placeholders_are_removed_and_real_values_stay() {
        let task = |max| json!({"ScalingPolicies": [{"Max": max}]});
        let (job, _) = adapted(&json!({"TaskGroups": [{"Tasks": [task(-1), task(500)]}]}));
        let left = job.task_groups[0].tasks.iter().map(|task| task.scaling_policies[0].max);
        assert_eq!(left.collect::<Vec<_>>(), [None, Some(500)]);
    }

    #[test]
    fn only_scaling_policies_that_were_enabled_before_the_stop_are_enabled_again() {
        let version = |stop: bool, enabled: [bool; 2]| {
            let groups =
                [0, 1].map(|n| json!({"Scaling": {"Target": {"Group": n.to_string()}, "Enabled": enabled[n]}}));
            adapted(&json!({"Stop": stop, "TaskGroups": groups})).0
        };
        let versions = [version(true, [false, false]), version(false, [true, false]), version(false, [true, true])];
        let mut job = Job::clone(&versions[0]);
        restore_scaling(&mut job, &versions.each_ref());
        assert_eq!(policies(&job).map(|policy| policy.enabled).collect::<Vec<_>>(), [true, false]);
    }
}
