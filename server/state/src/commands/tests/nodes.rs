//! Nodes: sessions, missed heartbeats, eligibility, purging.

use orch_model::Nanos;
use orch_model::job::DisconnectStrategy;
use orch_model::node::Eligibility;

use super::*;

/// One node with one allocation of `web`.
fn running() -> Log {
    let mut log = Log::with_nodes(1);
    log.register(testing::job("web", 1), 1);
    log.place("web", 1, &[(1, 1)]);
    log.report(1, ClientStatus::Running);
    log.complete(eval_id(1));
    log
}

#[test]
fn each_session_raises_the_epoch_and_reports_about_older_sessions_are_ignored() {
    let mut log = running();
    assert_eq!(log.state.node(&node_id(1)).unwrap().session.epoch, 1);
    assert_eq!(log.register_node(1), 2);
    assert_eq!(log.silence(1, 1, NodeStatus::Down), []);
    assert_eq!(log.state.node(&node_id(1)).unwrap().status, NodeStatus::Ready);
    let description = Arc::new(testing::node(1).size(1, 1).description());
    let old = DescribeNode { node_id: node_id(1), epoch: 1, description };
    assert_eq!(rejected(&log.apply(Command::DescribeNode(old))), Some(RejectionKind::Conflict));
}

#[test]
fn a_client_with_another_secret_cannot_take_over_a_node_id() {
    let mut log = Log::with_nodes(1);
    let mut foreign = testing::node(1).description();
    foreign.secret_id = orch_model::ids::Secret::new("another".into());
    let before = log.state.node(&node_id(1)).cloned();
    assert_eq!(rejected(&log.apply(register_node(1, foreign.clone()))), Some(RejectionKind::Forbidden));
    let describe = DescribeNode { node_id: node_id(1), epoch: 1, description: Arc::new(foreign) };
    assert_eq!(rejected(&log.apply(Command::DescribeNode(describe))), Some(RejectionKind::Forbidden));
    assert_eq!(log.state.node(&node_id(1)).cloned(), before);
}

#[test]
fn marking_a_node_as_down_evaluates_its_jobs_once_in_the_same_entry() {
    let mut log = running();
    let evals = log.silence(1, 1, NodeStatus::Down);
    assert_eq!(evals.len(), 1);
    let eval = log.eval(evals[0]);
    assert_eq!((eval.trigger, eval.job_id.as_str()), (Trigger::NodeUpdate, "web"));
    assert_eq!(log.alloc(1).client_status, ClientStatus::Running, "it becomes lost with the plan that replaces it");
    assert!(!log.state.usage().row(&node_id(1)).unwrap().ready);
    assert_eq!(log.silence(1, 1, NodeStatus::Down), [], "it is down already");
    assert_eq!(log.silence(1, 1, NodeStatus::Disconnected), []);
    assert_eq!(log.silence(9, 1, NodeStatus::Down), [], "the node does not exist");
}

#[test]
fn allocations_on_a_disconnected_node_are_unknown_until_their_client_reports_again() {
    let mut log = running();
    assert_eq!(log.silence(1, 1, NodeStatus::Disconnected).len(), 1);
    assert_eq!(log.alloc(1).client_status, ClientStatus::Unknown);
    assert!(log.state.usage().row(&node_id(1)).unwrap().used.cpu > Mhz(0), "it may still run there");
    let back = log.apply(register_node(1, testing::node(1).description()));
    assert_eq!(back.changes.evals.len(), 1);
    let evals = log.report(1, ClientStatus::Running);
    assert_eq!(log.eval(evals[0]).trigger, Trigger::Reconnect);
}

/// One node with two allocations: only that of `edge` waits for a disconnected node.
fn with_waiting_alloc() -> Log {
    let mut log = running();
    let mut patient = testing::job("edge", 1);
    patient.task_groups[0].disconnect =
        Some(DisconnectStrategy { lost_after: Nanos::from_secs(3600), ..DisconnectStrategy::default() });
    log.register(patient, 2);
    log.place("edge", 2, &[(2, 1)]);
    log.report(2, ClientStatus::Running);
    log
}

#[test]
fn an_allocation_that_waits_for_its_node_does_not_delay_the_loss_of_others() {
    let mut log = with_waiting_alloc();
    assert_eq!(log.silence(1, 1, NodeStatus::Disconnected).len(), 2);
    let since = log.state.node(&node_id(1)).unwrap().status_updated_at;
    assert!(!log.state.node(&node_id(1)).unwrap().given_up, "the brake still protects it");
    assert_eq!(log.silence(1, 1, NodeStatus::Down).len(), 2, "both jobs are evaluated again");
    let node = log.state.node(&node_id(1)).unwrap();
    assert_eq!((node.status, node.given_up, node.status_updated_at), (NodeStatus::Disconnected, true, since));
    assert_eq!(log.silence(1, 1, NodeStatus::Down), [], "it was already given up");
    log.register_node(1);
    let node = log.state.node(&node_id(1)).unwrap();
    assert_eq!((node.status, node.given_up), (NodeStatus::Ready, false));
}

