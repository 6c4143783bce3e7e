//! Counts the starts of a confirmed binary that ended early, so that a binary that keeps crashing is withdrawn.
//!
//! The installed binary adds to the count, and the confirmed binary removes the count. So the file never changes its
//! form.

use std::fs;
use std::io::ErrorKind;

use tracing::warn;

use crate::Slots;

/// Holds the boot ID and the count.
const FILE: &str = "starts";

impl Slots {
    /// Records a start. Returns the number of earlier starts that are unsettled. Starts of earlier boots do not count,
    /// because a power cut is no failure.
    pub fn count_start(&self, boot_id: &str) -> u32 {
        let path = self.dir().join(FILE);
        let stored = fs::read_to_string(&path).unwrap_or_default();
        let count = stored.split_once(' ').filter(|(boot, _)| *boot == boot_id);
        let before = count.and_then(|(_, count)| count.parse().ok()).unwrap_or(0_u32);
        if let Err(error) = fs::write(&path, format!("{boot_id} {}", before.saturating_add(1))) {
            warn!(%error, "cannot count the starts of the upgraded binary");
        }
        before
    }

    /// Resets the count, because the agent has run long enough or stops in order.
    pub fn settle_starts(&self) {
        match fs::remove_file(self.dir().join(FILE)) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                warn!(%error, "cannot reset the starts of the upgraded binary");
            }
            Ok(()) | Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{SlotRecord, Slots};

    #[test]
    fn only_unsettled_starts_of_the_same_boot_count() {
        let dir = tempfile::tempdir().unwrap();
        let slots = Slots::new(dir.path());
        slots.save(&SlotRecord::default()).unwrap();
        assert_eq!(["a", "a", "a", "b", "b"].map(|boot| slots.count_start(boot)), [0, 1, 2, 0, 1]);
        slots.settle_starts();
        assert_eq!(slots.count_start("b"), 0);
    }
}
