//! Merges policies field by field. The innermost block wins: task, group, job, then the default of the job's type.

use crate::job::{CanaryAnalysis, Job, JobType, MigrateStrategy, ReschedulePolicy, RestartPolicy, UpdateStrategy};
use crate::time::Nanos;

/// The bytes of a policy's text that are inherited.
const MAX_WORD: usize = 64;

/// Merges the job's policies into its groups' policies, and removes them from the job.
pub(super) fn merge_into_groups(job: &mut Job) {
    let Some(kind) = job.kind() else { return };
    let (updates, reschedules, migrates) = supported_policies(kind);
    if updates {
        let given = (!is_unset(&job.update)).then_some(&job.update);
        for group in &mut job.task_groups {
            group.update = Some(merged_update(&[group.update.as_ref(), given]));
        }
    }
    if reschedules {
        let given = job.reschedule.take();
        for group in &mut job.task_groups {
            group.reschedule_policy =
                Some(merged_reschedule(kind, &[group.reschedule_policy.as_ref(), given.as_ref()]));
        }
    }
    if migrates {
        let given = job.migrate.take();
        for group in &mut job.task_groups {
            group.migrate = Some(merged_migrate(&[group.migrate.as_ref(), given.as_ref()]));
        }
    }
    for group in &mut job.task_groups {
        let policy = merged_restart(kind, &[group.restart_policy.as_ref()]);
        for task in &mut group.tasks {
            task.restart_policy = Some(merged_restart(kind, &[task.restart_policy.as_ref(), Some(&policy)]));
        }
        group.restart_policy = Some(policy);
    }
}

/// Whether jobs of this type support `update`, `reschedule` and `migrate`, in this order.
const fn supported_policies(kind: JobType) -> (bool, bool, bool) {
    match kind {
        JobType::Service => (true, true, true),
        JobType::Batch => (false, true, false),
        JobType::System => (true, false, false),
        JobType::Sysbatch => (false, false, false),
    }
}

/// Whether no field is set. Stored batch jobs have zero and `false` in every field, which counts as unset, too.
pub(in crate::admission) fn is_unset(update: &UpdateStrategy) -> bool {
    let UpdateStrategy {
        stagger,
        max_parallel,
        health_check,
        min_healthy_time,
        healthy_deadline,
        progress_deadline,
        auto_revert,
        auto_promote,
        canary,
        analysis,
        max_parallel_share,
        max_failures,
        stage_label,
        stages,
    } = update;
    let durations = [stagger, min_healthy_time, healthy_deadline, progress_deadline];
    let is_zero = durations.iter().all(|duration| duration.unwrap_or_default() == Nanos::ZERO)
        && [max_parallel, canary].iter().all(|number| number.unwrap_or_default() == 0)
        && [auto_revert, auto_promote].iter().all(|flag| !flag.unwrap_or_default())
        && [health_check, max_parallel_share, max_failures, stage_label].iter().all(|text| text.is_empty())
        && stages.is_empty()
        && analysis.is_none();
    let given = durations.iter().filter(|duration| duration.is_some()).count()
        + [max_parallel, canary].iter().filter(|number| number.is_some()).count()
        + [auto_revert, auto_promote].iter().filter(|flag| flag.is_some()).count();
    is_zero && (given == 0 || given == 8)
}

/// Reduces the job's own `update` to `stagger` and `max_parallel`, or to zeros for job types without updates.
pub(super) fn keep_job_update(job: &mut Job) {
    let zero = UpdateStrategy {
        stagger: Some(Nanos::ZERO),
        max_parallel: Some(0),
        health_check: String::new(),
        min_healthy_time: Some(Nanos::ZERO),
        healthy_deadline: Some(Nanos::ZERO),
        progress_deadline: Some(Nanos::ZERO),
        auto_revert: Some(false),
        auto_promote: Some(false),
        canary: Some(0),
        ..UpdateStrategy::default()
    };
    match job.kind() {
        Some(JobType::Service | JobType::System) => {
            let given = (!is_unset(&job.update)).then_some(&job.update);
            let merged = merged_update(&[given]);
            job.update = UpdateStrategy { stagger: merged.stagger, max_parallel: merged.max_parallel, ..zero };
        }
        Some(JobType::Batch | JobType::Sysbatch) if is_unset(&job.update) => job.update = zero,
        Some(JobType::Batch | JobType::Sysbatch) | None => {}
    }
}

/// The value of the first level that sets the field, or `default`.
fn pick<T, L>(levels: &[Option<&L>], field: impl Fn(&L) -> Option<T>, default: T) -> Option<T> {
    Some(levels.iter().copied().flatten().find_map(field).unwrap_or(default))
}

fn pick_text<L>(levels: &[Option<&L>], field: impl Fn(&L) -> &String, default: &str) -> String {
    let given = levels.iter().copied().flatten().map(field).find(|text| !text.is_empty());
    // Each group or task gets a copy. All valid values are short words, and so a part of another stays invalid.
    let text = given.map_or(default, String::as_str);
    text[..text.ceil_char_boundary(MAX_WORD)].to_owned()
}

