//! The table of notifiers, and the faults of the leader's work.

use std::sync::Arc;

use orch_model::Namespace;
use orch_model::keyring::{Sealed, SealedRecord};
use orch_model::notify::{Fault, FaultKind, Notifier, NotifierKey};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    /// By namespace and name.
    pub fn notifiers(&self) -> impl Iterator<Item = &Arc<Notifier>> {
        self.notifiers.values()
    }

    pub fn notifiers_in(&self, namespace: &Namespace) -> impl Iterator<Item = &Arc<Notifier>> {
        self.notifiers().filter(move |notifier| notifier.key.namespace == *namespace)
    }

    pub fn notifier(&self, key: &NotifierKey) -> Option<&Arc<Notifier>> {
        self.notifiers.get(key)
    }

    /// Each with its kind and subject.
    pub fn faults(&self) -> impl Iterator<Item = (FaultKind, &str, &Fault)> {
        self.faults.iter().map(|((kind, subject), fault)| (*kind, subject.as_str(), fault))
    }
}

impl Tx<'_> {
    pub(crate) fn put_notifier(&mut self, notifier: Notifier) {
        let fields = [notifier.configured.0, notifier.alerts.len() as u64, notifier.undelivered().count() as u64];
        self.digest.name(DigestTag::Notifier, &notifier.key.name, &fields);
        self.touch(Table::Notifiers, Some(&notifier.key.namespace));
        self.state.notifiers.insert(notifier.key.clone(), Arc::new(notifier));
    }

    pub(crate) fn remove_notifier(&mut self, key: &NotifierKey) {
        self.state.notifiers.remove(key);
        self.digest.name(DigestTag::Gone, &key.name, &[]);
        self.touch(Table::Notifiers, Some(&key.namespace));
    }

    pub(super) fn reseal_notifier(&mut self, key: &NotifierKey, former: u64, url: Sealed) {
        let current = self.state.notifier(key).filter(|notifier| notifier.settings.url.nonce() == former);
        if let Some(mut notifier) = current.map(|notifier| Notifier::clone(notifier)) {
            notifier.settings.url = url;
            self.put_notifier(notifier);
        }
    }

    /// Sets the error of a fault, or ends the fault.
    pub(crate) fn put_fault(&mut self, kind: FaultKind, subject: &str, error: Option<&str>) {
        let key = (kind, subject.to_owned());
        let since = self.state.faults.remove(&key).map_or(self.now, |former| former.since);
        self.state.faults.extend(error.map(|error| (key, Fault { since, error: error.to_owned() })));
        self.digest.name(DigestTag::Fault, subject, &[kind as u64, error.is_some().into()]);
        self.touch(Table::Notifiers, None);
    }
}

pub(crate) fn sealed(state: &State) -> impl Iterator<Item = (&Sealed, SealedRecord)> {
    state.notifiers().map(|notifier| (&notifier.settings.url, notifier.key.sealed_record()))
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.notifiers().try_for_each(|notifier| writer.put(RecordTag::Notifier, &**notifier))?;
    state.faults().try_for_each(|record| writer.put(RecordTag::Fault, &record))
}

pub(crate) fn load(loader: &mut SnapshotLoader, notifier: Notifier) {
    loader.state.notifiers.insert(notifier.key.clone(), Arc::new(notifier));
}

pub(crate) fn load_fault(loader: &mut SnapshotLoader, (kind, subject, fault): (FaultKind, String, Fault)) {
    loader.state.faults.insert((kind, subject), fault);
}
