//! Committing plans: placements that fit, stale plans, repeated delivery, replacements.

use orch_model::allocation::{DesiredStatus, StopReason};
use orch_model::plan::{InPlaceUpdate, Misfit, Stop};

use super::*;

fn stop(id: u128, reason: StopReason) -> Stop {
    Stop { alloc_id: alloc_id(id), reason, client_status: None }
}

#[test]
fn a_plan_is_committed_except_for_placements_that_do_not_fit() {
    let mut log = Log::with_nodes(2);
    log.register(testing::job("web", 6), 1);
    let result = log.place("web", 1, &[(1, 1), (2, 1), (3, 1), (4, 1), (5, 1), (6, 2), (7, 3)]);
    assert_eq!(refused(&result), [(4, Misfit::Cpu), (6, Misfit::NodeGone)]);
    assert_eq!(log.state.allocs_of_job(&key("web")).count(), 5);
    assert_eq!(log.state.usage().row(&node_id(1)).unwrap().used.cpu, Mhz(4000));
    let alloc = log.alloc(6);
    assert_eq!((alloc.name().as_str(), alloc.client_status), ("web.web[5]", ClientStatus::Pending));
    assert_eq!(alloc.alloc_modify_index, StateIndex(log.index));
}

#[test]
fn an_allocation_runs_on_if_another_plan_has_taken_the_room_of_its_replacement() {
    let mut log = Log::with_nodes(2);
    for (number, name) in [(1, "alpha"), (2, "beta")] {
        log.register(testing::job(name, 1), number);
        log.place(name, number, &[(number, 1)]);
    }
    let plans = [(1, "alpha"), (2, "beta")].map(|(number, name)| {
        let mut replacement = Placement { previous: Some(alloc_id(number)), ..placement(10 + number, 0, 2) };
        replacement.usage.cpu = Mhz(3000);
        Plan {
            placements: vec![replacement],
            stops: vec![stop(number, StopReason::Migrating)],
            ..log.plan(name, 10 + number)
        }
    });
    let results = log.commit_all(plans.into());
    assert_eq!(results.iter().map(refused).collect::<Vec<_>>(), [vec![], vec![(0, Misfit::Cpu)]]);
    assert_eq!([1, 2].map(|id| log.alloc(id).desired), [DesiredStatus::Stop, DesiredStatus::Run]);
}

#[test]
fn a_refused_placement_has_its_reason() {
    let mut log = Log::with_nodes(3);
    let mut few = testing::node(4).description();
    few.max_allocs = 1;
    few.reserved.ports = "22,8000-8999".parse().unwrap();
    log.apply(register_node(4, few));
    log.silence(3, 1, NodeStatus::Down);
    log.register(testing::job("web", 9), 1);
    let sized = |id, memory, disk| {
        let mut placed = placement(id, 0, 1);
        placed.usage = Usage { cpu: Mhz(1), memory: MebiBytes(memory), disk: MebiBytes(disk) };
        placed
    };
    let on_port =
        |id, node, value| Placement { ports: [port(node, value)].into_iter().collect(), ..placement(id, 0, node) };
    let twice = Placement { ports: [port(2, 7000), port(2, 7000)].into_iter().collect(), ..placement(9, 0, 2) };
    let mut plan = log.plan("web", 1);
    plan.placements = vec![
        sized(1, 8193, 1),
        sized(2, 1, 100_001),
        placement(3, 0, 3),
        on_port(4, 2, 80),
        on_port(5, 2, 80),
        on_port(6, 4, 8080),
        placement(7, 0, 4),
        placement(8, 0, 4),
        placement(7, 0, 2),
        twice,
    ];
    let reasons = refused(&log.commit(plan));
    assert_eq!(
        reasons,
        [
            (0, Misfit::Memory),
            (1, Misfit::Disk),
            (2, Misfit::NodeNotReady),
            (4, Misfit::Port(80)),
            (5, Misfit::Port(8080)),
            (7, Misfit::MaxAllocs),
            (8, Misfit::IdTaken),
            (9, Misfit::Port(7000)),
        ]
    );
}

#[test]
fn a_plan_delivered_twice_is_committed_once_and_gets_the_same_result() {
    let mut log = Log::with_nodes(1);
    log.register(testing::job("web", 5), 1);
    let mut plan = log.plan("web", 1);
    plan.placements = (1..=5).map(|id| placement(id, 0, 1)).collect();
    let first = log.commit(plan.clone());
    assert_eq!(refused(&first), [(4, Misfit::Cpu)]);
    assert_eq!(log.commit_all(vec![plan.clone(), plan.clone()]), [first.clone(), first]);
    log.place("web", 2, &[]);
    let mut other = log.plan("web", 3);
    other.stops = vec![stop(1, StopReason::NotNeeded)];
    log.commit(other);
    assert!(is_stale(&log.commit(plan)), "another plan was committed in between");
    assert_eq!(log.state.alloc_count(), 4);
}

