//! Fuzzing of the parsers that read what users and instances send. A target passes if it returns without a panic.
//!
//! By default each target gets the same few inputs in every run. `FUZZ_FOR=10m` tries new ones for so long, and prints
//! their seed, which `FUZZ_SEED` takes to repeat a run. Mutation is blind: it does not follow coverage.

#![allow(clippy::unwrap_used, reason = "tests")]

mod corpus;
mod mutation;
mod targets;

use std::cell::RefCell;
use std::env;
use std::time::{Duration, Instant};

use orch_model::Nanos;
use orch_tests::report;
use proptest::sample::Index;
use proptest::test_runner::{Config, RngSeed, TestError, TestRunner};

/// Inputs between two looks at the clock, and of a run without `FUZZ_FOR`.
const BATCH: u32 = 200;

/// Feeds `target` with damaged inputs of `corpus`.
#[track_caller]
fn fuzz(target: fn(&str), corpus: &[String], words: &[&'static str]) {
    assert!(!corpus.is_empty(), "the corpus is missing");
    let setting = |name: &str| env::var_os(name).map(|value| value.into_string().unwrap());
    let duration = setting("FUZZ_FOR").map(|text| text.parse::<Nanos>().unwrap().to_std());
    let fresh = || duration.map_or(0, |_| uuid::Uuid::new_v4().as_u64_pair().0 >> 16);
    let first_seed = setting("FUZZ_SEED").map_or_else(fresh, |seed| seed.parse().unwrap());
    // A stack overflow ends the process without a report.
    report::line(format!("FUZZ_SEED={first_seed}"));
    let inputs = (proptest::arbitrary::any::<Index>(), mutation::edits(words));
    let input = |(at, edits): (Index, Vec<_>)| mutation::apply(&corpus[at.index(corpus.len())], &edits, corpus);
    let started = Instant::now();
    let slowest = RefCell::new((Duration::ZERO, String::new()));
    for (batches, seed) in (1..).zip(first_seed..) {
        let config =
            Config { cases: BATCH, rng_seed: RngSeed::Fixed(seed), failure_persistence: None, ..Config::default() };
        let outcome = TestRunner::new(config).run(&inputs, |case| {
            let text = input(case);
            let began = Instant::now();
            target(&text);
            if began.elapsed() > slowest.borrow().0 {
                slowest.replace((began.elapsed(), text));
            }
            Ok(())
        });
        if let Err(TestError::Fail(reason, case)) = outcome {
            panic!("FUZZ_SEED={seed}: {reason}\ninput: {:?}", input(case));
        }
        if duration.is_none_or(|duration| started.elapsed() >= duration) {
            let (time, text) = slowest.take();
            let file =
                format!("{}/fuzz-slowest-{}", env!("CARGO_TARGET_TMPDIR"), std::thread::current().name().unwrap());
            std::fs::write(&file, text).unwrap();
            return report::line(format!("{} inputs; the slowest took {}: {file}", batches * BATCH, report::ms(time)));
        }
    }
}

const HCL_WORDS: &[&str] = &[
    "{",
    "}",
    "[",
    "(",
    "${",
    "%{if true}",
    "<<EOT\n",
    "null",
    "[]",
    "{}",
    "!",
    "a ? ",
    "[for x in range(99) : ",
    "{a = ",
    "jsondecode(",
    "yamldecode(",
    "format(\"%999999s\", ",
    "setproduct(range(99), ",
    "indent(9999, ",
    "var.x",
    "1h",
    "-1s",
    "2562047h",
    "task \"t\" {\n",
    "dynamic \"port\" {\nfor_each = range(999)\nlabels = [port.key]\ncontent {\n",
];

const JSON_WORDS: &[&str] = &["[", "{\"a\":", "null", "true", "[]", "{}", "[null]", "\"\"", "\\ud800"];

#[test]
fn job_files() {
    fuzz(targets::job_file, &corpus::files(&["examples", "jobspec/tests/ok"], "hcl"), HCL_WORDS);
}

#[test]
fn jobs_in_json() {
    fuzz(targets::job_json, &corpus::files(&["jobspec/tests/ok"], "json"), JSON_WORDS);
}

#[test]
fn agent_configuration() {
    fuzz(targets::hcl1, &corpus::files(&["examples/agent"], "hcl"), HCL_WORDS);
}

#[test]
fn acl_policies() {
    fuzz(targets::policy, &corpus::of(corpus::POLICIES), HCL_WORDS);
}

#[test]
fn yaml_and_json_documents() {
    let words = [JSON_WORDS, &["&a [", "*a", "<<: *a", "- ", "? ", "!!binary ", "|\n ", "---\n"]].concat();
    fuzz(targets::documents, &corpus::of(corpus::DOCUMENTS), &words);
}

#[test]
fn compose_files() {
    let words = [
        "${", "${A:-", "$$", "}", "&a ", "*a", "<<: *a", "!reset ", "%{", "{{", "\"", "'", "\\", ": ", "\n  ", "-65535",
    ];
    fuzz(targets::compose, &corpus::of(corpus::COMPOSE), &words);
}

#[test]
fn kubernetes_manifests() {
    let words =
        ["$(", ")", "$$", "${", "%{", "{{", "`", "&a ", "*a", "---\n", "\"", ": ", "\n  ", "4294967295", "9E", "0"];
    fuzz(targets::kube, &corpus::of(corpus::KUBE), &words);
}

#[test]
fn patterns_and_durations() {
    let words =
        ["(", "(?i)", "[", "[^", "{1000}", "{0,999}", "|", "\\pL", "\\Q", "\\E", "[[:alpha:]]", "(?P<n>", "h", "µs"];
    fuzz(targets::go_syntax, &corpus::of(corpus::GO_SYNTAX), &words);
}

#[test]
fn cron_expressions() {
    let words = ["L", "W", "#", "?", "-", "/0", "31", "FEB", "SUN", "2099", "1970", "@yearly"];
    fuzz(targets::cron, &corpus::of(corpus::SCHEDULES), &words);
}

#[test]
fn route_tags() {
    let words =
        ["(", "!(", "`", "&&", "||", "{a:", "{1000}", "$1", "${", "@file", "m0", "chain.middlewares", "[0]", "1h"];
    fuzz(targets::route_tags, &corpus::route_tags(), &words);
}

#[test]
fn templates() {
    let words = [
        "{{",
        "}}",
        "{{-",
        "(",
        "(len ",
        "|",
        "$x",
        ".",
        "nil",
        "\"\"",
        "{{ range loop 999 }}",
        "{{ end }}",
        "{{ else }}",
        "{{ define \"a\" }}{{ template \"a\" }}{{ end }}",
        "printf \"%[9]*.999999d\"",
        "indent",
        "slice",
        "index",
        "divide",
    ];
    fuzz(targets::template, &corpus::templates(), &words);
}

#[test]
fn responses_of_instances() {
    let words = [
        "Content-Length: 3\r\n",
        "Transfer-Encoding: chunked\r\n",
        "ffffffffffffffff",
        ";a=b",
        "\r",
        "\t",
        "100",
        "204",
    ];
    fuzz(targets::response, &corpus::of(corpus::RESPONSES), &words);
}
