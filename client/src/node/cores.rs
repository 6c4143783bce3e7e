//! CPU cores: reserved ones belong to one task, all others are shared.
//!
//! When an allocation reserves cores, the client moves the other tasks of the node off them.

use std::collections::BTreeSet;

use tokio::sync::watch;

/// The machine's CPU cores, and which of them allocations have reserved.
#[derive(Debug)]
pub(crate) struct Cores {
    online: Vec<u16>,
    reserved: watch::Sender<BTreeSet<u16>>,
}

impl Cores {
    pub(crate) fn new(online: Vec<u16>) -> Self {
        Self { online, reserved: watch::Sender::default() }
    }

    /// Replaces the set of reserved cores; subscribers are notified if it changed.
    pub(crate) fn set_reserved(&self, cores: BTreeSet<u16>) {
        self.reserved.send_if_modified(|reserved| {
            let changed = *reserved != cores;
            *reserved = cores;
            changed
        });
    }

    /// Notifies of changes of the reserved cores.
    pub(crate) fn subscribe(&self) -> watch::Receiver<BTreeSet<u16>> {
        self.reserved.subscribe()
    }

    pub(crate) fn has_reserved(&self) -> bool {
        !self.reserved.borrow().is_empty()
    }

    /// The cores for tasks without reserved ones. If all are reserved, tasks share them anyway: they have to run
    /// somewhere.
    pub(crate) fn shared(&self) -> Vec<u16> {
        let reserved = self.reserved.borrow();
        let left: Vec<u16> = self.online.iter().copied().filter(|core| !reserved.contains(core)).collect();
        if left.is_empty() { self.online.clone() } else { left }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_cores_are_not_shared_until_they_are_released() {
        let cores = Cores::new(vec![0, 1, 2]);
        let changes = cores.subscribe();
        cores.set_reserved(BTreeSet::new());
        assert!(!changes.has_changed().unwrap() && !cores.has_reserved());
        cores.set_reserved([1].into());
        assert!(changes.has_changed().unwrap() && cores.has_reserved());
        assert_eq!(cores.shared(), [0, 2]);
        cores.set_reserved([0, 1, 2].into());
        assert_eq!(cores.shared(), [0, 1, 2]);
        cores.set_reserved(BTreeSet::new());
        assert_eq!(cores.shared(), [0, 1, 2]);
    }
}
