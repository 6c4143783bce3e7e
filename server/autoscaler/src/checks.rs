//! Runs the checks of a policy, and combines their results.

use std::collections::{BTreeMap, VecDeque};

use orch_model::scaling::{Check, CheckStatus, HISTORY, Policy, READING_INTERVAL, Source, Strategy};
use orch_model::{Nanos, Timestamp};

use crate::group::GroupStatus;
use crate::readings::{Reading, Sample};
use crate::strategy::recommend;

/// The results of external queries, by the position of their check.
pub type Answers = BTreeMap<usize, QueryAnswer>;

/// The result of an external query.
#[derive(Debug, Clone, Default)]
pub struct QueryAnswer {
    /// Oldest first.
    pub values: Vec<f64>,
    /// Why the values are incomplete or absent.
    pub gap: Option<String>,
}

impl QueryAnswer {
    pub const fn failed(reason: String) -> Self {
        Self { values: Vec::new(), gap: Some(reason) }
    }
}

/// The readings of a check whose query nodes measure.
#[derive(Debug, Default)]
pub(crate) struct CheckSeries {
    readings: VecDeque<Reading>,
    /// Why the newest reading is incomplete or absent.
    gap: Option<String>,
}

impl CheckSeries {
    pub(crate) fn record(&mut self, check: &Check, sample: &Sample<'_>) {
        let Some(query) = check.query() else { return };
        let reading;
        (reading, self.gap) = sample.read(query);
        let kept = match check.source {
            Source::Series(_) => Nanos(check.window.unwrap_or_default().0 + check.offset.0 + READING_INTERVAL.0),
            Source::Latest(_) | Source::None | Source::External { .. } => Nanos::ZERO,
        };
        self.readings.retain(|old| sample.now.since(old.time) < kept.min(HISTORY));
        self.readings.extend(reading);
    }

    pub(crate) fn newest(&self) -> Option<f64> {
        self.readings.back().map(|reading| reading.value)
    }

    fn window(&self, check: &Check, now: Timestamp) -> Vec<Reading> {
        if matches!(check.source, Source::Latest(_)) {
            return self.readings.iter().copied().collect();
        }
        // The newest reading may be almost an interval old, and the next one a tick late.
        let length = check.window.unwrap_or_default().max(Nanos(2 * READING_INTERVAL.0));
        let is_within =
            |reading: &&Reading| (check.offset.0..check.offset.0 + length.0).contains(&now.since(reading.time).0);
        let within: Vec<_> = self.readings.iter().filter(is_within).copied().collect();
        let most = usize::try_from(check.window.unwrap_or_default().0 / READING_INTERVAL.0).unwrap_or(0).max(1);
        within[within.len().saturating_sub(most)..].to_vec()
    }
}

/// The result of a check.
#[derive(Debug, Clone, Default)]
pub(crate) struct CheckResult {
    pub(crate) reading: Option<f64>,
    /// The count before the bounds of the policy; `None` if the check takes no part in the decision.
    pub(crate) wanted: Option<u32>,
    /// Missing data, which keeps the group from scaling in.
    pub(crate) problem: Option<String>,
}

/// Input of all checks of one evaluation.
#[derive(Debug)]
pub(crate) struct CheckInput<'a> {
    pub(crate) policy: &'a Policy,
    pub(crate) group: &'a GroupStatus<'a>,
    pub(crate) now: Timestamp,
}

pub(crate) fn applies(check: &Check, now: Timestamp) -> bool {
    check.schedule.as_ref().is_none_or(|periods| periods.include(now))
}