#[test]
fn a_later_plan_with_the_same_id_is_not_taken_for_a_second_delivery() {
    let mut log = Log::with_nodes(1);
    log.register(testing::job("web", 2), 1);
    log.place("web", 1, &[(1, 1)]);
    let second = log.place("web", 1, &[(2, 1)]);
    assert_eq!(refused(&second), []);
    assert_eq!(log.state.alloc_count(), 2);
    // The same if the first plan was empty.
    log.register(testing::job("api", 1), 2);
    let empty = log.plan("api", 2);
    log.commit(empty);
    assert_eq!(refused(&log.place("api", 2, &[(3, 1)])), []);
    assert!(log.state.alloc(&alloc_id(3)).is_some());
}

#[test]
fn a_plan_is_stale_after_the_job_has_changed() {
    let changes: [fn(&mut Log); 5] = [
        |log| drop(log.register(testing::job("web", 3), 2)),
        |log| drop(log.apply(deregister("web", false, 2))),
        |log| drop(log.apply(deregister("web", true, 2))),
        |log| drop(log.place("web", 5, &[(5, 1)])),
        |log| {
            log.apply(deregister("web", true, 2));
            log.register(testing::job("web", 2), 3);
        },
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut log = Log::with_nodes(1);
        log.register(testing::job("web", 2), 1);
        let mut plan = log.plan("web", 1);
        plan.placements = vec![placement(1, 0, 1)];
        let mut done = (**log.eval(eval_id(1))).clone();
        done.status = EvalStatus::Complete;
        plan.when_whole = vec![done];
        change(&mut log);
        assert!(is_stale(&log.commit(plan)), "change {number}");
        assert!(log.state.alloc(&alloc_id(1)).is_none());
        assert_eq!(log.eval(eval_id(1)).status, EvalStatus::Pending);
    }
}

#[test]
fn plans_become_stale_by_stopping_an_allocation_but_not_by_reports_of_clients() {
    let mut log = Log::with_nodes(1);
    log.register(testing::job("web", 3), 1);
    log.place("web", 1, &[(1, 1)]);
    let before = log.row("web").placed_index;
    log.report(1, ClientStatus::Running);
    log.silence(1, 1, NodeStatus::Disconnected);
    assert_eq!(log.row("web").placed_index, before);
    log.apply(Command::StopAlloc(StopAlloc {
        alloc_id: alloc_id(1),
        no_shutdown_delay: false,
        reschedule: false,
        eval_id: eval_id(2),
    }));
    assert!(log.row("web").placed_index > before);
}

#[test]
fn a_plan_writes_its_evaluations_only_if_all_placements_fit() {
    let mut log = Log::with_nodes(1);
    log.register(testing::job("web", 5), 1);
    let mut done = (**log.eval(eval_id(1))).clone();
    done.status = EvalStatus::Complete;
    let mut plan = log.plan("web", 1);
    plan.when_whole = vec![done, pending_eval(7, "web")];
    plan.placements = (1..=5).map(|id| placement(id, 0, 1)).collect();
    log.commit(plan.clone());
    assert_eq!(log.eval(eval_id(1)).status, EvalStatus::Pending);
    let mut rest = Plan { id: PlanId::from_uuid(Uuid::from_u128(2)), ..plan };
    rest.placed_index = log.row("web").placed_index;
    rest.placements.clear();
    log.commit(rest);
    assert_eq!(log.eval(eval_id(1)).status, EvalStatus::Complete);
    assert_eq!(log.eval(eval_id(7)).status, EvalStatus::Pending);
}

#[test]
fn an_all_at_once_plan_is_committed_completely_or_not_at_all() {
    let mut log = Log::with_nodes(2);
    log.register(testing::job("web", 5), 1);
    let mut plan = log.plan("web", 1);
    plan.all_at_once = true;
    plan.placements = (1..=5).map(|id| placement(id, 0, 1)).collect();
    let result = log.commit(plan);
    assert_eq!(refused(&result), [(4, Misfit::Cpu)]);
    assert_eq!(log.state.alloc_count(), 0);
    assert_eq!(log.state.usage().row(&node_id(1)).unwrap().used, Usage::default());
    let mut plan = log.plan("web", 2);
    plan.all_at_once = true;
    plan.placements = (1..=5).map(|id| placement(id, 0, if id == 5 { 2 } else { 1 })).collect();
    assert_eq!(refused(&log.commit(plan)), []);
    assert_eq!(log.state.alloc_count(), 5);
}

