//! The links between the allocations of an instance, where preemption, silent nodes, restores and collection cross them.

use orch_model::allocation::{StopReason, TaskRunState, TaskState};
use orch_model::job::{DisconnectStrategy, ScalingPolicy};
use orch_model::plan::Stop;

use super::deployments::{deploying, rolling, rollout};
use super::*;

/// Allocation 1 of the job runs on the first of two nodes.
fn running(job: Job) -> Log {
    let mut log = Log::of_cluster(1, RULES);
    log.register_node(2);
    log.register(job, 1);
    log.place("web", 1, &[(1, 1)]);
    log.report(1, ClientStatus::Running);
    log
}

/// Places allocation 2 on the second node, as the successor of 1.
fn follow(log: &mut Log) {
    let placements = vec![Placement { previous: Some(alloc_id(1)), ..placement(2, 0, 2) }];
    assert_eq!(refused(&log.commit(Plan { placements, ..log.plan("web", 2) })), []);
}

fn stop(log: &mut Log, alloc: u128, reason: StopReason) {
    let client_status = (reason == StopReason::Lost).then_some(ClientStatus::Lost);
    let stops = vec![Stop { alloc_id: alloc_id(alloc), reason, client_status }];
    log.commit(Plan { stops, ..log.plan("web", 3) });
}

fn lose_first_node(log: &mut Log) {
    log.silence(1, 1, NodeStatus::Down);
    stop(log, 1, StopReason::Lost);
}

#[test]
fn a_preempted_allocation_gets_a_successor_and_leaves_its_resources_with_the_preemptor() {
    let mut log = running(testing::job("web", 1));
    log.register(testing::job("important", 1), 2);
    let placements = vec![Placement { preempts: vec![alloc_id(1)], ..placement(9, 0, 1) }];
    log.commit(Plan { placements, ..log.plan("important", 9) });
    follow(&mut log);
    assert_eq!(log.alloc(1).next, Some(alloc_id(2)));
    log.report(2, ClientStatus::Failed);
    assert!(!log.alloc(1).holds_resources());
}

