//! Reads a [`Policy`] from the JSON that a job stores.

use super::block::{Block, PolicyError, duration};
use super::policy::{ActivePeriods, Check, HISTORY, PeriodEnd, Policy, Source, StepLimits, Strategy, ThresholdAction};
use super::query::Query;
use crate::job::{PeriodicConfig, ScalingPolicy, Schedule};
use crate::time::Nanos;

pub(super) const MAX_CHECKS: usize = 32;
const MAX_QUERY_BYTES: usize = 8 << 10;

/// Shorter intervals are rounded up: they would repeat the same readings.
const MIN_INTERVAL: Nanos = Nanos::from_secs(1);

impl Policy {
    /// Reads the policy of a group. `None` if it has no checks, so that it only bounds the count.
    pub fn parse(scaling: &ScalingPolicy) -> Result<Option<Self>, PolicyError> {
        let mut block = Block::root(&scaling.policy);
        let mut warnings = Vec::new();
        let given = block.labelled("check", MAX_CHECKS)?;
        if given.is_empty() {
            return Ok(None);
        }
        let is_dry_run = is_dry_run(&mut block)?;
        let fails_on_error = fails(&mut block, "on_check_error")?.unwrap_or(false);
        let mut checks: Vec<Check> = Vec::new();
        for (name, body) in given {
            checks.push(check(name, body, scaling, fails_on_error, &mut warnings)?);
        }
        let bound = |bound: Option<i64>| u32::try_from(bound.unwrap_or_default().max(0)).unwrap_or(u32::MAX);
        let cooldown = block.duration("cooldown")?;
        let mut policy = Self {
            min: bound(scaling.min),
            max: bound(scaling.max).max(bound(scaling.min)),
            evaluation_interval: block
                .duration("evaluation_interval")?
                .unwrap_or(Nanos::from_secs(10))
                .max(MIN_INTERVAL),
            cooldown,
            cooldown_on_scale_up: block.duration("cooldown_on_scale_up")?.or(cooldown),
            schedule: active_periods(&mut block, &mut warnings)?,
            is_dry_run,
            idle_after: None,
            checks,
            warnings,
        };
        let sleeps = policy.min == 0 && policy.max > 0 && policy.reads_traffic();
        policy.idle_after = match block.duration("idle_after")? {
            Some(_) if !sleeps => {
                return Err(
                    block.error("idle_after", "needs `min = 0`, and a check of traffic such as avg_concurrency")
                );
            }
            Some(Nanos::ZERO) => return Err(block.error("idle_after", "must be positive")),
            given => sleeps.then(|| given.unwrap_or(Nanos::from_secs(300))),
        };
        if policy.min == 0 && policy.checks.iter().all(|check| check.query().is_some_and(|query| !query.is_traffic())) {
            policy
                .warnings
                .push("with `min = 0` and only checks of CPU or memory, a count of 0 never rises".to_owned());
        }
        block.finish(&mut policy.warnings);
        Ok(Some(policy))
    }
}

fn is_dry_run(policy: &mut Block<'_>) -> Result<bool, PolicyError> {
    let Some((name, mut target)) = policy.labelled("target", 1)?.pop() else { return Ok(false) };
    if !["nomad-target", "nomad"].contains(&name.as_str()) {
        return Err(target.foreign("", "is not built in"));
    }
    Ok(target.parsed("dry-run", "true or false", |text| text.parse().ok())?.unwrap_or(false))
}

fn fails(block: &mut Block<'_>, key: &str) -> Result<Option<bool>, PolicyError> {
    block.parsed(key, "\"ignore\" or \"fail\"", |text| ["ignore", "fail"].contains(&text).then_some(text == "fail"))
}

