//! Rules about update, migrate, restart, reschedule and disconnect.

use super::Checks;
use crate::job::{
    CanaryAnalysis, DelayFunction, DisconnectStrategy, JobType, MigrateStrategy, ReschedulePolicy, RestartMode,
    RestartOn, RestartPolicy, TaskGroup, UpdateStrategy, percent,
};
use crate::load::fixed_services;
use crate::time::Nanos;

const FIVE_SECONDS: Nanos = Nanos::from_secs(5);

pub(super) fn check_group(checks: &mut Checks<'_>, group: &TaskGroup) {
    if let Some(update) = &group.update {
        checks.block("update", "", |checks| self::update(checks, update, group));
    }
    if let Some(migrate) = &group.migrate {
        checks.block("migrate", "", |checks| self::migrate(checks, migrate));
    }
    if let Some(policy) = &group.restart_policy {
        checks.block("restart", "", |checks| {
            restart(checks, policy);
            if let Some(message) = endless_restarts(policy) {
                checks.refuse("interval", message);
            }
        });
    }
    if let Some(policy) = &group.reschedule_policy {
        checks.block("reschedule", "", |checks| reschedule(checks, policy));
    }
    if let Some(disconnect) = &group.disconnect {
        checks.block("disconnect", "", |checks| self::disconnect(checks, disconnect));
    }
}

fn update(checks: &mut Checks<'_>, update: &UpdateStrategy, group: &TaskGroup) {
    match checks.kind {
        Some(JobType::Batch | JobType::Sysbatch) => {
            checks.refuse_block("is only possible in service and system jobs");
            return;
        }
        Some(JobType::Service | JobType::System) | None => {}
    }
    let nanos = |given: Option<Nanos>| given.unwrap_or_default();
    let min_healthy = nanos(update.min_healthy_time);
    let deadline = nanos(update.healthy_deadline);
    let progress = nanos(update.progress_deadline);
    checks.refuse_if(update.max_parallel() < 0, "max_parallel", "must not be negative");
    checks.choice("health_check", &update.health_check, &["checks", "task_states", "manual"]);
    checks.refuse_if(min_healthy.0 < 0, "min_healthy_time", "must not be negative");
    checks.refuse_if(deadline.0 <= 0, "healthy_deadline", "must be positive");
    checks.refuse_if(min_healthy >= deadline, "min_healthy_time", "must be less than healthy_deadline");
    checks.refuse_if(progress.0 < 0, "progress_deadline", "must not be negative");
    checks.refuse_if(
        progress.0 != 0 && deadline >= progress,
        "healthy_deadline",
        "must be less than progress_deadline, unless that is 0",
    );
    checks.refuse_if(update.canary() < 0, "canary", "must not be negative");
    let is_percentage = checks.kind == Some(JobType::System);
    checks.refuse_if(is_percentage && update.canary() > 100, "canary", "is a percentage of the nodes in system jobs");
    let promotes = update.auto_promote.unwrap_or_default();
    checks.refuse_if(promotes && update.canary() == 0, "auto_promote", "needs canary to be greater than 0");
    if let Some(given) = &update.analysis {
        checks.block("analysis", "", |checks| analysis(checks, given, update, group));
    }
    checks.refuse_if(nanos(update.stagger).0 <= 0, "stagger", "must be positive");
    stages(checks, update);
    if group.count > 1 && update.max_parallel() > group.count {
        checks.warn("max_parallel exceeds the group's count: every allocation is replaced at once");
    }
    if checks.kind == Some(JobType::Service) && progress.0 > 0 {
        let slow = group.tasks.iter().filter(|task| task.kill_timeout > progress);
        for task in slow.collect::<Vec<_>>() {
            checks.refuse("progress_deadline", format!("is shorter than the kill_timeout of task {:?}", task.name));
        }
    }
}

fn stages(checks: &mut Checks<'_>, update: &UpdateStrategy) {
    const MAX_BYTES: usize = 63;
    let UpdateStrategy { max_parallel_share, max_failures, stage_label, stages, .. } = update;
    let is_share = max_parallel_share.is_empty() || percent(max_parallel_share).is_some_and(|share| share > 0);
    checks.refuse_if(!is_share, "max_parallel", "must be a number, or a whole percentage from \"1%\" to \"100%\"");
    let is_share = max_failures.is_empty() || percent(max_failures).is_some();
    checks.refuse_if(!is_share, "max_failures", "must be a whole percentage from \"0%\" to \"100%\"");
    if checks.kind != Some(JobType::System) {
        let message = "is only possible in system jobs, whose instances belong to their nodes";
        checks.refuse_if(!max_failures.is_empty(), "max_failures", message);
        checks.refuse_if(!stages.is_empty(), "stages", message);
    }
    checks.refuse_if(update.is_staged() && !update.is_rolling(), "max_parallel", "must not be 0 in a staged rollout");
    checks.refuse_if(
        stage_label.is_empty() && !stages.is_empty(),
        "stages",
        "needs stage_label, a key of node metadata",
    );
    checks.refuse_if(
        !stage_label.is_empty() && stages.is_empty(),
        "stage_label",
        "needs stages, the order of its values",
    );
    if stages.len() > UpdateStrategy::MAX_STAGES {
        checks.refuse("stages", format!("must not be more than {}", UpdateStrategy::MAX_STAGES));
    }
    if stage_label.len() > MAX_BYTES {
        checks.refuse("stage_label", format!("must not be longer than {MAX_BYTES} bytes"));
    }
    let is_valid =
        |(at, stage): (usize, &String)| (1..=MAX_BYTES).contains(&stage.len()) && !stages[..at].contains(stage);
    if !stages.iter().enumerate().all(is_valid) {
        checks.refuse("stages", format!("must differ from each other, and have 1 to {MAX_BYTES} bytes each"));
    }
}

