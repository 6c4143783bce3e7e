//! Keeps tasks from starting on a volume while the agent works on its files.

use std::collections::BTreeMap;

use tokio::sync::watch;

/// The volumes that are closed, by name, with what is done to them.
#[derive(Debug, Default)]
pub(crate) struct Gate(watch::Sender<BTreeMap<String, &'static str>>);

/// The volume opens again when this is dropped.
#[derive(Debug)]
pub(crate) struct ClosedVolume(watch::Sender<BTreeMap<String, &'static str>>, String);

impl Gate {
    /// Closes a volume for `work`, such as "an import". The error is the work that it is closed for already.
    pub(crate) fn close(&self, name: &str, work: &'static str) -> Result<ClosedVolume, &'static str> {
        let mut other = None;
        self.0.send_modify(|closed| {
            other = closed.get(name).copied();
            closed.entry(name.to_owned()).or_insert(work);
        });
        other.map_or_else(|| Ok(ClosedVolume(self.0.clone(), name.to_owned())), Err)
    }

    /// The work that a volume is closed for.
    pub(crate) fn work_on(&self, name: &str) -> Option<&'static str> {
        self.0.borrow().get(name).copied()
    }

    pub(crate) async fn opened(&self, name: &str) {
        let _sender_is_in_self = self.0.subscribe().wait_for(|closed| !closed.contains_key(name)).await.is_ok();
    }
}

impl Drop for ClosedVolume {
    fn drop(&mut self) {
        self.0.send_if_modified(|closed| closed.remove(&self.1).is_some());
    }
}
