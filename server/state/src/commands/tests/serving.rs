//! Serving versions and claims: how an upgrade derives them, and how long they last.

use orch_model::job::VolumeRequest;
use orch_model::serving::InstanceId;

use super::deployments::{change, deployed, deploying, rolling, rollout};
use super::*;

fn serving(log: &Log) -> Option<u64> {
    log.row("web").serving.of_group("web").map(|serving| serving.of_instance(InstanceId::Index(0)))
}

fn raise(log: &mut Log) {
    log.apply_under(10, Command::RaiseVersion(RaiseVersion { version: RULES }));
}

#[test]
fn an_upgrade_finds_the_stable_version_that_still_runs() {
    let mut log = deployed(1);
    log.reports(1, ClientStatus::Running, true);
    let succeed = ChangeDeployment { id: deployment_id(1), change: DeploymentChange::Succeed, eval_id: eval_id(20) };
    log.apply_under(10, Command::ChangeDeployment(succeed));
    log.register(rolling(1, 1), 21);
    assert_eq!(serving(&log), None);
    raise(&mut log);
    assert_eq!(serving(&log), Some(0));
}

#[test]
fn a_serving_version_stays_in_the_history_until_the_job_is_stopped() {
    let mut log = deployed(1);
    log.reports(1, ClientStatus::Running, true);
    change(&mut log, 1, DeploymentChange::Succeed, 20);
    let unstable = SetJobStability { key: key("web"), version: 0, stable: false };
    log.apply(Command::SetJobStability(unstable));
    for version in 1..10 {
        log.register(rolling(1, version), 20 + u128::from(version));
    }
    assert_eq!(serving(&log), Some(0));
    assert_eq!(log.state.job_versions(&key("web")).next().unwrap().version, 0);
    log.apply(deregister("web", false, 40));
    assert_eq!(serving(&log), None);
}

#[test]
fn a_group_that_is_complete_serves_although_its_deployment_fails() {
    let mut log = Log::with_nodes(1);
    let mut job = rolling(1, 0);
    let mut other = job.task_groups[0].clone();
    other.name = "other".into();
    job.task_groups.push(other);
    log.register(job, 1);
    let mut plan = deploying(&log, 1, &[("web", rollout(1)), ("other", rollout(1))]);
    plan.placements = vec![Placement { deployment: Some(deployment_id(1)), ..placement(1, 0, 1) }];
    log.commit(plan);
    log.reports(1, ClientStatus::Running, true);
    change(&mut log, 1, DeploymentChange::Fail(DeploymentFailure::ProgressDeadline), 20);
    assert_eq!((serving(&log), log.row("web").serving.of_group("other")), (Some(0), None));
}

#[test]
fn an_upgrade_binds_running_instances_to_their_sticky_configured_volumes() {
    let mut log = Log::default();
    log.apply(register_node(1, testing::node(1).host_volume("pg", false).description()));
    let mut job = testing::job("web", 1);
    let request =
        VolumeRequest { r#type: "host".into(), source: "pg".into(), sticky: true, ..VolumeRequest::default() };
    job.task_groups[0].volumes.insert("pg".into(), request);
    log.register(job, 1);
    log.place("web", 1, &[(1, 1)]);
    assert_eq!(log.state.volume_claims().count(), 0);
    raise(&mut log);
    assert_eq!(log.state.volume_claims().map(|claim| claim.configured_on).collect::<Vec<_>>(), [Some(node_id(1))]);
}
