//! Variables: check-and-set, locks, and the keys that encrypt them.

use orch_model::keyring::{RootKeyState, Sealed, SealedRecord};
use orch_model::variable::{Variable, VariableLock};
use orch_model::{Nanos, RootKeyId};

use super::*;

fn key_id(number: u128) -> RootKeyId {
    RootKeyId::from_uuid(Uuid::from_u128(number))
}

fn items(byte: u8) -> Sealed {
    Sealed { key_id: key_id(1), bytes: [byte].into() }
}

fn put(byte: u8, check: Option<u64>, lock: Option<u128>) -> VariableChange {
    let check_index = check.map(StateIndex);
    let lock = lock.map(Uuid::from_u128);
    VariableChange::Put { items: items(byte), check_index, lock, same_since: None, readers: None }
}

fn lock(id: u128) -> VariableChange {
    let ttl = Nanos::from_secs(10);
    let delay = Nanos::from_secs(5);
    let lock = VariableLock { id: Uuid::from_u128(id), ttl, delay, renewed: Timestamp(0) };
    VariableChange::Lock { lock, items: items(0), replace: false }
}

/// A log with a root key and the namespaces.
fn log() -> Log {
    let mut log = Log::default();
    log.apply(Command::RaiseVersion(RaiseVersion { version: RULES }));
    let key = testing::root_key(key_id(1), RootKeyState::Active);
    let former = FormerKey { id: None, rekey: false };
    log.apply(Command::ChangeRootKeys(ChangeRootKeys::Add { key, former }));
    log
}

fn change(log: &mut Log, change: VariableChange) -> Option<RejectionKind> {
    let command = ChangeVariable { namespace: "default".into(), path: "app".into(), change };
    rejected(&log.apply(Command::ChangeVariable(Box::new(command))))
}

fn stored(log: &Log) -> &Variable {
    log.state.variable(&"default".into(), "app").unwrap()
}

#[test]
fn a_write_with_an_old_index_is_a_conflict() {
    let mut log = log();
    assert_eq!(change(&mut log, put(1, Some(7), None)), Some(RejectionKind::Conflict));
    assert_eq!(change(&mut log, put(1, Some(0), None)), None);
    let created = log.index;
    assert_eq!(change(&mut log, put(1, Some(0), None)), None, "the same command again");
    assert_eq!(stored(&log).modify_index, StateIndex(created));
    assert_eq!(change(&mut log, put(2, Some(0), None)), Some(RejectionKind::Conflict));
    assert_eq!(change(&mut log, put(2, Some(created), None)), None);
    assert_eq!(change(&mut log, put(3, None, None)), None);
    assert_eq!((stored(&log).create_index, stored(&log).items.bytes[0]), (StateIndex(created), 3));
    let delete = |check| VariableChange::Delete { check_index: Some(StateIndex(check)), lock: None };
    assert_eq!(change(&mut log, delete(created)), Some(RejectionKind::Conflict));
    let newest = stored(&log).modify_index.0;
    assert_eq!(change(&mut log, delete(newest)), None);
    assert!(log.state.variables().next().is_none());
}

#[test]
fn only_the_holder_of_a_lock_writes_until_its_delay_is_over() {
    let mut log = log();
    change(&mut log, put(1, None, None));
    assert_eq!(change(&mut log, lock(1)), None);
    assert_eq!(stored(&log).items, items(1), "locking keeps the items");
    for refused in
        [lock(2), put(2, None, None), put(2, None, Some(2)), VariableChange::Unlock { lock: Uuid::from_u128(2) }]
    {
        assert_eq!(change(&mut log, refused.clone()), Some(RejectionKind::Conflict), "{refused:?}");
    }
    assert_eq!(change(&mut log, put(2, None, Some(1))), None);
    assert!(stored(&log).lock.is_some(), "a write keeps the lock");
    let written = stored(&log).modify_index;
    log.now += 2;
    let renew = VariableChange::Renew { lock: Uuid::from_u128(1) };
    assert_eq!(change(&mut log, renew.clone()), None);
    assert_eq!(stored(&log).modify_index, written, "renewing wakes no reader");
    log.now += 10;
    assert_eq!(change(&mut log, renew), Some(RejectionKind::Conflict), "it has expired");
    assert_eq!(change(&mut log, put(3, None, Some(1))), Some(RejectionKind::Conflict));
    assert_eq!(change(&mut log, lock(2)), Some(RejectionKind::Conflict), "its delay is not over");
    change(&mut log, VariableChange::Expire { lock: Uuid::from_u128(1) });
    assert!(stored(&log).lock.is_some());
    log.now += 5;
    change(&mut log, VariableChange::Expire { lock: Uuid::from_u128(1) });
    assert_eq!(stored(&log).lock, None);
    assert_eq!(change(&mut log, lock(2)), None);
    assert_eq!(change(&mut log, VariableChange::Unlock { lock: Uuid::from_u128(2) }), None);
    assert_eq!(change(&mut log, put(3, None, None)), None);
}

