//! Versions of a job: stability, reverting, scaling.

use orch_model::job::{ScalingPolicy, UpdateStrategy};

use super::*;

fn version(number: i64) -> Job {
    let mut job = testing::job("web", 3);
    job.task_groups[0].tasks[0].env.insert("VERSION".into(), number.to_string());
    job
}

/// `web` with versions 0 to `count` - 1.
fn versions(count: i64) -> Log {
    let mut log = Log::default();
    for number in 0..count {
        log.register(version(number), u128::try_from(number).unwrap() + 1);
    }
    log
}

fn stable(log: &mut Log, version: u64, stable: bool) -> Applied {
    log.apply(Command::SetJobStability(SetJobStability { key: key("web"), version, stable }))
}

fn revert(log: &mut Log, to_version: u64, enforce_prior: Option<u64>, eval: u128) -> Applied {
    log.apply(Command::RevertJob(RevertJob {
        key: key("web"),
        to_version,
        enforce_prior,
        eval_id: eval_id(eval),
        submitter: None,
    }))
}

fn kept(log: &Log) -> Vec<u64> {
    log.state.job_versions(&key("web")).map(|job| job.version).collect()
}

#[test]
fn the_newest_stable_version_is_kept_in_addition_to_the_newest_ones() {
    let mut log = versions(3);
    stable(&mut log, 0, true);
    stable(&mut log, 1, true);
    for number in 3..12 {
        log.register(version(number), u128::try_from(number).unwrap() + 1);
    }
    assert_eq!(kept(&log), [1, 6, 7, 8, 9, 10, 11]);
    stable(&mut log, 9, true);
    assert_eq!(kept(&log), [6, 7, 8, 9, 10, 11]);
    assert_eq!(rejected(&stable(&mut log, 1, true)), Some(RejectionKind::NotFound));
    stable(&mut log, 11, true);
    assert!(log.row("web").job.stable);
    assert_eq!(log.row("web").job.job_modify_index, StateIndex(14), "the specification has not changed");
}

#[test]
fn reverting_a_job_writes_the_earlier_specification_as_a_new_version() {
    let mut log = versions(3);
    assert_eq!(rejected(&revert(&mut log, 2, None, 20)), Some(RejectionKind::Invalid));
    assert_eq!(rejected(&revert(&mut log, 7, None, 20)), Some(RejectionKind::NotFound));
    assert_eq!(rejected(&revert(&mut log, 0, Some(1), 20)), Some(RejectionKind::Conflict));
    log.apply(deregister("web", false, 19));
    let applied = revert(&mut log, 0, Some(3), 20);
    let job = Arc::clone(&log.row("web").job);
    assert_eq!((job.version, job.stop), (4, false));
    assert_eq!(job.task_groups[0].tasks[0].env["VERSION"], "0");
    assert_eq!(applied.reply, Reply::Job { eval_id: Some(eval_id(20)), job_modify_index: job.job_modify_index });
    let again = revert(&mut log, 0, Some(3), 20);
    assert_eq!((again.reply, log.row("web").job.version), (applied.reply, 4));
}

pub(super) fn scale(log: &mut Log, count: Option<u32>, eval: u128) -> Applied {
    log.apply(Command::ScaleJob(ScaleJob {
        key: key("web"),
        group: "web".into(),
        count,
        message: format!("try {eval}"),
        error: false,
        meta: [("load".to_owned(), serde_json::json!({"p99": 3}))].into(),
        eval_id: eval_id(eval),
        enforce_index: None,
        submitter: None,
    }))
}

#[test]
fn scaling_writes_a_version_and_records_the_newest_events() {
    let mut log = versions(1);
    let applied = scale(&mut log, Some(5), 2);
    assert_eq!((log.row("web").job.version, log.row("web").job.task_groups[0].count), (1, 5));
    assert_eq!(applied.changes.evals[0].trigger, Trigger::JobScaling);
    let events = log.state.scaling_events(&key("web")).unwrap();
    assert_eq!((events["web"][0].previous_count, events["web"][0].count), (3, Some(5)));
    assert_eq!(events["web"][0].eval_id, Some(eval_id(2)));
    let note = scale(&mut log, None, 3);
    assert!(
        note.changes.evals.is_empty()
            && note.changes.scopes.contains(&crate::Scope::Job(crate::Table::Jobs, key("web")))
    );
    assert_eq!(log.row("web").job.version, 1);
    for eval in 4..30 {
        scale(&mut log, None, eval);
    }
    let events = &log.state.scaling_events(&key("web")).unwrap()["web"];
    assert_eq!((events.len(), events[0].message.as_str(), events[19].message.as_str()), (20, "try 29", "try 10"));
}

