//! Bounds the memory of all archives that are being unpacked together. A limit for each would grow with their number.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::error::Error;

/// An import keeps the paths and attributes of directories until its end.
pub(super) static IMPORTS: MemoryBudget = MemoryBudget::new(256 << 20);
/// A move also keeps the paths of files. Imports cannot take its memory, and so cannot hold up a drain.
pub(super) static MOVES: MemoryBudget = MemoryBudget::new(512 << 20);

pub(super) struct MemoryBudget {
    limit: usize,
    used: AtomicUsize,
}

/// The part of a budget that one archive has, until the reservation is dropped.
pub(super) struct Reservation<'b> {
    budget: &'b MemoryBudget,
    bytes: usize,
}

impl MemoryBudget {
    const fn new(limit: usize) -> Self {
        Self { limit, used: AtomicUsize::new(0) }
    }

    pub(super) const fn reservation(&self) -> Reservation<'_> {
        Reservation { budget: self, bytes: 0 }
    }
}

impl Reservation<'_> {
    pub(super) fn grow(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes += bytes;
        let MemoryBudget { limit, used } = self.budget;
        if used.fetch_add(bytes, Ordering::Relaxed) + bytes <= *limit {
            return Ok(());
        }
        let mib = limit >> 20;
        let advice = if self.bytes > *limit { "" } else { " together with other copies to this node: try again later" };
        Err(Error::Invalid(format!(
            "the volume's paths and attributes of directories take more than {mib} MiB{advice}"
        )))
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archives_share_the_budget_while_they_last() {
        let budget = MemoryBudget::new(10);
        let mut first = budget.reservation();
        first.grow(6).unwrap();
        assert!(budget.reservation().grow(6).unwrap_err().to_string().contains("try again later"));
        drop(first);
        budget.reservation().grow(10).unwrap();
    }
}
