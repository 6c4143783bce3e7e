//! A map of limited size, for what a task can make the relay remember.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::Hash;
use std::time::Duration;

use tokio::time::Instant;

pub(super) const MAX_ENTRIES: usize = 4096;
/// An entry makes room for another only after so long without use. So a scan of the range cannot evict what works.
const PROTECTED_FOR: Duration = Duration::from_secs(600);

/// Entries stay while there is room: a pool may reconnect after hours, when no server answers.
#[derive(Debug)]
pub(super) struct RecentMap<K, V>(HashMap<K, (V, Instant)>);

impl<K, V> Default for RecentMap<K, V> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<K: Hash + Eq, V> RecentMap<K, V> {
    /// `None` if the key is new and the map is full.
    pub(super) fn get_or_insert(&mut self, key: K, make: impl FnOnce() -> V) -> Option<&V> {
        self.get_or_try_insert(key, || Some(make()))
    }

    /// Like [`Self::get_or_insert`], and also `None` if `make` has no value.
    pub(super) fn get_or_try_insert(&mut self, key: K, make: impl FnOnce() -> Option<V>) -> Option<&V> {
        let now = Instant::now();
        if self.0.len() >= MAX_ENTRIES && !self.0.contains_key(&key) {
            self.forget_unused();
            if self.0.len() >= MAX_ENTRIES {
                return None;
            }
        }
        let (value, used) = match self.0.entry(key) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert((make()?, now)),
        };
        *used = now;
        Some(value)
    }

    pub(super) fn forget_unused(&mut self) {
        let now = Instant::now();
        self.0.retain(|_, (_, used)| now - *used < PROTECTED_FOR);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_full_map_takes_a_new_key_only_in_place_of_long_unused_ones() {
        let mut map = RecentMap::default();
        assert_eq!((0..=MAX_ENTRIES).filter(|key| map.get_or_insert(*key, || "old").is_some()).count(), MAX_ENTRIES);
        tokio::time::advance(PROTECTED_FOR).await;
        let found = [0, MAX_ENTRIES, 0, 1].map(|key| *map.get_or_insert(key, || "new").unwrap());
        assert_eq!(found, ["old", "new", "old", "new"]);
    }
}
