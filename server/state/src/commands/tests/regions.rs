//! Joined regions, and this region's steps in rollouts over them.

use orch_model::deployment::{DeploymentReason, DeploymentStatus, Rollback};
use orch_model::region::{
    OnFailure, OrderedRequest, RegionDescription, RegionPhase, RegionToken, RolloutId, RolloutOrder,
};

use super::deployments::{change, deployed, deploying, rolling, rollout};
use super::*;
use crate::region_rollout::{RegionRollout, RegionalChange, RolloutHold};

const FAILED: RegionPhase = RegionPhase::Failed(String::new());

fn change_region(log: &mut Log, change: ChangeRegion) -> Option<RejectionKind> {
    rejected(&log.apply(Command::ChangeRegion(Box::new(change))))
}

fn join(log: &mut Log, name: &str, cluster: &str, token: Option<[u8; 32]>) -> Option<RejectionKind> {
    let description =
        RegionDescription { name: name.into(), cluster_id: cluster.into(), ..RegionDescription::default() };
    change_region(log, ChangeRegion::Join { description, token })
}

fn lose(log: &mut Log, name: &str) {
    change_region(log, ChangeRegion::SetAbsence { name: name.into(), absence: Some("silent".into()) });
}

/// The ID of an order that is given `stamp` seconds after the region was set up.
fn id(stamp: i64) -> RolloutId {
    RolloutId { stamp: Timestamp((stamp + 20) * 1_000_000_000), unique: Uuid::nil() }
}

/// The region `own` with a stable version 0 of `web`, joined to `a`, `b` and `c`.
fn federated() -> Log {
    let mut log = deployed(1);
    log.reports(1, ClientStatus::Running, true);
    change(&mut log, 1, DeploymentChange::Succeed, 20);
    for name in ["a", "b", "c"] {
        join(&mut log, name, name, None);
    }
    log
}

/// Begins the rollout of version 1 over `regions`, which are separated by spaces.
fn begin(log: &mut Log, stamp: i64, regions: &str, max_parallel: usize, on_failure: OnFailure) -> Applied {
    let regions = regions.split(' ').map(str::to_owned).collect();
    let request = OrderedRequest::Register { body: "{}".into() };
    let order =
        RolloutOrder { job: key("web"), id: id(stamp), regions, max_parallel, on_failure, author: None, request };
    let change = RegionalChange::Register(Arc::new(RegisterJob::new(
        rolling(1, 1),
        eval_id(30 + u128::from(stamp.unsigned_abs())),
    )));
    let rollout = Box::new(RegionRollout::new(order, "own".into(), change));
    log.apply(Command::ChangeRollout(ChangeRollout::Begin { rollout, enforce_index: None }))
}

fn stored(log: &Log) -> &RegionRollout {
    log.state.region_rollout(&key("web")).unwrap()
}

/// Takes the step that is due, and returns this region's phase.
fn advance(log: &mut Log) -> RegionPhase {
    let eval_id = eval_id(1000 + u128::from(log.index));
    log.apply(Command::ChangeRollout(ChangeRollout::Advance { job: key("web"), eval_id }));
    stored(log).own_phase().clone()
}

fn hear(log: &mut Log, region: &str, phase: RegionPhase) -> RegionPhase {
    log.apply(Command::ChangeRollout(ChangeRollout::Report {
        job: key("web"),
        id: id(1),
        region: region.into(),
        phase,
    }));
    advance(log)
}

/// Begins deployment 2 of the current version.
fn deploy(log: &mut Log) {
    let mut plan = deploying(log, 2, &[("web", rollout(1))]);
    plan.placements = vec![Placement { deployment: Some(deployment_id(2)), ..placement(11, 0, 1) }];
    assert_eq!(refused(&log.commit(plan)), []);
}

fn version_in_job(log: &Log) -> &str {
    &log.row("web").job.task_groups[0].tasks[0].env["VERSION"]
}

#[test]
fn a_token_admits_one_cluster_of_its_region_until_it_expires() {
    let mut log = Log::default();
    let token =
        RegionToken { secret: [1; 32], region: "a".into(), expires_at: Timestamp(7_000_000_000), used_by: None };
    change_region(&mut log, ChangeRegion::CreateToken(token));
    let forbidden = Some(RejectionKind::Forbidden);
    assert_eq!(join(&mut log, "b", "1", Some([1; 32])), forbidden);
    assert_eq!(join(&mut log, "a", "1", Some([2; 32])), forbidden);
    assert_eq!(join(&mut log, "a", "1", Some([1; 32])), None);
    assert_eq!(join(&mut log, "a", "1", Some([1; 32])), None, "the reply may have been lost");
    assert_eq!(join(&mut log, "a", "2", Some([1; 32])), forbidden);
    assert_eq!(join(&mut log, "a", "1", Some([1; 32])), forbidden, "it has expired");
}

