//! Ports that a stored group has for its tasks and sidecars, and that its author has not written there.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::driver::Trait;
use crate::job::{DEFAULT_HOST_NETWORK, Job, NetworkResource, Port, Service, Task, TaskGroup, TaskPort};

/// Adds the derived ports to a group whose ports have their defaults. Idempotent.
pub(super) fn add(group: &mut TaskGroup) {
    let ports = group.task_ports();
    if !has_all(group, &ports) {
        for own in ports.chunk_by(|one, next| one.task == next.task) {
            let task = &mut group.tasks[own[0].task];
            relabel(task, &own.iter().map(|port| (port.label.as_str(), port.in_group.label.as_str())).collect());
            publish(task, own);
        }
        if group.networks.is_empty() {
            group.networks.push(NetworkResource::default());
        }
        let network = &mut group.networks[0];
        for TaskPort { in_group, is_static, .. } in ports {
            if is_static { &mut network.reserved_ports } else { &mut network.dynamic_ports }.push(in_group);
        }
    }
    let has_mesh_address = group.has_mesh_address();
    let Some(network) = group.networks.first_mut().filter(|_| !has_mesh_address) else { return };
    for port in group.services.iter().filter_map(sidecar_port) {
        if network.ports().all(|other| other.label != port.label) {
            network.dynamic_ports.push(port);
        }
    }
}

/// Undoes [`add`].
pub(super) fn remove(group: &mut TaskGroup) {
    let ports = group.task_ports();
    let is_adopted = !ports.is_empty() && has_all(group, &ports);
    remove_sidecar_ports(group);
    let Some(network) = group.networks.first_mut().filter(|_| is_adopted) else { return };
    let labels: BTreeSet<_> = ports.iter().map(|port| &port.in_group.label).collect();
    network.reserved_ports.retain(|port| !labels.contains(&port.label));
    network.dynamic_ports.retain(|port| !labels.contains(&port.label));
    group.networks.retain(|network| *network != NetworkResource::default());
    for own in ports.chunk_by(|one, next| one.task == next.task) {
        let task = &mut group.tasks[own[0].task];
        relabel(task, &own.iter().map(|port| (port.in_group.label.as_str(), port.label.as_str())).collect());
        unpublish(task, own);
    }
}

pub(super) fn remove_sidecar_ports(group: &mut TaskGroup) {
    let Some(network) = group.networks.first_mut() else { return };
    for port in group.services.iter().filter_map(sidecar_port) {
        network.dynamic_ports.retain(|other| *other != port);
    }
}

/// Leaves the ports of tasks only in their groups, as releases up to 0.2.0 did, where `is_moved` asks for that.
///
/// A change of a task's `network` replaces the allocations.
pub fn move_task_ports(job: &mut Job, is_moved: impl Fn(&TaskGroup) -> bool) {
    for group in job.task_groups.iter_mut().filter(|group| group.renamed_ports().next().is_none() && is_moved(group)) {
        for resources in group.tasks.iter_mut().filter_map(|task| task.resources.as_mut()) {
            for network in &mut resources.networks {
                network.reserved_ports.clear();
                network.dynamic_ports.clear();
            }
        }
    }
}

fn has_all(group: &TaskGroup, ports: &[TaskPort]) -> bool {
    let own = group.networks.iter().take(1).flat_map(NetworkResource::ports);
    let own: BTreeMap<_, _> = own.map(|port| (&port.label, port)).collect();
    ports.iter().all(|port| own.get(&port.in_group.label) == Some(&&port.in_group))
}

/// The port at which a sidecar proxy would make the service reachable.
fn sidecar_port(service: &Service) -> Option<Port> {
    let to = service.unpublished_port()?.into();
    let host_network = DEFAULT_HOST_NETWORK.to_owned();
    Some(Port { label: service.published_label(), to, host_network, ..Port::default() })
}

/// Services are resolved among the ports of the group. Drivers and variables use the task's own labels.
fn relabel(task: &mut Task, new: &BTreeMap<&str, &str>) {
    for service in &mut task.services {
        for label in service.checks.iter_mut().map(|check| &mut check.port_label).chain([&mut service.port_label]) {
            if let Some(new) = new.get(label.as_str()) {
                (*new).clone_into(label);
            }
        }
    }
}

/// The labels that a container needs in `ports` to publish its ports, as far as `port_map` does not.
fn unmapped(task: &Task, ports: &[TaskPort]) -> Vec<Value> {
    let is_mapped = |label: &str| match task.config.get("port_map") {
        Some(Value::Array(maps)) => maps.iter().any(|map| map.get(label).is_some()),
        Some(map) => map.get(label).is_some(),
        None => false,
    };
    let wanted = ports.iter().filter(|port| task.driver_has(Trait::PublishesPortsOfTask) && !is_mapped(&port.label));
    wanted.map(|port| port.label.as_str().into()).collect()
}

fn publish(task: &mut Task, ports: &[TaskPort]) {
    let labels = unmapped(task, ports);
    if !labels.is_empty()
        && let Value::Array(listed) = task.config.entry("ports".to_owned()).or_insert_with(|| Value::Array(Vec::new()))
    {
        listed.extend(labels);
    }
}

fn unpublish(task: &mut Task, ports: &[TaskPort]) {
    let labels = unmapped(task, ports);
    let Some(Value::Array(listed)) = task.config.get_mut("ports") else { return };
    if !labels.is_empty() && listed.ends_with(&labels) {
        listed.truncate(listed.len() - labels.len());
        if listed.is_empty() {
            task.config.remove("ports");
        }
    }
}
