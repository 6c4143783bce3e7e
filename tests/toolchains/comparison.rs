//! One probe, two hosts. `answers/NAME.txt` has what `wasmtime serve` answered, and below a case what orch answers instead.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use crate::hosts;
use crate::probe::{self, Callee, Observations};

const ORCH: &str = "  orch: ";

/// The cases in which orch may differ, and the words with which the manual gives the reason.
const DIFFERENCES: [(&[&str], &str); 4] = [
    (
        &["late trap", "late trap in http 1.0", "dropped body", "unfinished body", "sent trap"],
        "A body that its guest has not finished",
    ),
    (&["behind tls", "get", "method", "body", "chunks"], "The scheme and the host"),
    (
        &["unknown name", "unknown ca", "got nothing", "got part", "got no body in time", "damaged body"],
        "The error of an outgoing request",
    ),
    (&["work after the caller"], "A request whose caller has left"),
];

fn answers_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("toolchains/answers/{name}.txt"))
}

/// The recorded observations of the peer and of orch.
fn recorded(name: &str) -> (Observations, Observations) {
    let (mut peer, mut orch) = (Observations::new(), Observations::new());
    let mut case = String::new();
    for line in fs::read_to_string(answers_file(name)).unwrap().lines() {
        if let Some(own) = line.strip_prefix(ORCH) {
            orch.insert(case.clone(), own.to_owned());
            continue;
        }
        let (name, seen) = line.split_once(": ").unwrap();
        case = name.to_owned();
        peer.insert(case.clone(), seen.to_owned());
        orch.insert(case.clone(), seen.to_owned());
    }
    (peer, orch)
}

fn record(name: &str, peer: &Observations, orch: &Observations) {
    let mut text = String::new();
    for (case, seen) in peer {
        writeln!(text, "{case}: {seen}").unwrap();
        if orch[case] != *seen {
            writeln!(text, "{ORCH}{}", orch[case]).unwrap();
        }
    }
    fs::write(answers_file(name), text).unwrap();
}

#[track_caller]
fn assert_same(host: &str, seen: &Observations, expected: &Observations) {
    let differing = seen.iter().filter(|(case, seen)| expected.get(*case) != Some(seen));
    let differing: Vec<_> =
        differing.map(|(case, seen)| format!("{case}: {seen}\n  not {:?}", expected.get(case))).collect();
    assert!(differing.is_empty(), "under {host}:\n{}", differing.join("\n"));
}

fn under_orch(component: &Path) -> Observations {
    let (cluster, _) = hosts::cluster(component);
    let (_, guest) = hosts::serve(&cluster, "probe", component, "allowed_hosts = [\"*\"]", "");
    probe::observe(guest, &Callee::start())
}

/// Compares the probe under orch with the record.
#[track_caller]
pub(crate) fn with_record(name: &str, component: &Path) {
    let (peer, orch) = recorded(name);
    assert_same("orch", &under_orch(component), &orch);
    let manual = include_str!("../../docs/wasm.md");
    for case in peer.keys().filter(|case| peer[*case] != orch[*case]) {
        let is_explained = |(cases, words): &(&[&str], &str)| cases.contains(&case.as_str()) && manual.contains(words);
        assert!(DIFFERENCES.iter().any(is_explained), "the manual does not explain the difference in {case:?}");
    }
}

/// Compares the probe under both hosts with the record. With `UPDATE_GOLDEN=1`, records it first.
#[track_caller]
pub(crate) fn with_peer(name: &str, component: &Path) {
    let (_peer, guest) = hosts::serve_by_peer(component, &[]);
    let seen = probe::observe(guest, &Callee::start());
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        record(name, &seen, &under_orch(component));
    }
    assert_same("the peer", &seen, &recorded(name).0);
    with_record(name, component);
}
