//! Rules about tasks.

use serde_json::Value;

use super::text::{escapes, escapes_allocation, invalid_name, is_identifier, is_word};
use super::{Checks, container, group, placement, policies, resources, service, task_files, wasm};
use crate::admission::canonicalize::DEFAULT_IDENTITY;
use crate::driver::Description;
use crate::interpolation::replace_variables;
use crate::job::{
    MAX_TASK_NAME, Secret, Task, TaskGroup, TaskScheduleCron, TaskWindows, Vault, WorkloadIdentity, check_task_name,
};

/// Drivers that are plugins of Nomad. Any other unknown name is probably misspelt.
const PLUGINS: [&str; 10] = [
    "containerd-driver",
    "ecs",
    "exec2",
    "firecracker-task-driver",
    "iis",
    "lxc",
    "nomad-driver-virt",
    "nspawn",
    "pot",
    "singularity",
];

pub(super) fn check(checks: &mut Checks<'_>, group: &TaskGroup, task: &Task) {
    name(checks, &task.name);
    driver(checks, task);
    shell_variables(checks, task);
    if task.is_container() {
        container::check(checks, group, task);
    }
    if task.is_wasm() {
        wasm::check(checks, group, task);
    }
    checks.refuse_if(task.kill_timeout.0 < 0, "kill_timeout", "must not be negative");
    checks.refuse_if(task.shutdown_delay.0 < 0, "shutdown_delay", "must not be negative");
    placement::constraints(checks, &task.constraints, placement::ConstraintOwner::Task);
    placement::affinities(checks, &task.affinities);
    if let Some(asked) = &task.resources {
        checks.block("resources", "", |checks| resources::check(checks, asked));
    }
    if let Some(policy) = &task.restart_policy {
        checks.block("restart", "", |checks| {
            policies::restart(checks, policy);
            // Nomad refuses this only in a group.
            let is_own = group.restart_policy.as_ref() != Some(policy);
            if let Some(message) = policies::endless_restarts(policy).filter(|_| is_own) {
                checks.warn(&message);
            }
        });
    }
    if let Some(lifecycle) = &task.lifecycle {
        checks.block("lifecycle", "", |checks| {
            checks.choice("hook", &lifecycle.hook, &["prestart", "poststart", "poststop"]);
        });
    }
    logs(checks, group, task);
    task_files::check(checks, task);
    mounts(checks, group, task);
    service::check_task(checks, group, task);
    identities(checks, task);
    checks.unique("secret", task.secrets.iter().map(|secret| secret.name.as_str()));
    for secret in &task.secrets {
        checks.block("secret", &secret.name, |checks| self::secret(checks, secret, task.vault.as_ref()));
    }
    if let Some(vault) = &task.vault {
        checks.block("vault", "", |checks| self::vault(checks, vault));
    }
    small_blocks(checks, task);
}

/// Warns of a `${name}` in `args` that is meant for a shell. The task would fail only when it starts, perhaps at night.
fn shell_variables(checks: &mut Checks<'_>, task: &Task) {
    if task.templates.iter().any(|template| template.envvars) {
        return;
    }
    // Variables of the agent's environment have capitals, and variables of the node have dots.
    let is_of_shell = |name: &str| name.bytes().all(|c| matches!(c, b'a'..=b'z' | b'0'..=b'9' | b'_'));
    let mut found = None;
    for text in task.config.get("args").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str) {
        replace_variables(text, |name| {
            if found.is_none() && name.len() <= MAX_TASK_NAME && is_of_shell(name) && !task.env.contains_key(name) {
                found = Some(name.to_owned());
            }
            None::<&str>
        });
    }
    if let Some(name) = found {
        let message = format!(
            "the task has no variable ${{{name}}}, so it will not start. For a shell, write ${name} or $$${{{name}}}"
        );
        checks.block("config", "", |checks| checks.warn_of("args", &message));
    }
}

fn name(checks: &mut Checks<'_>, name: &str) {
    if let Err(problem) = check_task_name(name) {
        checks.refuse("name", problem);
    }
    checks.length("name", name, MAX_TASK_NAME);
}

fn driver(checks: &mut Checks<'_>, task: &Task) {
    let driver = task.driver.as_str();
    if driver.is_empty() {
        return checks.refuse("driver", "a task needs a driver");
    }
    if !checks.ctx.drivers.contains(&driver) {
        if PLUGINS.contains(&driver) {
            return checks.warn_of(
                "driver",
                &format!("no node has the plugin {driver:?} in its `plugin_dir`: the group will wait for one"),
            );
        }
        let known = checks.ctx.drivers.join(", ");
        return checks.refuse_unknown("driver", format!("there is no driver {driver:?}: use one of {known}"));
    }
    if let Some(described) = checks.ctx.described_drivers.iter().find(|described| described.name == driver) {
        options(checks, task, described);
    }
}

