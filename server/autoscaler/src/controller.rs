//! Decides the count of one group.

use std::collections::VecDeque;

use orch_model::scaling::{
    AutoscalingStatus, HISTORY, HistoryPoint, Policy, Query, READING_INTERVAL, ScalingEvent, Source, Strategy,
    TrafficMetric,
};
use orch_model::{Nanos, Timestamp};
use orch_state::State;

use crate::checks::{self, Answers, CheckInput, CheckResult, CheckSeries};
use crate::group::{GroupStatus, Rollout, WAKE};
use crate::pace::{Pace, time_left};
use crate::readings::{MAX_SILENCE, NodeReports, Sample};
use crate::strategy::round_up;
use crate::traffic::GroupTraffic;

/// How long the policy pauses after an event of a separate autoscaler.
const FOREIGN_PAUSE: Nanos = Nanos::from_secs(600);

/// Load is a surge if it needs this many times the count.
const SURGE_FACTOR: f64 = 2.0;

/// A new count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Decision {
    pub(crate) count: u32,
    /// The count that was wanted before the bounds applied.
    pub(crate) unbounded: u32,
    pub(crate) cause: &'static str,
    pub(crate) reason: String,
}

#[derive(Debug)]
pub(crate) struct Controller {
    pub(crate) policy: Policy,
    pub(crate) traffic: GroupTraffic,
    pace: Pace,
    /// One series for each check.
    series: Vec<CheckSeries>,
    results: Vec<CheckResult>,
    sampled: Timestamp,
    /// When the group last waited for its first ready instance.
    last_starting: Timestamp,
    history: VecDeque<HistoryPoint>,
    recommendation: Option<u32>,
    summary: String,
}

impl Controller {
    pub(crate) fn new(policy: Policy, now: Timestamp) -> Self {
        Self {
            series: policy.checks.iter().map(|_| CheckSeries::default()).collect(),
            results: vec![CheckResult::default(); policy.checks.len()],
            policy,
            traffic: GroupTraffic::default(),
            pace: Pace::new(now),
            sampled: now,
            last_starting: Timestamp::NONE,
            history: VecDeque::new(),
            recommendation: None,
            summary: "Waits for its first evaluation".to_owned(),
        }
    }

    /// Begins the windows anew, because nothing is known of the time before `now`.
    pub(crate) fn restart(&mut self, now: Timestamp) {
        (self.pace, self.sampled, self.traffic) = (Pace::new(now), now, GroupTraffic::default());
        self.series.fill_with(CheckSeries::default);
        self.history.clear();
        self.last_starting = Timestamp::NONE;
    }

    /// Takes a reading for each check.
    pub(crate) fn sample(&mut self, state: &State, now: Timestamp, group: &GroupStatus<'_>, reports: &NodeReports) {
        let totals = self.traffic.take(now, now.since(std::mem::replace(&mut self.sampled, now)));
        let sample = Sample { state, now, group, reports, traffic: &self.traffic, totals };
        self.series.iter_mut().zip(&self.policy.checks).for_each(|(series, check)| series.record(check, &sample));
        let newest = self.series.iter().zip(&self.results).zip(&self.policy.checks);
        let readings =
            newest.map(|((series, result), check)| check.query().map_or(result.reading, |_| series.newest()));
        self.history.push_back(HistoryPoint { time: now, count: group.count, readings: readings.collect() });
        while self.history.pop_front_if(|point| now.since(point.time) > HISTORY).is_some() {}
    }

    /// Runs the checks.
    pub(crate) fn evaluate(&mut self, now: Timestamp, group: &GroupStatus<'_>, answers: &Answers) -> Option<Decision> {
        self.follow_start(now, group);
        let input = CheckInput { policy: &self.policy, group, now };
        let checks = self.policy.checks.iter().zip(&self.series).enumerate();
        self.results = checks.map(|(at, (check, series))| input.run(check, series, answers.get(&at))).collect();
        let wanted = self.recommend(group);
        self.recommendation = Some(wanted.count);
        // Missing data may hide any load, so the window for decreases begins after it.
        let floor = if self.problem().is_some() { group.count } else { 0 };
        self.pace.record_recommendation(now, wanted.count.max(floor));
        let decided = self.decide(now, group, wanted);
        self.summary = match &decided {
            Ok(decision) => summary_of(decision, group.count),
            Err(reason) => reason.clone(),
        };
        decided.ok()
    }

