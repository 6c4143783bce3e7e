use orch_model::NodeId;
use orch_model::deployment::DeploymentStatus;
use orch_model::job::ScalingPolicy;
use orch_model::load::{ProxyKind, ServiceTraffic};
use orch_model::seed::Seed;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::QueryAnswer;

/// One group, whose changes take effect at once.
struct Bench {
    controller: Controller,
    reports: NodeReports,
    state: State,
    group: GroupStatus<'static>,
    second: i64,
    /// The open requests that are those of removed instances.
    finishing: u32,
}

impl Bench {
    fn new(min: i64, max: i64, count: u32, policy: Value) -> Self {
        let policy = serde_json::from_value(policy).unwrap();
        let scaling = ScalingPolicy { min: Some(min), max: Some(max), policy, ..ScalingPolicy::default() };
        let allocs = Vec::new();
        let rollout = Rollout::Settled;
        Self {
            controller: Controller::new(Policy::parse(&scaling).unwrap().unwrap(), at(0)),
            reports: NodeReports::default(),
            state: State::default(),
            group: GroupStatus {
                count,
                limit: u32::MAX,
                allocs,
                ready: count,
                failing: 0,
                unplaced: 0,
                extra: 0,
                start_time: None,
                rollout,
                has_passed_gate: false,
                last_change: None,
                foreign_event: None,
            },
            second: 0,
            finishing: 0,
        }
    }

    fn apply(&mut self, decision: Option<Decision>) {
        if let Some(Decision { count, cause, .. }) = decision {
            self.group.last_change = (cause != WAKE).then_some((at(self.second), count > self.group.count));
            (self.group.count, self.group.ready) = (count, count);
            self.group.has_passed_gate = false;
        }
    }

    /// Evaluates the external checks after `seconds`. Returns the count.
    fn answer(&mut self, seconds: i64, answers: &[Result<Vec<f64>, String>]) -> u32 {
        self.second += seconds;
        let whole = |values| QueryAnswer { values, gap: None };
        let answers = answers.iter().cloned().map(|answer| answer.map_or_else(QueryAnswer::failed, whole));
        let decision = self.controller.evaluate(at(self.second), &self.group, &answers.enumerate().collect());
        self.apply(decision);
        self.group.count
    }

    /// Passes a second with so many open requests; `None` if the proxy is silent. Returns the count.
    fn pass(&mut self, concurrency: Option<f64>) -> u32 {
        self.second += 1;
        let now = at(self.second);
        let proxy = (NodeId::from_uuid(uuid::Uuid::nil()), ProxyKind::Ingress);
        if let Some(concurrency) = concurrency {
            self.reports.proxies.insert(proxy, now);
            self.reports.any_proxy = now;
            if concurrency > 0.0 {
                let busy = std::time::Duration::from_secs_f64(concurrency).into();
                let held = if self.group.ready == 0 { round_up(concurrency) } else { 0 };
                let traffic =
                    ServiceTraffic { period: Nanos::from_secs(1), requests: 1, busy, held, ..Default::default() };
                self.controller.traffic.record(now, proxy, &traffic, self.finishing);
            }
            let need = self.controller.urgent_need(now, self.group.count);
            let decision = need.and_then(|need| self.controller.react(now, &self.group, need));
            self.apply(decision);
        }
        if self.second % 5 == 0 {
            self.controller.sample(&self.state, now, &self.group, &self.reports);
        }
        if self.second % 10 == 0 { self.answer(0, &[]) } else { self.group.count }
    }

    fn hold(&mut self, seconds: u32, concurrency: Option<f64>) -> u32 {
        (0..seconds).map(|_| self.pass(concurrency)).last().unwrap()
    }
}

fn at(second: i64) -> Timestamp {
    Timestamp(Nanos::from_secs(1_800_000_000 + second).0)
}

fn external(strategy: &str, settings: Value) -> Value {
    json!({"source": "prometheus", "query": "q", "strategy": {strategy: settings}})
}

fn concurrency(target: f64) -> Value {
    json!({"check": {"load": {"source": "orch", "query": "avg_concurrency", "strategy": {"target-value": {"target": target}}}}})
}

