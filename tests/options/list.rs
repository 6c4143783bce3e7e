//! A list of keys, and the checks that both lists share.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The section of a list; the lists begin with their meanings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Tested,
    Warned,
    Refused,
    Label,
    Redundant,
}

/// The status of each key, with the rest of its line.
pub(crate) struct List {
    file: &'static str,
    lines: BTreeMap<String, (Status, String)>,
}

impl List {
    pub(crate) fn read(file: &'static str) -> Self {
        let text = fs::read_to_string(format!("{ROOT}/tests/options/{file}")).unwrap();
        let mut status = None;
        let mut lines = BTreeMap::new();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            status = Some(match line {
                "[tested]" => Status::Tested,
                "[warned]" => Status::Warned,
                "[refused]" => Status::Refused,
                "[label]" => Status::Label,
                "[redundant]" => Status::Redundant,
                _ => {
                    let (key, rest) = line.split_once(' ').unwrap_or((line, ""));
                    let earlier = lines.insert(key.to_owned(), (status.unwrap(), rest.trim().to_owned()));
                    assert_eq!(earlier, None, "{file} has {key} twice");
                    continue;
                }
            });
        }
        Self { file, lines }
    }

    pub(crate) fn status(&self, key: &str) -> Option<Status> {
        self.lines.get(key).map(|(status, _)| *status)
    }

    /// The keys of a section, each with the rest of its line.
    pub(crate) fn section(&self, wanted: Status) -> impl Iterator<Item = (&str, &str)> {
        let lines = self.lines.iter().filter(move |(_, (status, _))| *status == wanted);
        lines.map(|(key, (_, rest))| (key.as_str(), rest.as_str()))
    }

    pub(crate) fn assert_has_exactly(&self, keys: &BTreeSet<String>) {
        let missing: Vec<_> = keys.iter().filter(|key| !self.lines.contains_key(*key)).collect();
        let unknown: Vec<_> = self.lines.keys().filter(|key| !keys.contains(*key)).collect();
        assert!(
            missing.is_empty() && unknown.is_empty(),
            "tests/options/{}: add a line for each of {missing:?}, and remove the lines of {unknown:?}",
            self.file
        );
    }
}

/// Adds the names of the tests that run by default, and those of the scheduler's scenario files.
fn find_tests(directory: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type().unwrap().is_dir() {
            if !name.starts_with('.') && !["target", "node_modules"].contains(&name.as_str()) {
                find_tests(&path, found);
            }
        } else if directory.ends_with("scenarios") {
            found.insert(name);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            for test in text.split("#[test]").skip(1).chain(text.split("#[tokio::test").skip(1)) {
                let Some((attributes, function)) = test.split_once("fn ") else { continue };
                found
                    .extend(function.split('(').next().filter(|_| !attributes.contains("#[ignore")).map(str::to_owned));
            }
        }
    }
}

#[test]
fn the_named_tests_exist() {
    let mut tests = BTreeSet::new();
    find_tests(Path::new(ROOT), &mut tests);
    for list in ["jobs.txt", "configuration.txt"].map(List::read) {
        let is_wrong = |(_, names): &(&str, &str)| !names.split(' ').all(|name| tests.contains(name));
        let wrong: Vec<_> = list.section(Status::Tested).filter(is_wrong).collect();
        assert!(wrong.is_empty(), "tests/options/{} names tests that do not exist: {wrong:#?}", list.file);
    }
}
