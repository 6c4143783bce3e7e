//! The records of instances: their holders, their data and their work, and how an upgrade derives them.

use orch_model::allocation::StopReason;
use orch_model::job::VolumeRequest;
use orch_model::plan::Stop;

use super::*;
use crate::instance::Instance;

/// A cluster of three nodes under `rules`, with allocation 1 of `job` running on node 1. Each node has a directory `data`.
fn running(rules: u16, job: Job) -> Log {
    let mut log = Log::default();
    log.apply(Command::FormCluster(FormCluster { cluster_id: Default::default(), version: rules }));
    for number in 1..=3 {
        log.apply(register_node(number, testing::node(number).host_volume("data", false).description()));
    }
    log.register(job, 1);
    log.place("db", 1, &[(1, 1)]);
    log.begin(1, ClientStatus::Running);
    log
}

fn migrating() -> Job {
    let mut job = testing::job("db", 1);
    job.task_groups[0].ephemeral_disk.get_or_insert_default().migrate = true;
    job.task_groups[0].disconnect.get_or_insert_default().lost_after = orch_model::Nanos::from_secs(600);
    job
}

fn stop(log: &mut Log, alloc: u128, reason: StopReason) {
    let stops = vec![Stop { alloc_id: alloc_id(alloc), reason, client_status: None }];
    log.commit(Plan { stops, ..log.plan("db", 100 + alloc) });
}

/// Places the successor of the allocation before it.
fn follow(log: &mut Log, alloc: u128, node: u32) {
    let placements = vec![Placement { previous: Some(alloc_id(alloc - 1)), ..placement(alloc, 0, node) }];
    log.commit(Plan { placements, ..log.plan("db", alloc) });
}

fn silence(log: &mut Log, node: u32, status: NodeStatus) {
    log.silence(node, log.state.node(&node_id(node)).unwrap().session.epoch, status);
}

fn instance(log: &Log, alloc: u128) -> Instance {
    log.state.instance_of(log.alloc(alloc)).unwrap()
}

/// The allocations that may have the data, oldest first.
fn candidates(log: &Log, alloc: u128) -> Vec<u128> {
    instance(log, alloc).data.unwrap().candidates().map(|candidate| candidate.alloc.as_uuid().as_u128()).collect()
}

fn source(log: &Log, asked: u128) -> Option<AllocId> {
    log.state.source_of_disk(log.alloc(asked)).map(|source| source.id)
}

fn reap(log: &mut Log, allocs: &[u128]) {
    log.apply(Command::Reap(Reap { allocs: allocs.iter().copied().map(alloc_id).collect(), ..Reap::default() }));
}

/// Allocation 1 has left its disk on node 1, and its successors on nodes 2 and 3 have not begun.
fn handing_over(rules: u16) -> Log {
    let mut log = running(rules, migrating());
    stop(&mut log, 1, StopReason::Migrating);
    log.begin(1, ClientStatus::Complete);
    follow(&mut log, 2, 2);
    stop(&mut log, 2, StopReason::Migrating);
    follow(&mut log, 3, 3);
    log
}

#[test]
fn a_disk_is_handed_out_only_once_the_servers_know_who_has_it() {
    for rules in [10, RULES] {
        let mut log = handing_over(rules);
        assert_eq!(candidates(&log, 3), [1, 2, 3]);
        assert_eq!(source(&log, 2), None, "it may have begun");
        assert_eq!(log.state.receiver_of_disk(log.alloc(1)), Some(node_id(3)));

        let mut ended = Log { state: log.state.clone(), ..log };
        ended.report(2, ClientStatus::Complete);
        assert_eq!((source(&ended, 2), candidates(&ended, 3)), (Some(alloc_id(1)), vec![1, 3]));

        let mut lost = Log { state: log.state.clone(), ..log };
        silence(&mut lost, 2, NodeStatus::Down);
        assert_eq!(source(&lost, 2), Some(alloc_id(1)));

        log.begin(2, ClientStatus::Complete);
        assert_eq!((source(&log, 2), candidates(&log, 3)), (Some(alloc_id(2)), vec![2, 3]));
    }
}