fn merged_update(levels: &[Option<&UpdateStrategy>]) -> UpdateStrategy {
    let given = || levels.iter().copied().flatten();
    // A number in a group overrides a share in its job.
    let pace = given().find(|level| level.max_parallel.is_some() || !level.max_parallel_share.is_empty());
    let stages = given().map(|level| &level.stages).find(|stages| !stages.is_empty());
    // Each group gets a copy, so lists and texts are cut where they are still invalid.
    let stages = stages.into_iter().flatten().take(UpdateStrategy::MAX_STAGES + 1);
    UpdateStrategy {
        max_parallel_share: pick_text(&[pace], |l| &l.max_parallel_share, ""),
        max_failures: pick_text(levels, |l| &l.max_failures, ""),
        stage_label: pick_text(levels, |l| &l.stage_label, ""),
        stages: stages.map(|stage| stage[..stage.ceil_char_boundary(MAX_WORD)].to_owned()).collect(),
        stagger: pick(levels, |l| l.stagger, Nanos::from_secs(30)),
        max_parallel: pick(&[pace], |l| l.max_parallel, 1),
        health_check: pick_text(levels, |l| &l.health_check, "checks"),
        min_healthy_time: pick(levels, |l| l.min_healthy_time, Nanos::from_secs(10)),
        healthy_deadline: pick(levels, |l| l.healthy_deadline, Nanos::from_secs(5 * 60)),
        progress_deadline: pick(levels, |l| l.progress_deadline, Nanos::from_secs(10 * 60)),
        auto_revert: pick(levels, |l| l.auto_revert, false),
        auto_promote: pick(levels, |l| l.auto_promote, false),
        canary: pick(levels, |l| l.canary, 0),
        analysis: given().find_map(|level| level.analysis.as_ref()).map(filled_analysis),
    }
}

/// The innermost `analysis` block counts as a whole.
fn filled_analysis(given: &CanaryAnalysis) -> CanaryAnalysis {
    // One step more than the limit is enough for the error, and each group has a copy.
    let steps = given.steps.iter().take(CanaryAnalysis::MAX_STEPS + 1);
    let steps: Vec<_> = steps.map(|step| pick_text(&[Some(step)], |step| step, "")).collect();
    CanaryAnalysis {
        steps: if steps.is_empty() { vec!["10%".to_owned(), "50%".to_owned()] } else { steps },
        interval: given.interval.or(Some(Nanos::from_secs(60))),
        min_requests: given.min_requests.or(Some(100)),
        max_error_rate: pick_text(&[Some(given)], |given| &given.max_error_rate, "1%"),
        max_latency_p95: given.max_latency_p95,
    }
}

fn merged_migrate(levels: &[Option<&MigrateStrategy>]) -> MigrateStrategy {
    MigrateStrategy {
        max_parallel: pick(levels, |l| l.max_parallel, 1),
        health_check: pick_text(levels, |l| &l.health_check, "checks"),
        min_healthy_time: pick(levels, |l| l.min_healthy_time, Nanos::from_secs(10)),
        healthy_deadline: pick(levels, |l| l.healthy_deadline, Nanos::from_secs(5 * 60)),
    }
}

fn merged_restart(kind: JobType, levels: &[Option<&RestartPolicy>]) -> RestartPolicy {
    let (attempts, interval) = match kind {
        JobType::Service | JobType::System => (2, 30 * 60),
        JobType::Batch | JobType::Sysbatch => (3, 24 * 3600),
    };
    RestartPolicy {
        attempts: pick(levels, |l| l.attempts, attempts),
        interval: pick(levels, |l| l.interval, Nanos::from_secs(interval)),
        delay: pick(levels, |l| l.delay, Nanos::from_secs(15)),
        mode: pick_text(levels, |l| &l.mode, "fail"),
        render_templates: pick(levels, |l| l.render_templates, false),
        on: pick_text(levels, |l| &l.on, ""),
    }
}

fn merged_reschedule(kind: JobType, levels: &[Option<&ReschedulePolicy>]) -> ReschedulePolicy {
    let service = kind == JobType::Service;
    let choose = |of_service: i64, of_batch: i64| if service { of_service } else { of_batch };
    ReschedulePolicy {
        attempts: pick(levels, |l| l.attempts, choose(0, 1)),
        interval: pick(levels, |l| l.interval, Nanos::from_secs(choose(0, 24 * 3600))),
        delay: pick(levels, |l| l.delay, Nanos::from_secs(choose(30, 5))),
        delay_function: pick_text(levels, |l| &l.delay_function, if service { "exponential" } else { "constant" }),
        max_delay: pick(levels, |l| l.max_delay, Nanos::from_secs(choose(3600, 0))),
        unlimited: pick(levels, |l| l.unlimited, service),
    }
}
