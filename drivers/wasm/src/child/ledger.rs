//! Decides which instance gets memory: which starts, grows, waits or fails. No I/O and no clock.

use std::collections::{BTreeMap, VecDeque};

/// Finished requests from which the need of the next is estimated.
const SAMPLES: usize = 32;
/// Memory that health checks may use beyond the task's, besides that with which an instance starts.
const CHECK_OVERDRAFT: u64 = 16 << 20;
/// Requests that start together before any has shown what it needs.
const FIRST_REQUESTS: u64 = 4;
/// The part of the host's heap that does not count against the task's memory.
pub(super) const FREE_HEAP: u64 = 8 << 20;
/// How far the heap may exceed the task's memory while evicted instances end.
const HEAP_OVERDRAFT: u64 = 4 << 20;
/// Resident bytes of a heap that has shrunk, for each byte in use.
const FRAGMENTATION: u64 = 3;
/// An instance with less of the heap is never the one that overdraws it.
const ORDINARY_HEAP: u64 = 1 << 20;

/// In bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct MemoryLimits {
    /// Of all instances together.
    pub(super) total: u64,
    /// Of one instance.
    pub(super) each: u64,
    /// With which an instance starts.
    pub(super) initial: u64,
}

pub(super) type AccountId = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// It may yet grow to the expected size, which stays reserved for it.
    Handling,
    /// It has sent the head of its response. A stream may last for hours, so it counts only with what it has.
    Responding,
    /// It waits to be reused.
    Idle,
    /// It answers a health check.
    Checking,
}

/// The memory of one instance.
#[derive(Debug)]
struct Account {
    used: u64,
    /// Its estimated part of the host's heap. The task's total counts the measured heap instead.
    on_heap: u64,
    /// Bytes for which it waits.
    wanted: u64,
    phase: Phase,
    /// It was told to end, and its memory is about to be free.
    is_evicted: bool,
}

impl Account {
    const fn held(&self) -> u64 {
        self.used + self.on_heap
    }

    const fn size(&self) -> u64 {
        self.held().saturating_add(self.wanted)
    }
}

/// The answer to an instance that wants more memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Growth {
    Granted,
    /// It would exceed the limit of one instance.
    TooLarge,
    /// Memory has run out, and it is the largest.
    Largest,
    /// It must ask again after a change.
    Wait,
    /// Like `Wait`, after the idle instances were told to end.
    DropIdle,
    /// Like `Wait`, after this instance was told to end.
    Evict(AccountId),
}

/// How long an instance has waited for memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Waited {
    Briefly,
    Long,
}

#[derive(Debug)]
pub(super) struct Ledger {
    limits: MemoryLimits,
    accounts: BTreeMap<AccountId, Account>,
    next_id: AccountId,
    /// The sizes of the last requests that succeeded.
    samples: VecDeque<u64>,
    /// Nine in ten of the samples are at most so large.
    usual_size: Option<u64>,
    /// Whether the first requests have run for long enough that their present sizes say something.
    pub(super) trusts_running: bool,
    /// Bytes of the host's heap beyond [`FREE_HEAP`]: connections, bodies on their way, and what handles hold.
    heap: u64,
    /// Its largest size since it was 0.
    peak_heap: u64,
}

impl Ledger {
    pub(super) fn new(limits: MemoryLimits) -> Self {
        Self {
            limits,
            accounts: BTreeMap::new(),
            next_id: 0,
            samples: VecDeque::new(),
            usual_size: None,
            trusts_running: false,
            heap: 0,
            peak_heap: 0,
        }
    }

    pub(super) fn open(&mut self, phase: Phase) -> AccountId {
        self.next_id += 1;
        self.accounts.insert(self.next_id, Account { used: 0, on_heap: 0, wanted: 0, phase, is_evicted: false });
        self.next_id
    }

    pub(super) fn close(&mut self, id: AccountId) {
        self.accounts.remove(&id);
    }

    pub(super) fn used_by(&self, id: AccountId) -> u64 {
        self.accounts.get(&id).map_or(0, |account| account.used)
    }

    /// An instance for a health check stays one.
    pub(super) fn set_phase(&mut self, id: AccountId, phase: Phase) {
        if let Some(account) = self.accounts.get_mut(&id).filter(|account| account.phase != Phase::Checking) {
            account.phase = phase;
        }
    }

