//! Ports of allocations.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use orch_host::sockets;
use orch_model::Allocation;
use orch_model::job::DEFAULT_HOST_NETWORK;

use crate::alloc::own_network;
use crate::node::foreign_ports::ForeignPorts;

/// An allocated port with its label in the job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LabelledPort {
    pub(crate) label: String,
    pub(crate) host_ip: IpAddr,
    pub(crate) host_port: u16,
    /// The port inside the task's own network: the job's `to`, or else the host port.
    pub(crate) task_port: u16,
}

/// The ports of an allocation, in the order of its group.
pub(crate) fn ports_of(alloc: &Allocation) -> impl Iterator<Item = LabelledPort> {
    let asked = alloc.task_group().and_then(|group| group.ask().ok()).map(|ask| ask.ports).unwrap_or_default();
    alloc.ports.iter().filter_map(move |port| {
        let ask = asked.get(usize::from(port.ask))?;
        let task_port = match ask.to.recorded(port.value) {
            0 => port.value,
            to => to,
        };
        Some(LabelledPort { label: ask.label.clone(), host_ip: port.address, host_port: port.value, task_port })
    })
}

/// The ports as the task named `name` knows them: its own by their labels, and none of others with a shared label.
pub(crate) fn ports_of_task(alloc: &Allocation, name: &str) -> Vec<LabelledPort> {
    let Some(group) = alloc.task_group() else { return Vec::new() };
    let of_tasks: BTreeMap<_, _> =
        group.task_ports().into_iter().map(|port| (port.in_group.label.clone(), port)).collect();
    let seen = |mut port: LabelledPort| {
        let Some(declared) = of_tasks.get(&port.label) else { return Some(port) };
        let owner = &group.tasks[declared.task];
        if owner.name != name {
            return (declared.label == port.label).then_some(port);
        }
        // Nothing would forward the host's port to the port in `to`.
        if !["docker", "podman", "qemu"].contains(&owner.driver.as_str()) && own_network(group).is_none() {
            port.task_port = port.host_port;
        }
        Some(LabelledPort { label: declared.label.clone(), ..port })
    };
    ports_of(alloc).filter_map(seen).collect()
}

/// The host ports without a `host_network`, each with the port inside, that take nothing from a program on loopback.
pub(crate) fn open_elsewhere(alloc: &Allocation) -> Vec<(u16, u16)> {
    let asked = alloc.task_group().and_then(|group| group.ask().ok()).map(|ask| ask.ports).unwrap_or_default();
    let is_default =
        |label: &str| asked.iter().any(|ask| ask.label == label && ask.host_network == DEFAULT_HOST_NETWORK);
    ports_of(alloc)
        .filter(|port| is_default(&port.label) && !sockets::is_taken((Ipv4Addr::LOCALHOST, port.host_port).into()))
        .map(|port| (port.host_port, port.task_port))
        .collect()
}

/// Why an allocation cannot start: another program has one of its ports. Its tasks must not run yet.
///
/// Tasks in a network of their own would not notice, and take the port away from the program.
pub(crate) fn conflict(alloc: &Allocation, foreign: &ForeignPorts) -> Option<String> {
    let is_shared = |port: &LabelledPort| {
        alloc.ports.iter().any(|assigned| assigned.value == port.host_port && assigned.ignore_collision)
    };
    let address = |port: &LabelledPort| SocketAddr::new(port.host_ip, port.host_port);
    let port = ports_of(alloc).find(|port| !is_shared(port) && sockets::is_taken(address(port)))?;
    foreign.add(address(&port));
    let holder = sockets::listening_process(address(&port)).unwrap_or_else(|| "another program".to_owned());
    Some(format!("port {} ({:?}) is in use by {holder}", port.host_port, port.label))
}