fn analysis(checks: &mut Checks<'_>, analysis: &CanaryAnalysis, update: &UpdateStrategy, group: &TaskGroup) {
    if checks.kind != Some(JobType::Service) {
        checks.refuse_block("is only possible in service jobs");
    } else if update.canary() == 0 || !update.is_rolling() {
        checks.refuse_block("needs canary and max_parallel to be greater than 0");
    } else if fixed_services(checks.job, group).is_empty() {
        checks.refuse_block("counts requests, so the group needs a `service` with the same name in all allocations");
    } else if group.all_services().all(|(_, service)| !service.canary_tags.is_empty()) {
        checks.warn("canaries with `canary_tags` get no share of the ingress' requests for the other instances");
    }
    let is_rising = analysis.shares().is_some_and(|shares| shares.is_sorted());
    checks.refuse_if(!is_rising, "steps", "must be rising shares from \"1%\" to \"100%\"");
    if analysis.steps.len() > CanaryAnalysis::MAX_STEPS {
        checks.refuse("steps", format!("must not be more than {}", CanaryAnalysis::MAX_STEPS));
    }
    checks.refuse_if(analysis.interval < Some(Nanos::from_secs(1)), "interval", "must be at least 1s");
    checks.refuse_if(analysis.min_requests < Some(1), "min_requests", "must be at least 1");
    checks.refuse_if(analysis.error_tolerance().is_none(), "max_error_rate", "must be a percentage such as \"1%\"");
    checks.refuse_if(
        analysis.max_latency_p95.is_some_and(|max| max < Nanos::from_millis(1)),
        "max_latency_p95",
        "must be at least 1ms, and have a unit: \"250ms\"",
    );
}

fn migrate(checks: &mut Checks<'_>, migrate: &MigrateStrategy) {
    if !matches!(checks.kind, Some(JobType::Service) | None) {
        checks.refuse_block("is only possible in service jobs");
        return;
    }
    let nanos = |given: Option<Nanos>| given.unwrap_or_default();
    checks.refuse_if(migrate.max_parallel.unwrap_or_default() < 0, "max_parallel", "must not be negative");
    checks.choice("health_check", &migrate.health_check, &["checks", "task_states"]);
    checks.refuse_if(nanos(migrate.min_healthy_time).0 < 0, "min_healthy_time", "must not be negative");
    checks.refuse_if(nanos(migrate.healthy_deadline).0 < 0, "healthy_deadline", "must not be negative");
    checks.refuse_if(
        nanos(migrate.min_healthy_time) > nanos(migrate.healthy_deadline),
        "min_healthy_time",
        "must not exceed healthy_deadline",
    );
}

pub(super) fn restart(checks: &mut Checks<'_>, policy: &RestartPolicy) {
    match policy.on() {
        None => checks.refuse("on", format!("{:?} is not one of {}", policy.on, RestartOn::choices())),
        Some(RestartOn::Always) if !policy.on.is_empty() && checks.job.is_batch() => {
            checks.refuse("on", "`always` is only possible in service and system jobs");
        }
        Some(RestartOn::Always | RestartOn::Failure) => {}
    }
    let Some(mode) = policy.mode() else {
        checks.refuse("mode", format!("{:?} is not one of {}", policy.mode, RestartMode::choices()));
        return;
    };
    checks.refuse_if(policy.attempts() < 0, "attempts", "must not be negative");
    checks.refuse_if(policy.delay().0 < 0, "delay", "must not be negative");
    checks.refuse_if(
        policy.attempts() == 0 && mode == RestartMode::Delay,
        "attempts",
        "0 is only possible in mode fail",
    );
    checks.refuse_if(policy.interval() < FIVE_SECONDS, "interval", "must be at least 5s");
}

/// Says so if the attempts can never be used up.
pub(super) fn endless_restarts(policy: &RestartPolicy) -> Option<String> {
    let attempts = policy.attempts();
    let delay = policy.delay();
    let interval = policy.interval();
    (i128::from(attempts) * i128::from(delay.0) > i128::from(interval.0)).then(|| {
        format!("{attempts} restarts with a delay of {delay} do not fit into {interval}: lengthen interval or lower attempts")
    })
}

