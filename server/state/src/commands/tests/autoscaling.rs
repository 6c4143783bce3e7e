//! Counts that the autoscaler sets, and versions that keep them.

use orch_model::job::{ScalingPolicy, UpdateStrategy};

use super::*;

fn autoscaled(version: u32, keep_count: bool) -> Job {
    let mut job = testing::job("web", 2);
    let policy = [("check".to_owned(), serde_json::json!([]))].into();
    let group = &mut job.task_groups[0];
    group.scaling = Some(ScalingPolicy {
        min: Some(1),
        max: Some(9 - i64::from(version)),
        policy,
        keep_count,
        ..Default::default()
    });
    group.update = Some(UpdateStrategy { max_parallel: Some(1), ..UpdateStrategy::default() });
    job
}

fn autoscale(log: &mut Log, from: u32, to: u32, eval: u128) -> Option<RejectionKind> {
    let job = log.row("web").job.version_key();
    let group = "web".to_owned();
    let eval_id = eval_id(eval);
    let command = Autoscale { job, group, from, to, message: "busy".into(), meta: Default::default(), eval_id };
    rejected(&log.apply(Command::Autoscale(Box::new(command))))
}

fn version_and_count(log: &Log) -> (u64, i64) {
    (log.row("web").job.version, log.row("web").job.task_groups[0].count)
}

#[test]
fn the_autoscaler_changes_the_count_that_it_has_seen_without_a_new_version() {
    let mut log = Log::default();
    log.register(autoscaled(0, true), 1);
    assert_eq!([autoscale(&mut log, 2, 5, 2), autoscale(&mut log, 2, 7, 3)], [None, Some(RejectionKind::Conflict)]);
    assert_eq!(version_and_count(&log), (0, 5));
    assert_eq!(log.state.scaling_events(&key("web")).unwrap()["web"][0].count, Some(5));
}

#[test]
fn a_running_deployment_takes_in_new_instances_and_keeps_its_own() {
    let mut log = Log::with_nodes(1);
    log.register(autoscaled(0, true), 1);
    let mut plan = log.plan("web", 1);
    let groups = [("web".to_owned(), orch_model::deployment::GroupRollout { desired_total: 2, ..Default::default() })];
    plan.deployment = Some(Deployment::new(deployment_id(1), plan.job.clone(), StateIndex(0), 50, groups.into()));
    plan.placements = vec![Placement { deployment: Some(deployment_id(1)), ..placement(1, 0, 1) }];
    log.commit(plan);
    assert_eq!([autoscale(&mut log, 2, 1, 2), autoscale(&mut log, 2, 5, 3)], [Some(RejectionKind::Conflict), None]);
    assert!(log.deployment(1).is_active());
    assert_eq!(log.deployment(1).groups["web"].desired_total, 5);
}

#[test]
fn a_version_without_a_count_keeps_it_within_its_bounds() {
    let mut log = Log::default();
    log.register(autoscaled(0, true), 1);
    autoscale(&mut log, 2, 9, 2);
    for (eval, job, expected) in
        [(3, autoscaled(0, true), (0, 9)), (4, autoscaled(1, true), (1, 8)), (5, autoscaled(1, false), (2, 2))]
    {
        log.register(job, eval);
        assert_eq!(version_and_count(&log), expected);
    }
}

#[test]
fn a_revert_keeps_the_count_once_all_servers_do_so() {
    for (rules, expected) in [(8, 2), (9, 6)] {
        let mut log = Log::default();
        log.apply(Command::RaiseVersion(RaiseVersion { version: rules }));
        log.register(autoscaled(0, false), 1);
        log.register(autoscaled(1, false), 2);
        autoscale(&mut log, 2, 6, 3);
        let revert =
            RevertJob { key: key("web"), to_version: 0, enforce_prior: None, eval_id: eval_id(4), submitter: None };
        log.apply(Command::RevertJob(revert));
        assert_eq!(version_and_count(&log), (2, expected));
    }
}

#[test]
fn a_disabled_policy_is_not_followed() {
    let mut log = Log::default();
    let mut job = autoscaled(0, true);
    job.task_groups[0].scaling.as_mut().unwrap().enabled = false;
    log.register(job, 1);
    assert_eq!((log.state.metered_jobs().count(), autoscale(&mut log, 2, 5, 2)), (0, Some(RejectionKind::Conflict)));
}
