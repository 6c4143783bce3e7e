//! Limits that clients enforce: `max_run_duration`, `stop_on_client_after` and `schedule`.

use serde_json::json;

use super::*;

#[test]
fn only_batch_jobs_can_have_a_max_run_duration() {
    judge(vec![
        ("service, run duration", with("service", &[("g/MaxRunDuration", json!("1h"))]), Refused("max_run_duration")),
        ("batch, run duration", with("batch", &[("g/MaxRunDuration", json!("1h"))]), Accepted),
    ]);
}

#[test]
fn a_schedule_needs_valid_times_and_a_known_zone() {
    let schedule = |start: &str, end: &str, zone: &str| {
        with("service", &[("t/Schedule", json!({"Cron": {"Start": start, "End": end, "Timezone": zone}}))])
    };
    judge(vec![
        ("daily", schedule("0 8 * * * *", "0 16", "Europe/Berlin"), Accepted),
        ("across midnight", schedule("0 22 * * MON-FRI *", "30 6", ""), Accepted),
        ("no cron", with("service", &[("t/Schedule", json!({}))]), Refused("schedule: a schedule needs a cron block")),
        ("five fields", schedule("0 8 * * *", "0 16", "UTC"), Refused("must have 6 cron fields")),
        ("no such hour", schedule("0 8 * * * *", "0 25", "UTC"), Refused("is not a cron expression")),
        ("unknown zone", schedule("0 8 * * * *", "0 16", "Mars"), Refused("is not a time zone")),
    ]);
}

#[test]
fn jobs_that_older_clients_would_run_without_limits_are_kept_off_them() {
    let cron = json!({"Start": "0 8 * * * *", "End": "0 16", "Timezone": "UTC"});
    for (kind, setting, value) in [
        ("batch", "g/MaxRunDuration", json!("1h")),
        ("service", "g/Disconnect", json!({"StopOnClientAfter": "1h"})),
        ("service", "t/Schedule", json!({ "Cron": cron })),
    ] {
        let job = canonical(with(kind, &[(setting, value)]));
        let constraints = job.task_groups[0].constraints.iter();
        let found: Vec<_> = constraints.filter(|constraint| constraint.l_target == "${attr.orch.version}").collect();
        assert!(found.len() == 1 && found[0].r_target == ">= 0.2.0", "{setting}: {found:?}");
        assert!(rules(&job, None, &ctx()).is_accepted(), "{setting}");
    }
}

#[test]
fn groups_migrate_as_their_job_says() {
    let job = canonical(with("service", &[("Migrate", json!({"MaxParallel": 3}))]));
    assert_eq!(job.task_groups[0].migrate.as_ref().unwrap().max_parallel, Some(3));
}
