//! Status updates for the servers. One batch is in flight at a time. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orch_model::AllocId;
use orch_model::allocation::AllocUpdate;
use tokio::time::Instant;

use crate::session::UpdateBatch;

/// Maximum number of updates in a batch.
const BATCH: usize = 256;
/// Each starting allocation beyond this number adds a millisecond to the time between two batches.
const STARTS_WITHOUT_GAP: usize = 3;
const MAX_GAP: Duration = Duration::from_millis(50);

/// Updates that the servers have not committed yet: the latest of each allocation, and the batch in flight.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pending: BTreeMap<AllocId, AllocUpdate>,
    in_flight: Option<UpdateBatch>,
    sequence: u64,
    /// When the latest batch was sent.
    sent_at: Option<Instant>,
    /// Allocations that are about to report their start.
    starting: BTreeSet<AllocId>,
}

impl Outbox {
    /// Adds an update, replacing a pending one of the same allocation. Its health is kept, because runners report that
    /// only once.
    pub(super) fn put(&mut self, mut update: AllocUpdate) {
        let health = self.pending.get(&update.id).and_then(|pending| pending.health);
        update.health = update.health.or(health);
        self.pending.insert(update.id, update);
    }

    pub(super) fn set_starting(&mut self, id: AllocId, is_starting: bool) {
        if is_starting {
            self.starting.insert(id);
        } else {
            self.starting.remove(&id);
        }
    }

    /// The time until which the next batch collects further updates, if it does so `now`.
    ///
    /// Each batch costs the servers an entry of their log and a sync, and tasks start about as fast as a batch is
    /// committed. The gap shrinks with the number of starts to come, so the last of them is reported at once.
    pub(super) fn collects_until(&self, now: Instant) -> Option<Instant> {
        if self.in_flight.is_some() || self.pending.is_empty() || self.pending.len() >= BATCH {
            return None;
        }
        let gap = Duration::from_millis(u64::try_from(self.starting.len().saturating_sub(STARTS_WITHOUT_GAP)).ok()?);
        Some(self.sent_at? + gap.min(MAX_GAP)).filter(|end| now < *end)
    }

    /// Takes the next batch, unless one is in flight. Updates that `may_send` rejects stay pending.
    pub(super) fn next_batch(&mut self, now: Instant, may_send: impl Fn(&AllocUpdate) -> bool) -> Option<UpdateBatch> {
        if self.in_flight.is_some() {
            return None;
        }
        let chosen: Vec<AllocId> =
            self.pending.values().filter(|update| may_send(update)).map(|update| update.id).take(BATCH).collect();
        if chosen.is_empty() {
            return None;
        }
        let updates = chosen.into_iter().filter_map(|id| self.pending.remove_entry(&id)).collect();
        self.sequence += 1;
        let batch = UpdateBatch { sequence: self.sequence, updates };
        self.in_flight = Some(batch.clone());
        self.sent_at = Some(now);
        Some(batch)
    }

    /// The servers have committed all batches up to `sequence`. Returns when the batch in flight was sent, if it is
    /// among them.
    pub(super) fn committed(&mut self, sequence: u64) -> Option<Instant> {
        self.in_flight.take_if(|in_flight| in_flight.sequence <= sequence).and(self.sent_at)
    }

    /// The connection was lost: updates in flight become pending again, unless there are newer ones.
    pub(super) fn disconnected(&mut self) {
        for (id, update) in self.in_flight.take().into_iter().flat_map(|in_flight| in_flight.updates) {
            let health = update.health;
            let pending = self.pending.entry(id).or_insert(update);
            pending.health = pending.health.or(health);
        }
    }

    /// Drops the health of an allocation, which now belongs to another deployment.
    pub(super) fn drop_health(&mut self, id: AllocId) {
        let in_flight = self.in_flight.as_mut().and_then(|in_flight| in_flight.updates.get_mut(&id));
        for update in self.pending.get_mut(&id).into_iter().chain(in_flight) {
            update.health = None;
        }
    }

    /// Drops pending updates of an allocation that the servers have removed.
    pub(super) fn remove(&mut self, id: AllocId) {
        self.pending.remove(&id);
    }

    /// Number of allocations with uncommitted updates.
    pub(super) fn len(&self) -> usize {
        let in_flight = self.in_flight.as_ref().into_iter().flat_map(|in_flight| in_flight.updates.keys());
        self.pending.len() + in_flight.filter(|id| !self.pending.contains_key(id)).count()
    }

    /// Whether the allocation has uncommitted updates.
    pub(super) fn contains(&self, id: AllocId) -> bool {
        let in_flight = self.in_flight.as_ref();
        self.pending.contains_key(&id) || in_flight.is_some_and(|in_flight| in_flight.updates.contains_key(&id))
    }
}

