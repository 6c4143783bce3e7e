//! Limits the memory of all instances of a process together.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use wasmtime::ResourceLimiter;

/// Size of a page of Wasm memory.
pub(super) const PAGE_BYTES: u64 = 64 << 10;
/// Estimated size of a table element in bytes.
const ELEMENT_BYTES: u64 = 16;

/// Memory limit that all instances share, and their current use.
#[derive(Debug)]
pub(super) struct MemoryBudget {
    limit: Option<u64>,
    used: AtomicU64,
}

impl MemoryBudget {
    /// `limit` is in bytes; `None` means unlimited.
    pub(super) fn new(limit: Option<u64>) -> Arc<Self> {
        Arc::new(Self { limit, used: AtomicU64::new(0) })
    }

    fn take(&self, bytes: u64) -> Result<(), OutOfMemory> {
        let Some(limit) = self.limit else { return Ok(()) };
        let fits = |used: u64| used.checked_add(bytes).filter(|used| *used <= limit);
        let taken = self.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits);
        taken.map(drop).map_err(|_| OutOfMemory { limit })
    }
}

/// The program exceeded its memory limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OutOfMemory {
    limit: u64,
}

impl fmt::Display for OutOfMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "out of memory: exceeded the {} MiB of the task's resources", self.limit >> 20)
    }
}

impl std::error::Error for OutOfMemory {}

/// Counts the memory of one instance against the budget until it is dropped.
#[derive(Debug)]
pub(super) struct MemoryMeter {
    budget: Arc<MemoryBudget>,
    used: u64,
}

impl MemoryMeter {
    pub(super) fn new(budget: &Arc<MemoryBudget>) -> Self {
        Self { budget: Arc::clone(budget), used: 0 }
    }

    /// Growing beyond the task's limit aborts the program, as the kernel would kill a native one. Growing beyond the
    /// `maximum` that the module declares itself only fails, which the program can handle.
    fn grow(&mut self, current: usize, desired: usize, maximum: Option<usize>, unit: u64) -> wasmtime::Result<bool> {
        if maximum.is_some_and(|maximum| desired > maximum) {
            return Ok(false);
        }
        let more = u64::try_from(desired.saturating_sub(current)).unwrap_or(u64::MAX).saturating_mul(unit);
        self.budget.take(more)?;
        self.used = self.used.saturating_add(more);
        Ok(true)
    }
}

impl ResourceLimiter for MemoryMeter {
    fn memory_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> wasmtime::Result<bool> {
        self.grow(current, desired, maximum, 1)
    }

    fn table_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> wasmtime::Result<bool> {
        self.grow(current, desired, maximum, ELEMENT_BYTES)
    }
}

impl Drop for MemoryMeter {
    fn drop(&mut self) {
        if self.budget.limit.is_some() {
            self.budget.used.fetch_sub(self.used, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_share_a_limit_and_release_their_memory_on_drop() {
        let budget = MemoryBudget::new(Some(100));
        let mut first = MemoryMeter::new(&budget);
        let mut second = MemoryMeter::new(&budget);
        assert!(first.memory_growing(0, 60, None).unwrap());
        assert!(!second.memory_growing(0, 60, Some(50)).unwrap(), "growing beyond the module's own maximum only fails");
        let error = second.memory_growing(0, 60, None).unwrap_err();
        assert!(error.downcast_ref::<OutOfMemory>().is_some());
        assert!(second.table_growing(1, 4, None).is_err() == (60 + 3 * 16 > 100));
        drop(first);
        assert!(second.memory_growing(0, 60, None).unwrap());
        assert!(MemoryMeter::new(&MemoryBudget::new(None)).memory_growing(0, usize::MAX, None).unwrap());
    }
}
