//! The `task` block and its small blocks.

use std::collections::BTreeSet;

use orch_hcl::BodyWriter;
use orch_model::admission::Step;
use orch_model::job::{
    Action, DispatchPayloadConfig, LogConfig, ScalingPolicy, Task, TaskCsiPluginConfig, TaskLifecycleConfig,
    TaskSchedule, TaskScheduleCron,
};
use orch_model::time::Nanos;

use super::access::{identities, write_identities};
use super::group::{vertical_scaling, write_vertical_scaling};
use super::{Body, ByHand, Field, Label, Labelled, Or, block};

block!(
    Task {
        name: Label,
        driver: "driver",
        user: "user",
        kind: "kind",
        leader: "leader",
        kill_signal: "kill_signal",
        kill_timeout: Or("kill_timeout", Nanos::from_secs(5)),
        shutdown_delay: "shutdown_delay",
        lifecycle: "lifecycle",
        depends_on: "depends_on",
        schedule: "schedule",
        constraints: "constraint",
        affinities: "affinity",
        config: "config",
        env: "env",
        meta: "meta",
        identity: ByHand(write_identities),
        vault: "vault",
        consul: "consul",
        secrets: Labelled("secret", "name"),
        artifacts: "artifact",
        templates: "template",
        dispatch_payload: "dispatch_payload",
        volume_mounts: "volume_mount",
        csi_plugin_config: "csi_plugin",
        services: "service",
        resources: "resources",
        scaling_policies: ByHand(write_vertical_scaling),
        restart_policy: "restart",
        log_config: "logs",
        actions: Labelled("action", "name")
    },
    // Read and written with `identity`.
    no_key = [identities],
    then = read_identities_and_scaling
);

fn read_identities_and_scaling(task: &mut Task, body: &mut Body<'_, '_>) {
    (task.identity, task.identities) = identities(body);
    task.scaling_policies = scaling(body);
}

fn scaling(body: &mut Body<'_, '_>) -> Vec<ScalingPolicy> {
    let mut policies = Vec::new();
    let mut seen = BTreeSet::new();
    for policy in body.labelled("scaling", "resource") {
        let label = policy.label().to_owned();
        let from = Step::block("scaling", &label);
        let to = Step::Nth("scaling", policies.len());
        if seen.insert(label.clone()) {
            policies.extend(vertical_scaling(policy));
            body.inherit(&body.path_of(from), &body.path_of(to));
        } else {
            policy.refuse_block(&format!("scaling {label:?} is defined twice"));
        }
    }
    policies
}

block!(
    LogConfig {
        max_files: Or("max_files", 10),
        max_file_size_mb: Or("max_file_size", 10),
        disabled: ByHand(write_disabled)
    },
    then = read_disabled
);

fn read_disabled(logs: &mut LogConfig, body: &mut Body<'_, '_>) {
    if body.has("enabled") {
        body.warn("enabled", "`enabled` is deprecated: write `disabled`, which means the opposite");
    }
    let enabled = body.opt_flag("enabled");
    logs.disabled = body.opt_flag("disabled").unwrap_or(enabled == Some(false));
}

fn write_disabled(logs: &LogConfig, out: &mut BodyWriter) {
    logs.disabled.write_unless(&false, "disabled", out);
}

block!(DispatchPayloadConfig { file: "file" });

block!(TaskLifecycleConfig { hook: "hook", sidecar: "sidecar" });

block!(TaskCsiPluginConfig {
    id: "id",
    r#type: "type",
    mount_dir: "mount_dir",
    stage_publish_base_dir: "stage_publish_base_dir",
    health_timeout: Or("health_timeout", Nanos::from_secs(30)),
    fences: "fences"
});

block!(Action { name: Label, command: "command", args: "args" });

block!(TaskSchedule { cron: "cron" });

block!(TaskScheduleCron { start: "start", end: "end", timezone: "timezone" });