    /// Learns from a request that has succeeded. One that failed says nothing about the next.
    pub(super) fn record(&mut self, id: AccountId) {
        let Some(account) = self.accounts.get(&id).filter(|account| account.phase != Phase::Checking) else { return };
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(account.used);
        let mut sizes: Vec<u64> = self.samples.iter().copied().collect();
        let rank = sizes.len() * 9 / 10;
        self.usual_size = Some(*sizes.select_nth_unstable(rank).1);
    }

    /// The requests that fit into the memory at once, by what is known of them.
    pub(super) fn capacity(&self) -> u64 {
        let each = self.usual_size.unwrap_or(self.limits.initial);
        self.limits.total.checked_div(each).unwrap_or(u64::MAX).max(1)
    }

    /// Whether another request may start.
    pub(super) fn has_room(&self) -> bool {
        let expected = self.expected_size();
        let mut committed = 0_u64;
        let mut is_alone = true;
        for account in self.accounts.values() {
            let size = match account.phase {
                _ if account.wanted > 0 => return false,
                Phase::Handling => account.used.max(expected),
                Phase::Responding | Phase::Idle => account.used,
                Phase::Checking => continue,
            };
            committed = committed.saturating_add(size);
            is_alone = false;
        }
        let needed = if is_alone { expected.min(self.limits.total / 2) } else { expected };
        committed.saturating_add(self.heap).saturating_add(needed) <= self.limits.total
    }

    pub(super) const fn has_heap(&self) -> bool {
        self.heap > 0
    }

    pub(super) fn set_heap(&mut self, bytes: u64) {
        let heap = bytes.saturating_sub(FREE_HEAP);
        if heap < self.heap {
            // An estimate misses what other tasks of the runtime have freed.
            self.accounts.values_mut().for_each(|account| account.on_heap = account.on_heap.min(heap));
        }
        self.heap = heap;
        self.peak_heap = if heap == 0 { 0 } else { self.peak_heap.max(heap) };
    }

    /// The heap with the holes that ended instances have left in its pages. It can reuse them, but guests cannot.
    fn resident_heap(&self) -> u64 {
        self.peak_heap.min(self.heap * FRAGMENTATION)
    }

    /// Takes note that the heap has changed by `growth` for an instance. That cannot wait, because it has happened.
    pub(super) fn charge_heap(&mut self, id: AccountId, growth: i64) -> Growth {
        let Some(account) = self.accounts.get_mut(&id) else { return Growth::Granted };
        account.on_heap = account.on_heap.saturating_add_signed(growth).min(self.heap);
        if account.is_evicted {
            return Growth::Largest;
        }
        if account.held() > self.limits.each {
            return Growth::TooLarge;
        }
        let is_filling_heap = growth > 0 && account.on_heap > ORDINARY_HEAP;
        let requests = || self.accounts.values().filter(|account| account.phase != Phase::Checking);
        let used: u64 = requests().map(|account| account.used).sum();
        let excess = (used + self.heap).saturating_sub(self.limits.total);
        let about_to_be_free: u64 = requests().filter(|account| account.is_evicted).map(Account::held).sum();
        if excess > HEAP_OVERDRAFT && is_filling_heap {
            return Growth::Largest;
        }
        if excess <= about_to_be_free {
            return Growth::Granted;
        }
        if requests().any(|account| account.phase == Phase::Idle) {
            return Growth::DropIdle;
        }
        self.evict_largest(id)
    }

    fn evict_largest(&mut self, asking: AccountId) -> Growth {
        let candidates = self.accounts.iter_mut().filter(|(_, account)| !account.is_evicted);
        let Some((&id, largest)) = candidates.max_by_key(|(_, account)| account.held()) else { return Growth::Wait };
        largest.is_evicted = true;
        if id == asking { Growth::Largest } else { Growth::Evict(id) }
    }

    fn expected_size(&self) -> u64 {
        let MemoryLimits { total, each, initial } = self.limits;
        match self.usual_size {
            Some(size) => size,
            None if self.trusts_running => self.accounts.values().map(|account| account.used).fold(initial, u64::max),
            None => (total / FIRST_REQUESTS).min(each).max(initial),
        }
    }

