//! Rules of the `multiregion` block.

use std::collections::BTreeSet;

use super::Checks;
use crate::job::Multiregion;
use crate::region::{MAX_REGIONS, OnFailure};

pub(super) fn check(checks: &mut Checks<'_>, multiregion: &Multiregion) {
    let count = multiregion.regions.len();
    if !(1..=MAX_REGIONS).contains(&count) {
        return checks.refuse_block(format!("has {count} `region` blocks, but needs 1 to {MAX_REGIONS}"));
    }
    let mut names = BTreeSet::new();
    for region in &multiregion.regions {
        checks.block("region", &region.name, |checks| {
            if region.name.is_empty() || !names.insert(&region.name) {
                checks.refuse_block("each region needs a name of its own");
            }
            checks.refuse_if(region.count < 0, "count", "must not be negative");
        });
    }
    // A region's copy has that region's count in place of 0.
    let is_used = |count: i64| count == 0 || multiregion.regions.iter().any(|region| region.count == count);
    let has_counts = multiregion.regions.iter().any(|region| region.count > 1);
    if has_counts && !checks.job.task_groups.iter().any(|group| is_used(group.count)) {
        checks.warn("the counts of the regions have no effect: they apply only to groups with `count = 0`");
    }
    let Some(strategy) = &multiregion.strategy else { return };
    checks.block("strategy", "", |checks| {
        checks.refuse_if(strategy.max_parallel < 0, "max_parallel", "must not be negative");
        let is_unknown = OnFailure::parse(&strategy.on_failure).is_none();
        checks.refuse_if(is_unknown, "on_failure", "must be \"fail_all\" or \"fail_local\", or be left out");
    });
}
