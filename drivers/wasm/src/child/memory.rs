//! Limits the memory of all instances of a process together, as the [`Ledger`] decides.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Frame;
use orch_host::memory::{heap_growth, release_pages_at_once, take_thread_growth};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::{Instant, timeout_at};
use wasmtime::ResourceLimiterAsync;
use wasmtime_wasi_http::WasiBody;

use super::ledger::{AccountId, FREE_HEAP, Growth, Ledger, MemoryLimits, Phase, Waited};
use crate::plan::CodePlan;

/// Estimated size of a table element in bytes.
const ELEMENT_BYTES: u64 = 16;
/// Time for which an instance waits for others to finish, before a larger one fails in its favour.
const PATIENCE: Duration = Duration::from_secs(1);

/// Estimated heap of a set of headers.
pub(super) fn heap_of_headers(headers: &http::HeaderMap) -> u64 {
    const ENTRY_BYTES: usize = 160;
    headers.iter().map(|(name, value)| (ENTRY_BYTES + name.as_str().len() + value.len()) as u64).sum()
}

/// An instance cannot have the memory that it wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum OutOfMemory {
    #[error("out of memory: exceeded the {0} MiB of the task's resources")]
    OfTask(u64),
    #[error("out of memory: exceeded the {0} MiB of max_request_memory")]
    OfRequest(u64),
    #[error("out of memory: it was the largest request when all had used up the {0} MiB of the task's resources")]
    Largest(u64),
}

/// The memory that all instances share.
#[derive(Debug)]
pub(super) struct MemoryBudget {
    limits: MemoryLimits,
    ledger: Mutex<Ledger>,
    /// Wakes the instance that the ledger has evicted.
    evictions: Mutex<BTreeMap<AccountId, Arc<Notify>>>,
    /// Tells that memory may have become available.
    changed: Notify,
    /// Tells the owner of idle instances to drop them.
    pub(super) shortage: Notify,
}

impl MemoryBudget {
    pub(super) fn new(plan: &CodePlan) -> Arc<Self> {
        let total = plan.memory.unwrap_or(u64::MAX);
        let each = plan.requests.and_then(|requests| requests.memory).unwrap_or(total).min(total);
        let limits = MemoryLimits { total, each, initial: plan.initial_memory };
        Arc::new(Self {
            limits,
            ledger: Mutex::new(Ledger::new(limits)),
            evictions: Mutex::default(),
            changed: Notify::new(),
            shortage: Notify::new(),
        })
    }

    /// The ledger, with the present size of the heap.
    fn current_ledger(&self) -> MutexGuard<'_, Ledger> {
        let mut ledger = self.ledger.lock();
        ledger.set_heap(heap_growth());
        // The ledger gives what is freed to others at once, and the kernel would count it twice.
        release_pages_at_once(ledger.has_heap());
        ledger
    }

    /// The task's memory in bytes.
    pub(super) const fn total(&self) -> u64 {
        self.limits.total
    }

    /// Tells those that wait for memory that a part of the heap is free again.
    pub(super) fn note_freed_heap(&self) {
        if self.ledger.lock().has_heap() {
            self.changed.notify_waiters();
        }
    }

    /// Opens an account, whether there is room or not.
    pub(super) fn open(self: &Arc<Self>, phase: Phase) -> MemoryMeter {
        let id = self.ledger.lock().open(phase);
        let evicted = Arc::new(Notify::new());
        self.evictions.lock().insert(id, Arc::clone(&evicted));
        MemoryMeter(MemoryAccount { budget: Arc::clone(self), id, evicted })
    }

    /// Whether another request may start.
    pub(super) fn has_room(&self) -> bool {
        self.current_ledger().has_room()
    }

    /// See [`Ledger::trusts_running`].
    pub(super) fn trust_running(&self) {
        self.ledger.lock().trusts_running = true;
    }

    /// See [`Ledger::capacity`].
    pub(super) fn capacity(&self) -> u64 {
        self.ledger.lock().capacity()
    }

    /// Completes at the first change after this call.
    pub(super) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    fn change(&self, change: impl FnOnce(&mut Ledger)) {
        change(&mut self.ledger.lock());
        self.changed.notify_waiters();
    }

    /// Tells the instances that must end. Fails if the one that wants to grow is among them.
    fn carry_out(&self, growth: Growth) -> Result<(), OutOfMemory> {
        let MemoryLimits { total, each, initial: _ } = self.limits;
        match growth {
            Growth::TooLarge if each < total => return Err(OutOfMemory::OfRequest(each >> 20)),
            Growth::TooLarge => return Err(OutOfMemory::OfTask(total >> 20)),
            Growth::Largest => return Err(OutOfMemory::Largest(total >> 20)),
            Growth::Granted | Growth::Wait => {}
            Growth::DropIdle => self.shortage.notify_one(),
            Growth::Evict(largest) => self.evict(largest),
        }
        Ok(())
    }

    fn evict(&self, id: AccountId) {
        if let Some(evicted) = self.evictions.lock().get(&id) {
            evicted.notify_one();
        }
    }
}

/// A handle to the memory of one instance.
#[derive(Debug, Clone)]
pub(super) struct MemoryAccount {
    budget: Arc<MemoryBudget>,
    id: AccountId,
    evicted: Arc<Notify>,
}

