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

#[test]
fn settings_of_the_resolver_add_no_lines_to_its_file() {
    let dns = |dns: Value| with("service", &[("g/Networks", json!([{ "DNS": dns }]))]);
    judge(vec![
        (
            "addresses",
            dns(json!({"Servers": ["10.0.0.1", "fe80::1%eth0", "${attr.unique.network.ip-address}"]})),
            Accepted,
        ),
        (
            "name",
            dns(json!({"Servers": ["dns.example"]})),
            Refused("dns.servers: the name server \"dns.example\" is not"),
        ),
        ("after the interface", dns(json!({"Servers": ["fe80::1%a\nsearch b"]})), Refused("is not an IP address")),
        ("search", dns(json!({"Searches": ["a\nnameserver 10.0.0.1"]})), Refused("dns.searches:")),
        ("options", dns(json!({"Options": ["ndots:2 rotate"]})), Accepted),
    ]);
}

#[test]
fn a_report_stays_small_however_many_tasks_are_wrong() {
    let job = with("service", &[("g/Name", json!("g".repeat(100_000))), ("g/Tasks", json!(vec![json!({}); 1_000]))]);
    let report = rules(&canonical(job), None, &ctx());
    assert_eq!(report.errors.len(), 101);
    assert_eq!(report.errors[100].to_string(), "job: only the first 100 errors are listed");
    assert!(report.to_string().len() < 200_000);
}

#[test]
fn tags_beyond_a_limit_of_routes_are_refused() {
    let tags = json!([format!("traefik.http.routers.r.rule={}Host(`a`)", "(".repeat(20_000))]);
    let job =
        with("service", &[("g/Networks", http_network()), ("g/Services", json!([service(json!({ "Tags": tags }))]))]);
    judge(vec![("nested rule", job, Refused("tags: a rule is nested more than 32 levels deep"))]);
}

#[test]
fn the_patterns_of_a_job_are_limited_together() {
    let constraint =
        |number| json!({"LTarget": format!("${{meta.m{number}}}"), "RTarget": ".{1000}", "Operand": "regexp"});
    let constraints = |count: usize| with("service", &[("Constraints", (0..count).map(constraint).collect())]);
    judge(vec![
        ("76", constraints(76), Accepted),
        ("77", constraints(77), Refused("all patterns of the job together")),
    ]);
}

#[test]
fn defaults_do_not_multiply_a_long_name() {
    let service = service(json!({"Name": "${JOB}".repeat(1_000), "Checks": vec![json!({}); 100]}));
    let job =
        canonical(with("service", &[("Name", json!("n".repeat(MAX_JOB_NAME))), ("g/Services", json!([service]))]));
    assert!(serde_json::to_string(&job).unwrap().len() < 1 << 20);
    assert!(rules(&job, None, &ctx()).to_string().contains("name: is longer than 1024 bytes"));
}

#[test]
fn a_long_value_is_neither_inherited_nor_quoted_whole() {
    let job = canonical(with("service", &[("g/RestartPolicy", json!({"Mode": "a".repeat(300_000)}))]));
    assert_eq!(job.task_groups[0].tasks[0].restart_policy.as_ref().unwrap().mode.len(), 64);
    let job = canonical(with("service", &[("Type", json!("é".repeat(300_000)))]));
    let errors = rules(&job, None, &ctx()).errors;
    assert!(errors.iter().any(|error| error.message.contains("é…é")));
    assert!(errors.iter().all(|error| error.message.len() < 5_000));
}
