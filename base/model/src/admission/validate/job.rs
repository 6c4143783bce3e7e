//! Rules about the job as a whole.

use super::text::{invalid_name, is_identifier};
use super::{Checks, group, multiregion, placement};
use crate::admission::canonicalize::is_unset;
use crate::admission::{FieldError, FieldPath, Report, Step};
use crate::job::{
    Job, JobType, MAX_JOB_NAME, ParameterizedJobConfig, PeriodicConfig, QueueConfig, Schedule, ScheduleError,
};

/// Limit in bytes on the copies of a job's rules of placement, which the scheduler compiles and explains for each group.
const MAX_INHERITED_BYTES: usize = 32 << 20;

pub(super) fn check(checks: &mut Checks<'_>, existing: Option<&Job>) {
    let job = checks.job;
    names(checks, job);
    kind(checks, job);
    if !(1..=checks.ctx.max_priority).contains(&job.priority) {
        checks.refuse("priority", format!("{} is not between 1 and {}", job.priority, checks.ctx.max_priority));
    }
    checks.refuse_if(
        job.datacenters.iter().any(String::is_empty),
        "datacenters",
        "the name of a datacenter must not be empty",
    );
    if !is_identifier(&job.node_pool) {
        checks.refuse("node_pool", invalid_name(&job.node_pool));
    }
    placement::constraints(checks, &job.constraints, placement::ConstraintOwner::Job);
    placement::affinities(checks, &job.affinities);
    placement::spreads(checks, &job.spreads);
    inherited_rules(checks, job);
    if let Some(periodic) = &job.periodic {
        checks.block("periodic", "", |checks| self::periodic(checks, periodic));
    }
    if let Some(parameterized) = &job.parameterized_job {
        checks.block("parameterized", "", |checks| self::parameterized(checks, parameterized));
    }
    if let Some(queue) = &job.queue {
        checks.block("queue", "", |checks| self::queue(checks, job, queue));
    }
    if let Some(regions) = &job.multiregion {
        checks.block("multiregion", "", |checks| multiregion::check(checks, regions));
    }
    if let Some(ui) = &job.ui {
        let too_long = ui.description.chars().count() > 1000;
        checks.block("ui", "", |checks| {
            checks.refuse_if(too_long, "description", "must not be longer than 1000 characters");
        });
    }
    groups(checks, job);
    change(checks, job, existing);
}

/// Must run when only the patterns of the job itself are counted.
fn inherited_rules(checks: &mut Checks<'_>, job: &Job) {
    const BYTES_PER_RULE: usize = 200;
    const BYTES_PER_STATE: usize = 8;
    let targets = job.spreads.iter().flat_map(|spread| &spread.spread_target);
    let lengths = (job.constraints.iter().map(|constraint| constraint.l_target.len() + constraint.r_target.len()))
        .chain(job.affinities.iter().map(|affinity| affinity.l_target.len() + affinity.r_target.len()))
        .chain(job.spreads.iter().map(|spread| spread.attribute.len()))
        .chain(targets.map(|target| target.value.len()))
        .chain(job.datacenters.iter().map(String::len));
    let size = lengths.map(|length| length + BYTES_PER_RULE).sum::<usize>() + checks.pattern_size * BYTES_PER_STATE;
    if size.saturating_mul(job.task_groups.len().saturating_sub(1)) > MAX_INHERITED_BYTES {
        checks.refuse_block(format!(
            "each of its {} groups inherits {size} bytes of constraints, affinities, spreads and datacenters; \
             the limit for all together is 32 MiB: split the job",
            job.task_groups.len()
        ));
    }
}

fn names(checks: &mut Checks<'_>, job: &Job) {
    let id = job.id.as_str();
    checks.refuse_if(id.is_empty(), "id", "a job needs an id");
    checks.refuse_if(id.contains(' '), "id", "a job's id must not contain spaces");
    checks.refuse_if(id.contains('\0'), "id", "a job's id must not contain NUL");
    checks.refuse_if(job.name.contains('\0'), "name", "a job's name must not contain NUL");
    checks.length("id", id, MAX_JOB_NAME);
    if job.name != id {
        checks.length("name", &job.name, MAX_JOB_NAME);
    }
    if !is_identifier(job.namespace.as_str()) {
        checks.refuse("namespace", invalid_name(job.namespace.as_str()));
    }
    checks.refuse_if(job.region.is_empty(), "region", "a job needs a region");
}

