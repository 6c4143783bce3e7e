//! Rules about Wasm tasks, for mistakes that a node would find only after it has stopped the former version.

use serde_json::Value;

use super::Checks;
use crate::job::{NetworkMode, NetworkResource, Task, TaskGroup};

pub(super) fn check(checks: &mut Checks<'_>, group: &TaskGroup, task: &Task) {
    if option(task, "module").is_some_and(|module| module.contains("://")) {
        checks.refuse("config", "`module` is a file, not a URL: download it with an `artifact` block");
    }
    let Some(port) = option(task, "port") else { return };
    let of_task = task.resources.iter().flat_map(|resources| &resources.networks);
    if group.networks.iter().chain(of_task).flat_map(NetworkResource::ports).any(|known| known.label == port) {
        return;
    }
    let has_own_network = group.networks.iter().any(|network| network.mode() != Some(NetworkMode::Host));
    match port.parse::<u16>() {
        Ok(1..) if has_own_network => {}
        Ok(1..) => checks.refuse(
            "config",
            format!(
                "`port` may be a number only in a network of the group's own, such as `mode = \"mesh\"`: add \
                 `port \"http\" {{ static = {port} }}` to the network, and write `port = \"http\"`"
            ),
        ),
        Ok(0) | Err(_) => checks.refuse("config", format!("the network has no port {port:?} to serve on")),
    }
}

/// The text of an option, unless it is empty or only the node knows it.
fn option(task: &Task, key: &str) -> Option<String> {
    let text = match task.config.get(key)? {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => return None,
    };
    if text.is_empty() || text.contains("${") {
        return None;
    }
    Some(text)
}
