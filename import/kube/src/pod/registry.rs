//! `imagePullSecrets` → the `auth` of a task.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orch_import::Engine;
use orch_model::job::{Secret, Task};
use serde_json::{Value as Json, json};

use super::{DriverOptions as _, Pod};
use crate::config::Data;
use crate::workload::variable_path;

impl Pod<'_, '_> {
    /// Gives the task the credentials for the registry of `image` from the first Secret that has some.
    pub(super) fn log_in(&mut self, image: &str, task: &mut Task) {
        let image = Engine::Podman.qualified(image.to_owned());
        for (id, site) in self.pull_secrets.clone() {
            // As in Kubernetes, the pull is tried without it.
            let Some(data) = self.config(&id, true) else {
                site.warn(format!("{id} is missing, so images are pulled with the node's credentials"));
                continue;
            };
            if !site.report.spend(data.values().map(|datum| datum.text.len()).sum()) {
                return;
            }
            let Some((username, password)) = credentials(data, &image) else { continue };
            let stem = format!("registry_{}", task.name.replace('-', "_"));
            self.workload.items.insert(format!("{stem}_username"), username);
            self.workload.items.insert(format!("{stem}_password"), password);
            let path = variable_path(&self.workload.job.name);
            task.secrets.push(Secret {
                name: "pull".to_owned(),
                provider: "nomad".to_owned(),
                path,
                ..Secret::default()
            });
            let reference = |part: &str| format!("${{secret.pull.{stem}_{part}}}");
            return task.add("auth", json!({"username": reference("username"), "password": reference("password")}));
        }
    }
}

/// The entry with the longest name that `image` begins with.
fn credentials(data: &Data<'_>, image: &str) -> Option<(String, String)> {
    let file = data.get(".dockerconfigjson").or_else(|| data.get(".dockercfg"))?;
    let file: Json = serde_json::from_str(&file.text).ok()?;
    let entries = file.get("auths").unwrap_or(&file).as_object()?;
    let (_, entry) = entries.iter().filter(|(name, _)| covers(name, image)).max_by_key(|(name, _)| name.len())?;
    if let Some((username, password)) = entry["username"].as_str().zip(entry["password"].as_str()) {
        return Some((username.to_owned(), password.to_owned()));
    }
    let both = String::from_utf8(STANDARD.decode(entry["auth"].as_str()?).ok()?).ok()?;
    both.split_once(':').map(|(username, password)| (username.to_owned(), password.to_owned()))
}

fn covers(entry: &str, image: &str) -> bool {
    let entry = entry.split_once("://").map_or(entry, |(_, rest)| rest).trim_end_matches('/');
    let entry = entry.trim_end_matches("/v1").trim_end_matches("/v2");
    let entry = entry.strip_prefix("index.").filter(|rest| rest.starts_with("docker.io")).unwrap_or(entry);
    let image = match entry.strip_prefix("*.") {
        Some(_) => image.split_once('.').filter(|(label, _)| !label.contains('/')).map_or("", |(_, rest)| rest),
        None => image,
    };
    image
        .strip_prefix(entry.trim_start_matches("*."))
        .is_some_and(|rest| rest.starts_with('/') || entry.contains('/') && rest.starts_with([':', '@']))
}
