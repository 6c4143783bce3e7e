//! Names that end up in paths, URLs and files.

use serde_json::json;

use super::*;
use crate::job::{MAX_JOB_NAME, MAX_TASK_NAME};

#[test]
fn the_name_of_a_task_is_one_plain_part_of_a_path() {
    let named = |name: &str| with("service", &[("t/Name", json!(name))]);
    judge(vec![
        ("parent", named(".."), Refused("cannot be `.` or `..`")),
        ("allocation", named("."), Refused("cannot be `.` or `..`")),
        ("three dots", named("..."), Accepted),
        ("hidden", named(".a"), Accepted),
    ]);
}

#[test]
fn names_have_a_maximum_length() {
    for (field, limit) in
        [("ID", MAX_JOB_NAME), ("Name", MAX_JOB_NAME), ("g/Name", MAX_JOB_NAME), ("t/Name", MAX_TASK_NAME)]
    {
        let of_length = |length: usize| with("service", &[(field, json!("n".repeat(length)))]);
        judge(vec![(field, of_length(limit), Accepted), (field, of_length(limit + 1), Refused("bytes; the limit is"))]);
    }
}
