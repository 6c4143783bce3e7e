//! Fills in every default, so that a logged job keeps its meaning when defaults change.

mod dependencies;
mod group;
mod policies;
mod service;
mod task;

pub(super) use policies::is_unset;
pub(super) use task::DEFAULT_IDENTITY;

use super::{AdmissionContext, implied};
use crate::ids::Namespace;
use crate::job::{Affinity, Constraint, Job, JobType, MAX_JOB_NAME, Operator, WorkloadIdentity};

/// Fills in every default of `job`. Idempotent.
///
/// The job's `update`, `reschedule` and `migrate` are merged into its groups' policies. A policy that the job's type
/// does not support stays at the job, where [`validate`](super::validate) refuses it.
pub fn canonicalize(job: &mut Job, ctx: &AdmissionContext<'_>) {
    fill_job(job, ctx);
    policies::merge_into_groups(job);
    for i in 0..job.task_groups.len() {
        group::fill(job, i);
    }
    policies::keep_job_update(job);
    dependencies::fill(job);
    add_vault_identities(job, ctx);
    implied::set(job, implied::Form::Stored);
}

fn fill_job(job: &mut Job, ctx: &AdmissionContext<'_>) {
    job.nomad_token_id.clear();
    if job.name.is_empty() {
        job.name = job.id.as_str().to_owned();
    }
    if job.multiregion.is_some() {
        job.region = "global".into();
    } else if job.region.is_empty() || job.region == "global" {
        job.region = ctx.region.to_owned();
    }
    if job.namespace.is_empty() {
        job.namespace = Namespace::new(Namespace::DEFAULT);
    }
    default_text(&mut job.r#type, JobType::Service.as_str());
    default_text(&mut job.node_pool, ctx.node_pool);
    if job.priority == 0 {
        job.priority = ctx.default_priority;
    }
    if job.datacenters.is_empty() {
        job.datacenters = vec!["*".into()];
    }
    if let Some(periodic) = &mut job.periodic {
        default_text(&mut periodic.spec_type, "cron");
        default_text(&mut periodic.time_zone, "UTC");
    }
    if let Some(parameterized) = &mut job.parameterized_job {
        default_text(&mut parameterized.payload, "optional");
    }
    fill_constraints(&mut job.constraints);
    fill_affinities(&mut job.affinities);
}

/// Gives each task with a `vault` block the identity with which it logs in, unless it defines one itself.
fn add_vault_identities(job: &mut Job, ctx: &AdmissionContext<'_>) {
    for task in job.task_groups.iter_mut().flat_map(|group| &mut group.tasks) {
        let Some(vault) = &task.vault else { continue };
        let name = vault.identity_name();
        let Some(cluster) = ctx.vaults.iter().find(|cluster| cluster.name == vault.cluster) else { continue };
        if !task.identities.iter().any(|identity| identity.name == name) {
            task.identities.push(WorkloadIdentity { name, ..cluster.identity.clone() });
        }
    }
}

fn fill_constraints(constraints: &mut [Constraint]) {
    for constraint in constraints {
        default_text(&mut constraint.operand, Operator::Equal.as_str());
        if constraint.operator() == Some(Operator::DistinctHosts) {
            default_text(&mut constraint.r_target, "true");
        }
    }
}

fn fill_affinities(affinities: &mut [Affinity]) {
    for affinity in affinities {
        default_text(&mut affinity.operand, Operator::Equal.as_str());
    }
}

/// The part of a name that is copied into the blocks that inherit it. Validation refuses a longer name, and also this part;
/// whole copies would multiply a small job to gigabytes before that.
fn bounded(name: &str) -> &str {
    &name[..name.ceil_char_boundary(MAX_JOB_NAME + 1)]
}

fn default_text(text: &mut String, default: &str) {
    if text.is_empty() {
        default.clone_into(text);
    }
}