#[cfg(test)]
mod tests {
    use orch_model::allocation::ClientStatus;
    use uuid::Uuid;

    use super::*;

    fn update(number: u128, client_status: ClientStatus) -> AllocUpdate {
        AllocUpdate {
            id: AllocId::from_uuid(Uuid::from_u128(number)),
            client_status,
            tasks: [].into(),
            health: None,
            services: None,
        }
    }

    fn next(outbox: &mut Outbox) -> Option<UpdateBatch> {
        outbox.next_batch(Instant::now(), |_| true)
    }

    fn statuses(batch: Option<UpdateBatch>) -> Vec<ClientStatus> {
        batch.into_iter().flat_map(|batch| batch.updates.into_values()).map(|update| update.client_status).collect()
    }

    #[test]
    fn updates_during_a_batch_are_sent_with_the_next_one() {
        let mut outbox = Outbox::default();
        outbox.put(update(1, ClientStatus::Pending));
        let first = next(&mut outbox).unwrap();
        outbox.put(update(1, ClientStatus::Running));
        outbox.put(update(2, ClientStatus::Pending));
        assert_eq!(next(&mut outbox), None);
        assert_eq!(outbox.committed(first.sequence - 1), None);
        assert!(outbox.committed(first.sequence).is_some());
        assert_eq!(statuses(next(&mut outbox)), [ClientStatus::Running, ClientStatus::Pending]);
    }

    /// An outbox whose first batch was sent at `sent_at` and is committed, with `starting` allocations to come.
    fn after_a_batch(sent_at: Instant, starting: u128) -> Outbox {
        let mut outbox = Outbox::default();
        (0..starting).for_each(|number| outbox.set_starting(update(number, ClientStatus::Pending).id, true));
        outbox.put(update(0, ClientStatus::Pending));
        assert_eq!(outbox.collects_until(sent_at), None, "the first batch must not wait");
        let first = outbox.next_batch(sent_at, |_| true).unwrap();
        outbox.committed(first.sequence).unwrap();
        outbox
    }

    #[test]
    fn the_gap_between_batches_follows_the_number_of_starts_to_come() {
        let now = Instant::now();
        for (starting, gap) in [(0, None), (3, None), (13, Some(10)), (1000, Some(50))] {
            let mut outbox = after_a_batch(now, starting);
            assert_eq!(outbox.collects_until(now), None, "there is nothing to send");
            outbox.put(update(0, ClientStatus::Running));
            assert_eq!(outbox.collects_until(now), gap.map(|gap| now + Duration::from_millis(gap)), "{starting}");
            assert_eq!(outbox.collects_until(now + MAX_GAP), None);
        }
    }

    #[test]
    fn the_last_start_and_a_full_batch_end_the_gap() {
        let now = Instant::now();
        for (starting, started) in [(100, 100), (1000, 256)] {
            let mut outbox = after_a_batch(now, starting);
            for update in (0..started).map(|number| update(number, ClientStatus::Running)) {
                outbox.set_starting(update.id, false);
                outbox.put(update);
            }
            assert_eq!(outbox.collects_until(now), None, "{started} of {starting}");
        }
    }

    #[test]
    fn a_lost_batch_is_sent_again_without_outdated_updates() {
        let mut outbox = Outbox::default();
        outbox.put(update(1, ClientStatus::Pending));
        outbox.put(update(2, ClientStatus::Running));
        next(&mut outbox).unwrap();
        outbox.put(update(1, ClientStatus::Complete));
        outbox.disconnected();
        assert_eq!(statuses(next(&mut outbox)), [ClientStatus::Complete, ClientStatus::Running]);
    }

    #[test]
    fn health_is_kept_when_a_newer_update_replaces_it() {
        let mut outbox = Outbox::default();
        let healthy = AllocUpdate { health: Some(true), ..update(1, ClientStatus::Running) };
        outbox.put(healthy);
        outbox.put(update(1, ClientStatus::Running));
        let first = next(&mut outbox).unwrap();
        outbox.put(update(1, ClientStatus::Failed));
        outbox.disconnected();
        let second = next(&mut outbox).unwrap();
        for batch in [first, second] {
            assert_eq!(batch.updates.into_values().next().unwrap().health, Some(true));
        }
    }

    #[test]
    fn updates_that_may_not_be_sent_stay_pending() {
        let mut outbox = Outbox::default();
        let is_terminal = |update: &AllocUpdate| update.client_status.is_terminal();
        outbox.put(update(1, ClientStatus::Running));
        assert_eq!(outbox.next_batch(Instant::now(), is_terminal), None);
        outbox.put(update(1, ClientStatus::Complete));
        assert_eq!(statuses(outbox.next_batch(Instant::now(), is_terminal)), [ClientStatus::Complete]);
    }
}
