//! Rules about the resources of tasks.

use super::{Checks, network, placement};
use crate::job::{RequestedDevice, Resources};

pub(super) fn check(checks: &mut Checks<'_>, resources: &Resources) {
    processor(checks, resources);
    memory(checks, resources);
    if resources.disk_mb > 0 {
        checks.warn("`disk` has no effect: set `size` in the group's `ephemeral_disk` block");
    }
    checks.refuse_if(resources.disk_mb < 0, "disk", "must not be negative");
    if resources.iops > 0 {
        checks.warn("`iops` is deprecated and ignored");
    }
    if !resources.networks.is_empty() {
        checks.warn("`network` in `resources` is deprecated: write its ports in the group's `network`; nothing else in it has an effect");
    }
    checks.each("network", &resources.networks, network::check_network);
    for device in &resources.devices {
        checks.block("device", &device.name, |checks| self::device(checks, device));
    }
    let Some(numa) = &resources.numa else { return };
    checks.block("numa", "", |checks| {
        checks.choice("affinity", &numa.affinity, &["none", "prefer", "require"]);
        let known = |name: &String| resources.devices.iter().any(|device| device.name == *name);
        for name in numa.devices.iter().filter(|name| !known(name)) {
            checks.refuse("devices", format!("the task requests no device {name:?}"));
        }
    });
}

fn processor(checks: &mut Checks<'_>, resources: &Resources) {
    checks.refuse_if(resources.cores < 0, "cores", "must not be negative");
    checks.refuse_if(resources.cores > 0 && resources.cpu > 0, "cpu", "cannot be combined with cores: set one of them");
    checks.refuse_if(resources.cores == 0 && resources.cpu < 1, "cpu", "must be at least 1 MHz");
}

fn memory(checks: &mut Checks<'_>, resources: &Resources) {
    let Resources { memory_mb, memory_max_mb, secrets_mb, .. } = *resources;
    checks.refuse_if(memory_mb < 10, "memory", "must be at least 10 MB");
    checks.refuse_if(
        memory_max_mb != 0 && memory_max_mb != -1 && memory_max_mb < memory_mb,
        "memory_max",
        "must not be less than memory; -1 is unlimited",
    );
    if memory_max_mb != 0 && !checks.ctx.memory_oversubscription {
        checks.warn(
            "memory_max has no effect: the cluster does not allow memory oversubscription; `orch operator scheduler \
             set-config -memory-oversubscription` allows it",
        );
    }
    checks.refuse_if(!(0..=memory_mb.max(0)).contains(&secrets_mb), "secrets", "must be between 0 and memory");
}

fn device(checks: &mut Checks<'_>, device: &RequestedDevice) {
    let parts: Vec<_> = device.name.split('/').collect();
    let named = (1..=3).contains(&parts.len()) && parts.iter().all(|part| !part.is_empty());
    checks.refuse_if(!named, "name", "must be type, vendor/type or vendor/type/model");
    checks.refuse_if(device.count < 1, "count", "must be at least 1");
    placement::constraints(checks, &device.constraints, placement::ConstraintOwner::Device);
    placement::affinities(checks, &device.affinities);
    checks.each("constraint", &device.constraints, |checks, constraint| device_target(checks, &constraint.l_target));
    checks.each("affinity", &device.affinities, |checks, affinity| device_target(checks, &affinity.l_target));
}

/// Refuses attributes of the node, which a device does not have: the job would never be placed.
fn device_target(checks: &mut Checks<'_>, target: &str) {
    let is_of_node = ["${attr.", "${meta.", "${node."].iter().any(|prefix| target.starts_with(prefix));
    checks.refuse_if(
        is_of_node,
        "attribute",
        "is of the node: compare a device by ${device...}, or move this block to the task",
    );
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::admission::{AdmissionContext, canonicalize, validate};

    fn errors(device: Value) -> Vec<String> {
        let mut job = crate::testing::job("gpu", 1);
        let resources = job.task_groups[0].tasks[0].resources.as_mut().unwrap();
        resources.devices = vec![serde_json::from_value(device).unwrap()];
        let context = AdmissionContext::new(&["mock_driver"]);
        canonicalize(&mut job, &context);
        validate(&job, None, &context).errors.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_device_is_compared_by_its_own_attributes() {
        let constraint = |target: &str| json!([{"LTarget": target, "RTarget": "2 GiB", "Operand": ">="}]);
        let accepted = json!({"Name": "nvidia/gpu", "Count": 2, "Constraints": constraint("${device.attr.memory}")});
        assert_eq!(errors(accepted), Vec::<String>::new());
        let of_node = errors(json!({"Name": "gpu", "Constraints": constraint("${attr.memory.totalbytes}")}));
        assert!(of_node.len() == 1 && of_node[0].contains("constraint.attribute: is of the node"), "{of_node:?}");
        let invalid = errors(json!({"Name": "a/b/c/d", "Count": 0}));
        assert!(invalid[0].contains("vendor/type/model") && invalid[1].contains("count"), "{invalid:?}");
    }
}
