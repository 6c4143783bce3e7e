//! Judges the canaries of one group by their traffic. A state machine without I/O.

use orch_model::deployment::{AnalysisProgress, GroupRollout};
use orch_model::job::CanaryAnalysis;
use orch_model::load::{Outcomes, ServiceTraffic};
use orch_model::units::float;
use orch_model::{Nanos, Timestamp};

use crate::leader::deployments::progress_deadline;

/// The share of requests that may be slower than the limit on the 95th percentile.
const SLOW_SHARE: f64 = 0.05;

/// Standard deviations by which a count must exceed its limit before a step has ended.
const EARLY_MARGIN: f64 = 3.0;
/// The margin at the end of a step, for errors that the old version has, too.
const FINAL_MARGIN: f64 = 2.0;

/// How many times the old version's share of stalls is normal. A stall is counted later than its request, so shares are rough.
const STALL_FACTOR: f64 = 2.0;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum AnalysisDecision {
    BeginStep(usize),
    Promote,
    /// With the figures.
    Fail(String),
}

/// What the state says about the rollout of a group.
#[derive(Debug, Clone, Copy)]
pub(super) struct AnalysedGroup<'a> {
    pub(super) settings: &'a CanaryAnalysis,
    pub(super) rollout: &'a GroupRollout,
    pub(super) progress: &'a AnalysisProgress,
    /// While the deployment is paused, canaries can only fail by their figures.
    pub(super) is_paused: bool,
    /// Whether an instance of an old version is ready. If none is, failing for lack of requests would end the service.
    pub(super) has_old_instance: bool,
    /// Canaries whose checks pass now. The others get no requests, so their figures stay good.
    pub(super) ready_canaries: usize,
    /// Whether the canaries run the tasks of a stable version, as after a revert.
    pub(super) is_proven: bool,
}

/// The requests that one leader has seen of a deployment's group.
#[derive(Debug, Default)]
pub(super) struct CanaryJudge {
    step: usize,
    /// Of the present step.
    canaries: Outcomes,
    /// Of all steps.
    others: Outcomes,
    /// Since when no instance of an old version is ready.
    old_down_since: Option<Timestamp>,
}

/// Whether `count` of `total` is above `share`, by `margin` standard deviations of a share of `spread`.
fn exceeds(count: u64, total: f64, share: f64, margin: f64, spread: f64) -> bool {
    float(count) > total * share + margin * (total * spread * (1.0 - spread)).max(0.0).sqrt()
}

impl CanaryJudge {
    /// `version` is the canaries' version of the job.
    pub(super) fn record(&mut self, traffic: &ServiceTraffic, version: u64) {
        self.others.add(&traffic.outcomes);
        traffic.canaries.get(&version).into_iter().for_each(|outcomes| self.canaries.add(outcomes));
    }

    /// The decision that is due at `now`, if any.
    pub(super) fn judge(&mut self, now: Timestamp, group: AnalysedGroup<'_>) -> Option<AnalysisDecision> {
        let AnalysedGroup { settings, rollout, progress, is_paused, has_old_instance, ready_canaries, is_proven } =
            group;
        if std::mem::replace(&mut self.step, progress.step) != progress.step {
            self.canaries = Outcomes::default();
        }
        let requests = self.canaries.attempts();
        let needed = settings.min_requests.unwrap_or_default().unsigned_abs();
        let interval = settings.interval.unwrap_or_default();
        let elapsed = if progress.since.is_none() || is_paused { Nanos::ZERO } else { now.since(progress.since) };
        self.old_down_since = (!has_old_instance).then(|| self.old_down_since.unwrap_or(now));
        // A check that fails for a moment is no outage.
        let is_outage = self.old_down_since.is_some_and(|since| now.since(since) >= interval);
        let is_over = elapsed >= interval && (requests >= needed || is_outage || is_proven);
        if let Some(figures) = self.failure(settings, needed, is_over) {
            return Some(AnalysisDecision::Fail(format!("at {}% of the requests, {figures}", progress.share())));
        }
        if is_paused || !rollout.has_enough_healthy() {
            return None;
        }
        if progress.since.is_none() {
            return Some(AnalysisDecision::BeginStep(0));
        }
        let deadline = progress_deadline(rollout).max(interval);
        let wanted = rollout.desired_canaries;
        if u32::try_from(ready_canaries).is_ok_and(|ready| ready < wanted) {
            return (elapsed >= deadline).then(|| {
                AnalysisDecision::Fail(format!("{ready_canaries} of {wanted} canaries are ready after {deadline}"))
            });
        }
        if is_over {
            let next = progress.step + 1;
            return Some(if next < progress.shares.len() {
                AnalysisDecision::BeginStep(next)
            } else {
                AnalysisDecision::Promote
            });
        }
        (elapsed >= deadline && has_old_instance)
            .then(|| AnalysisDecision::Fail(format!("the canaries got {requests} of {needed} requests in {deadline}")))
    }