    /// The first check that lacks data, and why.
    pub(crate) fn problem(&self) -> Option<String> {
        let mut all = self.policy.checks.iter().zip(&self.results);
        all.find_map(|(check, result)| Some(format!("check {:?}: {}", check.name, result.problem.as_ref()?)))
    }

    /// Only the lack of requests removes the last instance of a group that sleeps.
    fn bounded(&self, wanted: u32, group: &GroupStatus<'_>) -> u32 {
        let keeps_one = group.count > 0 && (self.policy.idle_after.is_some() || group.rollout == Rollout::Rejected);
        wanted.max(keeps_one.into()).min(self.policy.max).min(group.limit.max(group.count)).max(self.policy.min)
    }

    fn recommend(&self, group: &GroupStatus<'_>) -> Decision {
        let checks = &self.policy.checks;
        let deciding = checks::deciding(checks, &self.results, group.count, |wanted| self.bounded(wanted, group));
        let (unbounded, mut reason) = match deciding.map(|at| (&checks[at], &self.results[at])) {
            Some((check, result)) => (result.wanted.unwrap_or(group.count), checks::reason(check, result, group.count)),
            None => (group.count, "no check has a say".to_owned()),
        };
        reason.extend(deciding.and_then(|at| checks::blocked_threshold(checks, &self.results, at, group.count)));
        Decision { count: self.bounded(unbounded, group), unbounded, cause: "check", reason }
    }

    /// The next change, or a sentence that says why there is none.
    fn decide(&mut self, now: Timestamp, group: &GroupStatus<'_>, wanted: Decision) -> Result<Decision, String> {
        let count = group.count;
        self.check_active(now, group).map_err(|reason| format!("Pauses: {reason}"))?;
        let within = count.clamp(self.policy.min, self.policy.max);
        if within > count || within < count && group.rollout != Rollout::Running {
            let reason = "the count is outside the bounds of the policy".to_owned();
            return Ok(Decision { count: within, unbounded: count, cause: "bounds", reason });
        }
        // Behind its next gate, the group can only return to a version that has run. An older version may not fit the
        // schema.
        if count == 0 && group.has_passed_gate && self.policy.idle_after.is_some() {
            let reason = "a new version runs once when its dependencies are met".to_owned();
            return Ok(Decision { count: 1, unbounded: 1, cause: WAKE, reason });
        }
        let mut all = self.policy.checks.iter().zip(&self.results);
        if let Some((check, _)) =
            all.find(|(check, result)| check.fails_on_error && result.problem.is_some() && result.wanted.is_none())
        {
            return Err(format!(
                "Stays at {count}: check {:?} has failed, and its errors end the evaluation",
                check.name
            ));
        }
        if wanted.count <= count
            && let Some(sleep) = self.sleep(now, group)
        {
            return Ok(sleep);
        }
        if wanted.count == count {
            return Err(self.steady(now, group, &wanted));
        }
        let step = self.step(now, group, wanted.count);
        let step = step.map_err(|reason| format!("Waits to scale from {count} to {}: {reason}", wanted.count))?;
        Ok(Decision { count: step, ..wanted })
    }

    fn step(&mut self, now: Timestamp, group: &GroupStatus<'_>, wanted: u32) -> Result<u32, String> {
        Pace::check_cooldown(now, &self.policy, group)?;
        if wanted > group.count {
            let step = self.pace.increase(now, &self.policy, group.count, wanted)?;
            self.pace.record_increase(now, group.count);
            return Ok(step);
        }
        if let Some(problem) = self.problem() {
            return Err(problem);
        }
        if group.rollout == Rollout::Running {
            return Err("a deployment is running".to_owned());
        }
        if self.omits_open_requests(now) {
            return Err("removed instances finish their requests, whose callers may come back".to_owned());
        }
        self.pace.decrease(now, &self.policy, group.count, wanted)
    }

