//! The same cases put to orch and to the program that it replaces.
//!
//! The cases and the answers of the peers are in `tests/compare`. Where `ORCH_PEERS` names the directory of their
//! programs, as in `make compare`, the peers are asked again. `UPDATE_GOLDEN=1` then records what they answer.

mod api;
mod clients;
mod commands;
mod consul;
mod cron;
mod csi;
mod differences;
mod drains;
mod drivers;
mod fmt;
mod instance;
mod migrate;
mod nomad;
mod proxy_client;
mod scrapers;
mod services;
mod shape;
mod telemetry;
mod traefik;
mod vault;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs};

use anyhow::{Result, ensure};
use orch_tests::nomad::peer;
use orch_tests::wait::try_wait_for;
use serde::de::DeserializeOwned;

use crate::SOON;

/// An answer that is to be recorded must have stayed the same for this long.
const SETTLED: Duration = Duration::from_secs(6);

/// By case: each question, followed by the lines of its answer.
type Answers = BTreeMap<String, String>;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn data_file(name: &str) -> PathBuf {
    root().join("tests/compare").join(name)
}

fn read_toml<T: DeserializeOwned>(name: &str) -> T {
    toml::from_str(&fs::read_to_string(data_file(name)).unwrap()).unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn is_updating() -> bool {
    env::var_os("UPDATE_GOLDEN").is_some()
}

/// Observes a cluster until its answers are the expected ones, and returns the last that it has seen.
///
/// Nothing is expected while answers are recorded: then it waits until they no longer change.
#[track_caller]
fn settle(is_expected: &dyn Fn(&Answers) -> bool, observe: &dyn Fn() -> Result<Answers>) -> Answers {
    let mut last = None;
    let mut since = Instant::now();
    let settled = try_wait_for(SOON, || {
        let answers = observe()?;
        if last.as_ref() != Some(&answers) {
            since = Instant::now();
        }
        let answers = last.insert(answers);
        ensure!(if is_updating() { since.elapsed() > SETTLED } else { is_expected(answers) }, "not settled");
        Ok(())
    });
    last.unwrap_or_else(|| panic!("there are no answers: {settled:?}"))
}

fn read_answers(name: &str) -> Answers {
    let text = fs::read_to_string(data_file(name)).unwrap_or_default();
    let cases = text.split("## ").skip(1).filter_map(|case| case.split_once('\n'));
    cases.map(|(case, answers)| (case.to_owned(), answers.to_owned())).collect()
}

/// Asserts that the file has these answers. `UPDATE_GOLDEN=1` writes them first.
#[track_caller]
fn assert_recorded(name: &str, answers: &Answers) {
    if is_updating() {
        let text: String = answers.iter().map(|(case, answers)| format!("## {case}\n{answers}")).collect();
        fs::write(data_file(name), text).unwrap();
    }
    assert_same(&format!("tests/compare/{name}"), &read_answers(name), answers);
}

#[track_caller]
fn assert_same(expected_by: &str, expected: &Answers, actual: &Answers) {
    let mut report = String::new();
    for case in expected.keys().chain(actual.keys().filter(|case| !expected.contains_key(*case))) {
        let [expected, actual] = [expected, actual].map(|answers| answers.get(case).map_or("", String::as_str));
        if expected != actual {
            report += &format!("## {case}\n{}", differing_answers(expected, actual));
        }
    }
    assert!(report.is_empty(), "- is {expected_by}, + is what was answered now:\n{report}");
}

/// Only the questions with different answers, and of those the lines that differ.
fn differing_answers(expected: &str, actual: &str) -> String {
    let [expected, actual] = [expected, actual].map(|answers| answers.split("? ").skip(1).collect::<Vec<_>>());
    let mut report = String::new();
    for position in 0..expected.len().max(actual.len()) {
        let [expected, actual] = [&expected, &actual].map(|answers| answers.get(position).copied().unwrap_or_default());
        if expected != actual {
            report += &format!("? {}\n", expected.lines().chain(actual.lines()).next().unwrap_or_default());
            for (sign, own, other) in [('-', expected, actual), ('+', actual, expected)] {
                let only_own = own.lines().filter(|line| !other.lines().any(|other| other == *line));
                report.extend(only_own.map(|line| format!("{sign} {line}\n")));
            }
        }
    }
    report
}