/// The count after one evaluation of checks with their readings, under a policy with a cooldown.
fn result(min: i64, count: u32, checks: &[(Value, &[f64])]) -> u32 {
    let named: Vec<_> = checks.iter().enumerate().map(|(name, (check, _))| json!({name.to_string(): check})).collect();
    let answers: Vec<_> = checks.iter().map(|(_, values)| Ok(values.to_vec())).collect();
    Bench::new(min, 20, count, json!({"cooldown": "1m", "check": named})).answer(60, &answers)
}

#[test]
fn strategies_decide_as_those_of_nomad_autoscaler() {
    let target = |target: u32| external("target-value", json!({"target": target}));
    let threshold = |settings: Value| external("threshold", settings);
    let percentage =
        |percent: i32| threshold(json!({"lower_bound": 0, "percentage": percent, "within_bounds_trigger": 1}));
    let limited = external("target-value", json!({"target": 70, "max_scale_up": 2}));
    for (count, check, values, expected) in [
        (3, target(70), &[105.0][..], 5),
        (3, target(70), &[70.5], 3),
        (3, target(70), &[72.0], 4),
        (10, target(70), &[69.0], 10),
        (3, target(70), &[0.0], 1),
        (0, target(10), &[25.0], 3),
        (2, target(0), &[4.0], 8),
        (3, limited, &[210.0], 5),
        (3, percentage(10), &[1.0], 4),
        (10, percentage(10), &[1.0], 11),
        (3, percentage(-50), &[1.0], 2),
        (3, threshold(json!({"lower_bound": 80, "delta": 1})), &[81.0, 79.0, 85.0, 90.0, 95.0, 82.0], 4),
        (3, threshold(json!({"lower_bound": 80, "delta": 1})), &[81.0, 79.0, 85.0, 90.0, 95.0], 3),
        (3, threshold(json!({"upper_bound": 80, "value": 9, "within_bounds_trigger": 1})), &[80.0], 3),
        (3, external("pass-through", json!({})), &[1.0, 7.9], 7),
        (9, external("pass-through", json!({"max_scale_down": 2})), &[1.0], 7),
        (3, external("fixed-value", json!({"value": 30})), &[], 20),
    ] {
        assert_eq!(
            result(i64::from(count.min(1)), count, &[(check.clone(), values)]),
            expected,
            "{count} {check} {values:?}"
        );
    }
}

#[test]
fn the_highest_count_wins_but_no_change_yields_within_a_group() {
    for (wishes, expected) in [
        ([("", 5), ("", 2)], 5),
        ([("", 4), ("", 2)], 4),
        ([("a", 4), ("a", 2)], 2),
        ([("a", 2), ("b", 4)], 4),
        ([("", 2), ("", 3)], 3),
        ([("", 5), ("", 7)], 7),
    ] {
        let check = |(group, count)| (json!({"group": group, "strategy": {"fixed-value": {"value": count}}}), &[][..]);
        assert_eq!(result(1, 4, &wishes.map(check)), expected, "{wishes:?}");
    }
}

#[test]
fn a_failed_check_allows_an_increase_unless_its_errors_end_the_evaluation() {
    for (on_error, other, expected) in [("ignore", 9.0, 9), ("ignore", 1.0, 4), ("fail", 9.0, 4)] {
        let check = external("pass-through", json!({}));
        let policy = json!({"cooldown": "1m", "on_check_error": on_error, "check": {"a": check, "b": check}});
        assert_eq!(Bench::new(1, 20, 4, policy).answer(600, &[Err("away".into()), Ok(vec![other])]), expected);
    }
}

#[test]
fn a_cooldown_pauses_both_directions() {
    let policy =
        json!({"cooldown": "1m", "cooldown_on_scale_up": "20s", "check": {"a": external("pass-through", json!({}))}});
    let mut bench = Bench::new(1, 20, 4, policy);
    let steps = [(60, 19.0), (19, 2.0), (1, 2.0), (59, 9.0), (1, 9.0)];
    assert_eq!(steps.map(|(seconds, value)| bench.answer(seconds, &[Ok(vec![value])])), [19, 19, 2, 2, 9]);
}

#[test]
fn without_a_cooldown_the_count_doubles_at_most_and_falls_after_five_minutes() {
    let mut bench = Bench::new(1, 50, 5, json!({"check": {"a": external("pass-through", json!({}))}}));
    let steps = [(10, 30.0), (10, 30.0), (10, 30.0), (20, 30.0), (10, 12.0), (280, 3.0), (10, 3.0), (10, 3.0)];
    assert_eq!(
        steps.map(|(seconds, value)| bench.answer(seconds, &[Ok(vec![value])])),
        [10, 10, 20, 30, 30, 30, 12, 3]
    );
}

