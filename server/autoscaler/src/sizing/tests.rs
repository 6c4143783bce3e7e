use orch_model::job::ScalingPolicy;
use orch_model::seed::Seed;
use orch_model::sizing::{Histogram, OomKill, Resource};
use orch_model::{Job, Nanos, Timestamp, testing};
use orch_state::RecommendationRow;
use orch_state::commands::ChangeRecommendations;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::{Assessment, LargestNode};

const HOUR: Nanos = Nanos::from_secs(3600);

/// A task that reserves 1,000 MiB, with its recommendation.
struct SizedTask {
    job: Job,
    stored: Option<RecommendationRow>,
    writes: u32,
}

impl SizedTask {
    /// `scaling` has the fields of a policy in the API.
    fn new(scaling: Value) -> Self {
        let mut job = testing::job("web", 1);
        let scaling = ScalingPolicy { r#type: "vertical_mem".into(), ..serde_json::from_value(scaling).unwrap() };
        job.task_groups[0].tasks[0].scaling_policies = vec![scaling];
        Self { job, stored: None, writes: 0 }
    }

    fn assess(&self, samples: &[u32], change: impl FnOnce(&mut Assessment<'_>)) -> Assessment<'_> {
        let mut usage = Histogram::default();
        samples.iter().for_each(|sample| usage.record(*sample, HOUR));
        let mut assessment = Assessment {
            job: &self.job,
            group: "web",
            task: &self.job.task_groups[0].tasks[0],
            resource: Resource::Memory,
            reserved: 1000,
            usage,
            peak: Some(0),
            observed: HOUR,
            oom_kill: None,
            memory_limit: 1000,
            silent_nodes: 0,
            largest_node: None,
            stored: self.stored.as_ref(),
            now: Timestamp(1),
        };
        change(&mut assessment);
        assessment
    }

    /// The value that users see after an evaluation.
    fn evaluate(&mut self, samples: &[u32], change: impl FnOnce(&mut Assessment<'_>)) -> Option<u32> {
        if let Some(change) = self.assess(samples, change).change(&mut Seed::new(1)) {
            self.writes += 1;
            self.stored = match change {
                ChangeRecommendations::Put(new) => {
                    Some(RecommendationRow { recommendation: *new, is_dismissed: false })
                }
                ChangeRecommendations::Dismiss { .. } | ChangeRecommendations::Withdraw { .. } => None,
            };
        }
        self.stored.as_ref().filter(|row| !row.is_dismissed).map(|row| row.recommendation.value)
    }

    fn using(&mut self, sample: u32) -> Option<u32> {
        self.evaluate(&[sample], |_| {})
    }
}

/// The recommendation for a task that uses `used` MiB: 15 % more.
const fn with_headroom(used: u32) -> u32 {
    used + used * 15 / 100
}

/// The recommendation after an OOM kill at `limit` MiB: 50 % more.
const fn above_kill(limit: u32) -> u32 {
    limit + limit / 2
}

fn killed_at(limit_mb: u32) -> impl Fn(&mut Assessment<'_>) {
    move |input| input.oom_kill = Some(OomKill { limit_mb, age: HOUR })
}

#[test]
fn the_highest_strategy_with_headroom_is_recommended_within_the_bounds() {
    // Their median is 100, their mean 200, and their maximum 400, which is the default strategy for memory.
    let samples = [100, 100, 400];
    let median = json!({ "strategy": { "app-sizing-percentile": { "percentile": "50" } } });
    let named = |name: &str| json!({ "strategy": { name: {} } });
    for (scaling, expected) in [
        (json!({}), Some(with_headroom(400))),
        (json!({ "Policy": { "check": { "a": named("app-sizing-max") } } }), Some(with_headroom(400))),
        (json!({ "Policy": { "check": { "a": median } } }), Some(with_headroom(100))),
        (json!({ "Policy": { "check": { "a": median, "b": named("app-sizing-avg") } } }), Some(with_headroom(200))),
        (json!({ "Policy": { "check": { "a": named("a-plugin") } } }), None),
        (json!({ "Policy": { "evaluate_after": "61m" } }), None),
        (json!({ "Min": 500 }), Some(500)),
        (json!({ "Max": 300 }), Some(300)),
        (json!({ "Min": 1001 }), Some(1001)),
        (json!({ "Enabled": false }), None),
    ] {
        assert_eq!(SizedTask::new(scaling.clone()).evaluate(&samples, |_| {}), expected, "{scaling}");
    }
}

#[test]
fn a_recommendation_follows_large_changes_and_ends_when_the_reservation_fits() {
    let mut task = SizedTask::new(json!({}));
    // With headroom, 800 and 860 are within 10 % and 5 % of the reservation, and 210 is within 10 % of 200.
    assert_eq!(
        [800, 200, 210, 400, 860].map(|used| task.using(used)),
        [None, Some(with_headroom(200)), Some(with_headroom(200)), Some(with_headroom(400)), None]
    );
}

#[test]
fn a_dismissed_recommendation_returns_only_with_another_value() {
    let mut task = SizedTask::new(json!({}));
    task.using(200);
    task.stored.as_mut().unwrap().is_dismissed = true;
    // 240 is within 25 % of the dismissed usage, and 300 is not.
    assert_eq!([200, 240, 300].map(|used| task.using(used)), [None, None, Some(with_headroom(300))]);
}

#[test]
fn a_cooldown_delays_only_lower_values() {
    let mut task = SizedTask::new(json!({ "Policy": { "cooldown": "1h" } }));
    assert_eq!(
        [200, 400, 200].map(|used| task.using(used)),
        [Some(with_headroom(200)), Some(with_headroom(400)), Some(with_headroom(400))]
    );
    assert_eq!(task.evaluate(&[200], |input| input.now = input.now.plus(HOUR)), Some(with_headroom(200)));
    assert_eq!(task.evaluate(&[], killed_at(1000)), Some(above_kill(1000)));
}

#[test]
fn the_peak_with_page_cache_bounds_decreases_and_asks_for_no_increase() {
    let with_peak = |scaling, peak| SizedTask::new(scaling).evaluate(&[20], |input| input.peak = Some(peak));
    assert_eq!([with_peak(json!({}), 200), with_peak(json!({}), 1000)], [Some(with_headroom(200)), None]);
    let of_samples = json!({ "Policy": { "check": { "a": { "strategy": { "app-sizing-percentile": {} } } } } });
    assert_eq!(with_peak(of_samples, 1000), Some(with_headroom(20)));
}

#[test]
fn memory_is_not_lowered_where_peaks_cannot_be_measured() {
    for (driver, kind, expected) in
        [("wasm", "service", None), ("docker", "batch", None), ("docker", "service", Some(with_headroom(20)))]
    {
        let mut task = SizedTask::new(json!({}));
        (task.job.task_groups[0].tasks[0].driver, task.job.r#type) = (driver.into(), kind.into());
        assert_eq!((task.using(20), task.assess(&[20], |_| {}).hint().is_some()), (expected, expected.is_some()));
    }
}

#[test]
fn a_kill_at_a_former_limit_bounds_decreases_and_asks_for_no_increase() {
    let after = |limit| SizedTask::new(json!({})).evaluate(&[20], killed_at(limit));
    assert_eq!([after(400), after(900)], [Some(above_kill(400)), None]);
}

#[test]
fn hints_name_kills_at_the_present_limit_and_a_tenth_of_the_reservation() {
    let task = SizedTask::new(json!({ "Enabled": false }));
    let hint = |used, change: &dyn Fn(&mut Assessment<'_>)| task.assess(&[used], change).hint();
    assert_eq!(hint(100, &|_| {}).unwrap(), "has used at most 100 of 1000 MiB for 60m: try memory = 115");
    assert_eq!(hint(5, &killed_at(1000)).unwrap(), "was OOM killed at 1000 MiB, 60m ago: try memory = 1500");
    assert_eq!(hint(101, &|_| {}), None);
    assert_eq!(hint(5, &|input| input.peak = Some(101)), None);
    assert_eq!(hint(5, &killed_at(700)), None);
    assert_eq!(hint(5, &|input| input.silent_nodes = 1), None);
    assert_eq!(hint(5, &|input| input.observed = Nanos::from_secs(59)), None);
}

proptest! {
    #[test]
    fn steady_usage_is_written_at_most_once(base in 100..3000_u32, noise in prop::collection::vec(0..=3_u32, 50)) {
        let mut task = SizedTask::new(json!({}));
        for percent in noise {
            task.using(base + base * percent / 100);
        }
        prop_assert!(task.writes <= 1);
    }

    #[test]
    fn values_stay_within_the_bounds_and_do_not_fall_on_lost_data(
        steps in prop::collection::vec((0..5000_u32, 0..2_usize), 1..30),
    ) {
        let mut task = SizedTask::new(json!({ "Min": 200, "Max": 2000 }));
        let mut last = 1000;
        for (used, silent_nodes) in steps {
            let value = task.evaluate(&[used], |input| input.silent_nodes = silent_nodes).unwrap_or(1000);
            prop_assert!((200..=2000).contains(&value) && (silent_nodes == 0 || value >= last));
            last = value;
        }
    }
}

#[test]
fn a_recommendation_says_that_no_node_is_large_enough() {
    let task = SizedTask::new(json!({}));
    let decision = |capacity| {
        let largest = LargestNode { resource: Resource::Memory, capacity };
        task.assess(&[2000], |input| input.largest_node = Some(largest)).decision().unwrap()
    };
    assert_eq!(with_headroom(2000), 2300);
    assert!(decision(2048).ends_with("then needs 2300 MiB, but the largest node of its pool has 2048"));
    assert!(decision(2300).ends_with("plus 15%"));
}