/// A full node whose one allocation holds port 8080.
fn full_node() -> Log {
    let mut log = Log::with_nodes(1);
    log.register(testing::job("web", 1), 1);
    let mut plan = log.plan("web", 1);
    let mut placed = placement(1, 0, 1);
    placed.usage.cpu = Mhz(4000);
    placed.ports.push(port(1, 8080));
    plan.placements = vec![placed];
    assert_eq!(refused(&log.commit(plan)), []);
    log.report(1, ClientStatus::Running);
    log
}

/// A plan that replaces allocation `old` by `new`, with the same resources.
fn replacing(log: &Log, plan: u128, old: u128, new: u128) -> Plan {
    let mut plan = log.plan("web", plan);
    let mut placed = placement(new, 0, 1);
    placed.usage.cpu = Mhz(4000);
    placed.ports.push(port(1, 8080));
    placed.previous = Some(alloc_id(old));
    plan.placements = vec![placed];
    plan.stops = vec![stop(old, StopReason::Updated)];
    plan
}

#[test]
fn a_replacement_on_a_full_node_takes_over_the_resources_of_its_predecessor() {
    let mut log = full_node();
    let plan = replacing(&log, 2, 1, 2);
    assert_eq!(refused(&log.commit(plan)), []);
    let old = log.alloc(1);
    let new = log.alloc(2);
    assert!(old.handed_over && !old.holds_resources() && new.holds_resources());
    assert_eq!((old.desired, old.next), (DesiredStatus::Stop, Some(new.id)));
    let row = log.state.usage().row(&node_id(1)).unwrap();
    assert_eq!((row.used.cpu, row.allocs, row.ports.count(port(1, 0).address, 8080)), (Mhz(4000), 1, 1));
    let ended = log.apply(report(1, node_id(1), ClientStatus::Complete));
    assert!(ended.changes.freed.is_empty(), "its replacement holds all resources");
    assert_eq!(log.state.usage().row(&node_id(1)).unwrap().used.cpu, Mhz(4000));
}

#[test]
fn resources_return_to_the_predecessor_if_its_replacement_ends_first() {
    let mut log = full_node();
    let plan = replacing(&log, 2, 1, 2);
    log.commit(plan);
    let mut other = log.plan("web", 3);
    other.placements = vec![Placement { usage: Usage::default(), previous: Some(alloc_id(1)), ..placement(3, 0, 1) }];
    log.commit(other);
    log.report(3, ClientStatus::Failed);
    assert!(log.alloc(1).handed_over, "the resources went to another allocation");
    log.report(2, ClientStatus::Failed);
    assert!(log.alloc(1).holds_resources(), "its client has not reported its end");
    assert_eq!(log.state.usage().row(&node_id(1)).unwrap().used.cpu, Mhz(4000));
    assert_eq!(refused(&log.place("web", 4, &[(4, 1)])), [(0, Misfit::Cpu)]);
    log.report(1, ClientStatus::Complete);
    assert_eq!(log.state.usage().row(&node_id(1)).unwrap().used.cpu, Mhz(0));
}

#[test]
fn resources_are_handed_over_only_once() {
    let mut log = full_node();
    let plan = replacing(&log, 2, 1, 2);
    log.commit(plan);
    let plan = replacing(&log, 3, 1, 3);
    assert_eq!(refused(&log.commit(plan)), [(0, Misfit::Cpu)]);
    let mut small = log.plan("web", 4);
    let nothing = Placement { usage: Usage::default(), previous: Some(alloc_id(1)), ..placement(4, 0, 1) };
    small.placements = vec![nothing];
    assert_eq!(refused(&log.commit(small)), []);
    assert!(log.alloc(1).handed_over, "the resources stay with the first replacement");
}

#[test]
fn an_allocation_that_is_not_stopping_hands_over_nothing() {
    let mut log = full_node();
    let mut plan = replacing(&log, 2, 1, 2);
    plan.stops.clear();
    assert_eq!(refused(&log.commit(plan)), [(0, Misfit::Cpu)]);
    assert!(!log.alloc(1).handed_over);
}