#[test]
fn a_separate_autoscaler_a_halted_deployment_and_the_schedule_pause_a_policy() {
    let policy = json!({"cooldown": "1s", "check": {"a": external("pass-through", json!({}))}});
    let mut at_night = policy.clone();
    at_night["schedule"] = json!({"start": "0 2 * * *", "duration": "1m"});
    let mut benches = [policy.clone(), policy, at_night].map(|policy| Bench::new(1, 20, 4, policy));
    benches[0].group.foreign_event = Some(at(0));
    benches[1].group.rollout = Rollout::Halted(DeploymentStatus::Failed);
    for bench in &mut benches {
        assert_eq!(bench.answer(599, &[Ok(vec![9.0])]), 4);
        assert!(bench.controller.summary.starts_with("Pauses: "), "{}", bench.controller.summary);
    }
    assert_eq!(benches[0].answer(1, &[Ok(vec![9.0])]), 9);
}

#[test]
fn a_running_deployment_holds_only_decreases() {
    let mut bench =
        Bench::new(1, 20, 4, json!({"cooldown": "1s", "check": {"a": external("pass-through", json!({}))}}));
    bench.group.rollout = Rollout::Running;
    assert_eq!([2.0, 6.0].map(|value| bench.answer(60, &[Ok(vec![value])])), [4, 6]);
}

#[test]
fn a_surge_gets_its_whole_count_in_the_second_second() {
    let mut bench = Bench::new(1, 100, 5, concurrency(10.0));
    bench.hold(61, Some(50.0));
    assert_eq!([400.0, 50.0, 400.0, 400.0].map(|load| bench.pass(Some(load))), [5, 5, 5, 40]);
}

#[test]
fn a_group_sleeps_after_its_idle_time_and_wakes_for_the_held_requests() {
    let mut policy = concurrency(10.0);
    (policy["idle_after"], policy["cooldown"]) = (json!("10m"), json!("1m"));
    let mut bench = Bench::new(0, 20, 3, policy);
    bench.hold(10, Some(30.0));
    assert_eq!([bench.hold(599, Some(0.0)), bench.hold(1, Some(0.0)), bench.pass(Some(25.0))], [1, 0, 3]);
}

#[test]
fn a_sleeping_group_runs_once_after_its_migration() {
    let mut bench = Bench::new(0, 20, 0, concurrency(10.0));
    assert_eq!(bench.hold(20, Some(0.0)), 0);
    bench.group.has_passed_gate = true;
    assert_eq!([bench.hold(10, Some(0.0)), bench.hold(300, Some(0.0))], [1, 0]);
}

#[test]
fn a_check_has_its_own_schedule_and_its_own_rule_for_errors() {
    let mut failing = external("pass-through", json!({}));
    let mut at_night = external("fixed-value", json!({"value": 15}));
    (failing["on_error"], at_night["schedule"]) = (json!("fail"), json!({"start": "0 2 * * *", "duration": "1m"}));
    let mut bench = Bench::new(1, 20, 4, json!({"cooldown": "1s", "check": {"a": failing, "b": at_night}}));
    // The clock begins at 8:00.
    assert_eq!(bench.answer(60, &[Ok(vec![6.0])]), 6);
    assert_eq!([bench.answer(18 * 3600 - 60, &[Err("away".into())]), bench.answer(10, &[Ok(vec![6.0])])], [6, 15]);
}

#[test]
fn the_limit_on_a_job_caps_an_increase() {
    let mut bench =
        Bench::new(1, 20, 4, json!({"cooldown": "1s", "check": {"a": external("pass-through", json!({}))}}));
    bench.group.limit = 7;
    assert_eq!(bench.answer(1, &[Ok(vec![15.0])]), 7);
}

#[test]
fn a_threshold_counts_the_readings_of_its_window() {
    for (window, offset, first_increase) in [("1m", "0s", Some(20)), ("1m", "30s", Some(50)), ("15s", "0s", None)] {
        let strategy = json!({"threshold": {"lower_bound": 50, "delta": 1, "within_bounds_trigger": 4}});
        let check = json!({"source": "orch", "query": "sum_concurrency", "query_window": window, "query_window_offset": offset, "strategy": strategy});
        let mut bench = Bench::new(1, 20, 4, json!({"check": {"a": check}}));
        assert_eq!((1..100).find(|_| bench.pass(Some(60.0)) > 4), first_increase, "{window} {offset}");
    }
}

