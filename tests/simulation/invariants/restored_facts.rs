//! The restore of a cluster's own backup changes no allocation, node, volume, claim or token.

use super::Change;

pub(super) fn check(&Change { before, after, .. }: &Change<'_>) {
    let changed = [
        ("allocations", after.changed_allocs(before).count()),
        ("nodes", after.changed_nodes(before).count()),
        ("host volumes", after.changed_host_volumes(before).count()),
        ("claims", after.changed_volume_claims(before).count()),
        ("tokens", after.changed_acl_tokens(before).count()),
    ];
    for (table, count) in changed {
        assert_eq!(count, 0, "a restore changes {table}");
    }
}