#[test]
fn a_shared_port_cannot_be_taken_over_from_one_of_its_holders() {
    let mut log = Log::with_nodes(1);
    log.register(testing::job("web", 2), 1);
    let mut plan = log.plan("web", 1);
    let shared = AllocPort { ignore_collision: true, ..port(1, 8080) };
    plan.placements = vec![placement(1, 0, 1), placement(2, 1, 1)];
    plan.placements[0].ports.push(shared);
    plan.placements[1].ports.push(shared);
    assert_eq!(refused(&log.commit(plan)), []);
    let mut plan = replacing(&log, 2, 1, 3);
    plan.placements[0].usage.cpu = Mhz(1);
    assert_eq!(refused(&log.commit(plan)), [(0, Misfit::Port(8080))]);
}

#[test]
fn a_plan_cannot_change_another_job() {
    let mut log = Log::with_nodes(1);
    log.register(testing::job("web", 1), 1);
    log.register(testing::job("api", 1), 2);
    log.place("api", 1, &[(1, 1)]);
    let mut plan = log.plan("web", 2);
    plan.stops = vec![stop(1, StopReason::NotNeeded)];
    plan.in_place = vec![InPlaceUpdate { alloc_id: alloc_id(1), group: 0, deployment: None }];
    log.commit(plan);
    assert_eq!((log.alloc(1).desired, log.alloc(1).job.id.as_str()), (DesiredStatus::Run, "api"));
}

#[test]
fn an_in_place_update_moves_a_running_allocation_to_the_new_version() {
    let mut log = Log::with_nodes(1);
    log.register(testing::job("web", 1), 1);
    log.place("web", 1, &[(1, 1)]);
    log.report(1, ClientStatus::Running);
    log.register(testing::job("web", 2), 2);
    let mut plan = log.plan("web", 2);
    plan.in_place = vec![InPlaceUpdate { alloc_id: alloc_id(1), group: 0, deployment: None }];
    let entry = ApplyPlans { plans: vec![plan] };
    let applied = log.apply(Command::ApplyPlans(entry));
    assert_eq!((log.alloc(1).job.version, log.alloc(1).client_status), (1, ClientStatus::Running));
    assert!(applied.changes.allocs_to_send.iter().any(|(node, _)| *node == node_id(1)));
}

#[test]
fn a_plan_can_mark_allocations_as_lost_only_while_their_node_is_down() {
    let mut log = full_node();
    let mut plan = log.plan("web", 2);
    plan.stops = vec![Stop { client_status: Some(ClientStatus::Lost), ..stop(1, StopReason::Lost) }];
    log.silence(1, 1, NodeStatus::Down);
    log.register_node(1);
    log.commit(plan);
    let alloc = log.alloc(1);
    assert_eq!((alloc.desired, alloc.client_status), (DesiredStatus::Stop, ClientStatus::Running));
    assert!(alloc.holds_resources(), "its client is back and still has to stop it");
    log.silence(1, 2, NodeStatus::Down);
    let mut plan = log.plan("web", 3);
    plan.stops = vec![Stop { client_status: Some(ClientStatus::Lost), ..stop(1, StopReason::Lost) }];
    let applied = log.apply(Command::ApplyPlans(ApplyPlans { plans: vec![plan] }));
    assert_eq!(log.alloc(1).client_status, ClientStatus::Lost);
    assert!(applied.changes.freed.contains_key(&node_id(1)));
}

#[test]
fn a_preempted_allocation_hands_its_resources_over_and_its_job_is_evaluated() {
    let mut log = full_node();
    log.register(testing::job("important", 1), 50);
    let mut plan = log.plan("important", 2);
    let mut placed = placement(2, 0, 1);
    placed.usage.cpu = Mhz(4000);
    plan.placements = vec![placed.clone()];
    assert_eq!(refused(&log.commit(plan)), [(0, Misfit::Cpu)]);
    let before = log.row("web").placed_index;
    let mut plan = log.plan("important", 3);
    plan.placements = vec![Placement { preempts: vec![alloc_id(1)], ..placed }];
    assert_eq!(refused(&log.commit(plan)), []);
    let victim = log.alloc(1);
    let new = log.alloc(2);
    assert_eq!((victim.desired, victim.stop_reason), (DesiredStatus::Evict, Some(StopReason::Preempted)));
    assert_eq!((victim.preempted_by(), new.victims()), (Some(new.id), &[victim.id][..]));
    assert!(!victim.holds_resources() && log.row("web").placed_index > before, "plans made before are stale");
    let evals: Vec<_> = log.state.evals_of_job(&key("web")).map(|eval| eval.trigger).collect();
    assert!(evals.contains(&Trigger::Preemption), "{evals:?}");
    log.report(2, ClientStatus::Failed);
    assert!(log.alloc(1).holds_resources(), "its client has not reported its end");
}
