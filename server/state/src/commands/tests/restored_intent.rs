//! The restore of a backup from the cluster's own past: new versions of what differs, and no change to facts.

use orch_model::deployment::GroupRollout;
use orch_model::namespace::NamespaceSpec;

use super::deployments::{change, deploying, rolling, rollout};
use super::restore::backup;
use super::*;

fn cluster() -> Log {
    Log::of_cluster(1, RULES)
}

/// The number of a job's version, its variable `VERSION`, and whether it is stopped.
fn web(log: &Log) -> (u64, &str, bool) {
    let job = &log.row("web").job;
    (job.version, &job.task_groups[0].tasks[0].env["VERSION"], job.stop)
}

/// Registers a version of `web`, and ends its deployment.
fn deploy(log: &mut Log, version: u32, is_healthy: bool) {
    let id = 100 + u128::from(version);
    log.register(rolling(1, version), id);
    let mut plan = deploying(log, id, &[("web", GroupRollout { auto_revert: false, ..rollout(1) })]);
    plan.placements = vec![Placement { deployment: Some(deployment_id(id)), ..placement(id, 0, 1) }];
    log.commit(plan);
    log.reports(id, ClientStatus::Running, is_healthy);
    let end = if is_healthy { DeploymentChange::Succeed } else { DeploymentChange::Fail(DeploymentFailure::ByUser) };
    change(log, id, end, 100 + id);
}

#[test]
fn an_unchanged_job_runs_on_where_it_is_now() {
    let mut log = cluster();
    log.register(rolling(1, 0), 1);
    log.place("web", 1, &[(1, 1)]);
    let saved = log.state.clone();
    log.report(1, ClientStatus::Complete);
    log.register_node(2);
    log.place("web", 2, &[(2, 2)]);
    let before = log.state.clone();
    log.restore(&saved);
    assert_eq!(log.state.changed_jobs(&before).count(), 0);
    assert_eq!((log.state.changed_allocs(&before).count(), log.state.changed_nodes(&before).count()), (0, 0));
}

#[test]
fn versions_go_forward_in_any_order_of_backups() {
    let mut log = cluster();
    let without_job = log.state.clone();
    log.register(rolling(1, 0), 1);
    let older = log.state.clone();
    log.register(rolling(1, 1), 2);
    let newer = log.state.clone();
    let created = log.row("web").job.create_index;
    for (saved, expected) in [
        (&older, (2, "0", false)),
        (&older, (2, "0", false)),
        (&without_job, (3, "0", true)),
        (&newer, (4, "1", false)),
    ] {
        log.restore(saved);
        assert_eq!(web(&log), expected);
    }
    assert_eq!(log.row("web").job.create_index, created, "its instances keep their disks");
}

#[test]
fn a_repeated_last_part_takes_nothing_back_again() {
    let mut log = cluster();
    log.register(rolling(1, 0), 1);
    let part = backup(&log.state, 5, 1).remove(0);
    log.apply(part.clone());
    log.register(rolling(1, 1), 2);
    assert_eq!(log.apply(part).reply, Reply::Done);
    assert_eq!(web(&log), (1, "1", false));
}

#[test]
fn a_version_that_was_on_trial_in_the_backup_returns_only_if_it_has_succeeded_since() {
    for (end, expected) in [(DeploymentChange::Succeed, "1"), (DeploymentChange::Fail(DeploymentFailure::ByUser), "0")]
    {
        let mut log = cluster();
        deploy(&mut log, 0, true);
        log.register(rolling(1, 1), 2);
        let mut plan = deploying(&log, 7, &[("web", GroupRollout { auto_revert: false, ..rollout(1) })]);
        plan.placements = vec![Placement { deployment: Some(deployment_id(7)), ..placement(7, 0, 1) }];
        log.commit(plan);
        let saved = log.state.clone();
        log.reports(7, ClientStatus::Running, expected == "1");
        change(&mut log, 7, end, 8);
        log.register(rolling(1, 2), 3);
        log.restore(&saved);
        assert_eq!(web(&log).1, expected);
    }
}

