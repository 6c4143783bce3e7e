//! The restore of a cluster's own backup changes no allocation, node, volume or claim, and takes back no launch.

use super::Change;

pub(super) fn check(&Change { before, after, .. }: &Change<'_>) {
    let changed = [
        ("allocations", after.changed_allocs(before).count()),
        ("nodes", after.changed_nodes(before).count()),
        ("host volumes", after.changed_host_volumes(before).count()),
        ("claims", after.changed_volume_claims(before).count()),
    ];
    for (table, count) in changed {
        assert_eq!(count, 0, "a restore changes {table}");
    }
    for row in before.jobs() {
        let key = row.job.key();
        let is_kept = after.job_row(&key).is_none_or(|now| now.last_launch >= row.last_launch);
        assert!(is_kept, "a restore takes back the last launch of {key}");
    }
}
