//! Launching periodic jobs.

use orch_model::job::PeriodicConfig;

use super::*;

const SECOND: i64 = 1_000_000_000;

fn periodic(prohibit_overlap: bool) -> Job {
    let config = PeriodicConfig { specs: vec!["@hourly".into()], prohibit_overlap, ..PeriodicConfig::default() };
    Job { r#type: "batch".into(), periodic: Some(config), ..testing::job("report", 1) }
}

fn launch(log: &mut Log, seconds: i64, force: bool, eval: u128) -> Applied {
    let at = Timestamp(seconds * SECOND);
    log.apply(Command::LaunchJob(LaunchJob { job: key("report"), at, due: None, force, eval_id: eval_id(eval) }))
}

fn children(log: &Log) -> Vec<String> {
    log.state.children_of(&key("report")).map(|row| row.job.id.to_string()).collect()
}

#[test]
fn the_schedule_launches_a_job_once_at_the_same_time() {
    let mut log = Log::default();
    log.register(periodic(false), 1);
    assert_eq!(log.state.periodic_jobs().count(), 1);
    launch(&mut log, 100, false, 2);
    assert_eq!(children(&log), ["report/periodic-100"]);
    let child = log.row("report/periodic-100");
    assert!(child.job.periodic.is_none() && child.job.parent_id == "report");
    assert_eq!(log.eval(eval_id(2)).trigger, Trigger::PeriodicJob);
    launch(&mut log, 100, false, 3);
    launch(&mut log, 100, true, 4);
    launch(&mut log, 100, true, 4);
    assert_eq!(children(&log), ["report/periodic-100", "report/periodic-101"], "a user may launch another");
    assert_eq!(log.row("report").last_launch, Timestamp(100 * SECOND));
    log.apply(deregister("report", false, 5));
    assert_eq!(rejected(&launch(&mut log, 200, true, 6)), Some(RejectionKind::Invalid));
    assert_eq!(log.state.periodic_jobs().count(), 0);
}

#[test]
fn a_launch_is_skipped_while_an_earlier_one_runs_if_they_must_not_overlap() {
    let mut log = Log::default();
    log.register(periodic(true), 1);
    launch(&mut log, 100, false, 2);
    launch(&mut log, 200, false, 3);
    assert_eq!(children(&log), ["report/periodic-100"]);
    assert_eq!(log.row("report").last_launch, Timestamp(200 * SECOND), "it is not made up for");
    log.complete(eval_id(2));
    launch(&mut log, 300, false, 4);
    assert_eq!(children(&log).len(), 2);
}

#[test]
fn a_disabled_schedule_launches_nothing() {
    let mut log = Log::default();
    let mut job = periodic(false);
    job.periodic.as_mut().unwrap().enabled = false;
    log.register(job, 1);
    assert_eq!(log.state.periodic_jobs().count(), 0);
}

#[test]
fn the_deprecated_cron_is_one_more_expression() {
    let next = |spec: &str| {
        let mut job = periodic(false);
        job.periodic.as_mut().unwrap().spec = spec.into();
        job.next_launch(Timestamp(SECOND))
    };
    assert_eq!((next(""), next("5 * * * *")), (Some(Timestamp(3600 * SECOND)), Some(Timestamp(300 * SECOND))));
}

#[test]
fn two_leaders_make_up_for_an_outage_once() {
    let mut log = Log::default();
    let periodic = orch_model::job::PeriodicConfig { spec: "* * * * *".into(), ..Default::default() };
    log.register(Job { periodic: Some(periodic), ..testing::job("report", 1) }, 1);
    for (eval, second) in [(2, 185), (3, 187)] {
        let [at, due] = [second, 60].map(|seconds: i64| Timestamp(seconds * 1_000_000_000));
        let launch = LaunchJob { job: key("report"), at, due: Some(due), force: false, eval_id: eval_id(eval) };
        log.apply(Command::LaunchJob(launch));
    }
    assert_eq!(log.state.children_of(&key("report")).count(), 1);
}