    /// Whether the newest readings lack the requests of removed instances. Each decrease would then justify the next.
    fn omits_open_requests(&self, now: Timestamp) -> bool {
        let mut queries = self.policy.checks.iter().filter_map(|check| check.query());
        self.traffic.last_finishing.is_some_and(|last| now.since(last) <= Nanos(2 * READING_INTERVAL.0))
            && queries.any(|query| matches!(query, Query::Traffic { metric: TrafficMetric::Concurrency, .. }))
    }

    /// Fails with the reason while the policy does not act.
    fn check_active(&self, now: Timestamp, group: &GroupStatus<'_>) -> Result<(), String> {
        if let Some(left) = group.foreign_event.and_then(|time| time_left(now, time.plus(FOREIGN_PAUSE))) {
            return Err(format!("a separate autoscaler acts on this policy, and has to be silent for another {left}"));
        }
        if self.policy.schedule.as_ref().is_some_and(|periods| !periods.include(now)) {
            return Err("this time is outside the policy's schedule".to_owned());
        }
        match group.rollout {
            Rollout::Halted(status) => Err(format!("the deployment's status is {status}, so no instance would start")),
            Rollout::Settled | Rollout::Running | Rollout::Rejected => Ok(()),
        }
    }

    /// A group is not idle while it wakes up: with rare callers that give up, a slow starter would never serve.
    fn follow_start(&mut self, now: Timestamp, group: &GroupStatus<'_>) {
        let wanted_at = self.traffic.last_active.max(self.pace.observed_since);
        if group.ready == 0 && group.start_time.is_some_and(|limit| now.since(wanted_at) < limit) {
            self.last_starting = now;
        }
    }

    /// When the group has been without requests for long enough. A new leader has to hear from all proxies first.
    fn sleeps_at(&self, group: &GroupStatus<'_>) -> Option<Timestamp> {
        let idle_after = self.policy.idle_after.filter(|_| group.count > 0 && group.rollout == Rollout::Settled)?;
        let mut all = self.policy.checks.iter().zip(&self.results);
        let is_needed =
            all.any(|(check, result)| check.query().is_none() && result.wanted.is_some_and(|count| count > 0));
        let increased = group.last_change.filter(|(_, was_increase)| *was_increase).map(|(time, _)| time);
        let active = self.traffic.last_active.max(self.last_starting).max(increased.unwrap_or_default());
        let at = active.plus(idle_after).max(self.pace.observed_since.plus(idle_after.max(MAX_SILENCE)));
        (!is_needed && self.problem().is_none()).then_some(at)
    }

    fn sleep(&self, now: Timestamp, group: &GroupStatus<'_>) -> Option<Decision> {
        let idle_after = self.policy.idle_after.filter(|_| self.sleeps_at(group).is_some_and(|at| at <= now))?;
        Some(Decision {
            count: 0,
            unbounded: 0,
            cause: ScalingEvent::IDLE,
            reason: format!("there was no request for {idle_after}"),
        })
    }

    /// Why the count stays although nothing blocks a change.
    fn steady(&self, now: Timestamp, group: &GroupStatus<'_>, wanted: &Decision) -> String {
        let count = group.count;
        let is_idle = now.since(self.traffic.last_active) > Nanos::from_secs(5);
        let sleeps_in = self.sleeps_at(group).filter(|_| is_idle).and_then(|at| time_left(now, at));
        match (self.problem(), sleeps_in) {
            (Some(problem), _) => format!("Stays at {count}: {problem}"),
            (None, _) if count == 0 && self.policy.idle_after.is_some() => "Sleeps until the next request".to_owned(),
            (None, Some(left)) => format!("Scales to 0 in {left}, unless a request comes"),
            (None, None) if wanted.unbounded > count => {
                format!("Stays at its maximum of {count}, though {} are needed: {}", wanted.unbounded, wanted.reason)
            }
            (None, None) => match group.rollout {
                Rollout::Rejected if wanted.unbounded == 0 && self.policy.min == 0 => {
                    format!("Stays at {count} until the next version: the canaries of this one have failed")
                }
                Rollout::Running if is_idle && self.policy.idle_after.is_some() => {
                    format!("Stays at {count} while a deployment is running")
                }
                Rollout::Settled | Rollout::Running | Rollout::Rejected | Rollout::Halted(_) => {
                    format!("Stays at {count}: {}", wanted.reason)
                }
            },
        }
    }

