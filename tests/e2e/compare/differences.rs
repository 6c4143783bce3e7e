//! Deliberate differences from the peers: `tests/compare/differences.toml`, and its table in the manual.

use std::fs;

use serde::Deserialize;

use super::{Answers, assert_recorded, assert_same, is_updating, read_answers, read_toml, root};

const PAGE: &str = "docs/nomad-compatibility.md";
const BEGIN: &str = "<!-- from tests/compare/differences.toml -->\n";
const END: &str = "<!-- end -->";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Differences {
    difference: Vec<Difference>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Difference {
    peer: String,
    /// The directory of its cases in `tests/compare`, unless that has the name of the peer.
    suite: Option<String>,
    subject: String,
    /// What orch does instead.
    orch: String,
    reason: String,
    /// The cases that show it.
    #[serde(default)]
    cases: Vec<String>,
    /// Headers that would differ in all cases, and so are not compared.
    #[serde(default)]
    headers: Vec<String>,
    /// The same for fields of the API, by the end of their path.
    #[serde(default)]
    fields: Vec<String>,
}

fn of_suite(suite: &str) -> impl Iterator<Item = Difference> {
    let all = read_toml::<Differences>("differences.toml").difference.into_iter();
    all.filter(move |difference| difference.suite.as_ref().unwrap_or(&difference.peer).eq_ignore_ascii_case(suite))
}

pub(super) fn ignored_headers(suite: &str) -> Vec<String> {
    of_suite(suite).flat_map(|difference| difference.headers).collect()
}

pub(super) fn ignored_fields(suite: &str) -> Vec<String> {
    of_suite(suite).flat_map(|difference| difference.fields).collect()
}

/// The answers that orch should give: those of the peer, and its own in the listed cases.
pub(super) fn expected_of_orch(suite: &str) -> Answers {
    let mut expected = read_answers(&format!("{suite}/answers.txt"));
    expected.extend(read_answers(&format!("{suite}/answers-of-orch.txt")));
    expected
}

/// Asserts that orch answers as the peer does, except in the listed cases, where it answers as it is recorded to.
#[track_caller]
pub(super) fn assert_only_listed(suite: &str, mut of_orch: Answers) {
    let mut of_peer = read_answers(&format!("{suite}/answers.txt"));
    let mut differing = Answers::new();
    for case in of_suite(suite).flat_map(|difference| difference.cases) {
        let own = of_orch.remove(&case).unwrap_or_else(|| panic!("differences.toml: there is no case {case:?}"));
        assert_ne!(of_peer.remove(&case).as_ref(), Some(&own), "differences.toml: {case:?} does not differ");
        differing.insert(case, own);
    }
    assert_same("the peer's answer", &of_peer, &of_orch);
    assert_recorded(&format!("{suite}/answers-of-orch.txt"), &differing);
}

#[test]
fn the_manual_lists_all_differences() {
    let mut table = "| from | subject | orch | reason |\n| --- | --- | --- | --- |\n".to_owned();
    for Difference { peer, subject, orch, reason, .. } in read_toml::<Differences>("differences.toml").difference {
        table += &format!("| {peer} | {subject} | {orch} | {reason} |\n");
    }
    let page = fs::read_to_string(root().join(PAGE)).unwrap();
    let (before, rest) = page.split_once(BEGIN).unwrap();
    let (stored, after) = rest.split_once(END).unwrap();
    if is_updating() {
        fs::write(root().join(PAGE), [before, BEGIN, &table, END, after].concat()).unwrap();
    } else {
        assert!(stored == table, "{PAGE} is out of date: run this test with UPDATE_GOLDEN=1");
    }
}