#[test]
fn work_that_has_completed_on_a_silent_node_is_evaluated_and_outlasts_its_replacement() {
    let mut job = Job { r#type: "batch".into(), ..testing::job("web", 1) };
    job.task_groups[0].disconnect = Some(DisconnectStrategy::default());
    let mut log = running(job);
    log.silence(1, 1, NodeStatus::Disconnected);
    follow(&mut log);
    log.register_node(1);
    assert_eq!(log.report(1, ClientStatus::Complete).len(), 1);
    stop(&mut log, 2, StopReason::Reconnected);
    assert_eq!(log.alloc(1).next, None);
}

#[test]
fn a_late_collection_leaves_the_disk_that_a_successor_waits_for() {
    let mut job = testing::job("web", 1);
    job.task_groups[0].ephemeral_disk.get_or_insert_default().migrate = true;
    let mut log = running(job);
    stop(&mut log, 1, StopReason::NotNeeded);
    log.begin(1, ClientStatus::Complete);
    follow(&mut log);
    log.apply(Command::Reap(Reap { allocs: vec![alloc_id(1)], ..Reap::default() }));
    assert!(log.state.alloc(&alloc_id(1)).is_some());
}

#[test]
fn a_restored_lost_allocation_is_newer_than_any_record_that_its_node_has() {
    let mut log = running(testing::job("web", 1));
    lose_first_node(&mut log);
    let saved = log.state.clone();
    log.register_node(1);
    let seen = log.state.last_index();
    log.restore_under_rules_10(&saved);
    assert!(log.alloc(1).is_terminal() && log.alloc(1).alloc_modify_index > seen);
}

#[test]
fn a_group_whose_instances_are_lost_is_not_asleep() {
    let sleepy = |version| {
        let mut job = rolling(1, version);
        let policy = [("check".to_owned(), "any".into())].into();
        job.task_groups[0].scaling = Some(ScalingPolicy { min: Some(0), policy, ..ScalingPolicy::default() });
        job
    };
    for reason in [StopReason::NotNeeded, StopReason::Lost] {
        let mut log = running(sleepy(0));
        log.silence(1, 1, NodeStatus::Down);
        stop(&mut log, 1, reason);
        log.register(sleepy(1), 2);
        log.commit(deploying(&log, 4, &[("web", rollout(1))]));
        assert_eq!(log.deployment(4).groups["web"].from_zero, reason == StopReason::NotNeeded);
    }
}

fn of_type(kind: &str) -> Job {
    Job { r#type: kind.into(), ..testing::job("web", 1) }
}

#[test]
fn a_node_that_joins_while_superseded_evaluations_are_pending_is_not_missed() {
    let mut log = running(of_type("system"));
    log.register_node(3);
    log.register_node(4);
    let cancel_all = |log: &mut Log| {
        let canceled = |eval: &Arc<Evaluation>| Evaluation { status: EvalStatus::Canceled, ..Evaluation::clone(eval) };
        let evals = log.state.live_evals_of_job(&key("web")).map(canceled).collect();
        log.apply(Command::PutEvals(PutEvals { evals }));
        log.row("web").live_evals
    };
    assert_eq!(cancel_all(&mut log), 1);
    assert_eq!(cancel_all(&mut log), 0, "no node has changed since");
}

#[test]
fn a_node_that_returns_with_unfinished_sysbatch_work_has_its_job_evaluated() {
    let mut log = running(of_type("sysbatch"));
    log.complete(eval_id(1));
    log.silence(1, 1, NodeStatus::Down);
    log.register_node(1);
    assert_eq!(log.row("web").live_evals, 2);
}

#[test]
fn a_plan_does_not_repeat_work_that_has_succeeded_meanwhile_and_frees_its_room() {
    let mut log = running(of_type("batch"));
    let placements = vec![Placement { previous: Some(alloc_id(1)), ..placement(2, 0, 2) }];
    let plan = Plan { placements, ..log.plan("web", 2) };
    log.report(1, ClientStatus::Complete);
    let applied = log.apply(Command::ApplyPlans(ApplyPlans { plans: vec![plan] }));
    assert!(log.state.alloc(&alloc_id(2)).is_none());
    assert!(applied.changes.freed.contains_key(&node_id(2)));
}

#[test]
fn a_restore_stops_work_whose_replacement_has_succeeded() {
    let mut log = running(of_type("batch"));
    let saved = log.state.clone();
    lose_first_node(&mut log);
    follow(&mut log);
    log.report(2, ClientStatus::Complete);
    log.restore(&saved);
    assert!(log.alloc(1).desired.is_stop());
}

#[test]
fn a_waiting_job_outlasts_a_cancellation_from_before_the_restore() {
    let mut log = running(testing::job("web", 2));
    let late = Evaluation { status: EvalStatus::Canceled, ..Evaluation::clone(log.eval(eval_id(1))) };
    log.restore_under_rules_10(&log.state.clone());
    log.apply(Command::PutEvals(PutEvals { evals: vec![late] }));
    assert_eq!(log.row("web").live_evals, 1);
}

#[test]
fn an_allocation_whose_client_has_reported_its_loss_is_not_reclaimed() {
    let mut log = running(of_type("system"));
    let tasks = [TaskState { state: TaskRunState::Dead, ..TaskState::default() }].into();
    let update =
        AllocUpdate { id: alloc_id(1), client_status: ClientStatus::Lost, tasks, health: None, services: None };
    log.apply(Command::UpdateAllocs(UpdateAllocs { updates: vec![(node_id(1), update)], seed: 1 }));
    stop(&mut log, 1, StopReason::Lost);
    log.restore(&log.state.clone());
    log.register_node(1);
    assert!(log.alloc(1).is_terminal());
}

fn sticky(mut job: Job) -> Job {
    job.task_groups[0].ephemeral_disk.get_or_insert_default().sticky = true;
    job
}

#[test]
fn a_late_collection_leaves_the_disk_of_a_job_that_runs_again() {
    for (job, is_kept) in [(sticky(testing::job("web", 1)), true), (testing::job("web", 1), false)] {
        let mut log = running(job);
        stop(&mut log, 1, StopReason::NotNeeded);
        log.begin(1, ClientStatus::Complete);
        log.apply(Command::Reap(Reap { allocs: vec![alloc_id(1)], ..Reap::default() }));
        assert_eq!(log.state.alloc(&alloc_id(1)).is_some(), is_kept);
    }
}

#[test]
fn work_that_was_lost_in_the_backup_and_has_succeeded_since_stays_done() {
    let mut log = running(of_type("sysbatch"));
    lose_first_node(&mut log);
    let saved = log.state.clone();
    log.register_node(1);
    log.report(1, ClientStatus::Complete);
    log.restore(&saved);
    assert!(log.alloc(1).has_succeeded());
}

#[test]
fn an_instance_that_outlasts_a_restore_is_not_on_a_node_that_is_down() {
    let mut log = running(sticky(testing::job("web", 1)));
    log.silence(2, 1, NodeStatus::Down);
    let saved = log.state.clone();
    log.register_node(2);
    lose_first_node(&mut log);
    follow(&mut log);
    log.report(2, ClientStatus::Running);
    log.restore_under_rules_10(&saved);
    assert_eq!(log.state.node(&log.alloc(2).node_id).unwrap().status, NodeStatus::Initializing);
}

#[test]
fn an_allocation_that_returns_after_its_replacement_was_stopped_is_the_last_of_its_instance() {
    let mut job = testing::job("web", 1);
    job.task_groups[0].disconnect.get_or_insert_default().lost_after = orch_model::Nanos::from_secs(60);
    let mut log = running(job);
    log.silence(1, 1, NodeStatus::Disconnected);
    follow(&mut log);
    stop(&mut log, 2, StopReason::Lost);
    assert_eq!(log.alloc(1).next, Some(alloc_id(2)));
    log.register_node(1);
    log.report(1, ClientStatus::Running);
    assert_eq!(log.alloc(1).next, None);
}