#[test]
fn each_query_of_traffic_has_its_reading() {
    let queries = ["sum_requests", "avg_requests", "sum_concurrency", "sum_held", "sum_errors", "latency-p95"];
    let check = |query: &str| json!({query: {"source": "orch", "query": query, "strategy": {"pass-through": {}}}});
    let mut bench = Bench::new(1, 20, 4, json!({"check": queries.map(check)}));
    let period = Nanos::from_secs(5);
    let busy = Nanos::from_secs(15);
    let mut traffic = ServiceTraffic { period, requests: 100, busy, held: 7, ..Default::default() };
    (0..100).for_each(|n| traffic.outcomes.record(std::time::Duration::from_micros(16_384), n < 10));
    bench.controller.traffic.record(at(5), (NodeId::from_uuid(uuid::Uuid::nil()), ProxyKind::Ingress), &traffic, 0);
    bench.controller.sample(&bench.state, at(5), &bench.group, &bench.reports);
    let history = bench.controller.status("web", &bench.group).history;
    assert_eq!(history[0].readings, [20.0, 5.0, 3.0, 7.0, 2.0, 16.384].map(Some));
}

/// Seconds with too few instances, percent of the demand that is not served, and changes, in the mean of 20 hours.
///
/// Demand is in busy instances, with 5 % of noise. New instances need 40 s, and the target is 70 %.
fn simulate(demand: fn(f64) -> f64) -> (f64, f64, f64) {
    let mut short = 0.0;
    let mut unserved = 0.0;
    let mut total = 0.0;
    let mut changes = 0.0;
    let mut seed = Seed::new(1);
    for _ in 0..20 {
        let first = round_up(demand(0.0) / 0.7);
        let mut bench = Bench::new(1, 100, first, concurrency(0.7));
        let mut counts = VecDeque::from(vec![first; 40]);
        for second in 0..3600 {
            // The sum of twelve uniform numbers is nearly normal.
            let noise: f64 = (0..12).map(|_| orch_model::units::float(seed.below(1001)) / 1000.0 - 0.5).sum();
            let load = demand(second.into()) * (1.0 + 0.05 * noise);
            let before = bench.group.count;
            bench.group.ready = counts.iter().copied().min().unwrap();
            let lack = (load - f64::from(bench.group.ready)).max(0.0);
            (short, unserved, total) = (short + f64::from(lack > 0.0), unserved + lack, total + load);
            counts.pop_front();
            counts.push_back(bench.pass(Some(load)));
            changes += f64::from(bench.group.count != before);
        }
    }
    (short / 20.0, 100.0 * unserved / total, changes / 20.0)
}

