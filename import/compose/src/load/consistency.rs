//! The rules that involve several keys of a merged project.

use std::collections::{BTreeMap, BTreeSet};

use orch_import::{Problem, quoted};

use super::select::references;
use super::short_forms::MAX_PORTS;
use crate::item::{Fields, Item};
use crate::schema::is_extension;

/// Pairs of keys that say the same, and so must not differ.
const TWINS: [(&str, &str); 5] = [
    ("scale", "deploy.replicas"),
    ("cpus", "deploy.resources.limits.cpus"),
    ("mem_limit", "deploy.resources.limits.memory"),
    ("mem_reservation", "deploy.resources.reservations.memory"),
    ("pids_limit", "deploy.resources.limits.pids"),
];

const EXCLUSIVE: [(&str, &str); 2] = [("network_mode", "networks"), ("build.dockerfile", "build.dockerfile_inline")];

/// `disabled` are the services that no active profile enables.
pub(super) fn check(project: &Item, disabled: &Fields) -> Result<(), Problem> {
    for (name, service) in project.entries_at("services") {
        check_service(name, service)?;
        check_references(project, service, disabled)?;
    }
    for (_, volume) in project.entries_at("volumes").filter(|(_, volume)| volume.is_true("external")) {
        let is_own = |key: &str| !["name", "external"].contains(&key) && !is_extension(key);
        if let Some((key, item)) = volume.entries().find(|(key, _)| is_own(key)) {
            return Err(Problem::at(item.place, format!("an external volume cannot have `{key}`")));
        }
    }
    for (_, object) in project.entries_at("secrets").chain(project.entries_at("configs")) {
        let sources = ["file", "environment", "content"].iter().filter(|key| object.get(key).is_some()).count();
        if sources > 1 || sources == 0 && object.get("external").is_none() && object.get("driver").is_none() {
            return Err(Problem::at(object.place, "this needs one of `file`, `environment`, `content` and `external`"));
        }
    }
    check_cycles(project)
}

fn check_service(name: &str, service: &Item) -> Result<(), Problem> {
    if service.text_at("image").is_empty() && service.get("build").is_none() && service.get("provider").is_none() {
        return Err(Problem::at(service.place, format!("the service {} needs `image` or `build`", quoted(name))));
    }
    let given = |path: &str| service.at(path).filter(|item| !item.is_zero());
    for (first, second) in EXCLUSIVE {
        if let Some((item, _)) = given(first).zip(given(second)) {
            return Err(Problem::at(item.place, format!("`{first}` cannot be combined with `{second}`")));
        }
    }
    for (first, second) in TWINS {
        if let Some((item, _)) = given(first).zip(given(second)).filter(|(first, second)| first.value != second.value) {
            return Err(Problem::at(item.place, format!("`{first}` differs from `{second}`")));
        }
    }
    if let Some(replicas) = service.get("scale").or(service.at("deploy.replicas")) {
        if replicas.int() < Some(0) {
            return Err(Problem::at(replicas.place, "the number of replicas cannot be negative"));
        }
        if replicas.int() > Some(1) && given("container_name").is_some() {
            return Err(Problem::at(replicas.place, "several replicas cannot have one `container_name`"));
        }
    }
    let test = service.list_at("healthcheck.test").first();
    if let Some(kind) = test.filter(|kind| !["CMD", "CMD-SHELL", "NONE"].contains(&kind.text())) {
        return Err(Problem::at(kind.place, "a `test` that is a list must begin with CMD, CMD-SHELL or NONE"));
    }
    if let Some(excess) = service.list_at("ports").get(MAX_PORTS) {
        return Err(Problem::at(excess.place, format!("a service can have at most {MAX_PORTS} ports")));
    }
    let mut targets: BTreeSet<&str> = service.list_at("volumes").iter().map(|mount| mount.text_at("target")).collect();
    for tmpfs in service.list_at("tmpfs") {
        let target = tmpfs.text().split(':').next().unwrap_or_default();
        if !targets.insert(target) {
            return Err(Problem::at(tmpfs.place, format!("{} is the target of two mounts", quoted(target))));
        }
    }
    Ok(())
}

fn check_references(project: &Item, service: &Item, disabled: &Fields) -> Result<(), Problem> {
    let is_declared = |kind: &str, name: &str| project.get(kind).is_some_and(|declared| declared.get(name).is_some());
    if let Some((kind, name, item)) = references(service).into_iter().find(|(kind, name, _)| !is_declared(kind, name)) {
        let problem = Problem::at(item.place, format!("{} is not among the project's `{kind}`", quoted(name)));
        let hint = if kind == "volumes" { ", or begin a path with `./`" } else { "" };
        return Err(problem.with_help(format!("declare it under `{kind}` at the top level{hint}")));
    }
    for (name, dependency) in service.entries_at("depends_on").filter(|(name, _)| !is_declared("services", name)) {
        if !disabled.contains_key(name) {
            return Err(Problem::at(dependency.place, format!("the project has no service {}", quoted(name))));
        }
        if dependency.is_true("required") {
            let problem = Problem::at(dependency.place, format!("no active profile has the service {}", quoted(name)));
            return Err(problem.with_help("activate one with -profile"));
        }
    }
    Ok(())
}

fn check_cycles(project: &Item) -> Result<(), Problem> {
    let mut unvisited: BTreeMap<&str, &Item> = project.entries_at("services").collect();
    while let Some((name, service)) = unvisited.pop_first() {
        visit(service, &mut vec![name], &mut unvisited)?;
    }
    Ok(())
}

/// A depth-first search. `path` ends with the name of `service`.
fn visit<'a>(
    service: &'a Item,
    path: &mut Vec<&'a str>,
    unvisited: &mut BTreeMap<&str, &'a Item>,
) -> Result<(), Problem> {
    for (name, dependency) in service.entries_at("depends_on") {
        if let Some(start) = path.iter().position(|earlier| *earlier == name) {
            let cycle = path[start..].join(" -> ");
            return Err(Problem::at(dependency.place, format!("services depend on each other: {cycle} -> {name}")));
        }
        if let Some(next) = unvisited.remove(name) {
            path.push(name);
            visit(next, path, unvisited)?;
            path.pop();
        }
    }
    Ok(())
}