#[test]
fn another_cluster_replaces_a_region_only_while_that_is_away() {
    let mut log = federated();
    assert_eq!(join(&mut log, "a", "new", None), Some(RejectionKind::Conflict));
    lose(&mut log, "a");
    assert_eq!(join(&mut log, "a", "new", None), None);
}

#[test]
fn a_region_starts_when_fewer_than_max_parallel_reachable_ones_before_it_are_unfinished() {
    let mut log = federated();
    begin(&mut log, 1, "a b c own", 2, OnFailure::FailLater);
    assert_eq!(hear(&mut log, "a", RegionPhase::Done), RegionPhase::Waiting);
    assert_eq!((stored(&log).hold_of("own", &log.state), version_in_job(&log)), (Some(RolloutHold::Turn("c")), "0"));
    lose(&mut log, "b");
    assert_eq!((advance(&mut log), version_in_job(&log)), (RegionPhase::Running, "1"));
    assert_eq!(advance(&mut log), RegionPhase::Running, "its evaluation is pending");
}

#[test]
fn on_failure_decides_whether_a_region_starts_after_another_has_not_succeeded() {
    use OnFailure::{FailAll, FailLater, FailLocal};
    for (on_failure, region, phase, starts) in [
        (FailLater, "a", FAILED, false),
        (FailLater, "a", RegionPhase::Refused(String::new()), false),
        (FailLater, "a", RegionPhase::Superseded, false),
        (FailLater, "a", RegionPhase::Unblocked(String::new()), true),
        (FailLater, "b", FAILED, true),
        (FailAll, "b", FAILED, false),
        // `b` has failed, and gone away before it told this region.
        (FailAll, "a", RegionPhase::Aborted("b".into()), false),
        (FailLocal, "a", FAILED, true),
    ] {
        let mut log = federated();
        begin(&mut log, 1, "c a own b", 1, on_failure);
        hear(&mut log, "a", RegionPhase::Done);
        hear(&mut log, region, phase.clone());
        let own = hear(&mut log, "c", RegionPhase::Done);
        assert_eq!(own == RegionPhase::Running, starts, "{on_failure:?}, {region} is {phase:?}");
    }
}

#[test]
fn a_failure_in_an_earlier_region_fails_the_running_deployment() {
    let mut log = federated();
    begin(&mut log, 1, "a own", 0, OnFailure::FailLater);
    deploy(&mut log);
    assert_eq!(hear(&mut log, "a", FAILED), RegionPhase::Aborted("a".into()));
    let deployment = log.deployment(2);
    assert_eq!(
        (deployment.status, deployment.reason),
        (DeploymentStatus::Failed, DeploymentReason::FailedRegion(Rollback::To(0)))
    );
}

#[test]
fn only_fail_all_reverts_a_region_that_has_succeeded() {
    for (on_failure, version) in [(OnFailure::FailAll, "0"), (OnFailure::FailLater, "1"), (OnFailure::FailLocal, "1")] {
        let mut log = federated();
        begin(&mut log, 1, "own a", 1, on_failure);
        deploy(&mut log);
        log.reports(11, ClientStatus::Running, true);
        change(&mut log, 2, DeploymentChange::Succeed, 40);
        assert_eq!(advance(&mut log), RegionPhase::Done);
        hear(&mut log, "a", FAILED);
        assert_eq!(version_in_job(&log), version, "{on_failure:?}");
    }
}

#[test]
fn fail_all_reverts_a_version_that_was_submitted_again_during_its_rollout() {
    let mut log = federated();
    begin(&mut log, 0, "own a", 1, OnFailure::FailAll);
    deploy(&mut log);
    log.reports(11, ClientStatus::Running, true);
    change(&mut log, 2, DeploymentChange::Succeed, 40);
    assert_eq!(advance(&mut log), RegionPhase::Done);
    begin(&mut log, 1, "own a", 1, OnFailure::FailAll);
    assert_eq!(advance(&mut log), RegionPhase::Done);
    assert_eq!((hear(&mut log, "a", FAILED), version_in_job(&log)), (RegionPhase::Aborted("a".into()), "0"));
}

#[test]
fn only_a_failed_deployment_can_be_unblocked() {
    let mut log = federated();
    begin(&mut log, 1, "own a", 1, OnFailure::FailLater);
    deploy(&mut log);
    let unblock = || Command::ChangeRollout(ChangeRollout::Unblock { deployment: deployment_id(2) });
    assert_eq!(rejected(&log.apply(unblock())), Some(RejectionKind::Invalid));
    change(&mut log, 2, DeploymentChange::Fail(DeploymentFailure::ByUser), 40);
    assert_eq!(rejected(&log.apply(unblock())), None);
    assert_eq!(stored(&log).hold_of("a", &log.state), None);
}

#[test]
fn an_older_rollout_and_its_reports_do_not_replace_a_newer_one() {
    let mut log = federated();
    begin(&mut log, 2, "a own", 1, OnFailure::FailLater);
    assert_eq!(rejected(&begin(&mut log, 1, "own", 1, OnFailure::FailLater)), Some(RejectionKind::Conflict));
    assert_eq!(hear(&mut log, "a", RegionPhase::Done), RegionPhase::Waiting);
}

