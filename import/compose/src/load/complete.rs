//! What Compose adds to the merged files: defaults, implied dependencies, and the variables of `env_file`.

use std::path::Path;

use orch_import::Problem;

use super::dotenv::{self, Variables};
use super::inputs::Inputs;
use crate::item::{Fields, Item, Value};

pub(super) fn add_defaults(project: &mut Item, name: &str, directory: &Path) {
    // It has no effect.
    project.take("version");
    project.or_insert("name", "").value = name.into();
    project.or_insert("services", Value::Map(Fields::new()));
    for (_, service) in project.entries_mut("services") {
        complete_service(service, directory);
    }
    if project.entries_at("services").any(|(_, service)| service.at("networks.default").is_some()) {
        project.or_insert("networks", Value::Null).or_insert("default", Value::Null);
    }
    for kind in ["networks", "volumes", "secrets", "configs"] {
        for (key, resource) in project.entries_mut(kind) {
            let default = if resource.is_true("external") { key.clone() } else { format!("{name}_{key}") };
            resource.or_insert("name", Value::Text(default));
        }
    }
}

fn complete_service(service: &mut Item, directory: &Path) {
    let has_networks = service.entries_at("networks").next().is_some();
    if !has_networks && service.get("network_mode").is_none() && service.get("provider").is_none() {
        service.or_insert("networks", Value::Null).or_insert("default", Value::Null);
    }
    if let Some(build) = service.get_mut("build") {
        build.or_insert("context", Value::Text(directory.display().to_string()));
        if build.get("dockerfile_inline").is_none() {
            build.or_insert("dockerfile", "Dockerfile");
        }
        if let Some(arguments) = build.get_mut("args") {
            arguments.fields_mut().retain(|_, argument| argument.value != Value::Null);
        }
    }
    if let Some(policy) = service.get_mut("pull_policy").filter(|policy| policy.text() == "if_not_present") {
        policy.value = "missing".into();
    }
    if let Some(Item { value: Value::List(servers), .. }) = service.get_mut("dns") {
        servers.retain(|server| !server.is_zero());
    }
    if let Some((scale, deploy)) = service.get("scale").cloned().zip(service.get_mut("deploy")) {
        deploy.or_insert("replicas", scale.value);
    }
    for secret in service.list_mut("secrets") {
        let target = format!("/run/secrets/{}", secret.text_at("source"));
        secret.or_insert("target", Value::Text(target));
    }
    if let Some(image) = service.get("image").cloned() {
        service.list_mut("pre_start").iter_mut().for_each(|hook| _ = hook.or_insert("image", image.text()));
    }
    service.list_mut("gpus").iter_mut().for_each(ask_for_all_devices);
    let resources = service.get_mut("deploy").and_then(|deploy| deploy.get_mut("resources"));
    if let Some(reservations) = resources.and_then(|resources| resources.get_mut("reservations")) {
        reservations.list_mut("devices").iter_mut().for_each(ask_for_all_devices);
    }
    complete_dependencies(service);
}

fn ask_for_all_devices(request: &mut Item) {
    if request.get("device_ids").is_none() {
        request.or_insert("count", Value::Int(-1));
    }
}

/// A service also depends on those whose names, namespaces or volumes it uses.
fn complete_dependencies(service: &mut Item) {
    let first_part = |item: &Item| item.text().split(':').next().unwrap_or_default().to_owned();
    let mut implied = Vec::new();
    for link in service.list_at("links") {
        implied.push((first_part(link), link.place, true));
    }
    for namespace in ["network_mode", "ipc", "pid", "uts"].into_iter().filter_map(|key| service.get(key)) {
        implied.extend(namespace.text().strip_prefix("service:").map(|name| (name.to_owned(), namespace.place, true)));
    }
    for owner in service.list_at("volumes_from").iter().filter(|owner| !owner.text().starts_with("container:")) {
        implied.push((first_part(owner), owner.place, false));
    }
    for (name, place, restarts) in implied {
        let mut dependency = Item::new(Value::Null, place);
        dependency.or_insert("restart", Value::Bool(restarts));
        service.or_insert("depends_on", Value::Null).fields_mut().entry(name).or_insert(dependency);
    }
    for (_, dependency) in service.entries_mut("depends_on") {
        dependency.or_insert("condition", "service_started");
        dependency.or_insert("required", Value::Bool(true));
    }
}

/// Replaces `env_file` and `label_file` by their content. What the service sets itself wins.
pub(super) fn read_env_files(
    inputs: &mut Inputs<'_>,
    service: &mut Item,
    environment: &Variables,
) -> Result<(), Problem> {
    if let Some(files) = service.take("env_file") {
        let own = service.entries_at("environment").filter(|(_, variable)| variable.value != Value::Null);
        let mut outer: Variables = own.map(|(name, variable)| (name.to_owned(), variable.text().to_owned())).collect();
        inputs.spend(environment.iter().map(|(name, value)| name.len() + value.len()).sum(), files.place)?;
        outer.extend(environment.clone());
        let mut variables = Variables::new();
        for file in files.list() {
            let path = Path::new(file.text_at("path"));
            let is_required = file.get("required").is_none() || file.is_true("required");
            let number = if is_required {
                Some(inputs.open(path, Some(file.place))?)
            } else {
                inputs.open_if_present(path, Some(file.place))?
            };
            let read = if file.text_at("format") == "raw" { dotenv::read_raw } else { dotenv::read };
            number.map(|number| read(inputs, number, &outer, &mut variables)).transpose()?;
        }
        add_missing(service.or_insert("environment", Value::Null), variables, &files);
    }
    if let Some(files) = service.take("label_file") {
        let mut labels = Variables::new();
        for file in files.list() {
            let number = inputs.open(Path::new(file.text()), Some(file.place))?;
            dotenv::read(inputs, number, &Variables::new(), &mut labels)?;
        }
        add_missing(service.or_insert("labels", Value::Null), labels, &files);
    }
    Ok(())
}

fn add_missing(map: &mut Item, variables: Variables, origin: &Item) {
    let fields = map.fields_mut();
    for (name, value) in variables {
        fields.entry(name).or_insert_with(|| Item::new(Value::Text(value), origin.place));
    }
}