fn reschedule(checks: &mut Checks<'_>, policy: &ReschedulePolicy) {
    if matches!(checks.kind, Some(JobType::System | JobType::Sysbatch)) {
        checks.refuse_block("is only possible in service and batch jobs");
        return;
    }
    checks.refuse_if(policy.attempts() < 0, "attempts", "must not be negative");
    if !policy.is_enabled() {
        return;
    }
    let Some(function) = policy.function() else {
        let message = format!("{:?} is not one of {}", policy.delay_function, DelayFunction::choices());
        checks.refuse("delay_function", message);
        return;
    };
    let earlier = checks.report.errors.len();
    if policy.attempts() > 0 {
        checks.refuse_if(
            policy.interval().0 <= 0,
            "interval",
            "must be positive, because attempts are counted per interval",
        );
        checks.refuse_if(
            policy.unlimited(),
            "unlimited",
            "cannot be combined with attempts: set unlimited = false or remove attempts",
        );
    }
    checks.refuse_if(policy.delay() < FIVE_SECONDS, "delay", "must be at least 5s");
    if function != DelayFunction::Constant {
        checks.refuse_if(policy.max_delay() < FIVE_SECONDS, "max_delay", "must be at least 5s");
        checks.refuse_if(policy.max_delay() < policy.delay(), "max_delay", "must not be less than delay");
    }
    if !policy.unlimited() {
        checks.refuse_if(policy.interval() < Nanos::from_secs(15), "interval", "must be at least 15s");
        if checks.report.errors.len() == earlier {
            attempts_fit(checks, policy, function);
        }
    }
}

/// Refuses more attempts than fit into the interval with the delays between them.
fn attempts_fit(checks: &mut Checks<'_>, policy: &ReschedulePolicy, function: DelayFunction) {
    let interval = i128::from(policy.interval().0);
    let fitting = compared_values(policy, function).take_while(|value| *value < interval);
    let wanted = usize::try_from(policy.attempts()).unwrap_or(usize::MAX);
    let possible = match function {
        DelayFunction::Constant => {
            let needed = i128::from(policy.attempts()) * i128::from(policy.delay().0);
            if needed <= interval {
                wanted
            } else {
                usize::try_from(interval / i128::from(policy.delay().0)).unwrap_or(wanted)
            }
        }
        DelayFunction::Exponential | DelayFunction::Fibonacci => fitting.take(wanted).count(),
    };
    if possible < wanted {
        let message = format!(
            "only {possible} of {wanted} attempts fit into {}: lengthen interval or lower attempts",
            policy.interval()
        );
        checks.refuse("interval", message);
    }
}

/// One value per attempt, each of which must be below the interval: the delay while it grows, and from `max_delay` on
/// the previous value plus `max_delay`.
fn compared_values(policy: &ReschedulePolicy, function: DelayFunction) -> impl Iterator<Item = i128> {
    let delay = i128::from(policy.delay().0);
    let max = i128::from(policy.max_delay().0);
    let mut current = delay;
    let mut next = delay;
    let mut capped = None::<i128>;
    std::iter::from_fn(move || {
        if let Some(value) = capped.as_mut() {
            *value += max;
            return Some(*value);
        }
        let value = current;
        let following = match function {
            DelayFunction::Constant => current + delay,
            DelayFunction::Exponential => current * 2,
            DelayFunction::Fibonacci => {
                let following = next;
                next += current;
                following
            }
        };
        if function != DelayFunction::Constant && following > max {
            capped = Some(value);
        }
        current = following;
        Some(value)
    })
}

fn disconnect(checks: &mut Checks<'_>, disconnect: &DisconnectStrategy) {
    checks.refuse_if(disconnect.lost_after.0 < 0, "lost_after", "must not be negative");
    // No other node runs the instance of a system job.
    let is_replicated = matches!(checks.kind, Some(JobType::Service | JobType::Batch));
    if is_replicated && disconnect.replace == Some(false) && disconnect.lost_after == Nanos::ZERO {
        let message =
            "`false` holds only until `lost_after`, which is not set: the allocation of a silent node is replaced";
        checks.warn_of("replace", message);
    }
    if let Some(after) = disconnect.stop_on_client_after {
        checks.refuse_if(after.0 < 0, "stop_on_client_after", "must not be negative");
        checks.refuse_if(disconnect.lost_after.0 > 0, "stop_on_client_after", "cannot be combined with lost_after");
        let on_every_node = matches!(checks.kind, Some(JobType::System | JobType::Sysbatch));
        checks.refuse_if(on_every_node, "stop_on_client_after", "is only possible in service and batch jobs");
    }
    const RECONCILES: [&str; 4] = ["best_score", "longest_running", "keep_original", "keep_replacement"];
    checks.choice("reconcile", &disconnect.reconcile, &RECONCILES);
}
