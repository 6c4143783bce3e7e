//! The keys of job files, and `jobs.txt`.

use std::collections::BTreeSet;

use orch_jobspec::{KeyKind, ParseOptions, Severity, Source, check, parse, supported_keys};
use orch_model::admission::{AdmissionContext, VaultCluster, gates};

use crate::drivers::{self, TASKS};
use crate::list::{List, Status};

/// A valid job. A key that is warned of or refused takes the place of the comment with the name of its block.
const JOB: &str = include_str!("job.hcl");

/// Adds the keys of the block that the `headers` open, and of the blocks below it, as `block.key`.
///
/// Blocks with the same keys are read by the same code, so only the first of them counts.
fn add_keys(list: &List, headers: &[String], seen: &mut BTreeSet<Vec<&'static str>>, found: &mut BTreeSet<String>) {
    let text = format!("{} {{\n{}", headers.join(" {\n"), "}\n".repeat(headers.len()));
    let mut keys = supported_keys(Source::new("job.hcl", text));
    let depth = keys.iter().map(|key| key.block.0.len()).max().unwrap();
    keys.retain(|key| key.block.0.len() == depth && key.kind != KeyKind::Presence);
    keys.sort_by_key(|key| key.name);
    if !seen.insert(keys.iter().map(|key| key.name).collect()) {
        return;
    }
    let block = match headers.last().unwrap().as_str() {
        "scaling \"cpu\"" => "task_scaling",
        header => header.split(' ').next().unwrap(),
    };
    for key in keys {
        let path = format!("{block}.{}", key.name);
        let is_whole = matches!(list.status(&path), Some(Status::Warned | Status::Refused | Status::Label));
        assert!(found.insert(path), "two blocks with different keys are named `{block}`");
        let header = match key.kind {
            KeyKind::Labelled(_) => format!("{} \"cpu\"", key.name),
            KeyKind::Block | KeyKind::Blocks => key.name.to_owned(),
            _ => continue,
        };
        if !is_whole {
            add_keys(list, &[headers, &[header]].concat(), seen, found);
        }
    }
}

#[tokio::test]
async fn every_key_of_a_job_is_listed() {
    let list = List::read("jobs.txt");
    let mut keys = drivers::keys(&TASKS);
    add_keys(&list, &["job \"j\"".to_owned()], &mut BTreeSet::new(), &mut keys);
    list.assert_has_exactly(&keys);
}

fn diagnostics(text: &str) -> Vec<(Severity, String)> {
    let source = || Source::new("job.hcl", text);
    parse(source(), &ParseOptions::default()).unwrap_or_else(|error| panic!("{error}"));
    let vaults =
        [VaultCluster { name: "default".into(), identity: Default::default(), extra_claims: Default::default() }];
    let context = AdmissionContext { vaults: &vaults, ..AdmissionContext::new(&["exec"]) };
    let checked = check(source(), &ParseOptions::default(), &context);
    checked.diagnostics.to_vec().into_iter().map(|found| (found.severity, found.message)).collect()
}

#[tokio::test]
async fn keys_of_a_job_are_warned_of_or_refused_as_listed() {
    let list = List::read("jobs.txt");
    let usual = diagnostics(JOB);
    assert!(usual.iter().all(|(severity, _)| *severity == Severity::Warning), "{usual:#?}");
    for (status, expected) in [(Status::Warned, Severity::Warning), (Status::Refused, Severity::Error)] {
        for (key, value) in list.section(status) {
            if let Some(is_refused) = drivers::is_refused(&TASKS, key) {
                assert!(is_refused && status == Status::Refused, "{key} is not {status:?}");
                continue;
            }
            let (block, name) = key.split_once('.').unwrap();
            let mut found =
                diagnostics(&JOB.replace(&format!("# {block}\n"), &format!("{name} {value}\n").replace(';', "\n")));
            found.retain(|diagnostic| !usual.contains(diagnostic));
            let is_about_key = |message: &str| {
                message.contains(name) || gates::remaining().iter().any(|gate| message.ends_with(gate.sentence))
            };
            let is_named = found.iter().any(|(severity, message)| *severity == expected && is_about_key(message));
            let has_errors = found.iter().any(|(severity, _)| *severity == Severity::Error);
            assert!(is_named && has_errors == (status == Status::Refused), "{key} is not {status:?}: {found:#?}");
        }
    }
}