fn leaving() -> Command {
    let transition = NodeTransition {
        node_id: node_id(1),
        epoch: 1,
        status: NodeStatus::Down,
        description: "its agent left".into(),
        left: true,
    };
    Command::NodeTransitions(NodeTransitions { transitions: vec![transition], seed: 1 })
}

#[test]
fn no_allocation_waits_for_a_node_that_has_left() {
    let mut log = with_waiting_alloc();
    log.apply(leaving());
    assert_eq!(log.state.node(&node_id(1)).unwrap().status, NodeStatus::Down);
}

#[test]
fn a_lost_node_is_awaited_until_its_client_has_stopped_what_must_not_run_offline() {
    for (rules, command, status) in [
        (RULES, None, NodeStatus::Disconnected),
        (RULES, Some(leaving()), NodeStatus::Disconnected),
        // Older servers do not know the setting.
        (6, Some(leaving()), NodeStatus::Down),
    ] {
        let mut log = Log::with_nodes(1);
        let mut job = testing::job("single", 1);
        let stop_on_client_after = Some(Nanos::from_secs(30));
        job.task_groups[0].disconnect =
            Some(DisconnectStrategy { stop_on_client_after, ..DisconnectStrategy::default() });
        log.register(job, 1);
        // It has not reported its start.
        log.place("single", 1, &[(1, 1)]);
        match command {
            Some(command) => drop(log.apply_under(rules, command)),
            None => drop(log.silence(1, 1, NodeStatus::Down)),
        }
        let node = Arc::clone(log.state.node(&node_id(1)).unwrap());
        assert_eq!(node.status, status);
        if status == NodeStatus::Disconnected {
            assert_eq!((node.given_up, log.alloc(1).client_status), (true, ClientStatus::Unknown));
            let after = |secs| node.status_updated_at.plus(Nanos::from_secs(secs));
            // The setting, the kill timeout of the task and a margin make 50 seconds.
            let is_awaited = |secs| log.state.is_awaited(&node, after(secs), RULES);
            assert_eq!((is_awaited(49), is_awaited(51)), (true, false));
        }
    }
}

#[test]
fn a_returning_node_reports_free_capacity_and_evaluates_its_jobs() {
    let mut log = running();
    log.silence(1, 1, NodeStatus::Down);
    let back = log.apply(register_node(1, testing::node(1).description()));
    assert!(back.changes.freed.contains_key(&node_id(1)));
    assert_eq!(back.changes.evals.len(), 1);
    let again = log.apply(register_node(1, testing::node(1).description()));
    assert!(again.changes.freed.is_empty() && again.changes.evals.is_empty(), "only the session has changed");
}

#[test]
fn free_capacity_is_reported_when_a_node_grows_or_becomes_eligible_but_not_when_it_shrinks() {
    let mut log = Log::with_nodes(1);
    let describe = |cpu| {
        let description = Arc::new(testing::node(1).size(cpu, 8192).description());
        Command::DescribeNode(DescribeNode { node_id: node_id(1), epoch: 1, description })
    };
    assert!(log.apply(describe(3000)).changes.freed.is_empty());
    assert!(log.apply(describe(3001)).changes.freed.contains_key(&node_id(1)));
    let eligible = |eligibility| Command::SetEligibility(SetEligibility { node_id: node_id(1), eligibility });
    assert!(log.apply(eligible(Eligibility::Ineligible)).changes.freed.is_empty());
    assert!(!log.state.usage().row(&node_id(1)).unwrap().ready);
    assert!(log.apply(describe(4000)).changes.freed.is_empty(), "it is not eligible");
    assert!(log.apply(eligible(Eligibility::Eligible)).changes.freed.contains_key(&node_id(1)));
    assert!(log.apply(eligible(Eligibility::Eligible)).changes.nodes.is_empty(), "it was already eligible");
    let unknown = SetEligibility { node_id: node_id(9), eligibility: Eligibility::Eligible };
    assert_eq!(rejected(&log.apply(Command::SetEligibility(unknown))), Some(RejectionKind::NotFound));
}

