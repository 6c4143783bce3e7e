//! Compares `docs/templates.md` and the cases of `make compare` with the functions that exist.

use std::collections::BTreeSet;
use std::fs;

use orch_go_template::Limits;

use super::all;
use crate::{Local, Sandbox, Source, Template, render};

const PAGE: &str = include_str!("../../../../docs/templates.md");

/// The cells of all table rows.
fn rows() -> impl Iterator<Item = Vec<&'static str>> {
    let rows = PAGE.lines().filter(|line| line.starts_with("| "));
    rows.map(|line| line.trim_matches(['|', ' ']).split(" | ").collect())
}

#[test]
fn every_function_is_documented() {
    let documented: BTreeSet<&str> = rows().flat_map(|row| row[0].split('`').skip(1).step_by(2)).collect();
    let missing: Vec<_> = all().map(|(name, _)| name).filter(|name| !documented.contains(**name)).collect();
    assert!(missing.is_empty(), "docs/templates.md does not name {missing:?}");
}

#[test]
fn every_function_is_compared_with_nomad() {
    const CASES: &str = concat!(
        include_str!("../../../../tests/compare/nomad/cases.toml"),
        include_str!("../../../../tests/compare/vault/cases.toml"),
        include_str!("../../../../tests/compare/consul/cases.toml"),
    );
    let used: BTreeSet<&str> = CASES.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
    let missing: Vec<_> = all().map(|(name, _)| name).filter(|name| !used.contains(**name)).collect();
    assert!(missing.is_empty(), "no case in tests/compare calls {missing:?}");
}

#[test]
fn documented_examples_have_the_documented_result() {
    let dir = tempfile::tempdir().unwrap();
    let sandbox = Sandbox::new(dir.path().join("task"), dir.path().join("alloc"));
    fs::create_dir_all(dir.path().join("task/local")).unwrap();
    fs::write(dir.path().join("task/local/app.json"), r#"{"port":8080}"#).unwrap();
    let data = Local { env: [("NOMAD_PORT_http".to_owned(), "8080".to_owned())].into() };
    for row in rows() {
        let [_, example, result] = row[..] else { continue };
        let Some(text) = example.strip_prefix('`').and_then(|text| text.strip_suffix('`')) else { continue };
        let template = Template::new(Source::Inline(text.replace("\\|", "|")), "local/out");
        let rendered = render(&template, &data, &sandbox, Limits::default());
        // Results that are not constant are described in words.
        match result.strip_prefix('`').and_then(|result| result.split('`').next()) {
            Some(expected) => assert_eq!(String::from_utf8(rendered.unwrap().content).unwrap(), expected, "{text}"),
            // The services and nodes of a cluster are not known here, but the template must be valid.
            None => drop(rendered.map_err(|error| assert!(error.to_string().contains("are not available"), "{error}"))),
        }
    }
}
