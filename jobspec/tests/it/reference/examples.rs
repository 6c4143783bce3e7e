//! The examples of the page are valid, and show what the page says.

use std::collections::BTreeMap;

use orch_jobspec::{Diagnostics, ParseOptions, Source, check, supported_keys};
use orch_model::admission::{AdmissionContext, Step, VaultCluster, gates};
use orch_model::job::WorkloadIdentity;
use orch_model::time::Nanos;

use super::PAGE;
use super::sections::{self, Section};

const DRIVER: &str = "driver = \"docker\"\nconfig { image = \"shop:1\" }";

/// Completes an example to a job file, as its first line says.
fn job_file(example: &str) -> String {
    let Some(place) = example.lines().next().unwrap().strip_prefix("# in a ") else { return example.to_owned() };
    let task = |body: &str| format!("task \"app\" {{\n{DRIVER}\n{body}\n}}");
    let group = |body: &str| format!("group \"app\" {{\n{body}\n}}");
    let in_job = match place.trim_end_matches(" of a batch job") {
        "job" | "batch job" if example.contains("group \"") => example.to_owned(),
        "job" | "batch job" => format!("{example}\n{}", group(&task(""))),
        "group" => group(&format!("{example}\n{}", task(""))),
        "task" => group(&task(example)),
        other => panic!("an example cannot be in a {other}"),
    };
    let job_type = if place.ends_with("batch job") { "batch" } else { "service" };
    format!("job \"example\" {{\ntype = {job_type:?}\n{in_job}\n}}\n")
}

fn diagnostics(example: &str) -> Diagnostics {
    let identity =
        WorkloadIdentity { audience: vec!["vault.io".into()], ttl: Nanos::from_secs(3600), ..Default::default() };
    let vaults = [VaultCluster { name: "default".into(), identity, extra_claims: BTreeMap::new() }];
    let context = AdmissionContext { vaults: &vaults, ..AdmissionContext::new(&["docker", "exec", "raw_exec"]) };
    check(Source::new("example.hcl", job_file(example)), &ParseOptions::default(), &context).diagnostics
}

/// The sections of blocks, each with the nearest example: its own, or else the last one before it.
fn blocks_with_examples() -> Vec<(Section, String)> {
    let mut latest = String::new();
    let mut found = Vec::new();
    for section in sections::parse(PAGE).into_iter().filter(|section| !section.names().is_empty()) {
        latest = section.examples().into_iter().next().unwrap_or(latest);
        found.push((section, latest.clone()));
    }
    found
}

#[test]
fn examples_are_accepted_unless_their_block_is_refused() {
    for section in sections::parse(PAGE) {
        for example in section.examples() {
            let diagnostics = diagnostics(&example);
            assert_eq!(diagnostics.has_errors(), section.is_refused(), "{example}\n{diagnostics}");
            for diagnostic in diagnostics.to_vec() {
                let is_listed = gates::remaining().iter().any(|gate| diagnostic.message.ends_with(gate.sentence));
                assert!(is_listed, "{example}\n{diagnostics}");
            }
        }
    }
}

#[test]
fn every_block_has_an_example() {
    for (section, example) in blocks_with_examples() {
        let is_shown = supported_keys(Source::new("example.hcl", job_file(&example))).iter().any(|key| {
            let names = key.block.0.iter().map(|step| match step {
                Step::Block(name, _) | Step::Nth(name, _) | Step::Attr(name) => *name,
                Step::Key(name) => name.as_str(),
            });
            section.matched_length(&["job"].into_iter().chain(names).collect::<Vec<_>>()).is_some()
        });
        assert!(is_shown, "{} has no example", section.heading);
    }
}

#[test]
fn an_example_without_a_required_key_is_refused() {
    for (section, example) in blocks_with_examples() {
        let block = section.names()[0].rsplit('.').next().unwrap();
        for row in section.rows().iter().filter(|row| row.default == Some("required")) {
            let mut lines: Vec<&str> = example.lines().collect();
            let find = |word: &str, from: usize| {
                let found = (from..lines.len()).find(|at| lines[*at].split_whitespace().next() == Some(word));
                found.unwrap_or_else(|| panic!("the example of {} lacks `{word}`", section.heading))
            };
            let at = find(row.key, find(block, 0));
            lines.remove(at);
            assert!(diagnostics(&lines.join("\n")).has_errors(), "{block}.{} is not required", row.key);
        }
    }
}
