//! Notifiers: the requests of users, and the progress of the leader.
//!
//! An alert is queued in the state before it is sent, and marked as delivered afterwards. So a new leader neither loses a
//! message nor repeats one, unless its predecessor ended between the receiver's answer and the mark.

use std::collections::BTreeMap;

use orch_model::notify::{Alert, Fault, FaultKind, MAX_NOTIFIERS, Notifier, NotifierKey, NotifierSettings};
use orch_model::{Nanos, StateIndex, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Rejection, RejectionKind, Reply};
use crate::tx::Tx;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeNotifier {
    pub key: NotifierKey,
    pub change: NotifierChange,
    /// Whether the caller may change a notifier that an operator has added.
    pub is_by_operator: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NotifierChange {
    /// Create the notifier, or replace its settings. The proposer has validated them.
    Put {
        settings: Box<NotifierSettings>,
        /// Whether the URL is the stored one, which only the proposer can decrypt.
        has_same_url: bool,
    },
    /// Send nothing for this time. Zero ends a mute.
    Mute(Nanos),
    Delete,
}

impl ChangeNotifier {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let stored = tx.state.notifier(&self.key).map(|stored| Notifier::clone(stored));
        if stored.as_ref().is_some_and(|stored| stored.settings.is_of_operator) && !self.is_by_operator {
            return Reply::forbidden("Permission denied: only a management token may change this notifier");
        }
        match (&self.change, stored) {
            (NotifierChange::Put { settings, has_same_url }, stored) => {
                return self.put(tx, stored, settings, *has_same_url);
            }
            (NotifierChange::Mute(_) | NotifierChange::Delete, None) => return Reply::not_found("notifier not found"),
            (NotifierChange::Mute(_), Some(stored)) if stored.is_heartbeat() => {
                return Reply::invalid("without heartbeats, the switch raises its alarm: pause it at its own service");
            }
            (NotifierChange::Mute(time), Some(stored)) => {
                let muted_until = if *time > Nanos::ZERO { tx.now.plus(*time) } else { Timestamp::NONE };
                tx.put_notifier(Notifier { muted_until, ..stored });
            }
            (NotifierChange::Delete, Some(_)) => tx.remove_notifier(&self.key),
        }
        Reply::Done
    }

    fn put(&self, tx: &mut Tx<'_>, stored: Option<Notifier>, settings: &NotifierSettings, has_same_url: bool) -> Reply {
        let namespace = &self.key.namespace;
        if tx.state.namespace(namespace).is_none() {
            return Reply::not_found(format!("namespace not found: {:?}", namespace.as_str()));
        }
        if tx.state.root_key(&settings.url.key_id).is_none() {
            return Reply::invalid("the root key of this URL was removed in the meantime: try again");
        }
        if stored.is_none() && tx.state.notifiers_in(namespace).count() >= MAX_NOTIFIERS {
            let message = format!("a namespace has at most {MAX_NOTIFIERS} notifiers");
            return Reply::Rejected(Rejection::new(RejectionKind::TooMany, message));
        }
        let new = Notifier {
            key: self.key.clone(),
            settings: settings.clone(),
            muted_until: Timestamp::NONE,
            alerts: BTreeMap::new(),
            failure: None,
            delivered_at: Timestamp::NONE,
            configured: tx.index,
            create_index: tx.index,
        };
        let Some(stored) = stored else {
            tx.put_notifier(new);
            return Reply::Done;
        };
        let mut alerts = stored.alerts;
        alerts.retain(|_, alert| new.covers(alert));
        let is_same_receiver = has_same_url && settings.format == stored.settings.format;
        if !is_same_receiver {
            // The new receiver has heard of none of them.
            alerts.values_mut().for_each(|alert| alert.queued = Some(tx.index));
        }
        let failure = stored.failure.filter(|_| is_same_receiver);
        let muted_until = if new.is_heartbeat() { Timestamp::NONE } else { stored.muted_until };
        tx.put_notifier(Notifier {
            muted_until,
            settings: new.settings,
            configured: tx.index,
            alerts,
            failure,
            ..stored
        });
        Reply::Done
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceNotifier {
    pub key: NotifierKey,
    /// The step was decided for the settings of this index, which may have been replaced since.
    pub configured: StateIndex,
    pub step: NotifierStep,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NotifierStep {
    /// These alerts have begun, worsened or ended.
    Queue(Vec<Alert>),
    /// The receiver has taken the alerts that were queued up to this index.
    Delivered(StateIndex),
    Failed(String),
}

impl AdvanceNotifier {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let stored = tx.state.notifier(&self.key).filter(|stored| {
            // For another receiver, all alerts were queued again at a later index, so a late mark does no harm.
            stored.configured == self.configured || matches!(self.step, NotifierStep::Delivered(_))
        });
        let Some(mut notifier) = stored.map(|stored| Notifier::clone(stored)) else { return Reply::Done };
        match &self.step {
            NotifierStep::Queue(alerts) => {
                for alert in alerts {
                    let known = notifier.alerts.get(&alert.id()).filter(|known| !known.has_ended());
                    // A leader that has been replaced may have decided on an older state.
                    let is_news = match known {
                        Some(known) => alert.has_ended() || alert.severity < known.severity,
                        None => !alert.has_ended(),
                    };
                    if is_news && notifier.covers(alert) {
                        notifier.alerts.insert(alert.id(), Alert { queued: Some(tx.index), ..alert.clone() });
                    }
                }
            }
            NotifierStep::Delivered(index) => {
                for alert in notifier.alerts.values_mut() {
                    alert.queued.take_if(|queued| *queued <= *index);
                }
                notifier.alerts.retain(|_, alert| !alert.has_ended() || alert.queued.is_some());
                notifier.failure = None;
                notifier.delivered_at = tx.now;
            }
            NotifierStep::Failed(error) => {
                let since = notifier.failure.map_or(tx.now, |failure| failure.since);
                notifier.failure = Some(Fault { since, error: error.clone() });
            }
        }
        tx.put_notifier(notifier);
        Reply::Done
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportFaults {
    pub kind: FaultKind,
    /// Errors by subject. Other faults of this kind have ended.
    pub errors: BTreeMap<String, String>,
}

impl ReportFaults {
    /// Whether the state has just these faults already.
    pub fn is_known(&self, state: &crate::State) -> bool {
        let stored = state.faults().filter(|(kind, ..)| *kind == self.kind);
        let reported = self.errors.iter().map(|(subject, error)| (subject.as_str(), error));
        stored.map(|(_, subject, fault)| (subject, &fault.error)).eq(reported)
    }

    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let ended =
            tx.state.faults().filter(|(kind, subject, _)| *kind == self.kind && !self.errors.contains_key(*subject));
        for subject in ended.map(|(_, subject, _)| subject.to_owned()).collect::<Vec<_>>() {
            tx.put_fault(self.kind, &subject, None);
        }
        for (subject, error) in &self.errors {
            tx.put_fault(self.kind, subject, Some(error));
        }
        Reply::Done
    }
}
