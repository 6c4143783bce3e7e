//! Defaults of a group and the blocks in it, except its tasks.

use std::collections::BTreeSet;

use serde_json::Value;

use super::service::{self, BlockOwner};
use super::{bounded, default_text, fill_affinities, fill_constraints, task};
use crate::ids::{JobId, JobKey, Namespace};
use crate::job::{DEFAULT_HOST_NETWORK, Job, NetworkResource, Port, ScalingPolicy, Task, TaskGroup, VolumeRequest};

/// Fills in the defaults of the group at `index`.
pub(super) fn fill(job: &mut Job, index: usize) {
    let mut group = std::mem::take(&mut job.task_groups[index]);
    adopt_task_ports(&mut group);
    publish_sidecar_ports(&mut group);
    fill_own_blocks(&mut group);
    let owner = BlockOwner { job, group: &group.name.clone(), task: None };
    for service in &mut group.services {
        service::fill(service, &owner);
    }
    if let Some(scaling) = &mut group.scaling {
        default_text(&mut scaling.r#type, "horizontal");
        scaling.min.get_or_insert(group.count);
        scaling.target = owner.scaling_target();
        let key = JobKey {
            namespace: Namespace::new(bounded(job.namespace.as_str())),
            job_id: JobId::new(bounded(job.id.as_str())),
        };
        scaling.id = ScalingPolicy::id_of(&key, &group.name);
    }
    let name = group.name.clone();
    for task in &mut group.tasks {
        task::fill(task, job, &name);
    }
    job.task_groups[index] = group;
}

/// Adds a dynamic port for each service that a sidecar proxy would make reachable.
fn publish_sidecar_ports(group: &mut TaskGroup) {
    let Some(network) = group.networks.first_mut() else { return };
    for service in &group.services {
        let (Some(inside), label) = (service.unpublished_port(), service.published_label()) else { continue };
        if network.ports().all(|port| port.label != label) {
            network.dynamic_ports.push(Port { label, to: inside.into(), ..Port::default() });
        }
    }
}

/// Moves ports from `network` blocks of tasks, where old job files have them, to the group.
///
/// A label that several tasks use stays with the later ones, and is refused.
fn adopt_task_ports(group: &mut TaskGroup) {
    let ports = group.networks.iter().flat_map(NetworkResource::ports);
    let mut labels: BTreeSet<String> = ports.map(|port| port.label.clone()).collect();
    let mut adopted = NetworkResource::default();
    for task in &mut group.tasks {
        let mut moved: Vec<String> = Vec::new();
        for network in task.resources.iter_mut().flat_map(|resources| &mut resources.networks) {
            let mut is_free = |port: &mut Port| {
                let is_free = labels.insert(port.label.clone());
                moved.extend(is_free.then(|| port.label.clone()));
                is_free
            };
            adopted.reserved_ports.extend(network.reserved_ports.extract_if(.., &mut is_free));
            adopted.dynamic_ports.extend(network.dynamic_ports.extract_if(.., &mut is_free));
        }
        if task.driver == "docker" {
            publish_ports(task, &moved);
        }
    }
    if adopted.ports().next().is_none() {
        return;
    }
    match group.networks.first_mut() {
        Some(network) => {
            network.reserved_ports.append(&mut adopted.reserved_ports);
            network.dynamic_ports.append(&mut adopted.dynamic_ports);
        }
        None => group.networks.push(adopted),
    }
}

/// Has a container publish its ports of old, as far as `port_map` does not.
fn publish_ports(task: &mut Task, labels: &[String]) {
    let is_mapped = |label: &&String| match task.config.get("port_map") {
        Some(Value::Array(maps)) => maps.iter().any(|map| map.get(label.as_str()).is_some()),
        Some(map) => map.get(label.as_str()).is_some(),
        None => false,
    };
    let published: Vec<Value> =
        labels.iter().filter(|label| !is_mapped(label)).map(|label| label.as_str().into()).collect();
    if published.is_empty() {
        return;
    }
    if let Value::Array(ports) = task.config.entry("ports".to_owned()).or_insert_with(|| Value::Array(Vec::new())) {
        ports.extend(published);
    }
}

fn fill_own_blocks(group: &mut TaskGroup) {
    fill_constraints(&mut group.constraints);
    fill_affinities(&mut group.affinities);
    group.ephemeral_disk.get_or_insert_default();
    group.networks.iter_mut().for_each(fill_network);
    for (name, volume) in &mut group.volumes {
        fill_volume(name, volume);
    }
    if let Some(consul) = &mut group.consul {
        default_text(&mut consul.cluster, "default");
    }
    if let Some(disconnect) = &mut group.disconnect {
        disconnect.replace.get_or_insert(true);
        default_text(&mut disconnect.reconcile, "best_score");
    }
}

pub(super) fn fill_network(network: &mut NetworkResource) {
    for port in network.reserved_ports.iter_mut().chain(&mut network.dynamic_ports) {
        default_text(&mut port.host_network, DEFAULT_HOST_NETWORK);
    }
}

fn fill_volume(name: &str, volume: &mut VolumeRequest) {
    default_text(&mut volume.name, name);
    default_text(&mut volume.r#type, "host");
}
