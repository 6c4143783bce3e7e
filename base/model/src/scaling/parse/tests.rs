use serde_json::{Value, json};

use super::*;
use crate::time::Timestamp;

fn parse(min: i64, policy: Value) -> Result<Policy, PolicyError> {
    let target = [("Namespace", "default"), ("Job", "shop"), ("Group", "web")];
    let scaling = ScalingPolicy {
        min: Some(min),
        max: Some(20),
        target: target.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        policy: serde_json::from_value(policy).unwrap(),
        ..ScalingPolicy::default()
    };
    Policy::parse(&scaling).map(Option::unwrap)
}

fn with_check(check: Value) -> Value {
    json!({"check": [{"busy": [check]}]})
}

fn querying(source: &str, query: &str) -> Value {
    with_check(json!({"source": source, "query": query, "strategy": [{"target-value": [{"target": "70"}]}]}))
}

#[test]
fn a_policy_has_the_defaults_of_nomad_autoscaler() {
    let policy = parse(1, querying("", "avg_cpu")).unwrap();
    assert_eq!((policy.evaluation_interval, policy.is_dry_run, policy.idle_after), (Nanos::from_secs(10), false, None));
    let check = &policy.checks[0];
    assert_eq!((check.window, check.fails_on_error), (Some(Nanos::from_secs(60)), false));
    assert_eq!(check.query().unwrap().to_string(), "avg_cpu");
    assert_eq!(check.strategy, Strategy::TargetValue { target: 70.0, tolerance: None, limits: StepLimits::default() });
}

#[test]
fn blocks_may_be_objects_as_in_files_written_by_hand() {
    let policy = json!({"check": {"a": {"strategy": {"fixed-value": {"value": 3}}}}, "target": {"nomad-target": {"dry-run": true}}});
    let policy = parse(1, policy).unwrap();
    assert_eq!((policy.checks[0].strategy, policy.is_dry_run), (Strategy::FixedValue(3), true));
}

#[test]
fn only_a_group_with_a_minimum_of_zero_and_a_check_of_traffic_sleeps() {
    for (min, query, sleeps) in [(0, "avg_concurrency", true), (1, "avg_concurrency", false), (0, "avg_cpu", false)] {
        let mut policy = querying("orch", query);
        assert_eq!(parse(min, policy.clone()).unwrap().idle_after, sleeps.then_some(Nanos::from_secs(300)));
        policy["idle_after"] = json!("1m");
        assert_eq!(parse(min, policy).is_ok(), sleeps, "{min} {query}");
    }
}

#[test]
fn an_error_names_its_place() {
    let threshold = |settings: Value| with_check(json!({"query": "avg_cpu", "strategy": [{"threshold": [settings]}]}));
    for (policy, place, message) in [
        (with_check(json!({"query": "avg_cpu"})), r#"check "busy": needs"#, "needs a strategy"),
        (querying("", "avg_cpus"), r#"check "busy": `query`"#, "\"avg_cpus\" is unknown"),
        (querying("", "avg_requests"), r#"check "busy": `query`"#, "needs source = \"orch\""),
        (querying("orch", "max_requests"), r#"check "busy": `query`"#, "is unknown"),
        (querying("prometheus", " "), r#"check "busy": `query`"#, "is required"),
        (threshold(json!({"delta": 1})), r#"strategy "threshold": "#, "needs `lower_bound`"),
        (threshold(json!({"lower_bound": 1, "delta": 1, "value": 1})), r#"strategy "threshold": "#, "exactly one"),
        (threshold(json!({"lower_bound": "NaN"})), r#""threshold": `lower_bound`"#, "must be a number"),
        (json!({"check": [{"query": "avg_cpu"}]}), "`check`", "must be a block with a name"),
        (json!({"check": vec![json!({"a": {}}); MAX_CHECKS + 1]}), "`check`", "more than 32"),
    ] {
        let error = parse(1, policy).unwrap_err();
        assert!(error.message.contains(place) && !error.is_foreign, "{error}");
        assert!(error.message.contains(message), "{error}");
    }
}

#[test]
fn plugins_and_queries_about_others_are_left_to_a_separate_autoscaler() {
    assert!(parse(1, querying("", "taskgroup_avg_cpu/web/shop@default")).is_ok());
    let plugin = with_check(json!({"query": "avg_cpu", "strategy": [{"pid": [{}]}]}));
    for policy in [querying("", "taskgroup_avg_cpu/web/shop@other"), plugin] {
        assert!(parse(1, policy).unwrap_err().is_foreign);
    }
}

#[test]
fn unknown_keys_and_thresholds_that_cannot_act_are_warned_of() {
    let mut policy =
        with_check(json!({"query": "avg_cpu", "strategy": [{"threshold": [{"lower_bound": 1, "delta": 1}]}]}));
    policy["cooldwon"] = json!("1m");
    assert_eq!(
        parse(1, policy).unwrap().warnings,
        [
            "check \"busy\": never acts: its query has 1 reading(s), but `within_bounds_trigger` is 5",
            "`cooldwon` is unknown, and has no effect"
        ]
    );
}

#[test]
fn checks_that_cannot_settle_are_warned_of() {
    assert!(parse(0, querying("", "avg_cpu")).unwrap().warnings[0].contains("never rises"));
    assert!(parse(1, querying("orch", "sum_requests")).unwrap().warnings[0].contains("runs to a bound"));
}

#[test]
fn a_schedule_includes_its_start_but_not_its_end() {
    for end in [json!({"end": "0 2 * * *"}), json!({"duration": "4h"})] {
        let mut policy = querying("", "avg_cpu");
        policy["schedule"] = end;
        policy["schedule"]["start"] = json!("0 22 * * *");
        let periods = parse(1, policy).unwrap().schedule.unwrap();
        let at = |hour: i64| periods.include(Timestamp(Nanos::from_secs(86_400 + hour * 3600).0));
        assert_eq!([21, 22, 25, 26].map(at), [false, true, true, false]);
    }
}

#[test]
fn each_unknown_key_gets_a_warning() {
    let strategy = json!({"target-value": {"target": 1, "treshold": 1, "maximum": 1}});
    let policy = parse(1, with_check(json!({"query": "avg_cpu", "strategy": strategy}))).unwrap();
    assert_eq!(policy.warnings.len(), 2, "{:?}", policy.warnings);
}