impl MemoryAccount {
    pub(super) fn used(&self) -> u64 {
        self.budget.ledger.lock().used_by(self.id)
    }

    pub(super) fn set_phase(&self, phase: Phase) {
        self.budget.change(|ledger| ledger.set_phase(self.id, phase));
    }

    /// See [`Ledger::record`].
    pub(super) fn record_success(&self) {
        self.budget.change(|ledger| ledger.record(self.id));
    }

    /// Waits until the instance must end for the sake of others.
    pub(super) async fn evicted(&self) -> OutOfMemory {
        self.evicted.notified().await;
        OutOfMemory::Largest(self.budget.limits.total >> 20)
    }

    /// See [`Ledger::charge_heap`]. Cheap while the heap is small.
    pub(super) fn charge_heap(&self, bytes: i64) -> Result<(), OutOfMemory> {
        if heap_growth() <= FREE_HEAP {
            return Ok(());
        }
        let growth = self.budget.current_ledger().charge_heap(self.id, bytes);
        self.budget.carry_out(growth)
    }

    /// Like [`Self::charge_heap`], for a task of the runtime other than the instance's. The instance ends if that fails.
    pub(super) fn charge_heap_from_outside(&self, bytes: i64) {
        if self.charge_heap(bytes).is_err() {
            self.evicted.notify_one();
        }
    }

    /// For a body that the instance writes: another task of the runtime frees its frames.
    pub(super) fn credit_frames(&self, body: WasiBody) -> WasiBody {
        let account = self.clone();
        let credit = move |frame: &Frame<Bytes>| {
            let bytes = frame.data_ref().map_or(0, Bytes::len) as u64;
            account.charge_heap_from_outside(-bytes.cast_signed());
        };
        body.inspect_frame(credit).boxed_unsync()
    }

    /// Runs `work`, and charges the instance with what it leaves on the heap.
    pub(super) async fn metered<T>(&self, work: impl Future<Output = wasmtime::Result<T>>) -> wasmtime::Result<T> {
        let mut work = pin!(work);
        poll_fn(|cx| {
            let _of_other_tasks = take_thread_growth();
            let polled = work.as_mut().poll(cx);
            if polled.is_pending() {
                self.charge_heap(take_thread_growth())?;
            }
            polled
        })
        .await
    }

    async fn take(&self, bytes: u64) -> Result<(), OutOfMemory> {
        let budget = &self.budget;
        let mut patient_until = None;
        let mut waited = Waited::Briefly;
        loop {
            let changed = pin!(budget.changed());
            let growth = budget.current_ledger().grow(self.id, bytes, waited);
            budget.carry_out(growth)?;
            if growth == Growth::Granted {
                if patient_until.is_some() {
                    // No request was admitted while this one waited.
                    budget.changed.notify_waiters();
                }
                return Ok(());
            }
            let until = patient_until.get_or_insert_with(|| Instant::now() + PATIENCE);
            if timeout_at(*until, changed).await.is_err() {
                *until += PATIENCE;
                waited = Waited::Long;
            }
        }
    }
}

/// Counts the memory of one instance against the budget until it is dropped.
#[derive(Debug)]
pub(super) struct MemoryMeter(pub(super) MemoryAccount);

impl MemoryMeter {
    /// Growing beyond the task's limit aborts the program, as the kernel would kill a native one. Growing beyond the
    /// `maximum` that the module declares itself only fails, which the program can handle.
    async fn grow(&self, current: usize, desired: usize, maximum: Option<usize>, unit: u64) -> wasmtime::Result<bool> {
        if maximum.is_some_and(|maximum| desired > maximum) {
            return Ok(false);
        }
        let more = u64::try_from(desired.saturating_sub(current)).unwrap_or(u64::MAX).saturating_mul(unit);
        self.0.take(more).await?;
        Ok(true)
    }
}

#[async_trait]
impl ResourceLimiterAsync for MemoryMeter {
    async fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        self.grow(current, desired, maximum, 1).await
    }

    async fn table_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        self.grow(current, desired, maximum, ELEMENT_BYTES).await
    }
}

impl Drop for MemoryMeter {
    fn drop(&mut self) {
        let MemoryAccount { budget, id, evicted: _ } = &self.0;
        budget.evictions.lock().remove(id);
        budget.change(|ledger| ledger.close(*id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codegen::Codegen;

    #[tokio::test(start_paused = true)]
    async fn an_instance_gets_the_memory_of_the_largest_once_that_has_ended() {
        let codegen = Codegen { epochs: false, fuel: false };
        let plan = CodePlan { path: "unused".into(), codegen, initial_memory: 0, memory: Some(100), requests: None };
        let budget = MemoryBudget::new(&plan);
        let mut large = budget.open(Phase::Handling);
        let mut small = budget.open(Phase::Handling);
        assert!(large.memory_growing(0, 90, None).await.unwrap());
        assert!(!small.memory_growing(0, 20, Some(10)).await.unwrap(), "beyond its own maximum, growing only fails");
        let end_large = async move {
            let error = large.0.evicted().await;
            drop(large);
            error
        };
        let (grown, error) = tokio::join!(small.memory_growing(0, 20, None), end_large);
        assert_eq!((grown.unwrap(), error), (true, OutOfMemory::Largest(0)));
        assert!(small.memory_growing(20, 101, None).await.unwrap_err().is::<OutOfMemory>());
    }
}