#[test]
fn evaluating_a_node_creates_one_evaluation_per_job() {
    let mut log = Log::with_nodes(1);
    for (job, eval) in [("web", 1), ("api", 2)] {
        log.register(testing::job(job, 2), eval);
    }
    log.place("web", 1, &[(1, 1), (2, 1)]);
    log.place("api", 2, &[(3, 1)]);
    log.report(3, ClientStatus::Complete);
    let evaluate = |node| Command::EvaluateNode(EvaluateNode { node_id: node_id(node), seed: 5 });
    let evals = evals_of(log.apply(evaluate(1)));
    assert_eq!(evals.iter().map(|id| log.eval(*id).job_id.as_str()).collect::<Vec<_>>(), ["web"]);
    assert_eq!(log.eval(evals[0]).node_id, Some(node_id(1)));
    assert_eq!(rejected(&log.apply(evaluate(9))), Some(RejectionKind::NotFound));
}

#[test]
fn purging_a_node_loses_its_allocations_and_evaluates_their_jobs() {
    let mut log = running();
    let purge = || Command::PurgeNode(PurgeNode { node_id: node_id(1), seed: 3 });
    let evals = evals_of(log.apply(purge()));
    assert_eq!(log.eval(evals[0]).job_id.as_str(), "web");
    assert_eq!(log.alloc(1).client_status, ClientStatus::Lost);
    assert!(log.state.node(&node_id(1)).is_none() && log.state.usage().row(&node_id(1)).is_none());
    assert_eq!(rejected(&log.apply(purge())), Some(RejectionKind::NotFound));
    assert_eq!(log.register_node(1), 2, "reports about its sessions before the purge are still ignored");
    log.report(1, ClientStatus::Running);
    assert_eq!(log.alloc(1).client_status, ClientStatus::Lost, "a lost allocation never runs again");
}

#[test]
fn a_node_that_shrinks_keeps_its_allocations_but_gets_no_more() {
    let mut log = running();
    let description = Arc::new(testing::node(1).size(1500, 8192).description());
    log.apply(Command::DescribeNode(DescribeNode { node_id: node_id(1), epoch: 1, description }));
    assert_eq!(refused(&log.place("web", 2, &[(2, 1)])), [(0, orch_model::plan::Misfit::Cpu)]);
    assert_eq!(log.alloc(1).client_status, ClientStatus::Running);
}

#[test]
fn an_allocation_update_is_recorded_in_the_node_without_changing_its_modify_index() {
    let mut log = running();
    let before = Arc::clone(log.state.node(&node_id(1)).unwrap());
    log.report(1, ClientStatus::Failed);
    let node = log.state.node(&node_id(1)).unwrap();
    assert_eq!((node.last_alloc_update, node.modify_index), (log.state.last_index(), before.modify_index));
    assert!(before.last_alloc_update < node.last_alloc_update);
    log.report(1, ClientStatus::Failed);
    assert!(log.state.node(&node_id(1)).unwrap().last_alloc_update < log.state.last_index(), "nothing has changed");
}

#[test]
fn nothing_is_left_of_a_purged_node_once_its_allocations_are_removed() {
    let mut log = running();
    log.apply(Command::PurgeNode(PurgeNode { node_id: node_id(1), seed: 3 }));
    assert_eq!(log.state.allocs_of_node(&node_id(1)).count(), 1);
    log.apply(deregister("web", true, 5));
    log.apply(Command::Reap(Reap { allocs: vec![alloc_id(1)], ..Reap::default() }));
    assert!(log.state.allocs_by_node.is_empty());
    let scope = crate::Scope::Node(crate::Table::Allocs, node_id(1));
    let before = log.state.scope_index(&scope);
    log.register_node(1);
    assert!(before < log.state.scope_index(&scope), "the index never goes back");
}

#[test]
fn a_new_node_can_ask_to_be_ineligible() {
    for (default_ineligible, expected) in [(false, Eligibility::Eligible), (true, Eligibility::Ineligible)] {
        let mut log = Log::default();
        log.apply(register_node(1, NodeDescription { default_ineligible, ..testing::node(1).description() }));
        assert_eq!(log.state.node(&node_id(1)).unwrap().eligibility, expected);
    }
}

#[test]
fn a_change_of_unique_metadata_wakes_blocked_evaluations_and_system_jobs() {
    for (rules, evaluations) in [(8, 1), (9, 2)] {
        let mut log = Log::with_nodes(1);
        log.register(Job { r#type: "system".into(), ..testing::job("agent", 1) }, 1);
        let description = Arc::new(testing::node(1).meta("unique.role", "db").description());
        let describe = DescribeNode { node_id: node_id(1), epoch: 1, description };
        assert!(log.apply_under(rules, Command::DescribeNode(describe)).changes.freed.contains_key(&node_id(1)));
        assert_eq!(log.state.evals_of_job(&key("agent")).count(), evaluations, "{rules}");
    }
}
