//! Options of a container that do not do what users of Docker Compose expect.

use serde_json::Value;

use super::Checks;
use crate::driver::Trait;
use crate::job::{NetworkMode, NetworkResource, Task, TaskGroup};

pub(super) fn check(checks: &mut Checks<'_>, group: &TaskGroup, task: &Task) {
    let list = |option: &str| {
        let items = task.config.get(option).and_then(Value::as_array).into_iter().flatten();
        // The driver reads numbers as text.
        let texts =
            items.filter_map(|item| item.as_str().map(str::to_owned).or_else(|| Some(item.as_number()?.to_string())));
        // Variables are replaced on the node.
        texts.filter(|item| !item.contains("${"))
    };
    for label in list("ports") {
        port(checks, group, task, &label);
    }
    volumes(checks, task);
    joined_network(checks, group, task);
}

fn is_set(task: &Task, option: &str) -> bool {
    task.config.get(option).is_some_and(|value| !value.is_null() && value != "")
}

fn joins_group_network(group: &TaskGroup, task: &Task) -> bool {
    let mode = group.networks.first().and_then(NetworkResource::mode);
    mode.is_some_and(|mode| mode != NetworkMode::Host) && !is_set(task, "network_mode")
}

/// Warns of options that the engine does not take for a container that joins the network of its group.
fn joined_network(checks: &mut Checks<'_>, group: &TaskGroup, task: &Task) {
    if !task.driver_has(Trait::JoinsNetworkOfContainer) || !joins_group_network(group, task) {
        return;
    }
    for (option, advice) in [("hostname", "set it in the `network` block"), ("mac_address", "remove it")] {
        if is_set(task, option) {
            checks.warn_of("config", &format!("`{option}` has no effect in the network of the group: {advice}"));
        }
    }
}

fn port(checks: &mut Checks<'_>, group: &TaskGroup, task: &Task, label: &str) {
    let networks = group.networks.iter().chain(task.resources.iter().flat_map(|resources| &resources.networks));
    let mut ports = networks.flat_map(|network| network.reserved_ports.iter().chain(&network.dynamic_ports));
    if ports.any(|port| port.label == label) {
        return;
    }
    // In the network of its group, a container starts whatever `ports` says.
    let is_ignored = joins_group_network(group, task);
    let Some(settings) = port_settings(label) else {
        let effect = if is_ignored { "nothing is published for it" } else { "the task will not start" };
        let message = format!("`ports` names {label:?}, but the group's `network` has no such `port`: {effect}");
        return checks.warn_of("config", &message);
    };
    let message = format!(
        "`ports` takes labels, not {label:?}: write `ports = [\"http\"]`, and in the group a `network` block with \
         `port \"http\" {{ … }}`, which has {settings}"
    );
    if is_ignored { checks.warn_of("config", &message) } else { checks.refuse("config", message) }
}

/// The settings that a `port` block needs to publish a port of Compose, `[[ADDRESS:]HOST:]INSIDE[/PROTOCOL]`; `None`
/// for other text.
fn port_settings(published: &str) -> Option<String> {
    let first_of_range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        last.parse::<u16>().ok().and(first.parse::<u16>().ok())
    };
    let mut parts = published.trim_end_matches("/tcp").trim_end_matches("/udp").rsplit(':');
    let inside = parts.next()?;
    let to = first_of_range(inside)?;
    let host = parts.next().and_then(first_of_range).map(|host| format!("`static = {host}` and ")).unwrap_or_default();
    let others = if inside.contains('-') { "; each further port of the range needs a `port` of its own" } else { "" };
    let address = match parts.next().filter(|address| *address != "0.0.0.0") {
        Some(_) => ", and that address as `host_network`: without it, the port is open to the network",
        None => "",
    };
    Some(format!("{host}`to = {to}`{address}{others}"))
}

fn volumes(checks: &mut Checks<'_>, task: &Task) {
    for mount in task.empty_mounts() {
        // Servers refuse a loss of data, unless the stored job has it.
        if !mount.loses_data() || checks.ctx.servers_decide {
            checks.warn_of("config", &mount.advice());
        }
    }
}