#[test]
fn scaling_is_limited_by_its_policy_and_blocked_by_a_deployment() {
    let mut log = Log::with_nodes(1);
    let mut job = version(0);
    job.task_groups[0].update = Some(UpdateStrategy { max_parallel: Some(1), ..UpdateStrategy::default() });
    job.task_groups[0].scaling = Some(ScalingPolicy { min: Some(2), max: Some(6), ..ScalingPolicy::default() });
    log.register(job, 1);
    for (count, message) in [
        (1, "group count was less than scaling policy minimum: 1 < 2"),
        (7, "group count was greater than scaling policy maximum: 7 > 6"),
        (2_000_000, "group count 2000000 is more than 1000000"),
    ] {
        let applied = scale(&mut log, Some(count), 2);
        let Reply::Rejected(rejection) = applied.reply else { panic!("{:?}", applied.reply) };
        assert_eq!(rejection.message, message);
    }
    let mut plan = log.plan("web", 1);
    let groups = [("web".to_owned(), orch_model::deployment::GroupRollout::default())].into();
    plan.deployment = Some(Deployment::new(deployment_id(1), plan.job.clone(), StateIndex(0), 50, groups));
    log.commit(plan);
    assert_eq!(rejected(&scale(&mut log, Some(4), 2)), Some(RejectionKind::Invalid));
    assert_eq!(rejected(&scale(&mut log, None, 3)), None, "events are always recorded");
}

#[test]
fn a_group_count_above_the_maximum_is_rejected() {
    let mut log = Log::default();
    assert_eq!(rejected(&log.register(testing::job("web", 1_000_001), 1)), Some(RejectionKind::Invalid));
    assert_eq!(rejected(&log.register(testing::job("web", i64::MAX), 2)), Some(RejectionKind::Invalid));
    assert_eq!(rejected(&log.register(testing::job("web", 1_000_000), 3)), None);
}

#[test]
fn a_tagged_version_is_kept_until_its_tag_is_removed() {
    let mut log = Log::default();
    let tag = |log: &mut Log, name: &str, version: Option<u64>| {
        let tag = version.map(|version| NewVersionTag { version: Some(version), description: String::new() });
        log.apply(Command::TagJobVersion(TagJobVersion { key: key("web"), name: name.into(), tag }))
    };
    log.register(testing::job("web", 1), 1);
    assert_eq!(rejected(&tag(&mut log, "golden", Some(7))), Some(RejectionKind::NotFound));
    assert_eq!(rejected(&tag(&mut log, "golden", Some(0))), None);
    for count in 2..20 {
        log.register(testing::job("web", count), 10 + u128::try_from(count).unwrap());
    }
    let versions = |log: &Log| log.state.job_versions(&key("web")).map(|job| job.version).collect::<Vec<_>>();
    assert_eq!(versions(&log), [0, 13, 14, 15, 16, 17, 18]);
    assert_eq!(rejected(&tag(&mut log, "golden", Some(18))), Some(RejectionKind::Invalid), "the name is taken");
    assert_eq!(rejected(&tag(&mut log, "golden", None)), None);
    assert_eq!(versions(&log), [13, 14, 15, 16, 17, 18]);
    assert_eq!(rejected(&tag(&mut log, "golden", None)), Some(RejectionKind::NotFound));
}

#[test]
fn a_derived_version_keeps_the_source_and_has_its_own_submitter() {
    let by = |name: &str| Some(crate::Submitter { name: name.into(), accessor: None });
    let mut log = Log::default();
    let submission = Some(Submission { source: "text".into(), submitter: by("ana"), ..Submission::default() });
    log.apply(Command::RegisterJob(Box::new(RegisterJob { submission, ..RegisterJob::new(version(0), eval_id(1)) })));
    scale(&mut log, Some(5), 2);
    let job = key("web");
    let eval_id = eval_id(3);
    let stop = DeregisterJob {
        job,
        purge: false,
        eval_id,
        eval_priority: None,
        no_shutdown_delay: false,
        submitter: by("bo"),
    };
    log.apply(Command::DeregisterJob(stop));
    let web = key("web");
    let submissions = log.state.job_versions(&web).map(|job| log.state.submission(&job.version_key()).unwrap());
    let found: Vec<_> =
        submissions.map(|submission| (submission.source.as_str(), submission.submitter.clone())).collect();
    assert_eq!(found, [("text", by("ana")), ("text", None), ("text", by("bo"))]);
}

#[test]
fn stating_the_default_mode_of_a_volume_makes_no_version_from_rules_11_on() {
    let with_mode = |mode: &str| {
        let mut job = testing::job("web", 1);
        let request =
            orch_model::job::VolumeRequest { r#type: "host".into(), access_mode: mode.into(), ..Default::default() };
        job.task_groups[0].volumes.insert("data".into(), request);
        job
    };
    for (rules, mode, version) in
        [(11, "single-node-writer", 0), (10, "single-node-writer", 1), (11, "single-node-single-writer", 1)]
    {
        let mut log = Log::default();
        log.apply_under(rules, register(with_mode(""), 1));
        log.apply_under(rules, register(with_mode(mode), 2));
        let stored = &log.row("web").job;
        assert_eq!((stored.version, stored.task_groups[0].volumes["data"].access_mode.as_str()), (version, mode));
    }
}
