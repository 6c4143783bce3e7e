//! Notifiers: the queue of their alerts, and what outlasts new settings and a restore.

use orch_model::RootKeyId;
use orch_model::keyring::RootKeyState;
use orch_model::notify::{Alert, MAX_NOTIFIERS, Notifier, NotifierScope, NotifierSettings};

use super::*;

fn change(log: &mut Log, name: &str, change: NotifierChange, is_by_operator: bool) -> Option<RejectionKind> {
    let command = ChangeNotifier { key: testing::notifier(name).key, change, is_by_operator };
    rejected(&log.apply(Command::ChangeNotifier(Box::new(command))))
}

fn put(scope: NotifierScope, has_same_url: bool) -> NotifierChange {
    let settings = NotifierSettings { scope, ..testing::notifier("team").settings };
    NotifierChange::Put { settings: Box::new(settings), has_same_url }
}

/// A log with the notifier `team` for the whole cluster.
fn log() -> Log {
    let mut log = Log::default();
    log.apply(Command::RaiseVersion(RaiseVersion { version: RULES }));
    let key = testing::root_key(RootKeyId::default(), RootKeyState::Active);
    log.apply(Command::ChangeRootKeys(ChangeRootKeys::Add { key, former: FormerKey { id: None, rekey: false } }));
    assert_eq!(change(&mut log, "team", put(NotifierScope::Cluster, false), true), None);
    log
}

fn stored(log: &Log) -> &Notifier {
    log.state.notifier(&testing::notifier("team").key).unwrap()
}

fn advance(log: &mut Log, step: NotifierStep) -> StateIndex {
    let command = AdvanceNotifier { key: stored(log).key.clone(), configured: stored(log).configured, step };
    log.apply(Command::AdvanceNotifier(Box::new(command)));
    StateIndex(log.index)
}

fn queue(log: &mut Log, namespace: &str, ended: i64) -> StateIndex {
    let alert = Alert { namespace: namespace.into(), ended: Timestamp(ended), ..Alert::default() };
    advance(log, NotifierStep::Queue(vec![alert]))
}

fn undelivered(log: &Log) -> Vec<&str> {
    stored(log).undelivered().map(|alert| alert.namespace.as_str()).collect()
}

#[test]
fn a_delivery_covers_only_what_was_queued_before_its_message() {
    let mut log = log();
    let first = queue(&mut log, "a", 0);
    queue(&mut log, "b", 0);
    advance(&mut log, NotifierStep::Delivered(first));
    assert_eq!(undelivered(&log), ["b"]);

    queue(&mut log, "a", 0);
    assert_eq!(undelivered(&log), ["b"], "a deposed leader queues the alert again");
    let end = queue(&mut log, "a", 5);
    advance(&mut log, NotifierStep::Delivered(end));
    queue(&mut log, "a", 5);
    assert_eq!((undelivered(&log), stored(&log).alerts.len()), (vec![], 1));
}

#[test]
fn a_new_receiver_hears_of_lasting_alerts_but_only_of_those_in_its_scope() {
    let mut log = log();
    queue(&mut log, "other", 0);
    let last = queue(&mut log, "default", 0);
    advance(&mut log, NotifierStep::Delivered(last));
    change(&mut log, "team", put(NotifierScope::Cluster, true), true);
    assert_eq!(undelivered(&log), [""; 0]);
    change(&mut log, "team", put(NotifierScope::Namespace, false), true);
    advance(&mut log, NotifierStep::Delivered(last));
    queue(&mut log, "other", 0);
    assert_eq!(undelivered(&log), ["default"]);
}

#[test]
fn a_tenant_changes_no_notifier_of_the_operator_and_has_a_limited_number() {
    let mut log = log();
    let own = || put(NotifierScope::Namespace, false);
    for refused in [own(), NotifierChange::Delete, NotifierChange::Mute(orch_model::Nanos(1))] {
        assert_eq!(change(&mut log, "team", refused, false), Some(RejectionKind::Forbidden));
    }
    let outcomes: Vec<_> =
        (0..MAX_NOTIFIERS).map(|number| change(&mut log, &number.to_string(), own(), false)).collect();
    assert_eq!(outcomes[MAX_NOTIFIERS - 2..], [None, Some(RejectionKind::TooMany)]);
}

#[test]
fn a_restore_neither_repeats_a_message_nor_forgets_an_alert_and_brings_a_deleted_notifier_back() {
    let mut log = log();
    change(&mut log, "deleted", put(NotifierScope::Namespace, false), true);
    queue(&mut log, "a", 0);
    let saved = log.state.clone();
    change(&mut log, "deleted", NotifierChange::Delete, true);
    let last = queue(&mut log, "b", 0);
    advance(&mut log, NotifierStep::Delivered(last));
    log.restore(&saved);
    assert_eq!((undelivered(&log), stored(&log).alerts.len(), log.state.notifiers().count()), (vec![], 2, 2));
}