#[test]
fn an_upgrade_derives_the_record_that_the_new_rules_would_have_kept_and_changes_no_allocation() {
    let mut log = handing_over(10);
    assert_eq!(log.alloc(3).inherits, None, "older servers cannot read it");
    let before = log.state.clone();
    let applied = log.apply_under(10, Command::RaiseVersion(RaiseVersion { version: RULES }));
    assert_eq!(log.state.instances, handing_over(RULES).state.instances);
    assert_eq!((log.state.changed_allocs(&before).count(), applied.changes.allocs_to_send.len()), (0, 0));
}

#[test]
fn a_successor_returns_to_the_data_past_an_allocation_that_never_began() {
    let mut log = running(RULES, migrating());
    log.begin(1, ClientStatus::Failed);
    follow(&mut log, 2, 2);
    assert_eq!(log.state.home_after(log.alloc(2)), node_id(2), "it may have begun");
    log.report(2, ClientStatus::Failed);
    assert_eq!(log.state.home_after(log.alloc(2)), node_id(1));
}

#[test]
fn the_allocation_with_the_data_stays_while_its_node_is_away_and_goes_once_the_data_has_passed_on() {
    let mut log = running(RULES, migrating());
    stop(&mut log, 1, StopReason::NotNeeded);
    log.begin(1, ClientStatus::Complete);
    silence(&mut log, 1, NodeStatus::Down);
    reap(&mut log, &[1]);
    assert!(log.state.alloc(&alloc_id(1)).is_some());

    follow(&mut log, 2, 2);
    log.begin(2, ClientStatus::Running);
    reap(&mut log, &[1]);
    assert_eq!((log.state.alloc(&alloc_id(1)), candidates(&log, 2)), (None, vec![2]));
}

#[test]
fn an_allocation_that_returns_holds_its_instance_and_its_data_again() {
    for is_stopped_first in [true, false] {
        let mut log = running(RULES, migrating());
        silence(&mut log, 1, NodeStatus::Disconnected);
        follow(&mut log, 2, 2);
        log.begin(2, ClientStatus::Running);
        assert_eq!((instance(&log, 1).displaced, candidates(&log, 1)), (vec![alloc_id(1)], vec![2]));
        if is_stopped_first {
            stop(&mut log, 2, StopReason::Reconnected);
        }
        log.register_node(1);
        assert!(!log.state.is_latest(log.alloc(1)), "its node has not reported it");
        log.begin(1, ClientStatus::Running);
        if !is_stopped_first {
            stop(&mut log, 2, StopReason::Reconnected);
        }
        assert_eq!((instance(&log, 1).holder, log.alloc(1).next), (alloc_id(1), None));
        assert_eq!(candidates(&log, 1), [1]);
        assert!(log.state.holder_with_data_of(log.alloc(2)).is_none(), "its disk is outdated");
    }
}

#[test]
fn work_is_done_until_a_user_stops_the_allocation_that_did_it() {
    let mut log = running(RULES, Job { r#type: "batch".into(), ..testing::job("db", 1) });
    assert_eq!(instance(&log, 1).done_by, None);
    log.begin(1, ClientStatus::Complete);
    assert_eq!(instance(&log, 1).done_by, Some(alloc_id(1)));
    stop(&mut log, 1, StopReason::StoppedByUser);
    assert_eq!(instance(&log, 1).done_by, None);
}

#[test]
fn an_allocation_hears_that_its_volume_has_only_the_name_of_the_former_one() {
    let mut job = testing::job("db", 1);
    let request = VolumeRequest { r#type: "host".into(), source: "data".into(), ..VolumeRequest::default() };
    job.task_groups[0].volumes.insert("data".into(), request);
    for (node, other_volumes) in [(1, &[][..]), (2, &["data"])] {
        let mut log = running(RULES, job.clone());
        log.begin(1, ClientStatus::Failed);
        follow(&mut log, 2, node);
        assert_eq!(log.alloc(2).inherits.as_ref().unwrap().other_volumes, other_volumes);
    }
}

#[test]
fn an_instance_goes_with_its_last_holder_or_with_its_job() {
    let mut log = running(RULES, testing::job("db", 1));
    let mut purged = Log { state: log.state.clone(), ..log };
    purged.apply(deregister("db", true, 2));
    stop(&mut log, 1, StopReason::NotNeeded);
    log.begin(1, ClientStatus::Complete);
    assert_eq!(log.state.instances.groups().count(), 1);
    reap(&mut log, &[1]);
    assert_eq!([&log, &purged].map(|log| log.state.instances.groups().count()), [0, 0]);
}