#[test]
fn a_group_that_had_started_on_its_data_keeps_its_version_when_another_goes_back() {
    let with_db = |version| {
        let mut job = rolling(1, version);
        let mut db = orch_model::job::TaskGroup { name: "db".into(), update: None, ..job.task_groups[0].clone() };
        db.ephemeral_disk.get_or_insert_default().sticky = true;
        job.task_groups.push(db);
        job
    };
    let mut log = cluster();
    deploy(&mut log, 0, true);
    log.register(with_db(1), 2);
    log.commit(deploying(&log, 7, &[("web", rollout(1))]));
    let saved = log.state.clone();
    log.register(with_db(2), 3);
    log.restore(&saved);
    let versions: Vec<_> = log.row("web").job.task_groups.iter().map(|group| &group.tasks[0].env["VERSION"]).collect();
    assert_eq!(versions, ["0", "1"]);
}

#[test]
fn a_group_whose_renaming_was_on_trial_returns_under_its_old_name() {
    let mut log = cluster();
    deploy(&mut log, 0, true);
    let mut renamed = rolling(1, 1);
    renamed.task_groups[0].name = "site".into();
    log.register(renamed, 2);
    log.commit(deploying(&log, 7, &[("site", rollout(1))]));
    let saved = log.state.clone();
    log.register(rolling(1, 2), 3);
    log.restore(&saved);
    assert_eq!((log.row("web").job.task_groups[0].name.as_str(), web(&log).1), ("web", "0"));
}

#[test]
fn a_second_restore_deploys_again_what_has_failed_after_the_first() {
    let mut log = cluster();
    deploy(&mut log, 0, true);
    let saved = log.state.clone();
    log.register(rolling(1, 1), 2);
    log.restore(&saved);
    log.commit(deploying(&log, 7, &[("web", rollout(1))]));
    change(&mut log, 7, DeploymentChange::Fail(DeploymentFailure::ByUser), 8);
    log.restore(&saved);
    assert_eq!(web(&log), (3, "0", false));
}

#[test]
fn a_purged_job_returns_with_its_history_and_is_never_reverted() {
    let mut log = cluster();
    deploy(&mut log, 0, true);
    log.register(rolling(1, 1), 2);
    let saved = log.state.clone();
    log.apply(deregister("web", true, 3));
    log.restore(&saved);
    assert_eq!((web(&log), log.state.job_versions(&key("web")).count()), ((1, "1", false), 2));
    log.commit(deploying(&log, 7, &[("web", rollout(1))]));
    assert!(!log.deployment(7).auto_revert());
}

#[test]
fn a_version_that_had_failed_in_the_backup_is_not_deployed_again() {
    let mut log = cluster();
    deploy(&mut log, 0, true);
    deploy(&mut log, 1, false);
    let saved = log.state.clone();
    log.restore(&saved);
    assert_eq!(web(&log), (1, "1", false), "the job has not changed");
    deploy(&mut log, 2, true);
    log.restore(&saved);
    assert_eq!(web(&log), (3, "0", false));
}

#[test]
fn batch_work_returns_stopped_if_any_of_it_was_done() {
    for (has_succeeded, is_stopped) in [(false, false), (true, true)] {
        let mut log = cluster();
        log.register(Job { r#type: "batch".into(), ..testing::job("import", 2) }, 1);
        log.place("import", 1, &[(1, 1), (2, 1)]);
        let saved = log.state.clone();
        if has_succeeded {
            log.report(1, ClientStatus::Complete);
        }
        log.apply(deregister("import", true, 2));
        log.restore(&saved);
        assert_eq!(log.row("import").job.stop, is_stopped);
    }
}

#[test]
fn a_newer_namespace_stays_only_for_what_is_in_it() {
    let mut log = cluster();
    let saved = log.state.clone();
    for name in ["empty", "used"] {
        log.apply(Command::PutNamespace(PutNamespace { namespace: NamespaceSpec::named(&name.into()).into() }));
    }
    log.register(Job { namespace: "used".into(), ..testing::job("web", 1) }, 1);
    log.restore(&saved);
    assert_eq!(
        log.state.namespaces().map(|namespace| namespace.name.as_str()).collect::<Vec<_>>(),
        ["default", "used"]
    );
}
