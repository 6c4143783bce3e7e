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