/// `--no-capture` prints the figures. The limits are those of a simulation of Kubernetes' autoscaler on concurrency.
#[test]
#[expect(clippy::print_stdout, reason = "the manual has these figures")]
fn jumps_are_met_sooner_and_waves_with_fewer_changes_than_by_the_hpa() {
    let (short, unserved, _) = simulate(|second| if (900.0..2700.0).contains(&second) { 40.0 } else { 5.0 });
    let (.., wave) = simulate(|second| 10.0 - 5.0 * (second / 600.0 * std::f64::consts::TAU).cos());
    let (.., steady) = simulate(|_| 10.0);
    println!(
        "jump: {short:.0} s short, {unserved:.1} % unserved; changes: {wave:.1} in a wave, {steady:.1} when steady"
    );
    assert!(short < 70.0 && unserved < 2.2 && wave < 47.0 && steady < 2.0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_count_stays_within_its_bounds(min in 0..4_u32, loads in prop::collection::vec((1..200_u32, 0..300_u32), 1..12)) {
        let mut bench = Bench::new(min.into(), 9, 4, concurrency(10.0));
        for (seconds, load) in loads {
            prop_assert!((0..seconds).all(|_| (min..=9).contains(&bench.pass(Some(load.into())))));
        }
    }

    #[test]
    fn steady_load_ends_all_changes(count in 1..60_u32, load in 1..500_u32) {
        let mut bench = Bench::new(0, 60, count, concurrency(10.0));
        let settled = bench.hold(320, Some(load.into()));
        prop_assert!((0..700).all(|_| bench.pass(Some(load.into())) == settled));
    }

    #[test]
    fn nothing_scales_in_without_data_or_under_a_new_leader(count in 1..60_u32, before in 0..900_u32) {
        let mut bench = Bench::new(0, 60, count, concurrency(10.0));
        (0..before).for_each(|_| _ = bench.pass(Some(f64::from(count) * 10.0)));
        prop_assert_eq!(bench.hold(700, None), count);
        bench.controller.restart(at(bench.second));
        prop_assert_eq!(bench.hold(299, Some(0.0)), count);
        prop_assert_eq!(bench.hold(11, Some(0.0)), 0);
    }
}

#[test]
fn a_partial_answer_adds_instances_but_removes_none() {
    for (value, expected) in [(1.0, None), (5.0, Some(5))] {
        let mut bench =
            Bench::new(1, 9, 3, json!({"cooldown": "1m", "check": {"load": external("pass-through", json!({}))}}));
        let partial = QueryAnswer { values: vec![value], gap: Some("a store is away".into()) };
        let decision = bench.controller.evaluate(at(600), &bench.group, &[(0, partial)].into());
        assert_eq!(decision.map(|decision| decision.count), expected);
    }
}

#[test]
fn a_waiting_canary_does_not_raise_the_count() {
    for (value, expected) in [(105.0, 2), (200.0, 4)] {
        let mut bench =
            Bench::new(1, 9, 2, json!({"check": {"load": external("target-value", json!({"target": 100}))}}));
        bench.group.ready = 3;
        bench.group.extra = 1;
        assert_eq!(bench.answer(10, &[Ok(vec![value])]), expected);
    }
}

#[test]
fn idle_time_begins_when_a_slow_start_has_ended_or_is_overdue() {
    for (seconds_to_start, ready) in [(100, 1), (200, 0)] {
        let mut policy = concurrency(10.0);
        policy["idle_after"] = json!("30s");
        let mut bench = Bench::new(0, 9, 0, policy);
        assert_eq!(bench.pass(Some(1.0)), 1);
        bench.group.ready = 0;
        bench.group.start_time = Some(Nanos::from_secs(200));
        assert_eq!(bench.hold(seconds_to_start, Some(0.0)), 1);
        bench.group.ready = ready;
        assert_eq!([bench.hold(20, Some(0.0)), bench.hold(20, Some(0.0))], [1, 0]);
    }
}

#[test]
fn a_threshold_that_blocks_another_says_so() {
    let high = external("threshold", json!({"lower_bound": 70, "delta": 1}));
    let low = external("threshold", json!({"upper_bound": 30, "delta": -1}));
    let mut bench = Bench::new(1, 9, 2, json!({"cooldown": "1m", "check": [{"high": high}, {"low": low}]}));
    assert_eq!(bench.answer(60, &[Ok(vec![5.0; 9]), Ok(vec![5.0; 9])]), 2);
    let summary = &bench.controller.summary;
    assert!(summary.contains(r#""high" reads 5, and wants no change, which blocks check "low""#), "{summary}");
}

#[test]
fn requests_of_removed_instances_cause_no_increase_and_put_off_a_decrease() {
    let mut bench = Bench::new(1, 9, 2, concurrency(5.0));
    bench.finishing = 30;
    assert_eq!(bench.hold(900, Some(32.0)), 2);
    assert!(bench.controller.summary.contains("finish their requests"), "{}", bench.controller.summary);
    bench.finishing = 0;
    assert_eq!(bench.hold(20, Some(2.0)), 1);
}

#[test]
fn instances_without_a_node_do_not_hold_up_a_decrease_but_unready_ones_do() {
    for (unplaced, expected) in [(0, 4), (3, 1)] {
        let mut bench =
            Bench::new(1, 9, 4, json!({"check": {"load": external("target-value", json!({"target": 100}))}}));
        bench.group.ready = 1;
        bench.group.unplaced = unplaced;
        assert_eq!(bench.answer(600, &[Ok(vec![1.0])]), expected);
    }
}

#[test]
fn an_overloaded_group_grows_although_its_checks_fail_but_a_starting_one_waits() {
    for (failing, expected) in [(3, 7), (0, 3)] {
        let mut bench =
            Bench::new(1, 9, 3, json!({"check": {"load": external("target-value", json!({"target": 100}))}}));
        bench.group.ready = 0;
        bench.group.failing = failing;
        assert_eq!(bench.answer(600, &[Ok(vec![300.0])]), expected);
    }
}