impl CheckInput<'_> {
    pub(crate) fn run(&self, check: &Check, series: &CheckSeries, answer: Option<&QueryAnswer>) -> CheckResult {
        let Self { policy, group, now } = *self;
        let is_asleep = group.count == 0 && policy.idle_after.is_some();
        if !applies(check, now) || is_asleep && check.query().is_some() {
            return CheckResult::default();
        }
        let (mut readings, problem) = match (&check.source, answer) {
            (Source::None, _) => (Vec::new(), None),
            (Source::Latest(_) | Source::Series(_), _) => (series.window(check, now), series.gap.clone()),
            (Source::External { .. }, Some(QueryAnswer { values, gap })) => {
                (values.iter().map(|value| Reading::of_ready(now, *value, group)).collect(), gap.clone())
            }
            (Source::External { .. }, None) => (Vec::new(), None),
        };
        let reading = readings.last().map(|reading| reading.value);
        if reading.is_none() && check.source != Source::None {
            return CheckResult {
                problem: problem.or_else(|| Some("has no readings yet".to_owned())),
                ..CheckResult::default()
            };
        }
        // Without a cooldown, a threshold would act again on the readings that it has acted on.
        if let (None, Some((changed, _)), Strategy::Threshold { .. }) =
            (policy.cooldown, group.last_change, check.strategy)
        {
            readings.retain(|reading| reading.time > changed);
        }
        let tolerance = if policy.cooldown.is_some() { 0.01 } else { 0.1 };
        CheckResult { reading, wanted: Some(recommend(check.strategy, &readings, group.count, tolerance)), problem }
    }
}

/// The position of the check that decides: the check that wants the highest count. `bounded` applies the policy's
/// bounds.
///
/// A check that wants no change yields to the other checks of its `group`.
pub(crate) fn deciding(
    checks: &[Check],
    results: &[CheckResult],
    count: u32,
    bounded: impl Fn(u32) -> u32,
) -> Option<usize> {
    let wanted = |position: usize| results[position].wanted.map(&bounded);
    let yields = |position: usize| {
        let label = &checks[position].group;
        let wants_change = |other: usize| {
            checks[other].group == *label && wanted(other).is_some_and(|wanted_count| wanted_count != count)
        };
        !label.is_empty() && wanted(position) == Some(count) && (0..checks.len()).any(wants_change)
    };
    (0..checks.len())
        .filter(|position| wanted(*position).is_some() && !yields(*position))
        .max_by_key(|position| wanted(*position))
}

pub(crate) fn status(check: &Check, result: &CheckResult) -> CheckStatus {
    CheckStatus {
        name: check.name.clone(),
        query: query_text(check),
        reading: result.reading,
        recommendation: result.wanted,
        problem: result.problem.clone().unwrap_or_default(),
    }
}

fn query_text(check: &Check) -> String {
    match &check.source {
        Source::None => String::new(),
        Source::Latest(query) | Source::Series(query) => query.to_string(),
        Source::External { query, .. } => query.clone(),
    }
}

/// Why a check wants its count, for a scaling event.
pub(crate) fn reason(check: &Check, result: &CheckResult, count: u32) -> String {
    let name = &check.name;
    let value = rounded(result.reading.unwrap_or_default());
    match check.strategy {
        Strategy::TargetValue { target, .. } => format!("check {name:?} reads {value}, its target is {target}"),
        Strategy::Threshold { .. } if result.wanted == Some(count) => {
            format!("check {name:?} reads {value}, and wants no change")
        }
        Strategy::Threshold { .. } => format!("check {name:?} reads {value}, and has reached its threshold"),
        Strategy::PassThrough(_) => format!("check {name:?} reads {value}"),
        Strategy::FixedValue(count) => format!("check {name:?} asks for {count}"),
    }
}

/// Names a threshold that wants fewer instances, if the `deciding` check blocks it only by wanting no change.
pub(crate) fn blocked_threshold(
    checks: &[Check],
    results: &[CheckResult],
    deciding: usize,
    count: u32,
) -> Option<String> {
    let is_threshold = |check: &Check| matches!(check.strategy, Strategy::Threshold { .. });
    let blocker =
        Some(&checks[deciding]).filter(|check| is_threshold(check) && results[deciding].wanted == Some(count))?;
    let is_blocked = |(check, result): &(&Check, &CheckResult)| {
        let is_apart = check.group.is_empty() || check.group != blocker.group;
        is_threshold(check) && is_apart && result.wanted.is_some_and(|wanted| wanted < count)
    };
    let (blocked, _) = checks.iter().zip(results).find(is_blocked)?;
    Some(format!(", which blocks check {:?} unless both have the same `group`", blocked.name))
}

fn rounded(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}
