//! The published state: one writer, any number of readers with snapshots, and blocking queries that wait for changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use arc_swap::{ArcSwap, ArcSwapOption};
use orch_model::StateIndex;
use orch_state::{Changes, Scope, Scopes, State};
use orch_thread_safe::ThreadSafe;
use parking_lot::Mutex;
use tokio::sync::{Notify, broadcast, watch};

use super::first_results::FirstResults;

/// The most batches that a subscriber may lag behind. After that it must start over from a snapshot.
const MAX_LAG: usize = 1024;

/// The replicated state, as far as this server has applied it.
#[derive(Debug, ThreadSafe)]
pub struct Store {
    current: ArcSwap<State>,
    /// The state at the end of the log, with that index, while a restarted server does not know what is committed.
    unconfirmed: ArcSwapOption<(Arc<State>, u64)>,
    applied: watch::Sender<u64>,
    changes: broadcast::Sender<Arc<Changes>>,
    /// Index base of the state. Only restoring a backup changes it.
    index_base: watch::Sender<u64>,
    /// Notified when a snapshot from the leader has replaced the state.
    replaced: watch::Sender<()>,
    waiters: Mutex<BTreeMap<Scope, Waiters>>,
    pub(super) first_results: FirstResults,
}

/// Blocking queries that wait for changes in one scope.
#[derive(Debug, Default)]
struct Waiters {
    count: usize,
    notify: Arc<Notify>,
}

impl Store {
    /// Publishes `state`, which contains the log up to index `applied`.
    pub fn new(state: State, applied: u64) -> Self {
        Self {
            index_base: watch::Sender::new(state.meta().index_base),
            current: ArcSwap::from_pointee(state),
            unconfirmed: ArcSwapOption::empty(),
            applied: watch::Sender::new(applied),
            replaced: watch::Sender::new(()),
            changes: broadcast::Sender::new(MAX_LAG),
            waiters: Mutex::default(),
            first_results: FirstResults::default(),
        }
    }

    pub fn snapshot(&self) -> Arc<State> {
        self.current.load_full()
    }

    /// Like [`Store::snapshot`], but while a restarted server waits for a leader, with all entries of its log.
    ///
    /// It is only for certificates and the keys that sign them: an election needs those, and must refuse revoked servers.
    /// The last entries may never be committed. That does no harm, because a CA that they add is signed by its predecessor,
    /// and the certificate is replaced as soon as the confirmed state differs.
    pub fn with_unconfirmed(&self) -> Arc<State> {
        match self.unconfirmed.load().as_deref() {
            Some((state, index)) if *index > self.applied() => Arc::clone(state),
            Some(_) | None => self.snapshot(),
        }
    }

    pub(super) fn set_unconfirmed(&self, state: State, index: u64) {
        self.unconfirmed.store(Some(Arc::new((Arc::new(state), index))));
    }

    pub(super) fn clear_unconfirmed(&self) {
        self.unconfirmed.store(None);
    }

    /// Index of the last applied log entry.
    pub fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    /// Subscribes to changes, one message per published batch. A subscriber that lags must start over from a snapshot.
    pub fn subscribe(&self) -> broadcast::Receiver<Arc<Changes>> {
        self.changes.subscribe()
    }

    /// Notifies when a backup was restored. Everything derived from the earlier state is invalid then.
    pub fn restored(&self) -> watch::Receiver<u64> {
        self.index_base.subscribe()
    }

    /// Notifies when a snapshot from the leader was installed. [`Store::subscribe`] does not report its changes.
    pub fn replaced(&self) -> watch::Receiver<()> {
        self.replaced.subscribe()
    }

    /// Updates the index base, and wakes all waiters if it changed because a backup was restored.
    fn update_index_base(&self, base: u64) {
        if self.index_base.send_if_modified(|known| std::mem::replace(known, base) != base) {
            self.wake_all();
        }
    }

    /// Publishes the state after log index `applied`, and wakes waiters of the changed scopes. Only the applier calls
    /// it.
    pub fn publish(&self, state: State, applied: u64, mut changes: Changes) {
        let base = state.meta().index_base;
        self.current.store(Arc::new(state));
        self.applied.send_replace(applied);
        self.wake(&changes);
        // Subscribers do not use the scopes. Without them, a backlog of changes needs much less memory.
        changes.scopes = Scopes::default();
        self.update_index_base(base);
        // Fails only without subscribers.
        drop(self.changes.send(Arc::new(changes)));
    }

    /// Replaces the state by that of a snapshot from the leader, and wakes all waiters.
    pub fn replace(&self, state: State, applied: u64) {
        let base = state.meta().index_base;
        self.current.store(Arc::new(state));
        self.applied.send_replace(applied);
        self.wake_all();
        self.update_index_base(base);
        self.replaced.send_replace(());
    }

    fn wake(&self, changes: &Changes) {
        let waiters = self.waiters.lock();
        if waiters.is_empty() {
            return;
        }
        for scope in changes.scopes.iter() {
            if let Some(waiting) = waiters.get(scope) {
                waiting.notify.notify_waiters();
            }
        }
    }

    /// Wakes all blocking queries, for example when the server stops.
    pub fn wake_all(&self) {
        for waiting in self.waiters.lock().values() {
            waiting.notify.notify_waiters();
        }
    }

