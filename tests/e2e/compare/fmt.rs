//! `fmt` of orch and of Nomad.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use orch_tests::cli;

use super::{Answers, assert_recorded, assert_same, peer, read_answers, read_toml};

fn answers(program: &Path) -> Answers {
    let file = tempfile::Builder::new().suffix(".hcl").tempfile().unwrap();
    let formatted = |text: &str| {
        fs::write(&file, text).unwrap();
        let output = cli::output(Command::new(program).arg("fmt").arg(file.path()));
        assert_eq!(output.status, Some(0), "{output:?}");
        format!("? fmt\n{}", fs::read_to_string(&file).unwrap().replace('\r', "<CR>"))
    };
    let cases: BTreeMap<String, String> = read_toml("fmt/cases.toml");
    cases.iter().map(|(name, text)| (name.clone(), formatted(text))).collect()
}

#[test]
fn files_are_formatted_as_nomad_formats_them() {
    if let Some(nomad) = peer("nomad") {
        assert_recorded("fmt/answers.txt", &answers(&nomad));
    }
    assert_same("Nomad's text", &read_answers("fmt/answers.txt"), &answers(&cli::binary()));
}
