//! The counts of multiregion jobs.

use super::*;

/// The report in `region` on a group with this count that scales from 1 to 8. The west has a count of 4, the east of 0.
fn report(count: i64, region: &'static str) -> Report {
    let regions = json!({"Regions": [{"Name": "west", "Count": 4}, {"Name": "east", "Count": 0}]});
    let scaling = json!({"Min": 1, "Max": 8});
    let mut job =
        canonical(with("service", &[("Multiregion", regions), ("g/Count", count.into()), ("g/Scaling", scaling)]));
    job.specialise_for(region);
    rules(&job, None, &AdmissionContext { region, ..ctx() })
}

#[test]
fn the_bounds_of_scaling_apply_to_the_count_of_the_region() {
    assert_eq!(["elsewhere", "west", "east"].map(|region| report(0, region).is_accepted()), [true, true, false]);
}

#[test]
fn counts_of_regions_that_no_group_takes_are_warned_of() {
    let is_warned = |count| report(count, "west").warnings_text().contains("only to groups with `count = 0`");
    assert_eq!([0, 1].map(is_warned), [false, true]);
}