#[test]
fn a_root_key_is_kept_while_a_variable_needs_it() {
    let mut log = log();
    change(&mut log, put(1, None, None));
    let former = FormerKey { id: Some(key_id(1)), rekey: true };
    let key = testing::root_key(key_id(2), RootKeyState::Active);
    log.apply(Command::ChangeRootKeys(ChangeRootKeys::Add { key, former }));
    let delete = |log: &mut Log| {
        rejected(&log.apply(Command::ChangeRootKeys(ChangeRootKeys::Delete { id: key_id(1), force: false })))
    };
    assert_eq!(delete(&mut log), Some(RejectionKind::Conflict));
    let former = stored(&log).items.nonce();
    let written = stored(&log).modify_index;
    let record = SealedRecord::Variable { namespace: "default".into(), path: stored(&log).path.clone() };
    for (nonce, key) in [(former + 1, key_id(1)), (former, key_id(2))] {
        let sealed = Sealed { key_id: key_id(2), bytes: [9].into() };
        let resealed = vec![Resealed { record: record.clone(), former: nonce, sealed }];
        log.apply(Command::ChangeRootKeys(ChangeRootKeys::Reseal(resealed)));
        assert_eq!((stored(&log).items.key_id, stored(&log).modify_index), (key, written));
    }
    assert_eq!(delete(&mut log), None);
    assert_eq!(change(&mut log, put(4, None, None)), Some(RejectionKind::Invalid), "encrypted with a removed key");
}

#[test]
fn a_namespace_with_variables_is_kept() {
    let mut log = log();
    let apps = ChangeVariable { namespace: "apps".into(), path: "a".into(), change: put(1, None, None) };
    let write = |log: &mut Log| rejected(&log.apply(Command::ChangeVariable(Box::new(apps.clone()))));
    assert_eq!(write(&mut log), Some(RejectionKind::Invalid));
    let namespace = orch_model::namespace::NamespaceSpec::named(&"apps".into());
    log.apply(Command::PutNamespace(PutNamespace { namespace: namespace.into() }));
    assert_eq!(write(&mut log), None);
    let deleted = log.apply(Command::DeleteNamespace(DeleteNamespace { name: "apps".into() }));
    assert_eq!(rejected(&deleted), Some(RejectionKind::Conflict));
}

/// Each encryption differs, so the proposer says whether the items are the same.
#[test]
fn a_write_of_the_same_items_changes_nothing_for_their_readers() {
    let mut log = log();
    change(&mut log, put(1, None, None));
    let first = stored(&log).items_index;
    let again =
        |same_since| VariableChange::Put { items: items(2), check_index: None, lock: None, same_since, readers: None };
    change(&mut log, again(Some(first)));
    assert_eq!((stored(&log).items_index, stored(&log).modify_index), (first, StateIndex(log.index)));
    let outdated = VariableChange::Put {
        items: items(3),
        check_index: None,
        lock: None,
        same_since: Some(StateIndex(1)),
        readers: None,
    };
    change(&mut log, outdated);
    assert_eq!(stored(&log).items_index, StateIndex(log.index), "the items were replaced in the meantime");
}

#[test]
fn readers_outlast_a_write_that_does_not_name_them_and_go_with_their_variable() {
    let mut log = log();
    let share = |job: &str, check_index| {
        let readers = Some([job.to_owned()].into());
        VariableChange::Put { items: items(1), check_index, lock: None, same_since: None, readers }
    };
    let counts = |log: &Log| ["web", "dump"].map(|job| log.state.variables_for_reader(&"default".into(), job).count());
    change(&mut log, share("web", None));
    change(&mut log, put(2, None, None));
    change(&mut log, share("dump", Some(StateIndex(1))));
    assert_eq!(counts(&log), [1, 0], "a write with a conflict has changed the readers");
    change(&mut log, share("dump", None));
    assert_eq!(counts(&log), [0, 1]);
    change(&mut log, VariableChange::Delete { check_index: None, lock: None });
    change(&mut log, put(3, None, None));
    assert_eq!(counts(&log), [0, 0]);
}