fn kind(checks: &mut Checks<'_>, job: &Job) {
    let Some(kind) = checks.kind else {
        checks.refuse("type", format!("{:?} is not one of {}", job.r#type, JobType::choices()));
        return;
    };
    if matches!(kind, JobType::Batch | JobType::Sysbatch) && !is_unset(&job.update) {
        checks.block("update", "", |checks| {
            checks.refuse_block("is only possible in service and system jobs");
        });
    }
    if job.migrate.is_some() {
        checks.block("migrate", "", |checks| checks.refuse_block("is only possible in service jobs"));
    }
    if job.reschedule.is_some() {
        checks.block("reschedule", "", |checks| {
            checks.refuse_block("is only possible in service and batch jobs");
        });
    }
    let finite = matches!(kind, JobType::Batch | JobType::Sysbatch);
    if job.periodic.is_some() && !finite {
        checks.block("periodic", "", |checks| checks.refuse_block("only batch and sysbatch jobs can be periodic"));
    }
    if job.parameterized_job.is_some() && !finite {
        checks.block("parameterized", "", |checks| {
            checks.refuse_block("only batch and sysbatch jobs can be parameterized");
        });
    }
}

fn periodic(checks: &mut Checks<'_>, periodic: &PeriodicConfig) {
    if !periodic.enabled {
        return;
    }
    if !periodic.spec.is_empty() {
        checks.warn("`cron` is deprecated: write `crons = [\"...\"]`");
    }
    match (periodic.spec.is_empty(), periodic.specs.is_empty()) {
        (true, true) => checks.refuse("crons", "a periodic job needs a cron expression"),
        (false, false) => checks.refuse("crons", "`cron` and `crons` cannot be combined: write only `crons`"),
        (true, false) | (false, true) => {}
    }
    if let Err(error) = Schedule::parse(periodic) {
        let attribute = match &error {
            ScheduleError::Cron { .. } if periodic.specs.is_empty() => "cron",
            ScheduleError::Cron { .. } => "crons",
            ScheduleError::Zone(_) => "time_zone",
        };
        checks.refuse(attribute, error.to_string());
    }
    checks.choice("type", &periodic.spec_type, &["cron"]);
}

fn parameterized(checks: &mut Checks<'_>, config: &ParameterizedJobConfig) {
    checks.choice("payload", &config.payload, &["optional", "required", "forbidden"]);
    for key in config.meta_required.iter().filter(|key| config.meta_optional.contains(key)) {
        checks.refuse("meta_optional", format!("{key:?} cannot be both required and optional"));
    }
}

fn queue(checks: &mut Checks<'_>, job: &Job, config: &QueueConfig) {
    if job.kind() != Some(JobType::Batch) {
        return checks.refuse_block("is only possible in batch jobs");
    }
    checks.refuse_if(config.max_wait.is_some_and(|wait| wait.0 <= 0), "max_wait", "must be positive");
    let Some(max_running) = config.max_running else { return };
    checks.refuse_if(max_running <= 0, "max_running", "must be at least 1");
    let has_children = job.parameterized_job.is_some() || job.periodic.is_some() || !job.parent_id.is_empty();
    checks.refuse_if(!has_children, "max_running", "is only possible in parameterized and periodic jobs");
}

fn groups(checks: &mut Checks<'_>, job: &Job) {
    if job.task_groups.is_empty() {
        checks.refuse_block("Missing job task groups");
    }
    checks.unique("group", job.task_groups.iter().map(|group| group.name.as_str()));
    for group in &job.task_groups {
        checks.block("group", &group.name, |checks| group::check(checks, group));
    }
    let total = job.task_groups.iter().fold(0_i64, |sum, group| sum.saturating_add(group.count));
    let limit = checks.ctx.max_count;
    if limit > 0 && total > limit {
        checks.refuse_block(format!("the counts of the groups add up to {total}; the limit is {limit}"));
    }
    let updates: Vec<_> = job.task_groups.iter().filter_map(|group| group.update.as_ref()).collect();
    let promotes = |wanted: bool| {
        updates.iter().any(|update| update.canary() > 0 && update.auto_promote.unwrap_or_default() == wanted)
    };
    if promotes(true) && promotes(false) {
        checks.warn("auto_promote is ignored unless every group with canaries sets it");
    }
}

fn change(checks: &mut Checks<'_>, job: &Job, existing: Option<&Job>) {
    checks.refuse_if(
        job.payload.as_ref().is_some_and(|payload| !payload.is_empty())
            && existing.is_none_or(|old| old.payload != job.payload),
        "payload",
        "is set by dispatching a job, not in its specification",
    );
    if let Some(old) = existing {
        checks.report.errors.extend(check_change(old, job).errors);
    }
}

/// Refuses changes that are not possible between two versions of a job, such as another type.
///
/// Servers run this while they apply a registration to the replicated state, so any change to its results needs a new
/// rules version.
pub fn check_change(old: &Job, new: &Job) -> Report {
    let changes = [
        (
            old.kind() != new.kind(),
            "type",
            format!("the type of a job cannot change from {:?} to {:?}", old.r#type, new.r#type),
        ),
        (
            old.is_periodic() != new.is_periodic(),
            "periodic",
            "a job cannot change between periodic and not periodic".into(),
        ),
        (
            old.parameterized_job.is_some() != new.parameterized_job.is_some(),
            "parameterized",
            "a job cannot change between parameterized and not parameterized".into(),
        ),
        (old.dispatched != new.dispatched, "dispatched", "is set by servers only".into()),
    ];
    let refused = changes.into_iter().filter(|(is_refused, ..)| *is_refused);
    let errors = refused.map(|(_, name, message)| FieldError { path: FieldPath(vec![Step::Attr(name)]), message });
    Report { errors: errors.collect(), ..Report::default() }
}
