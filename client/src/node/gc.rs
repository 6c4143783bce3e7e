//! Garbage collection policy: selects the terminal allocations whose directories are removed. No I/O.
//!
//! It selects by number, disk space and inodes, the oldest first.

use std::time::Duration;

use orch_model::{AllocId, Timestamp};

use crate::config::GcConfig;

/// Terminal allocations this young are not collected for exceeding `max_allocs`: users may still want their logs.
const MIN_AGE: Duration = Duration::from_secs(60);

/// A terminal allocation that still has its directory. The servers know that it ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EndedAlloc {
    pub(crate) id: AllocId,
    pub(crate) ended_at: Timestamp,
    /// Whether a replacement may take over its data.
    pub(crate) keeps_data: bool,
}

/// Use of the file system that holds the allocation directories, in percent.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct DiskFill {
    pub(crate) space: f64,
    pub(crate) inodes: f64,
}

/// Why a directory is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GcReason {
    /// There are more directories than `gc_max_allocs`.
    Count,
    /// Disk usage is above `gc_disk_usage_threshold`.
    Disk,
    /// Inode usage is above `gc_inode_usage_threshold`.
    Inodes,
    /// Requested through the API.
    Asked,
}

impl GcReason {
    /// The value in logs and metrics.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Count => "count",
            Self::Disk => "disk",
            Self::Inodes => "inodes",
            Self::Asked => "asked",
        }
    }
}

/// The threshold that is exceeded, if any; disk space comes before inodes.
pub(crate) fn exceeded_threshold(fill: DiskFill, config: &GcConfig) -> Option<GcReason> {
    if fill.space > config.disk_usage_threshold {
        Some(GcReason::Disk)
    } else {
        (fill.inodes > config.inode_usage_threshold).then_some(GcReason::Inodes)
    }
}

/// Selects the allocations to collect now, oldest first.
///
/// A disk that awaits its replacement stays for as long as the servers keep its allocation: it is the instance's only data.
///
/// `directories` counts all allocations with a directory, running ones included. To get down to `max_allocs`, only
/// allocations older than [`MIN_AGE`] are collected. Above a threshold any may
/// go, `parallel_destroys` per call: the caller measures what that freed before the next call.
pub(crate) fn select(
    mut ended: Vec<EndedAlloc>,
    directories: usize,
    fill: DiskFill,
    config: &GcConfig,
    now: Timestamp,
) -> Vec<(AllocId, GcReason)> {
    ended.retain(|alloc| !alloc.keeps_data);
    ended.sort_by_key(|alloc| (alloc.ended_at, alloc.id));
    let surplus = directories.saturating_sub(config.max_allocs);
    let is_dispensable = |alloc: &&EndedAlloc| now.since(alloc.ended_at).to_std() >= MIN_AGE;
    let mut selected: Vec<_> =
        ended.iter().take(surplus).take_while(is_dispensable).map(|alloc| (alloc.id, GcReason::Count)).collect();
    if let Some(reason) = exceeded_threshold(fill, config) {
        let more = ended.iter().take(config.parallel_destroys).skip(selected.len());
        selected.extend(more.map(|alloc| (alloc.id, reason)));
    }
    selected
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const ROOMY: DiskFill = DiskFill { space: 50.0, inodes: 50.0 };
    /// Long after all allocations of these tests ended.
    const LATER: Timestamp = Timestamp(3_600_000_000_000);

    fn id(number: u128) -> AllocId {
        AllocId::from_uuid(Uuid::from_u128(number))
    }

    fn ended(number: u128, at: i64) -> EndedAlloc {
        EndedAlloc { id: id(number), ended_at: Timestamp(at), keeps_data: false }
    }

    #[test]
    fn the_oldest_are_collected_above_max_allocs_counting_running_ones() {
        let all = vec![ended(1, 30), ended(2, 10), ended(3, 20)];
        let config = GcConfig { max_allocs: 4, ..GcConfig::default() };
        let two_too_many = select(all.clone(), 6, ROOMY, &config, LATER);
        assert_eq!(two_too_many, [(id(2), GcReason::Count), (id(3), GcReason::Count)]);
        assert_eq!(select(all.clone(), 4, ROOMY, &config, LATER), []);
        assert_eq!(select(all, 100, ROOMY, &config, LATER).len(), 3, "running allocations are never collected");
    }

    #[test]
    fn recently_ended_allocations_are_collected_only_for_disk_space() {
        let now = Timestamp(100_000_000_000);
        let all = vec![ended(1, 0), ended(2, 90_000_000_000)];
        let config = GcConfig { max_allocs: 0, parallel_destroys: 2, ..GcConfig::default() };
        assert_eq!(select(all.clone(), 2, ROOMY, &config, now), [(id(1), GcReason::Count)]);
        let full = DiskFill { space: 81.0, ..ROOMY };
        assert_eq!(select(all, 2, full, &config, now), [(id(1), GcReason::Count), (id(2), GcReason::Disk)]);
    }

    #[test]
    fn data_for_a_replacement_is_not_collected_even_on_a_full_disk() {
        let now = Timestamp(100_000_000_000_000);
        let kept = EndedAlloc { keeps_data: true, ..ended(1, 0) };
        let all = vec![kept, ended(2, 10)];
        let config = GcConfig { max_allocs: 0, parallel_destroys: 2, ..GcConfig::default() };
        assert_eq!(select(all.clone(), 2, ROOMY, &config, now), [(id(2), GcReason::Count)]);
        let full = DiskFill { space: 81.0, ..ROOMY };
        assert_eq!(select(all, 2, full, &config, now), [(id(2), GcReason::Count)]);
    }

    #[test]
    fn above_a_threshold_the_oldest_are_collected_a_few_at_a_time() {
        let all: Vec<EndedAlloc> = (1..=5).map(|number| ended(number, 10)).collect();
        let config = GcConfig { parallel_destroys: 2, ..GcConfig::default() };
        let full = DiskFill { space: 80.5, inodes: 0.0 };
        assert_eq!(select(all.clone(), 5, full, &config, LATER), [(id(1), GcReason::Disk), (id(2), GcReason::Disk)]);
        let inodes = DiskFill { space: 80.0, inodes: 70.1 };
        assert_eq!(select(all.clone(), 5, inodes, &config, LATER)[0], (id(1), GcReason::Inodes));
        assert_eq!(select(all, 5, DiskFill { space: 80.0, inodes: 70.0 }, &config, LATER), []);
    }

    #[test]
    fn thresholds_and_the_number_at_a_time_are_configurable() {
        let collected = |config: GcConfig| {
            let all = (1..=5).map(|number| ended(number, 10)).collect::<Vec<_>>();
            select(all, 5, DiskFill { space: 50.0, inodes: 50.0 }, &config, LATER).len()
        };
        assert_eq!(collected(GcConfig::default()), 0);
        assert_eq!(collected(GcConfig { disk_usage_threshold: 40.0, ..GcConfig::default() }), 2);
        assert_eq!(collected(GcConfig { inode_usage_threshold: 40.0, parallel_destroys: 3, ..GcConfig::default() }), 3);
    }
}