#[test]
fn a_withdrawn_rollout_never_starts_and_is_forgotten_long_after_its_job() {
    let mut log = federated();
    begin(&mut log, 1, "a own", 1, OnFailure::FailLater);
    log.apply(Command::ChangeRollout(ChangeRollout::Withdraw { job: key("web") }));
    assert_eq!((hear(&mut log, "a", RegionPhase::Done), version_in_job(&log)), (RegionPhase::Superseded, "0"));
    log.apply(deregister("web", true, 50));
    advance(&mut log);
    log.now += 61 * 24 * 3600;
    log.apply(Command::ChangeRollout(ChangeRollout::Advance { job: key("web"), eval_id: eval_id(51) }));
    assert_eq!(log.state.region_rollouts().count(), 0);
}

const YEAR: i64 = 365 * 24 * 3600;

fn step_clock(log: &mut Log, seconds: i64) {
    let from = log.state.now();
    log.apply(Command::StepClock(StepClock { from, to: from.moved(orch_model::Nanos::from_secs(seconds)) }));
    log.now += seconds;
}

#[test]
fn a_clock_that_is_ahead_makes_no_rollout_old() {
    for (before, after) in [(YEAR, 0), (0, YEAR)] {
        let mut log = federated();
        step_clock(&mut log, before);
        begin(&mut log, 1, "a own", 1, OnFailure::FailLater);
        log.apply(Command::ChangeRollout(ChangeRollout::Withdraw { job: key("web") }));
        log.apply(deregister("web", true, 50));
        step_clock(&mut log, after);
        assert_eq!(stored(&log).next_step(&log.state), None);
    }
}

#[test]
fn a_change_under_a_wrong_clock_overrides_no_order_after_the_correction() {
    let mut log = federated();
    begin(&mut log, 100, "own a", 0, OnFailure::FailLocal);
    step_clock(&mut log, YEAR);
    log.apply(deregister("web", false, 7));
    log.apply(Command::ChangeRollout(ChangeRollout::Withdraw { job: key("web") }));
    step_clock(&mut log, -YEAR);
    begin(&mut log, 400, "own a", 0, OnFailure::FailLocal);
    assert!(!log.row("web").job.stop);
}

#[test]
fn an_order_that_arrives_after_a_later_change_in_this_region_does_not_start() {
    let mut log = federated();
    begin(&mut log, 100, "own a", 0, OnFailure::FailLocal);
    log.now = 300;
    log.apply(deregister("web", false, 7));
    log.apply(Command::ChangeRollout(ChangeRollout::Withdraw { job: key("web") }));
    for stamp in [200, 250] {
        begin(&mut log, stamp, "own a", 0, OnFailure::FailLocal);
        assert_eq!((stored(&log).own_phase(), log.row("web").job.stop), (&RegionPhase::Superseded, true));
    }
    begin(&mut log, 400, "own a", 0, OnFailure::FailLocal);
    assert!(!log.row("web").job.stop);
}

#[test]
fn an_order_that_has_started_late_does_not_override_the_next_one() {
    let mut log = federated();
    log.now = 300;
    for stamp in [100, 200] {
        begin(&mut log, stamp, "own a", 0, OnFailure::FailLocal);
        assert_eq!(stored(&log).own_phase(), &RegionPhase::Running);
    }
}

#[test]
fn a_restore_remembers_the_rollouts_that_it_takes_back() {
    let mut log = federated();
    log.apply(Command::RaiseVersion(RaiseVersion { version: RULES }));
    let saved = log.state.clone();
    begin(&mut log, 100, "own a", 0, OnFailure::FailLocal);
    log.restore(&saved);
    begin(&mut log, 100, "own a", 0, OnFailure::FailLocal);
    assert_eq!((stored(&log).own_phase(), version_in_job(&log)), (&RegionPhase::Superseded, "0"));
}

#[test]
fn a_restore_is_undone_neither_by_a_late_order_nor_by_one_that_waited_in_the_backup() {
    let mut log = federated();
    log.apply(Command::RaiseVersion(RaiseVersion { version: RULES }));
    begin(&mut log, 100, "a own", 1, OnFailure::FailLocal);
    let saved = log.state.clone();
    assert!(stored(&log).pending.is_some());
    log.apply(Command::ChangeRollout(ChangeRollout::Withdraw { job: key("web") }));
    log.now = 300;
    log.restore(&saved);
    assert_eq!(stored(&log).own_phase(), &RegionPhase::Superseded);

    let saved = log.state.clone();
    log.now = 500;
    log.restore(&saved);
    begin(&mut log, 400, "own a", 0, OnFailure::FailLocal);
    assert_eq!((stored(&log).own_phase(), version_in_job(&log)), (&RegionPhase::Superseded, "0"));
}