/// Refuses unknown options in a task's `config` and a missing required one.
fn options(checks: &mut Checks<'_>, task: &Task, described: &Description) {
    let Description { name: driver, options: known, required_option, .. } = described;
    let is_empty = |option: &str| task.config.get(option).is_none_or(|value| value.is_null() || value == "");
    let mut missing = required_option.filter(|option| is_empty(option));
    for key in task.config.keys().filter(|key| !known.contains(&key.as_str())) {
        let nearest = known.iter().map(|candidate| (strsim::osa_distance(key, candidate), *candidate)).min();
        let advice = match nearest {
            Some((distance, candidate)) if distance <= 1 + key.len() / 3 => {
                // One error per misspelling: do not report the option as missing too.
                missing = missing.filter(|option| *option != candidate);
                format!("did you mean `{candidate}`?")
            }
            Some(_) | None => format!("its options are {}", known.join(", ")),
        };
        checks.refuse_unknown_key("config", key, format!("the driver {driver} has no option `{key}`: {advice}"));
    }
    if let Some(option) = missing {
        checks.refuse("config", format!("the driver {driver} needs the option `{option}`"));
    }
}

fn logs(checks: &mut Checks<'_>, group: &TaskGroup, task: &Task) {
    let Some(logs) = &task.log_config else { return };
    checks.block("logs", "", |checks| {
        checks.refuse_if(logs.max_files < 1, "max_files", "must be at least 1");
        checks.refuse_if(logs.max_file_size_mb < 1, "max_file_size", "must be at least 1 MB");
        let size = logs.max_files.saturating_mul(logs.max_file_size_mb);
        let disk = group.ephemeral_disk.as_ref().map_or(300, |disk| disk.size_mb);
        if !logs.disabled && size >= disk {
            checks.refuse_block(format!(
                "logs can take up to {size} MB, but the ephemeral disk has {disk} MB: lower max_files or max_file_size, or raise \
                 the size of the disk"
            ));
        }
    });
}

fn mounts(checks: &mut Checks<'_>, group: &TaskGroup, task: &Task) {
    checks.each("volume_mount", &task.volume_mounts, |checks, mount| {
        if !group.volumes.contains_key(&mount.volume) {
            checks.refuse("volume", format!("the group has no volume {:?}", mount.volume));
        }
        checks.refuse_if(mount.destination.is_empty(), "destination", "a mount needs a destination");
        let modes = ["private", "host-to-task", "bidirectional"];
        checks.choice("propagation_mode", &mount.propagation_mode, &modes);
        checks.choice("selinux_label", &mount.selinux_label, &["", "z", "Z"]);
        checks.refuse_if(mount.copy_image && !task.is_container(), "copy_image", "needs the driver docker or podman");
        if !mount.sub_path.is_empty() {
            let leaves = mount.sub_path.starts_with('/') || mount.sub_path.split('/').any(|part| part == "..");
            checks.refuse_if(leaves, "sub_path", "must be a relative path without `..`");
            checks.refuse_if(!task.is_container(), "sub_path", "needs the driver docker or podman");
            checks.refuse_if(mount.copy_image, "sub_path", "cannot be combined with copy_image");
        }
    });
}

fn change_mode(checks: &mut Checks<'_>, mode: &str, signal: &str) {
    checks.choice("change_mode", mode, &["", "noop", "restart", "signal"]);
    checks.refuse_if(mode == "signal" && signal.is_empty(), "change_signal", "is required with change_mode signal");
    checks.refuse_if(
        mode != "signal" && !signal.is_empty(),
        "change_signal",
        "is only possible with change_mode signal",
    );
}

fn identities(checks: &mut Checks<'_>, task: &Task) {
    let default = task.identity.iter().map(|identity| (identity, true));
    let named = task.identities.iter().map(|identity| (identity, false));
    let is_default = |identity: &WorkloadIdentity| identity.name.is_empty() || identity.name == DEFAULT_IDENTITY.0;
    if task.identities.iter().any(is_default) {
        checks.refuse_block("Duplicate default identities");
    }
    checks.unique("identity", task.identities.iter().filter(|i| !is_default(i)).map(|i| i.name.as_str()));
    for (identity, is_default) in default.chain(named) {
        checks.block("identity", &identity.name, |checks| self::identity(checks, identity, is_default));
    }
}

fn identity(checks: &mut Checks<'_>, identity: &WorkloadIdentity, is_default: bool) {
    if !identity.name.is_empty() && !is_identifier(&identity.name) {
        checks.refuse("name", invalid_name(&identity.name));
    }
    checks.refuse_if(identity.audience.iter().any(String::is_empty), "aud", "an audience must not be empty");
    change_mode(checks, &identity.change_mode, &identity.change_signal);
    checks.refuse_if(identity.ttl.0 < 0, "ttl", "must not be negative");
    checks.refuse_if(
        is_default && identity.ttl.0 != 0,
        "ttl",
        "is not possible for the default identity, which is valid as long as its allocation",
    );
    checks.refuse_if(!identity.filepath.is_empty() && !identity.file, "filepath", "needs file = true");
    checks.refuse_if(escapes_allocation(&identity.filepath), "filepath", "escapes the allocation directory");
    if is_default {
        return;
    }
    match identity.audience.len() {
        0 => checks.warn("an identity without an audience is accepted by every service"),
        1 => {}
        _ => checks.warn("each audience of an identity can use its token at the others: define an identity for each"),
    }
    if identity.ttl.0 == 0 {
        checks.warn("an identity without a ttl never expires");
    } else if identity.env && identity.change_mode != "restart" {
        checks.warn("a running task keeps the expired token in its environment: set change_mode to restart");
    }
}

