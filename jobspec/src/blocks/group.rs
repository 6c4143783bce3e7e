//! The `group` block.

use orch_hcl::BodyWriter;
use orch_model::admission::Step;
use orch_model::job::{DisconnectStrategy, EphemeralDisk, ScalingPolicy, Task, TaskGroup};

use super::access::inherited_access;
use super::{Block, Body, ByHand, Field, Label, Labelled, Or, block};

/// A task directly in the job becomes a group of the same name.
pub(super) fn lone_task(body: Body<'_, '_>) -> TaskGroup {
    let name = body.label().to_owned();
    let task = Task::read_block(body.within(Step::block("group", &name)));
    TaskGroup { name, count: 1, tasks: vec![task], ..TaskGroup::default() }
}

block!(
    TaskGroup {
        name: Label,
        count: ByHand(write_count),
        shutdown_delay: "shutdown_delay",
        max_run_duration: "max_run_duration",
        stop_after_client_disconnect: "stop_after_client_disconnect",
        max_client_disconnect: "max_client_disconnect",
        prevent_reschedule_on_lost: "prevent_reschedule_on_lost",
        meta: "meta",
        depends_on: "depends_on",
        constraints: "constraint",
        affinities: "affinity",
        spreads: "spread",
        scaling: ByHand(write_scaling),
        networks: "network",
        volumes: "volume",
        ephemeral_disk: "ephemeral_disk",
        consul: "consul",
        services: "service",
        update: "update",
        restart_policy: "restart",
        reschedule_policy: "reschedule",
        migrate: "migrate",
        disconnect: "disconnect",
        tasks: Labelled("task", "name")
    },
    then = complete_group
);

fn complete_group(group: &mut TaskGroup, body: &mut Body<'_, '_>) {
    group.scaling = body.block("scaling").map(horizontal_scaling);
    let count = body.opt_int("count");
    if let Some(scaling) = &mut group.scaling {
        scaling.keep_count = count.is_none() && scaling.has_checks();
    }
    group.count = count.unwrap_or(default_count(group));
    for key in ["stop_after_client_disconnect", "max_client_disconnect", "prevent_reschedule_on_lost"] {
        if body.has(key) {
            body.warn(key, &format!("`{key}` has no effect: write a `disconnect` block"));
        }
    }
    inherit_from_group(body, group);
}

fn default_count(group: &TaskGroup) -> i64 {
    group.scaling.as_ref().and_then(|scaling| scaling.min).unwrap_or(1)
}

fn write_count(group: &TaskGroup, out: &mut BodyWriter) {
    // Beside checks, even the default says something: each submission resets the count that the autoscaler chose.
    let resets_count = group.scaling.as_ref().is_some_and(|scaling| scaling.has_checks() && !scaling.keep_count);
    if resets_count || group.count != default_count(group) {
        group.count.write("count", out);
    }
}

/// Applies the group's `vault` and `secret` blocks to its tasks, and records where the inherited `restart` block is
/// located.
fn inherit_from_group(body: &mut Body<'_, '_>, group: &mut TaskGroup) {
    let access = inherited_access(body);
    let group_path = body.path();
    for task in &mut group.tasks {
        let mut task_path = group_path.clone();
        task_path.0.extend([Step::block("task", &task.name), Step::Nth("restart", 0)]);
        body.inherit(&body.path_of(Step::Nth("restart", 0)), &task_path);
        access.add_vault(task, body, &group_path);
        if task.secrets.is_empty() {
            access.add_secrets(task, body, &group_path);
        }
    }
}

block!(
    ScalingPolicy { min: "min", max: "max", enabled: Or("enabled", true), policy: "policy" },
    // The first two depend on the enclosing block. Servers set the others.
    no_key = [r#type, keep_count, id, target, create_index, modify_index]
);

fn horizontal_scaling(mut body: Body<'_, '_>) -> ScalingPolicy {
    body.require("max");
    let kind = body.opt_text("type").unwrap_or_else(|| "horizontal".to_owned());
    ScalingPolicy { r#type: kind, ..ScalingPolicy::read_block(body) }
}

fn write_scaling(group: &TaskGroup, out: &mut BodyWriter) {
    let Some(scaling) = &group.scaling else { return };
    out.block("scaling", |out| {
        scaling.r#type.write_unless(&"horizontal".to_owned(), "type", out);
        scaling.write_keys(out);
    });
}

/// The scaling policy of a task. Its label is the resource to scale.
pub(super) fn vertical_scaling(body: Body<'_, '_>) -> Option<ScalingPolicy> {
    let kind = match body.label() {
        "cpu" => "vertical_cpu",
        "mem" => "vertical_mem",
        other => {
            body.refuse_block(&format!("the label of a task's `scaling` must be \"cpu\" or \"mem\", not {other:?}"));
            return None;
        }
    };
    Some(ScalingPolicy { r#type: kind.to_owned(), ..ScalingPolicy::read_block(body) })
}

pub(super) fn write_vertical_scaling(task: &Task, out: &mut BodyWriter) {
    for scaling in &task.scaling_policies {
        out.block("scaling", |out| {
            out.label(scaling.r#type.trim_start_matches("vertical_"));
            scaling.write_keys(out);
        });
    }
}

block!(DisconnectStrategy {
    lost_after: "lost_after",
    stop_on_client_after: "stop_on_client_after",
    replace: "replace",
    reconcile: "reconcile"
});

block!(EphemeralDisk { size_mb: Or("size", 300), sticky: "sticky", migrate: "migrate" });
