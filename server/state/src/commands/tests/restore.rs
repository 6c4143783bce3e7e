//! Restoring backups.

use orch_model::ids::ClusterId;
use orch_model::{Nanos, RaftId};

use super::*;
use crate::scope::{Scope, Table};
use crate::snapshot;

fn form(cluster: u128) -> Command {
    Command::FormCluster(FormCluster { cluster_id: cluster_id(cluster), version: RULES })
}

fn cluster_id(number: u128) -> ClusterId {
    ClusterId::from_uuid(Uuid::from_u128(number))
}

/// The backup of `state`, in `parts` parts.
pub(super) fn backup(state: &State, id: u128, parts: u32) -> Vec<Command> {
    let mut bytes = Vec::new();
    snapshot::write(state, &mut bytes).unwrap();
    let chunks = bytes.chunks(bytes.len().div_ceil(parts as usize));
    let restore = |(part, data): (u32, &[u8])| RestoreState { id: Uuid::from_u128(id), part, parts, data: data.into() };
    (0..).zip(chunks).map(restore).map(Command::RestoreState).collect()
}

/// A cluster with node 1, on which the one allocation of job `web` runs.
fn running(cluster: u128) -> Log {
    let mut log = Log::default();
    log.apply(form(cluster));
    log.register_node(1);
    log.register(testing::job("web", 1), 1);
    log.place("web", 1, &[(1, 1)]);
    log.report(1, ClientStatus::Running);
    log
}

/// The same cluster, far ahead. A server that has only the state of [`running`] is behind its backups.
fn ahead() -> State {
    let mut log = running(1);
    log.index += 100;
    log.register_node(1);
    log.state
}

#[test]
fn the_last_part_replaces_the_state_and_indexes_continue_above_all_earlier_ones() {
    let mut log = running(1);
    let parts = backup(&ahead(), 5, 3);
    log.register(testing::job("later", 1), 2);
    log.register_node(2);
    let seen = log.state.last_index();
    for part in &parts[..2] {
        assert_eq!(log.apply(part.clone()).reply, Reply::Done);
    }
    assert!(log.state.job(&key("later")).is_some(), "nothing changes before the last part");
    let applied = log.apply(parts[2].clone());
    assert_eq!(applied.reply, Reply::Done);
    assert!(applied.index > seen && applied.index == log.state.last_index());
    assert!(log.state.job(&key("later")).is_none() && log.state.job(&key("web")).is_some());
    for scope in [Scope::Table(Table::Jobs), Scope::Job(Table::Jobs, key("web")), Scope::Job(Table::Jobs, key("later"))]
    {
        assert!(log.state.scope_index(&scope) > seen, "{scope:?}");
    }
    // The proposer may repeat it if it got no reply.
    assert_eq!(log.apply(parts[2].clone()).reply, Reply::Done);
    assert_eq!(log.state.last_index().0, applied.index.0 + 1);
}

#[test]
fn nodes_must_register_again_and_their_allocations_are_unknown_until_then() {
    let mut log = running(1);
    let parts = backup(&ahead(), 5, 1);
    // Sessions that were opened after the backup are invalid, too.
    let epoch = log.register_node(1);
    let index = log.apply(parts[0].clone()).index;
    let node = log.state.node(&node_id(1)).unwrap().clone();
    assert_eq!((node.status, node.session.server), (NodeStatus::Initializing, RaftId(0)));
    assert!(node.session.epoch > epoch);
    let now = log.state.now();
    assert!(log.state.is_returning(&node, now.plus(Nanos::from_secs(299))));
    assert!(!log.state.is_returning(&node, now.plus(Nanos::from_secs(300))));
    assert_eq!((log.alloc(1).client_status, log.alloc(1).alloc_modify_index), (ClientStatus::Unknown, index));
    log.register_node(1);
    assert!(log.state.node(&node_id(1)).unwrap().is_ready());
    log.report(1, ClientStatus::Running);
    assert_eq!(log.alloc(1).client_status, ClientStatus::Running);
}

#[test]
fn the_backup_of_another_cluster_adds_its_clients_but_keeps_the_cluster_id() {
    let old = running(1);
    let mut log = Log::default();
    log.apply(form(2));
    let index = log.apply(backup(&old.state, 5, 1).remove(0)).index;
    assert_eq!(log.state.meta().cluster_id, Some(cluster_id(2)));
    assert!(log.state.has_taken_over(&cluster_id(1).to_string()));
    assert!(!log.state.has_taken_over(&cluster_id(2).to_string()) && !log.state.has_taken_over(""));
    assert!(index.0 > 1_000_000_000, "its clients may have seen higher indexes than that of the backup");
    // Clusters that the backed-up cluster had taken over belong to this one, too.
    let mut third = Log::default();
    third.apply(form(3));
    third.apply(backup(&log.state, 6, 1).remove(0));
    assert!([1, 2].iter().all(|id| third.state.has_taken_over(&cluster_id(*id).to_string())));
}

#[test]
fn a_restore_is_discarded_after_a_timeout_or_when_another_one_begins() {
    let mut log = running(1);
    let first = backup(&log.state, 5, 2);
    let second = backup(&log.state, 6, 2);
    log.apply(first[0].clone());
    log.apply(second[0].clone());
    assert_eq!(rejected(&log.apply(first[1].clone())), Some(RejectionKind::Conflict));
    log.apply(second[0].clone());
    log.now += 600;
    log.register_node(2);
    assert!(log.state.restore.is_none(), "it was discarded");
    assert_eq!(rejected(&log.apply(second[1].clone())), Some(RejectionKind::Conflict));
    assert!(log.state.node(&node_id(2)).is_some());
}

#[test]
fn a_damaged_backup_changes_nothing() {
    let mut log = running(1);
    let garbage = RestoreState { id: Uuid::from_u128(5), part: 0, parts: 1, data: Arc::from(&b"garbage"[..]) };
    assert_eq!(rejected(&log.apply(Command::RestoreState(garbage))), Some(RejectionKind::Invalid));
    assert!(log.state.job(&key("web")).is_some() && log.state.restore.is_none());
}

#[test]
fn a_snapshot_contains_the_parts_received_so_far() {
    let mut log = running(1);
    let parts = backup(&ahead(), 5, 3);
    log.apply(parts[0].clone());
    log.apply(parts[1].clone());
    let mut bytes = Vec::new();
    snapshot::write(&log.state, &mut bytes).unwrap();
    log.state = snapshot::read(&mut &bytes[..]).unwrap();
    assert_eq!(log.apply(parts[2].clone()).reply, Reply::Done);
    assert!(log.state.meta().restored.is_some());
}
