//! Chooses the services that a command concerns, by profiles and names.

use std::collections::BTreeSet;

use orch_import::{Problem, quoted};

use super::LoadOptions;
use crate::item::{Fields, Item};

/// Removes the services that no active profile enables, and returns them. Naming a service activates its profiles.
pub(super) fn apply_profiles(
    project: &mut Item,
    profiles: &[String],
    named: &[String],
    running: &[String],
) -> Result<Fields, Problem> {
    let mut active: BTreeSet<String> = profiles.iter().cloned().collect();
    for name in named {
        let service = project.get("services").and_then(|services| services.get(name));
        let service =
            service.ok_or_else(|| Problem::general(format!("the project has no service {}", quoted(name))))?;
        active.extend(service.list_at("profiles").iter().map(|profile| profile.text().to_owned()));
    }
    let is_enabled = |service: &Item| {
        let own = service.list_at("profiles");
        own.is_empty() || active.contains("*") || own.iter().any(|profile| active.contains(profile.text()))
    };
    let services = project.or_insert("services", "").fields_mut();
    Ok(services.extract_if(.., |name, service| !is_enabled(service) && !running.contains(name)).collect())
}

/// Keeps the named and the running services, and those that they depend on; all if none is named. Returns the others.
pub(super) fn keep_named(project: &mut Item, options: &LoadOptions) -> Fields {
    if options.services.is_empty() {
        return Fields::new();
    }
    let services = project.or_insert("services", "").fields_mut();
    let mut wanted = [&options.services[..], &options.running].concat();
    let mut kept = Fields::new();
    while let Some(name) = wanted.pop() {
        if let Some(service) = services.remove(&name) {
            let host = service.text_at("network_mode").strip_prefix("service:");
            let is_needed = |name: &&str| !options.skips_dependencies || host == Some(name);
            wanted.extend(service.entries_at("depends_on").map(|(name, _)| name).filter(is_needed).map(str::to_owned));
            kept.insert(name, service);
        }
    }
    std::mem::replace(services, kept)
}

/// What a service refers to: the project's key for that kind, the name, and the item that has the name.
pub(super) fn references(service: &Item) -> Vec<(&'static str, &str, &Item)> {
    let mut found = Vec::new();
    for kind in ["networks", "models"] {
        found.extend(service.entries_at(kind).map(|(name, item)| (kind, name, item)));
    }
    for (kind, path) in [("secrets", "secrets"), ("secrets", "build.secrets"), ("configs", "configs")] {
        found.extend(service.list_at(path).iter().map(|mount| (kind, mount.text_at("source"), mount)));
    }
    let is_named_volume = |mount: &&Item| mount.text_at("type") == "volume" && !mount.text_at("source").is_empty();
    let volumes = service.list_at("volumes").iter().filter(is_named_volume);
    found.extend(volumes.map(|mount| ("volumes", mount.text_at("source"), mount)));
    found
}

pub(super) fn drop_unused_resources(project: &mut Item) {
    let used = project.entries_at("services").flat_map(|(_, service)| references(service));
    let used: BTreeSet<(&str, String)> = used.map(|(kind, name, _)| (kind, name.to_owned())).collect();
    for kind in ["networks", "volumes", "secrets", "configs", "models"] {
        if let Some(resources) = project.get_mut(kind) {
            resources.fields_mut().retain(|name, _| used.contains(&(kind, name.clone())));
        }
    }
}