    /// Waits until log index `index` is applied. Returns `false` if `deadline` passes before.
    pub async fn wait_applied(&self, index: u64, deadline: Instant) -> bool {
        let mut applied = self.applied.subscribe();
        let reached = applied.wait_for(|applied| *applied >= index);
        tokio::time::timeout_at(deadline.into(), reached).await.is_ok_and(|waited| waited.is_ok())
    }

    /// Waits until the state has reached `index`, even if a backup is restored meanwhile. Returns `false` if `deadline`
    /// passes before.
    pub async fn wait_index(&self, index: StateIndex, deadline: Instant) -> bool {
        let mut applied = self.applied.subscribe();
        let reached = applied.wait_for(|applied| self.snapshot().meta().index_base.saturating_add(*applied) >= index.0);
        tokio::time::timeout_at(deadline.into(), reached).await.is_ok_and(|waited| waited.is_ok())
    }

    /// Waits until all servers know these rules.
    pub async fn wait_rules(&self, rules: u16) {
        let mut applied = self.applied.subscribe();
        // Fails only without a sender, which this store has.
        drop(applied.wait_for(|_| self.snapshot().rules() >= rules).await);
    }

    /// Waits until one of `scopes` has changed after index `after`, or until `deadline`.
    pub async fn wait(&self, scopes: &[Scope], after: StateIndex, deadline: Instant) {
        // The caller compares indexes itself, so a timeout needs no special result.
        drop(tokio::time::timeout_at(deadline.into(), self.changed(scopes, after)).await);
    }

    /// Waits until one of `scopes` has changed after index `after`, or the whole state was replaced.
    pub async fn changed(&self, scopes: &[Scope], after: StateIndex) {
        // A loop whose wait always ends at once must not keep its thread, which may be the one that serves the sockets.
        tokio::task::coop::consume_budget().await;
        // Register first and compare afterwards, or a change in between would be missed.
        let registration = Registration::new(self, scopes);
        let mut notified: Vec<_> = registration.notifies.iter().map(|notify| Box::pin(notify.notified())).collect();
        for waiting in &mut notified {
            waiting.as_mut().enable();
        }
        let state = self.snapshot();
        if scopes.iter().any(|scope| state.scope_index(scope) > after) || notified.is_empty() {
            return;
        }
        drop(state);
        futures::future::select_all(notified).await;
    }

    /// Number of waiting queries.
    pub fn waiting(&self) -> usize {
        self.waiters.lock().values().map(|waiters| waiters.count).sum()
    }
}

/// Registration of a waiter for some scopes. Dropping it unregisters.
struct Registration<'a> {
    store: &'a Store,
    scopes: &'a [Scope],
    notifies: Vec<Arc<Notify>>,
}

impl<'a> Registration<'a> {
    fn new(store: &'a Store, scopes: &'a [Scope]) -> Self {
        let mut waiters = store.waiters.lock();
        let notifies = scopes
            .iter()
            .map(|scope| {
                let waiting = waiters.entry(scope.clone()).or_default();
                waiting.count += 1;
                Arc::clone(&waiting.notify)
            })
            .collect();
        drop(waiters);
        Self { store, scopes, notifies }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut waiters = self.store.waiters.lock();
        for scope in self.scopes {
            if let Some(waiting) = waiters.get_mut(scope) {
                waiting.count -= 1;
                if waiting.count == 0 {
                    waiters.remove(scope);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use orch_state::Table;

    fn changed(state: &mut State, store: &Store, table: Table) {
        let mut changes = Changes::default();
        changes.scopes.insert(Scope::Table(table));
        store.publish(state.clone(), 1, changes);
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_is_woken_only_by_changes_in_its_scope() {
        let store = Arc::new(Store::new(State::default(), 0));
        let wait = {
            let store = Arc::clone(&store);
            tokio::spawn(async move {
                let began = tokio::time::Instant::now();
                let deadline = Instant::now() + Duration::from_secs(60);
                store.wait(&[Scope::Table(Table::Jobs)], StateIndex(1), deadline).await;
                began.elapsed()
            })
        };
        while store.waiting() == 0 {
            tokio::task::yield_now().await;
        }
        let mut state = State::default();
        changed(&mut state, &store, Table::Nodes);
        tokio::task::yield_now().await;
        assert!(!wait.is_finished(), "a change of nodes must not wake who waits for jobs");
        changed(&mut state, &store, Table::Jobs);
        assert!(wait.await.unwrap() < Duration::from_secs(1));
        assert_eq!(store.waiting(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn an_empty_state_has_no_changes() {
        let store = Store::new(State::default(), 0);
        let changed = store.changed(&[Scope::Table(Table::Enrolment)], store.snapshot().highest_scope_index());
        assert!(tokio::time::timeout(Duration::from_secs(60), changed).await.is_err());
    }

    #[tokio::test]
    async fn waits_that_end_at_once_let_other_tasks_run() {
        let store = Store::new(State::default(), 0);
        let other = tokio::spawn(async {});
        for _ in 0..1_000 {
            store.changed(&[Scope::Table(Table::Jobs)], StateIndex(0)).await;
        }
        assert!(other.is_finished());
    }
}
