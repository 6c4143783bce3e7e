//! Defaults of a task and its blocks.

use std::collections::BTreeMap;

use super::group::fill_network;
use super::service::{self, BlockOwner};
use super::{bounded, default_text, fill_affinities, fill_constraints};
use crate::admission::template_calls::{read_keys, read_variables};
use crate::ids::Namespace;
use crate::job::{ChangeMode, Job, Resources, Task, TaskArtifact, Template, Vault, WorkloadIdentity};

/// The name and audience of the identity that every task has.
pub(in crate::admission) const DEFAULT_IDENTITY: (&str, &str) = ("default", "nomadproject.io");

pub(super) fn fill(task: &mut Task, job: &Job, group: &str) {
    fill_constraints(&mut task.constraints);
    fill_affinities(&mut task.affinities);
    fill_resources(task.resources.get_or_insert_default());
    task.log_config.get_or_insert_default();
    fill_identities(task);
    task.templates.iter_mut().for_each(|template| fill_template(template, &job.namespace));
    task.artifacts.iter_mut().for_each(fill_artifact);
    if let Some(vault) = &mut task.vault {
        fill_vault(vault);
    }
    if let Some(consul) = &mut task.consul {
        default_text(&mut consul.cluster, "default");
    }
    for mount in &mut task.volume_mounts {
        default_text(&mut mount.propagation_mode, "private");
    }
    if let Some(plugin) = &mut task.csi_plugin_config {
        default_text(&mut plugin.mount_dir, "/csi");
        default_text(&mut plugin.stage_publish_base_dir, "/local/csi");
    }
    if let Some(cron) = task.schedule.as_mut().and_then(|schedule| schedule.cron.as_mut()) {
        default_text(&mut cron.timezone, "Local");
    }
    let name = task.name.clone();
    let owner = BlockOwner { job, group, task: Some(&name) };
    for service in &mut task.services {
        service::fill(service, &owner);
    }
    for policy in &mut task.scaling_policies {
        policy.target = owner.scaling_target();
    }
}

fn fill_resources(resources: &mut Resources) {
    if resources.cpu == 0 && resources.cores == 0 {
        resources.cpu = 100;
    }
    if let Some(numa) = &mut resources.numa {
        default_text(&mut numa.affinity, "none");
    }
    resources.networks.iter_mut().for_each(fill_network);
    for device in &mut resources.devices {
        fill_constraints(&mut device.constraints);
        fill_affinities(&mut device.affinities);
    }
}

/// The variables of a template whose changes are rolled out. The servers add the indexes.
fn rolled_out_variables(template: &Template, namespace: &Namespace) -> BTreeMap<String, u64> {
    if template.change_mode() != Some(ChangeMode::Rollout) {
        return BTreeMap::new();
    }
    let names = |given: &str| {
        let (path, place) = given.trim().split_once('@').unwrap_or((given.trim(), bounded(namespace.as_str())));
        let namespace = place.split_once('.').map_or(place, |(namespace, _region)| namespace);
        // Templates fall back to the path without slashes at its ends.
        [path, path.trim_matches('/')].map(|path| (format!("{path}@{namespace}"), 0))
    };
    let of_key =
        |path: String| [bounded(namespace.as_str()), Namespace::DEFAULT].map(|suffix| (format!("{path}@{suffix}"), 0));
    let keys = read_keys(template).unwrap_or_default().into_iter().flat_map(of_key);
    read_variables(template).unwrap_or_default().into_iter().flat_map(names).chain(keys).collect()
}

/// Gives the task its default identity: the `identity` block that has no name or is named `default`, if any.
fn fill_identities(task: &mut Task) {
    let is_default = |identity: &WorkloadIdentity| identity.name.is_empty() || identity.name == DEFAULT_IDENTITY.0;
    if task.identity.is_none()
        && let Some(position) = task.identities.iter().position(is_default)
    {
        task.identity = Some(task.identities.remove(position));
    }
    let identity = task.identity.get_or_insert_default();
    DEFAULT_IDENTITY.0.clone_into(&mut identity.name);
    identity.audience = vec![DEFAULT_IDENTITY.1.to_owned()];
}

fn fill_template(template: &mut Template, namespace: &Namespace) {
    template.variable_indexes = rolled_out_variables(template, namespace);
    default_text(&mut template.change_mode, "restart");
    if template.change_mode == "signal" {
        default_text(&mut template.change_signal, "SIGHUP");
    }
    template.change_signal.make_ascii_uppercase();
    default_text(&mut template.perms, "0644");
    default_text(&mut template.left_delim, "{{");
    default_text(&mut template.right_delim, "}}");
}

fn fill_artifact(artifact: &mut TaskArtifact) {
    default_text(&mut artifact.getter_mode, "any");
    if artifact.relative_dest.is_empty() {
        artifact.relative_dest = match artifact.getter_mode.as_str() {
            "file" => {
                let path = artifact.getter_source.split(['?', '#']).next().unwrap_or_default();
                format!("local/{}", path.rsplit('/').next().unwrap_or_default())
            }
            _ => "local/".to_owned(),
        };
    }
}

fn fill_vault(vault: &mut Vault) {
    default_text(&mut vault.cluster, "default");
    default_text(&mut vault.change_mode, "restart");
    if vault.change_mode == "signal" {
        default_text(&mut vault.change_signal, "SIGHUP");
        vault.change_signal.make_ascii_uppercase();
    } else {
        // Nomad stores a signal with every mode, so its exported jobs have one.
        vault.change_signal.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollout_covers_each_variable_that_a_path_can_mean() {
        let embedded_tmpl = r#"{{ nomadVar "/a/" }}{{ nomadVar " b@prod.global" }}"#.to_owned();
        let template = Template { embedded_tmpl, change_mode: "rollout".into(), ..Template::default() };
        let names: Vec<_> = rolled_out_variables(&template, &"default".into()).into_keys().collect();
        assert_eq!(names, ["/a/@default", "a@default", "b@prod"]);
    }
}