    /// Sound streams stall too, so only an old version with far fewer stalls shows that they are a fault.
    fn excess_of_stalls(&self, settings: &CanaryAnalysis, total: f64) -> Option<String> {
        let stalls = self.canaries.stalls;
        let usual = float(self.others.stalls) / float(self.others.attempts().max(1));
        // The rule of three: a share below 3 in n may not have shown in n requests.
        let unseen = 3.0 / float(self.others.attempts().max(1));
        let allowed = STALL_FACTOR * usual + unseen + settings.error_tolerance().unwrap_or_default();
        (allowed < 1.0 && exceeds(stalls, total, allowed, EARLY_MARGIN, allowed)).then(|| {
            let requests = self.canaries.attempts().max(stalls);
            format!("{stalls} of {requests} responses stalled, against {:.1}% of the old version", 100.0 * usual)
        })
    }

    /// Before the end of a step, only a result that chance does not explain is a failure.
    fn failure(&self, settings: &CanaryAnalysis, needed: u64, is_over: bool) -> Option<String> {
        let errors = self.canaries.errors;
        let requests = self.canaries.attempts();
        let total = float(requests.max(needed));
        let usual = float(self.others.errors) / float(self.others.attempts().max(1));
        let allowed = (usual + settings.error_tolerance().unwrap_or_default()).min(1.0);
        let (margin, spread) = if is_over { (FINAL_MARGIN, usual) } else { (EARLY_MARGIN, allowed) };
        if exceeds(errors, total, allowed, margin, spread) {
            let rate = 100.0 * float(errors) / float(requests);
            let usual = 100.0 * usual;
            let limit = &settings.max_error_rate;
            return Some(format!(
                "{errors} of {requests} failed ({rate:.1}%), against {usual:.1}% of the old version and a max_error_rate of {limit}"
            ));
        }
        if let Some(figures) = self.excess_of_stalls(settings, total) {
            return Some(figures);
        }
        let limit = settings.max_latency_p95?;
        let margin = if is_over { 0.0 } else { EARLY_MARGIN };
        exceeds(self.canaries.slower_than(limit.to_std()), total, SLOW_SHARE, margin, SLOW_SHARE).then(|| {
            let own = self.canaries.p95_ms();
            let old = self.others.p95_ms();
            format!("the p95 of {requests} responses was {own:.0} ms, against {old:.0} ms of the old version and a max_latency_p95 of {limit}")
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const STARTED: Timestamp = Timestamp(1);

    fn outcomes(requests: u64, errors: u64, slow: u64) -> Outcomes {
        let mut outcomes = Outcomes::default();
        (0..requests).for_each(|n| outcomes.record(Duration::from_millis(if n < slow { 900 } else { 9 }), n < errors));
        outcomes
    }

    /// The verdict `seconds` after the start of a step of two, for a sound group with a `change`.
    fn ask(judge: &mut CanaryJudge, seconds: i64, change: impl Fn(&mut AnalysedGroup<'_>)) -> Option<AnalysisDecision> {
        let step = judge.step;
        let settings = CanaryAnalysis {
            interval: Some(Nanos::from_secs(60)),
            min_requests: Some(100),
            max_error_rate: "1%".into(),
            max_latency_p95: Some(Nanos::from_millis(250)),
            ..CanaryAnalysis::default()
        };
        let progress_deadline = Nanos::from_secs(600);
        let rollout = GroupRollout { desired_canaries: 1, healthy: 1, progress_deadline, ..GroupRollout::default() };
        let progress = AnalysisProgress { shares: vec![10, 50], step, since: STARTED, failure: String::new() };
        let mut group = AnalysedGroup {
            settings: &settings,
            rollout: &rollout,
            progress: &progress,
            is_paused: false,
            has_old_instance: true,
            ready_canaries: 1,
            is_proven: false,
        };
        change(&mut group);
        judge.judge(STARTED.plus(Nanos::from_secs(seconds)), group)
    }

    fn verdict(
        step: usize,
        seconds: i64,
        canaries: Outcomes,
        others: Outcomes,
        is_paused: bool,
    ) -> Option<AnalysisDecision> {
        let mut judge = CanaryJudge { step, ..CanaryJudge::default() };
        let of_earlier_deployment = (6, outcomes(50, 50, 0));
        judge.record(
            &ServiceTraffic {
                outcomes: others,
                canaries: [of_earlier_deployment, (7, canaries)].into(),
                ..Default::default()
            },
            7,
        );
        ask(&mut judge, seconds, |group| group.is_paused = is_paused)
    }

    fn figures(verdict: Option<AnalysisDecision>) -> String {
        let Some(AnalysisDecision::Fail(figures)) = verdict else { panic!("{verdict:?}") };
        figures
    }

    #[test]
    fn a_step_needs_its_time_and_its_requests() {
        let after =
            |step, seconds, requests| verdict(step, seconds, outcomes(requests, 0, 0), outcomes(900, 0, 0), false);
        assert_eq!([after(0, 59, 100), after(0, 599, 99)], [None, None]);
        assert_eq!(
            [after(0, 60, 100), after(1, 60, 100)],
            [Some(AnalysisDecision::BeginStep(1)), Some(AnalysisDecision::Promote)]
        );
        assert_eq!(figures(after(0, 600, 99)), "the canaries got 99 of 100 requests in 10m0s");
    }

    #[test]
    fn canaries_that_clearly_fail_do_so_at_once_even_in_a_pause() {
        let failed = figures(verdict(0, 1, outcomes(5, 5, 0), outcomes(45, 0, 0), true));
        assert!(failed.starts_with("at 10% of the requests, 5 of 5 failed (100.0%), against 0.0%"), "{failed}");
        assert!(
            figures(verdict(0, 1, outcomes(20, 0, 20), outcomes(45, 0, 0), false)).contains("max_latency_p95 of 250ms")
        );
        assert_eq!(verdict(0, 9000, outcomes(100, 0, 0), outcomes(900, 0, 0), true), None);
    }

    #[test]
    fn a_small_excess_fails_only_at_the_end_of_a_step() {
        for canaries in [outcomes(100, 2, 0), outcomes(100, 0, 6)] {
            assert_eq!(verdict(0, 59, canaries.clone(), outcomes(900, 0, 0), false), None);
            assert!(matches!(verdict(0, 60, canaries, outcomes(900, 0, 0), false), Some(AnalysisDecision::Fail(_))));
        }
    }

    #[test]
    fn the_fix_of_a_version_that_is_down_for_a_whole_interval_needs_no_requests() {
        let mut judge = CanaryJudge { step: 1, ..CanaryJudge::default() };
        for (seconds, is_up) in [(100, false), (104, true), (590, false), (649, false)] {
            assert_eq!(ask(&mut judge, seconds, |group| group.has_old_instance = is_up), None, "{seconds}");
        }
        assert_eq!(ask(&mut judge, 650, |group| group.has_old_instance = false), Some(AnalysisDecision::Promote));
    }

    #[test]
    fn a_revert_to_a_stable_version_needs_no_requests() {
        let mut judge = CanaryJudge { step: 1, ..CanaryJudge::default() };
        let mut after = |seconds| ask(&mut judge, seconds, |group| group.is_proven = true);
        assert_eq!([after(59), after(60)], [None, Some(AnalysisDecision::Promote)]);
    }

    #[test]
    fn a_canary_that_is_no_longer_ready_is_not_promoted_for_its_earlier_answers() {
        let mut judge = CanaryJudge { step: 1, canaries: outcomes(100, 0, 0), ..CanaryJudge::default() };
        let mut after = |seconds| ask(&mut judge, seconds, |group| group.ready_canaries = 0);
        assert_eq!(after(599), None);
        assert_eq!(figures(after(600)), "0 of 1 canaries are ready after 10m0s");
    }

    #[test]
    fn errors_that_the_old_version_has_too_do_not_count() {
        assert_eq!(verdict(1, 60, outcomes(100, 24, 0), outcomes(100, 20, 0), false), Some(AnalysisDecision::Promote));
    }

    #[test]
    fn stalls_fail_a_canary_only_if_the_old_version_has_far_fewer() {
        let stalling = |requests, stalls| {
            let mut outcomes = outcomes(requests, 0, 0);
            outcomes.stalls = stalls;
            outcomes
        };
        let beside = |old| verdict(1, 60, stalling(100, 30), old, false);
        assert!(
            figures(beside(stalling(900, 0))).ends_with("30 of 100 responses stalled, against 0.0% of the old version")
        );
        assert_eq!(beside(stalling(900, 200)), Some(AnalysisDecision::Promote));
        assert_eq!(beside(stalling(0, 0)), Some(AnalysisDecision::Promote));
    }
}