fn secret(checks: &mut Checks<'_>, secret: &Secret, vault: Option<&Vault>) {
    checks.refuse_if(!is_word(&secret.name), "name", "must be made of letters, digits and _");
    checks.refuse_if(secret.provider.is_empty(), "provider", "a secret needs a provider");
    checks.refuse_if(secret.path.is_empty(), "path", "a secret needs a path");
    let known: &[&str] = match secret.provider.as_str() {
        "nomad" => &["namespace"],
        "vault" => &["engine"],
        _ => {
            checks.refuse_if(
                !secret.config.is_empty(),
                "config",
                "is only possible for built-in providers: configure a provider plugin with env",
            );
            return;
        }
    };
    checks.refuse_if(
        !secret.env.is_empty(),
        "env",
        "is only possible for provider plugins: configure a built-in provider with config",
    );
    for key in secret.config.keys().filter(|key| !known.contains(&key.as_str())) {
        checks.refuse("config", format!("provider {} has no setting {key:?}", secret.provider));
    }
    if secret.provider == "vault" {
        checks.refuse_if(vault.is_none(), "provider", "secrets from Vault need a vault block");
        let engine = secret.config.get("engine").and_then(serde_json::Value::as_str).unwrap_or("kv_v1");
        checks.refuse_if(!["kv_v1", "kv_v2"].contains(&engine), "config", "engine must be kv_v1 or kv_v2");
    }
}

fn vault(checks: &mut Checks<'_>, vault: &Vault) {
    change_mode(checks, &vault.change_mode, &vault.change_signal);
    let is_enabled = checks.ctx.vaults.iter().any(|cluster| cluster.name == vault.cluster);
    // Only the servers know.
    if !is_enabled && !checks.ctx.servers_decide {
        checks.refuse_block(format!(
            "Vault {:?} not enabled but used in the job: the configuration of the agents needs a vault block for it with `enabled = true`",
            vault.cluster
        ));
    }
}

fn small_blocks(checks: &mut Checks<'_>, task: &Task) {
    checks.unique("action", task.actions.iter().map(|action| action.name.as_str()));
    for action in &task.actions {
        checks.block("action", &action.name, |checks| {
            let odd = action.name.contains(|c: char| c.is_whitespace() || c == '\0');
            let length = action.name.chars().count();
            checks.refuse_if(odd || !(1..=128).contains(&length), "name", "must be 1 to 128 characters without spaces");
            checks.refuse_if(action.command.is_empty(), "command", "an action needs a command");
        });
    }
    if let Some(payload) = &task.dispatch_payload {
        checks.block("dispatch_payload", "", |checks| {
            checks.refuse_if(payload.file.is_empty(), "file", "a payload needs a file");
            checks.refuse_if(escapes(&payload.file), "file", "escapes the directory local/");
        });
    }
    if let Some(plugin) = &task.csi_plugin_config {
        checks.block("csi_plugin", "", |checks| {
            if let Err(problem) = crate::csi::check_id(&plugin.id) {
                checks.refuse("id", if plugin.id.is_empty() { "a plugin needs an id" } else { problem });
            }
            let is_reserved = plugin.id.starts_with(crate::csi::BUILT_IN_PREFIX);
            checks.refuse_if(is_reserved, "id", "must not begin with \"builtin-\", as the plugins inside orch do");
            checks.choice("type", &plugin.r#type, &["node", "controller", "monolith"]);
            let nested =
                plugin.stage_publish_base_dir.starts_with(&format!("{}/", plugin.mount_dir.trim_end_matches('/')));
            checks.refuse_if(nested, "stage_publish_base_dir", "must not be under mount_dir");
        });
    }
    if let Some(given) = &task.schedule {
        checks.block("schedule", "", |checks| match &given.cron {
            Some(cron) => schedule(checks, cron),
            None => checks.refuse_block("a schedule needs a cron block"),
        });
    }
    checks.each("scaling", &task.scaling_policies, |checks, policy| {
        checks.choice("type", &policy.r#type, &["vertical_cpu", "vertical_mem"]);
        group::bounds(checks, policy, None);
        super::scaling::sizing_policy(checks, policy, task);
    });
    checks.unique("scaling", task.scaling_policies.iter().map(|policy| policy.r#type.as_str()));
}

fn schedule(checks: &mut Checks<'_>, cron: &TaskScheduleCron) {
    let fields = |text: &str| text.split_whitespace().count();
    let plain = |text: &str| !text.contains([',', '/']);
    checks.refuse_if(
        fields(&cron.start) != 6 || !plain(&cron.start),
        "start",
        "must have 6 cron fields without , and /",
    );
    checks.refuse_if(fields(&cron.end) != 2 || !plain(&cron.end), "end", "must have 2 cron fields without , and /");
    if let Err(error) = TaskWindows::parse(cron) {
        checks.refuse_block(error.to_string());
    }
}
