//! The verdicts of `tests/benches/beside`, for a benchmark whose figures are given.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

/// Takes the first line of its "binary" as its output, fails if that is `fail`, and notes whose turn it was.
const BENCHMARK: &str = r#"#!/bin/sh
basename "$ORCH_BIN" >> "$(dirname "$ORCH_BIN")/turns"
line=$(head -n 1 "$ORCH_BIN")
sed -i 1d "$ORCH_BIN"
echo "$line"
[ "$line" != fail ]
"#;

/// A directory with the benchmark, and the runs of all comparisons so far.
struct Comparison(TempDir);

impl Comparison {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let benchmark = directory.path().join("given");
        fs::write(&benchmark, BENCHMARK).unwrap();
        fs::set_permissions(&benchmark, fs::Permissions::from_mode(0o755)).unwrap();
        Self(directory)
    }

    /// Runs a round for each pair of outputs. Returns the marks of the figures that have one.
    fn marks(&self, old: &[impl AsRef<str>], new: &[impl AsRef<str>]) -> Vec<String> {
        fs::write(self.0.path().join("old"), lines(old)).unwrap();
        fs::write(self.0.path().join("new"), lines(new)).unwrap();
        let output = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/beside"))
            .args(["--rounds", &new.len().to_string(), "--keep", "kept", "old", "new", "given"])
            .current_dir(self.0.path())
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(printed.starts_with("== given"), "{output:?}");
        let is_mark = |word: &&str| ["WORSE", "again", "GAPS"].contains(word);
        let marks: Vec<_> = printed.split_whitespace().filter(is_mark).map(str::to_owned).collect();
        assert_eq!(output.status.success(), marks.is_empty(), "{output:?}");
        marks
    }
}

fn lines(outputs: &[impl AsRef<str>]) -> String {
    outputs.iter().flat_map(|output| [output.as_ref(), "\n"]).collect()
}

/// The marks of one figure, whose values in the rounds are given with their units.
fn marks_of(old: &[&str], new: &[&str]) -> Vec<String> {
    let printed = |values: &[&str]| values.iter().map(|value| format!("figure {value}")).collect::<Vec<_>>();
    Comparison::new().marks(&printed(old), &printed(new))
}

#[test]
fn a_time_is_worse_if_it_rises_and_a_rate_if_it_falls_by_more_than_a_tenth() {
    for (old, new, expected) in [
        ("100 ms", "109 ms", &[][..]),
        ("100 ms", "111 ms", &["WORSE"]),
        ("100 ms", "50 ms", &[]),
        ("950 ms", "1.1 s", &["WORSE"]),
        ("1 ms", "900 µs", &[]),
        ("100/s", "91/s", &[]),
        ("100/s", "89/s", &["WORSE"]),
        ("100/s", "200/s", &[]),
    ] {
        assert_eq!(marks_of(&[old; 5], &[new; 5]), expected, "{old} to {new}");
    }
}

#[test]
fn a_worse_median_with_a_good_round_or_of_few_rounds_asks_for_more() {
    assert_eq!(marks_of(&["10 ms"; 5], &["20 ms", "20 ms", "10 ms", "20 ms", "20 ms"]), ["again"]);
    assert_eq!(marks_of(&["10 ms"; 4], &["20 ms"; 4]), ["again"]);
}

#[test]
fn a_figure_that_a_round_lacks_is_marked() {
    assert_eq!(marks_of(&["10 ms"; 2], &["10 ms", "unknown"]), ["GAPS"]);
}

#[test]
fn a_failed_run_still_counts_when_rounds_are_added() {
    let comparison = Comparison::new();
    assert_eq!(comparison.marks(&["pass"], &["fail"]), ["WORSE"]);
    assert_eq!(comparison.marks(&["pass"; 3], &["pass"; 3]), ["WORSE"]);
}

#[test]
fn the_binaries_take_turns_at_being_first_also_when_rounds_are_added() {
    let comparison = Comparison::new();
    comparison.marks(&["pass"], &["pass"]);
    comparison.marks(&["pass"; 2], &["pass"; 2]);
    let turns = fs::read_to_string(comparison.0.path().join("turns")).unwrap();
    assert_eq!(turns, lines(&["old", "new", "new", "old", "old", "new"]));
}

#[test]
fn single_times_show_a_slower_tail_behind_an_equal_median() {
    let samples = |slowest: &str| format!("samples: request, µs: {}{}", "100 ".repeat(37), [slowest; 3].join(" "));
    let marks = |slowest| Comparison::new().marks(&vec![samples("200"); 5], &vec![samples(slowest); 5]);
    // 200 times have enough above p95, but not above p99.
    assert_eq!(marks("400"), ["WORSE"]);
    assert_eq!(marks("210"), [""; 0]);
}
