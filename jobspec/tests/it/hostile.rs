//! Any input results in a job or in diagnostics, never in a panic.

use orch_jobspec::{ParseOptions, Source, check, parse_api_json};
use proptest::prelude::*;

use super::context;

const FULL: &str = include_str!("../ok/full.hcl");
const JSON: &str = include_str!("../ok/json_spelling.hcl");

fn exercise(text: &str) {
    let checked = check(Source::new("x.hcl", text), &ParseOptions::default(), &context());
    assert!(checked.parsed.is_some() || checked.diagnostics.has_errors(), "{text}");
    let _ = checked.diagnostics.to_string();
}

/// A job file with a part of its text replaced.
fn damaged(text: &'static str) -> impl Strategy<Value = String> {
    let words = prop::sample::select(vec![
        "",
        "\"",
        "{",
        "}",
        "${",
        "[]",
        "{}",
        "null",
        "-1",
        "1e400",
        "9223372036854775807",
        "\"x\"",
        "= [[1]]",
        "\n",
        "dynamic \"port\" {\nfor_each = [1]\ncontent {}\n}\n",
        "task \"t\" {}\n",
        "é",
    ]);
    (0..text.len(), 0..40_usize, words).prop_map(move |(start, length, word)| {
        let boundary = |mut at: usize| {
            while !text.is_char_boundary(at) {
                at -= 1;
            }
            at
        };
        let (start, end) = (boundary(start), boundary((start + length).min(text.len())));
        format!("{}{word}{}", &text[..start], &text[end.max(start)..])
    })
}

#[test]
fn blocks_that_tasks_inherit_count_for_each_task() {
    let large = r#"join("", [for i in range(250) : format("%4096s", "")])"#;
    let tasks = "dynamic \"task\" {\nfor_each = range(100)\nlabels = [\"t${task.key}\"]\ncontent {}\n}";
    for block in [format!("vault {{\nrole = {large}\n}}"), format!("secret \"s\" {{\npath = {large}\n}}")] {
        for body in [format!("{block}\ngroup \"g\" {{\n{tasks}\n}}"), format!("group \"g\" {{\n{block}\n{tasks}\n}}")] {
            let source = Source::new("x.hcl", format!("job \"j\" {{\n{body}\n}}\n"));
            let errors = orch_jobspec::parse(source, &ParseOptions::default()).err().unwrap();
            assert!(errors.to_string().contains("too much"), "{body}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn damaged_jobs_never_panic(text in damaged(FULL)) {
        exercise(&text);
    }

    #[test]
    fn damaged_json_never_panics(text in damaged(JSON)) {
        exercise(&text);
        let _ = parse_api_json(&Source::new("x.json", text));
    }

    #[test]
    fn random_text_never_panics(text in "[ -~\n{}\"$%=\\[\\]]{0,200}") {
        exercise(&text);
        exercise(&format!("job \"j\" {{\n{text}\n}}\n"));
        let _ = parse_api_json(&Source::new("x.json", text));
    }
}