    pub(super) fn grow(&mut self, id: AccountId, more: u64, waited: Waited) -> Growth {
        let is_check = self.accounts.get(&id).is_some_and(|account| account.phase == Phase::Checking);
        // Checks do not count against requests, and have some memory of their own.
        let counted = self.accounts.values().filter(|account| is_check || account.phase != Phase::Checking);
        let used: u64 = counted.map(|account| account.used).sum();
        let used = used + self.resident_heap();
        let overdraft = if is_check { self.limits.initial + CHECK_OVERDRAFT } else { 0 };
        let Some(account) = self.accounts.get_mut(&id) else { return Growth::Largest };
        if account.is_evicted {
            return Growth::Largest;
        }
        if account.used.saturating_add(more) > self.limits.each {
            return Growth::TooLarge;
        }
        if used.saturating_add(more) <= self.limits.total.saturating_add(overdraft) {
            (account.used, account.wanted) = (account.used + more, 0);
            return Growth::Granted;
        }
        account.wanted = more;
        self.relieve(id, waited)
    }

    /// Memory has run out. Requests that will finish are waited for; an offender is not.
    fn relieve(&mut self, id: AccountId, waited: Waited) -> Growth {
        if self.accounts.values().any(|account| account.phase == Phase::Idle) {
            return Growth::DropIdle;
        }
        if self.accounts.values().any(|account| account.is_evicted) {
            return Growth::Wait;
        }
        let half = self.limits.total / 2;
        let own = self.accounts.get(&id).map_or(0, Account::size);
        let is_offender = self.used_by(id) > half;
        let is_deadlock = self.accounts.values().all(|account| account.wanted > 0 || account.used == 0);
        let held_by_waiting: u64 =
            self.accounts.values().filter(|account| account.wanted > 0).map(|account| account.used).sum();
        let largest = self.accounts.values().map(Account::held).max().unwrap_or(0);
        // Among equals, each that finishes makes room for one that waits.
        let is_hopeless = waited == Waited::Long && (largest / 2 >= own || held_by_waiting > half);
        if !is_offender && !is_deadlock && !is_hopeless {
            return Growth::Wait;
        }
        self.evict_largest(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn ledger() -> Ledger {
        Ledger::new(MemoryLimits { total: 300 * MIB, each: 300 * MIB, initial: MIB })
    }

    fn start(ledger: &mut Ledger, phase: Phase, mib: u64) -> AccountId {
        let id = ledger.open(phase);
        assert_eq!(ledger.grow(id, mib * MIB, Waited::Briefly), Growth::Granted);
        id
    }

    fn finish(ledger: &mut Ledger, mib: u64) {
        let id = start(ledger, Phase::Handling, mib);
        ledger.record(id);
        ledger.close(id);
    }

    /// Admits requests while there is room, and counts them.
    fn fill(ledger: &mut Ledger) -> usize {
        let mut admitted = 0;
        while ledger.has_room() {
            ledger.open(Phase::Handling);
            admitted += 1;
        }
        admitted
    }

    #[test]
    fn admission_follows_what_requests_were_seen_to_use() {
        assert_eq!(fill(&mut ledger()), 4, "nothing is known");
        let mut ledger = ledger();
        finish(&mut ledger, 10);
        assert_eq!((ledger.capacity(), fill(&mut ledger)), (30, 30));
    }

    #[test]
    fn slow_first_requests_count_with_their_present_size() {
        let mut ledger = ledger();
        start(&mut ledger, Phase::Handling, 20);
        ledger.trusts_running = true;
        assert_eq!(fill(&mut ledger), 14);
    }

    #[test]
    fn a_rare_large_request_and_one_that_failed_do_not_lower_admission() {
        let mut ledger = ledger();
        (0..20).for_each(|_| finish(&mut ledger, 10));
        finish(&mut ledger, 250);
        let leaking = start(&mut ledger, Phase::Handling, 300);
        assert_eq!(ledger.grow(leaking, MIB, Waited::Briefly), Growth::TooLarge);
        ledger.close(leaking);
        assert_eq!(fill(&mut ledger), 30);
    }

    #[test]
    fn a_stream_reserves_no_more_than_it_has() {
        let mut ledger = ledger();
        finish(&mut ledger, 200);
        let stream = start(&mut ledger, Phase::Handling, 1);
        assert!(!ledger.has_room());
        ledger.set_phase(stream, Phase::Responding);
        assert!(ledger.has_room());
        ledger.set_heap(FREE_HEAP + 100 * MIB);
        assert!(!ledger.has_room(), "slow callers have the rest");
    }

    #[test]
    fn equal_requests_wait_for_each_other() {
        let mut ledger = ledger();
        let running = [100, 100, 99].map(|mib| start(&mut ledger, Phase::Handling, mib));
        let late = start(&mut ledger, Phase::Handling, 1);
        assert_eq!(ledger.grow(late, 99 * MIB, Waited::Long), Growth::Wait);
        assert!(!ledger.has_room());
        ledger.close(running[0]);
        assert_eq!(ledger.grow(late, 99 * MIB, Waited::Long), Growth::Granted);
    }

    #[test]
    fn the_largest_fails_and_not_the_one_that_grows_last() {
        let mut ledger = ledger();
        let leaking = start(&mut ledger, Phase::Handling, 295);
        let small = start(&mut ledger, Phase::Handling, 5);
        assert_eq!(ledger.grow(small, MIB, Waited::Briefly), Growth::Wait);
        assert_eq!(ledger.grow(small, MIB, Waited::Long), Growth::Evict(leaking));
        assert_eq!(ledger.grow(small, MIB, Waited::Long), Growth::Wait, "one is enough");
        assert_eq!(ledger.grow(leaking, MIB, Waited::Briefly), Growth::Largest);
        ledger.close(leaking);
        assert_eq!(ledger.grow(small, MIB, Waited::Long), Growth::Granted);
    }

    #[test]
    fn a_request_with_most_of_the_memory_fails_at_once_and_so_does_one_in_a_deadlock() {
        let mut ledger = ledger();
        let [leaking, _] = [200, 100].map(|mib| start(&mut ledger, Phase::Handling, mib));
        assert_eq!(ledger.grow(leaking, MIB, Waited::Briefly), Growth::Largest);

        let mut ledger = self::ledger();
        let [first, second, third] = [110, 100, 90].map(|mib| start(&mut ledger, Phase::Handling, mib));
        assert_eq!(ledger.grow(first, MIB, Waited::Briefly), Growth::Wait);
        assert_eq!(ledger.grow(second, MIB, Waited::Briefly), Growth::Wait);
        assert_eq!(ledger.grow(third, MIB, Waited::Briefly), Growth::Evict(first));
    }

    fn fill_heap(ledger: &mut Ledger, id: AccountId, mib: u64) -> Growth {
        ledger.set_heap(FREE_HEAP + ledger.heap + mib * MIB);
        ledger.charge_heap(id, (mib * MIB).cast_signed())
    }

    #[test]
    fn the_instance_that_has_filled_the_heap_fails_and_not_the_one_that_adds_the_last_of_it() {
        let mut ledger = ledger();
        let [hoarder, other] = [1, 100].map(|mib| start(&mut ledger, Phase::Handling, mib));
        assert_eq!(fill_heap(&mut ledger, hoarder, 199), Growth::Granted);
        assert_eq!(fill_heap(&mut ledger, other, 1), Growth::Evict(hoarder));
        assert_eq!(fill_heap(&mut ledger, other, 1), Growth::Granted, "one is enough");
        assert_eq!(fill_heap(&mut ledger, other, 8), Growth::Largest, "the hoarder's memory is not free yet");
    }

    #[test]
    fn a_guest_does_not_get_the_holes_of_the_heap() {
        let mut ledger = ledger();
        let [survivor, _] = [1, 1].map(|mib| start(&mut ledger, Phase::Handling, mib));
        [290, 90].into_iter().for_each(|mib| ledger.set_heap(FREE_HEAP + mib * MIB));
        assert_eq!(ledger.grow(survivor, 100 * MIB, Waited::Briefly), Growth::Wait);
        ledger.set_heap(FREE_HEAP + 10 * MIB);
        assert_eq!(ledger.grow(survivor, 100 * MIB, Waited::Briefly), Growth::Granted);
    }

    #[test]
    fn a_stream_is_not_charged_for_more_than_the_heap_has() {
        let mut ledger = ledger();
        let stream = start(&mut ledger, Phase::Responding, 1);
        ledger.set_heap(FREE_HEAP + MIB);
        assert_eq!(ledger.charge_heap(stream, i64::MAX), Growth::Granted);
    }

    #[test]
    fn idle_instances_go_before_any_request_fails() {
        let mut ledger = ledger();
        start(&mut ledger, Phase::Idle, 100);
        let large = start(&mut ledger, Phase::Handling, 200);
        assert_eq!(ledger.grow(large, MIB, Waited::Long), Growth::DropIdle);
    }

    #[test]
    fn a_health_check_runs_when_requests_have_all_the_memory_and_takes_none_of_theirs() {
        let mut ledger = ledger();
        let large = start(&mut ledger, Phase::Handling, 299);
        let check = start(&mut ledger, Phase::Checking, 10);
        assert_eq!(ledger.grow(large, MIB, Waited::Briefly), Growth::Granted);
        assert_eq!(ledger.grow(check, 10 * MIB, Waited::Briefly), Growth::Wait);
    }
}