fn active_periods(parent: &mut Block<'_>, warnings: &mut Vec<String>) -> Result<Option<ActivePeriods>, PolicyError> {
    let Some(mut block) = parent.block("schedule")? else { return Ok(None) };
    let mut cron = |key| {
        block.parsed(key, "a cron expression with five fields", |text| {
            let config = PeriodicConfig { spec: text.to_owned(), ..PeriodicConfig::default() };
            (text.split_whitespace().count() == 5).then(|| Schedule::parse(&config).ok()).flatten()
        })
    };
    let periods = match (cron("start")?, cron("end")?, block.duration("duration")?) {
        (Some(start), Some(end), None) => ActivePeriods { start, end: PeriodEnd::At(end) },
        (Some(start), None, Some(length)) => ActivePeriods { start, end: PeriodEnd::After(length) },
        _ => return Err(block.error("", "needs `start`, and either `end` or `duration`")),
    };
    block.finish(warnings);
    Ok(Some(periods))
}

fn check(
    name: String,
    mut block: Block<'_>,
    scaling: &ScalingPolicy,
    fails_on_error: bool,
    warnings: &mut Vec<String>,
) -> Result<Check, PolicyError> {
    let Some((kind, body)) = block.labelled("strategy", 1)?.pop() else {
        return Err(block.error("", "needs a strategy, such as strategy \"target-value\" { target = 70 }"));
    };
    let strategy = strategy(&kind, body, warnings)?;
    let window = block.parsed("query_window", "a duration such as \"1m\", or \"instant\"", |text| match text {
        "instant" => Some(None),
        _ => duration(text).map(Some),
    })?;
    let check = Check {
        name,
        group: block.text("group")?.unwrap_or_default(),
        source: source(&mut block, strategy, scaling)?,
        window: window.unwrap_or(Some(Nanos::from_secs(60))),
        offset: block.duration("query_window_offset")?.unwrap_or_default(),
        strategy,
        fails_on_error: fails(&mut block, "on_error")?.unwrap_or(fails_on_error),
        schedule: active_periods(&mut block, warnings)?,
    };
    let reach = check.window.unwrap_or_default().0.saturating_add(check.offset.0);
    if matches!(check.source, Source::Series(_)) && reach > HISTORY.0 {
        return Err(block.error("query_window", &format!("and its offset must not exceed {HISTORY} with source orch")));
    }
    if let Strategy::Threshold { trigger, .. } = strategy
        && let Some(points) = most_points(&check).filter(|points| *points < trigger)
    {
        warnings.push(block.warning(&format!(
            "never acts: its query has {points} reading(s), but `within_bounds_trigger` is {trigger}"
        )));
    }
    if let (Strategy::TargetValue { .. }, Some(Query::Traffic { per_instance: false, .. })) = (strategy, check.query())
    {
        warnings.push(block.warning("more instances do not lower a sum, so the count runs to a bound: write avg_"));
    }
    block.finish(warnings);
    Ok(check)
}

/// The most readings that the query of a check returns, where that is known.
fn most_points(check: &Check) -> Option<usize> {
    match (&check.source, check.window) {
        (Source::Latest(_), _) | (_, None) => Some(1),
        (Source::Series(_), Some(window)) => {
            usize::try_from(window.0 / super::READING_INTERVAL.0).ok().map(|n| n.max(1))
        }
        (Source::None | Source::External { .. }, Some(_)) => None,
    }
}

fn source(block: &mut Block<'_>, strategy: Strategy, scaling: &ScalingPolicy) -> Result<Source, PolicyError> {
    let name = block.text("source")?.unwrap_or_default();
    let text = block.text("query")?.unwrap_or_default();
    if matches!(strategy, Strategy::FixedValue(_)) {
        return Ok(Source::None);
    }
    if text.trim().is_empty() {
        return Err(block.error("query", "is required"));
    }
    if text.len() > MAX_QUERY_BYTES {
        return Err(block.error("query", &format!("has {} bytes; the limit is {MAX_QUERY_BYTES}", text.len())));
    }
    const USAGE: &str = "avg_, sum_, min_ or max_ and then cpu, cpu-allocated, memory or memory-allocated";
    const TRAFFIC: &str = "avg_ or sum_ and then requests, concurrency, held or errors; or latency-p95";
    match name.as_str() {
        "orch" => Query::parse(&text)
            .map(Source::Series)
            .ok_or_else(|| block.error("query", &format!("{text:?} is unknown: write {USAGE}; {TRAFFIC}"))),
        "" | "nomad-apm" => match Query::parse(short_form(&text, scaling)) {
            Some(query) if query.is_traffic() => {
                Err(block.error("query", &format!("{text:?} needs source = \"orch\"")))
            }
            Some(query) => Ok(Source::Latest(query)),
            None if text.contains('/') => Err(block.foreign("query", "is about another group, or about nodes")),
            None => Err(block.error("query", &format!("{text:?} is unknown: write {USAGE}, or name a `source`"))),
        },
        _ => Ok(Source::External { name, query: text }),
    }
}

