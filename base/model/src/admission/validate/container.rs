//! Options of a container that do not do what users of Docker Compose expect.

use serde_json::Value;

use super::Checks;
use crate::job::{NetworkMode, NetworkResource, Task, TaskGroup};

/// Directories that every task has. A source below them is meant to be part of the allocation.
const TASK_DIRS: [&str; 6] = ["local", "secrets", "alloc", "tmp", "..", "."];

pub(super) fn check(checks: &mut Checks<'_>, group: &TaskGroup, task: &Task) {
    // Variables are replaced on the node.
    let list = |option: &str| {
        let items = task.config.get(option).and_then(Value::as_array).into_iter().flatten();
        items.filter_map(Value::as_str).filter(|item| !item.contains("${"))
    };
    for label in list("ports") {
        port(checks, group, task, label);
    }
    if task.config.get("volume_driver").is_none_or(|driver| driver == "") {
        list("volumes").for_each(|mount| volume(checks, task, mount));
    }
    joined_network(checks, group, task);
}

/// Warns of options that the engine does not take for a container that joins the network of its group.
fn joined_network(checks: &mut Checks<'_>, group: &TaskGroup, task: &Task) {
    let is_set = |option: &str| task.config.get(option).is_some_and(|value| !value.is_null() && value != "");
    let mode = group.networks.first().and_then(NetworkResource::mode);
    if mode.is_none_or(|mode| mode == NetworkMode::Host) || is_set("network_mode") {
        return;
    }
    for (option, advice) in [("hostname", "set it in the `network` block"), ("mac_address", "remove it")] {
        if is_set(option) {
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
    let mut numbers = label.trim_end_matches("/tcp").trim_end_matches("/udp").rsplit(':').map(str::parse::<u16>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(inside)), Some(Ok(host))) => checks.refuse(
            "config",
            format!(
                "`ports` takes labels, not {label:?}: write `ports = [\"http\"]`, and in the group a `network` block with \
                 `port \"http\" {{ … }}`, which has `static = {host}` and `to = {inside}`"
            ),
        ),
        _ => checks.warn_of(
            "config",
            &format!("`ports` names {label:?}, but the group's `network` has no such `port`: the task will not start"),
        ),
    }
}

fn volume(checks: &mut Checks<'_>, task: &Task, mount: &str) {
    let Some((source, target)) = mount.split_once(':').filter(|(source, _)| !source.starts_with('/')) else { return };
    let path = source.strip_prefix("./").filter(|path| !path.is_empty()).unwrap_or(source).trim_end_matches('/');
    let first = path.split('/').next().unwrap_or_default();
    let files = task.templates.iter().map(|it| &it.dest_path).chain(task.artifacts.iter().map(|it| &it.relative_dest));
    let mut filled = files.map(|file| file.trim_start_matches("./").split('/').next().unwrap_or_default());
    if TASK_DIRS.contains(&first) || filled.any(|filled| filled == first || filled == ".") {
        return;
    }
    let advice = if source.contains('/') {
        format!(
            "mounts an empty directory, because no file is sent with a job: write the files to `local/{path}` with a \
             `template` or an `artifact`, and mount that"
        )
    } else {
        let target = target.split(':').next().unwrap_or_default();
        format!(
            "is a directory that is deleted with the allocation: to keep the data, write `volume {source:?} {{ … }}` in the \
             group, with `type = \"host\"` and `source = {source:?}`, and `volume_mount {{ … }}` in the task, with \
             `volume = {source:?}` and `destination = {target:?}`"
        )
    };
    checks.warn_of("config", &format!("{mount:?} in `volumes` {advice}"));
}
