//! The `job` block, and inheritance by its groups and tasks.

use std::cell::RefCell;

use orch_hcl::{BodyWriter, Scope};
use orch_model::Job;
use orch_model::admission::{FieldPath, Step};
use orch_model::ids::JobId;
use orch_model::job::{
    JobUiConfig, JobUiLink, Multiregion, MultiregionRegion, MultiregionStrategy, ParameterizedJobConfig,
    PeriodicConfig, QueueConfig, TaskGroup,
};

use super::access::{InheritedAccess, inherited_access};
use super::{Block, Body, ByHand, Field, Label, Labelled, Or, block, group};
use crate::places::Places;

/// Reads the `job` block. Expressions are evaluated in `scope`.
pub(crate) fn read_job(block: &orch_hcl::Block<'_>, scope: Scope, places: &RefCell<Places>) -> Job {
    Job::read_block(Body::for_job(block, scope, places))
}

/// Writes the `job` block.
pub(crate) fn write_job(job: &Job, top: &mut BodyWriter) {
    job.write("job", top);
}

block!(
    Job {
        id: ByHand(write_id),
        name: ByHand(write_name),
        region: "region",
        namespace: "namespace",
        r#type: "type",
        priority: "priority",
        all_at_once: "all_at_once",
        datacenters: "datacenters",
        node_pool: "node_pool",
        meta: "meta",
        ui: "ui",
        multiregion: "multiregion",
        periodic: "periodic",
        parameterized_job: "parameterized",
        queue: "queue",
        depends_on: "depends_on",
        constraints: "constraint",
        affinities: "affinity",
        spreads: "spread",
        update: "update",
        reschedule: "reschedule",
        migrate: "migrate",
        task_groups: ByHand(write_groups)
    },
    // Servers set these.
    no_key = [
        stop,
        parent_id,
        dispatched,
        dispatch_idempotency_token,
        payload,
        consul_namespace,
        vault_namespace,
        nomad_token_id,
        status,
        status_description,
        stable,
        version,
        submit_time,
        create_index,
        modify_index,
        job_modify_index,
        version_tag,
        sole_writer
    ],
    then = read_names_and_groups
);

fn read_names_and_groups(job: &mut Job, body: &mut Body<'_, '_>) {
    let label = body.label().to_owned();
    job.id = JobId::new(body.opt_text("id").as_ref().unwrap_or(&label));
    job.name = body.opt_text("name").unwrap_or(label);
    job.task_groups = body.labelled("task", "name").into_iter().map(group::lone_task).collect();
    job.task_groups.extend(body.labelled("group", "name").into_iter().map(TaskGroup::read_block));
    let access = inherited_access(body);
    for group in &mut job.task_groups {
        inherit_from_job(body, group, &access);
    }
}

fn write_id(job: &Job, out: &mut BodyWriter) {
    out.label(job.id.as_str());
}

fn write_name(job: &Job, out: &mut BodyWriter) {
    job.name.write_unless(&job.id.to_string(), "name", out);
}

fn write_groups(job: &Job, out: &mut BodyWriter) {
    job.task_groups.write("group", out);
}

/// Applies the job's `vault` and `secret` blocks to the tasks of a group, and records where inherited policies are
/// located.
///
/// Admission merges the policies themselves.
fn inherit_from_job(body: &Body<'_, '_>, group: &mut TaskGroup, access: &InheritedAccess) {
    let group_path = FieldPath(vec![Step::block("group", &group.name)]);
    for policy in ["update", "reschedule", "migrate"] {
        let mut to = group_path.clone();
        to.0.push(Step::Nth(policy, 0));
        body.inherit(&FieldPath(vec![Step::Nth(policy, 0)]), &to);
    }
    for task in &mut group.tasks {
        access.add_vault(task, body, &group_path);
        access.add_secrets(task, body, &group_path);
    }
}

block!(Multiregion { strategy: "strategy", regions: Labelled("region", "name") });

block!(MultiregionStrategy { max_parallel: "max_parallel", on_failure: "on_failure" });

block!(MultiregionRegion {
    name: Label,
    count: Or("count", 1),
    datacenters: "datacenters",
    node_pool: "node_pool",
    meta: "meta"
});

block!(
    PeriodicConfig {
        spec: "cron",
        specs: "crons",
        time_zone: "time_zone",
        prohibit_overlap: "prohibit_overlap",
        enabled: Or("enabled", true)
    },
    no_key = [spec_type],
    then = set_spec_type
);

fn set_spec_type(periodic: &mut PeriodicConfig, body: &mut Body<'_, '_>) {
    if body.has("cron") || body.has("crons") {
        "cron".clone_into(&mut periodic.spec_type);
    }
}

block!(ParameterizedJobConfig { payload: "payload", meta_required: "meta_required", meta_optional: "meta_optional" });

block!(QueueConfig { max_running: "max_running", max_wait: "max_wait" });

block!(JobUiConfig { description: "description", links: "link" });

block!(JobUiLink { label: "label", url: "url" });
