//! Ports in `network` blocks of tasks, where old job files have them.
//!
//! Admission copies them to the group's network, from which all ports are assigned. Releases up to 0.2.0 moved them.

use std::collections::{BTreeMap, BTreeSet};

use super::{NetworkResource, Port, Task, TaskGroup};

/// A port that a task declares.
#[derive(Debug, Clone, PartialEq)]
pub struct TaskPort {
    /// Position of the task in its group.
    pub task: usize,
    /// The label by which the task knows the port.
    pub label: String,
    /// The port in the group's network. If another task has the same label, its label is `TASK.LABEL`.
    pub in_group: Port,
    pub is_static: bool,
}

impl Task {
    /// The `network` blocks in its `resources`.
    pub fn networks(&self) -> &[NetworkResource] {
        self.resources.as_ref().map_or(&[], |resources| &resources.networks)
    }
}

impl TaskGroup {
    /// The ports of all tasks, in their order.
    pub fn task_ports(&self) -> Vec<TaskPort> {
        let mut users: BTreeMap<&str, BTreeSet<usize>> = BTreeMap::new();
        for (position, task) in self.tasks.iter().enumerate() {
            for port in task.networks().iter().flat_map(NetworkResource::ports) {
                users.entry(&port.label).or_default().insert(position);
            }
        }
        let mut found = Vec::new();
        for (position, task) in self.tasks.iter().enumerate() {
            for network in task.networks() {
                for (number, port) in network.ports().enumerate() {
                    let mut in_group = port.clone();
                    if users[port.label.as_str()].len() > 1 {
                        let name: String = task.name.chars().take(super::MAX_TASK_NAME).collect();
                        in_group.label = format!("{name}.{}", port.label);
                    }
                    let is_static = number < network.reserved_ports.len();
                    found.push(TaskPort { task: position, label: port.label.clone(), in_group, is_static });
                }
            }
        }
        found
    }

    /// The ports that have another label in the group than in their task.
    pub fn renamed_ports(&self) -> impl Iterator<Item = TaskPort> + use<> {
        self.task_ports().into_iter().filter(|port| port.label != port.in_group.label)
    }
}