    /// The targets for traffic of each instance, which can be followed between evaluations.
    fn traffic_targets(&self, now: Timestamp) -> impl Iterator<Item = (&str, TrafficMetric, f64, Option<u32>)> {
        self.policy.checks.iter().filter_map(move |check| match (&check.source, check.strategy) {
            (
                Source::Series(Query::Traffic { metric, per_instance: true }),
                Strategy::TargetValue { target, limits, .. },
            ) if target > 0.0 && check.offset == Nanos::ZERO && checks::applies(check, now) => {
                Some((check.name.as_str(), *metric, target, limits.up))
            }
            _ => None,
        })
    }

    /// The increase that the newest reports of proxies call for, before the bounds of the policy.
    pub(crate) fn urgent_need(&self, now: Timestamp, count: u32) -> Option<Decision> {
        let decision = |count, cause, reason| Decision { count, unbounded: count, cause, reason };
        if count == 0 {
            let held = self.policy.idle_after.map(|_| self.traffic.held(now)).filter(|held| *held > 0)?;
            let concurrent = self.traffic_targets(now).filter(|(_, metric, ..)| *metric == TrafficMetric::Concurrency);
            let needed = concurrent.map(|(_, _, target, _)| round_up(f64::from(held) / target)).max();
            return Some(decision(needed.unwrap_or(1).max(1), WAKE, format!("{held} request(s) wait for an instance")));
        }
        let surges = self.traffic_targets(now).filter_map(|(name, metric, target, most)| {
            let (sustained, newest) = self.traffic.sustained_and_newest(now, metric);
            let needed = round_up(newest / target).min(count.saturating_add(most.unwrap_or(u32::MAX)));
            (sustained >= SURGE_FACTOR * target * f64::from(count)).then_some((needed, name, newest, target))
        });
        let (needed, name, load, target) =
            surges.max_by_key(|(needed, ..)| *needed).filter(|_| count < self.policy.max)?;
        Some(decision(
            needed,
            "surge",
            format!("check {name:?} reads a surge to {load:.0} in all, its target is {target} for each instance"),
        ))
    }

    /// Meets an [urgent need](Self::urgent_need) as far as the policy allows. Nothing pauses a wake: its requests would fail.
    pub(crate) fn react(&mut self, now: Timestamp, group: &GroupStatus<'_>, need: Decision) -> Option<Decision> {
        let is_allowed = if need.cause == WAKE {
            !matches!(group.rollout, Rollout::Halted(_))
        } else {
            self.check_active(now, group).and_then(|()| Pace::check_cooldown(now, &self.policy, group)).is_ok()
        };
        let decision = Decision { count: self.bounded(need.count, group), ..need };
        if !is_allowed || decision.count <= group.count {
            return None;
        }
        self.pace.record_recommendation(now, decision.count);
        (self.recommendation, self.summary) = (Some(decision.count), summary_of(&decision, group.count));
        Some(decision)
    }

    /// Replaces the summary by the reason why the last decision had no effect.
    pub(crate) fn record_refusal(&mut self, reason: &str) {
        self.summary = format!("Could not scale: {reason}");
    }

    pub(crate) fn status(&self, name: &str, group: &GroupStatus<'_>) -> AutoscalingStatus {
        let dry_run = if self.policy.is_dry_run { "Dry run. " } else { "" };
        AutoscalingStatus {
            group: name.to_owned(),
            count: group.count,
            ready: group.ready,
            min: self.policy.min,
            max: self.policy.max,
            recommendation: self.recommendation,
            summary: format!("{dry_run}{}", self.summary),
            checks: self
                .policy
                .checks
                .iter()
                .zip(&self.results)
                .map(|(check, result)| checks::status(check, result))
                .collect(),
            history: self.history.iter().cloned().collect(),
        }
    }
}

fn summary_of(decision: &Decision, from: u32) -> String {
    format!("Scales from {from} to {}: {}", decision.count, decision.reason)
}

#[cfg(test)]
mod tests;
