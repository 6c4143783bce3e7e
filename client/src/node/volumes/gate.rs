//! Keeps tasks from starting on a volume while the agent works on its files.

use std::collections::BTreeMap;
use std::fmt;

use tokio::sync::watch;

/// An operation of the agent on the files of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VolumeWork {
    Update,
    Deletion,
    Import,
    Export,
    /// An export that freezes the volume's users.
    PausingExport,
}

impl fmt::Display for VolumeWork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Update => "an update",
            Self::Deletion => "a deletion",
            Self::Import => "an import",
            Self::Export | Self::PausingExport => "an export",
        })
    }
}

/// The volumes that are closed, by name, with what is done to them.
#[derive(Debug, Default)]
pub(crate) struct Gate(watch::Sender<BTreeMap<String, VolumeWork>>);

/// The volume opens again when this is dropped.
#[derive(Debug)]
pub(crate) struct ClosedVolume(watch::Sender<BTreeMap<String, VolumeWork>>, String);

impl Gate {
    /// Closes a volume for `work`. The error is the work that it is closed for already.
    pub(crate) fn close(&self, name: &str, work: VolumeWork) -> Result<ClosedVolume, VolumeWork> {
        let mut other = None;
        self.0.send_modify(|closed| {
            other = closed.get(name).copied();
            closed.entry(name.to_owned()).or_insert(work);
        });
        other.map_or_else(|| Ok(ClosedVolume(self.0.clone(), name.to_owned())), Err)
    }

    /// The work that a volume is closed for.
    pub(crate) fn work_on(&self, name: &str) -> Option<VolumeWork> {
        self.0.borrow().get(name).copied()
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<BTreeMap<String, VolumeWork>> {
        self.0.subscribe()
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