/// `avg_cpu` for `taskgroup_avg_cpu/GROUP/JOB@NAMESPACE`, if that names the policy's own group.
fn short_form<'t>(query: &'t str, scaling: &ScalingPolicy) -> &'t str {
    let target = |key: &str| scaling.target.get(key).map_or("", String::as_str);
    let own = format!("{}/{}", target("Group"), target("Job"));
    let is_own = |named: &str| named == own || named == format!("{own}@{}", target("Namespace"));
    let long = query.strip_prefix("taskgroup_").and_then(|rest| rest.split_once('/'));
    long.filter(|(_, named)| is_own(named)).map_or(query, |(short, _)| short)
}

fn strategy(kind: &str, mut block: Block<'_>, warnings: &mut Vec<String>) -> Result<Strategy, PolicyError> {
    let strategy = match kind {
        "target-value" => {
            let mut positive = |key| {
                block.parsed(key, "a number from 0", |text| {
                    text.parse().ok().filter(|number: &f64| number.is_finite() && *number >= 0.0)
                })
            };
            let target = positive("target")?;
            let tolerance = positive("threshold")?;
            let target = target.ok_or_else(|| block.error("target", "is required"))?;
            Strategy::TargetValue { target, tolerance, limits: step_limits(&mut block)? }
        }
        "threshold" => threshold(&mut block)?,
        "pass-through" => Strategy::PassThrough(step_limits(&mut block)?),
        "fixed-value" => {
            Strategy::FixedValue(block.count("value")?.ok_or_else(|| block.error("value", "is required"))?)
        }
        _ => return Err(block.foreign("", "is none of target-value, threshold, pass-through and fixed-value")),
    };
    block.finish(warnings);
    Ok(strategy)
}

fn step_limits(block: &mut Block<'_>) -> Result<StepLimits, PolicyError> {
    Ok(StepLimits { up: block.count("max_scale_up")?, down: block.count("max_scale_down")? })
}

fn threshold(block: &mut Block<'_>) -> Result<Strategy, PolicyError> {
    let (lower, upper) = match (block.number("lower_bound")?, block.number("upper_bound")?) {
        (None, None) => return Err(block.error("", "needs `lower_bound`, `upper_bound` or both")),
        (lower, upper) => (lower.unwrap_or(f64::NEG_INFINITY), upper.unwrap_or(f64::INFINITY)),
    };
    if lower >= upper {
        return Err(block.error("upper_bound", "must be above `lower_bound`"));
    }
    let action = match (block.number("delta")?, block.number("percentage")?, block.count("value")?) {
        (Some(delta), None, None) => ThresholdAction::Delta(delta),
        (None, Some(percentage), None) => ThresholdAction::Percentage(percentage),
        (None, None, Some(value)) => ThresholdAction::Value(value),
        _ => return Err(block.error("", "needs exactly one of `delta`, `percentage` and `value`")),
    };
    let trigger = block.parsed("within_bounds_trigger", "a whole number from 1", |text| {
        text.parse().ok().filter(|trigger| *trigger > 0)
    })?;
    Ok(Strategy::Threshold { lower, upper, action, trigger: trigger.unwrap_or(5) })
}

#[cfg(test)]
mod tests;
