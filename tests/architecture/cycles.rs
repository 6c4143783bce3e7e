//! Dependency cycles between the top-level modules of a crate.

use std::collections::{BTreeMap, BTreeSet};

use super::crates::WITHOUT_CYCLES;
use super::sources;

/// The names directly after `crate::`, including those of a group in braces.
fn names_used(code: &str) -> BTreeSet<&str> {
    let is_name = |char: char| char.is_alphanumeric() || char == '_';
    let paths = code.split("crate::").skip(1);
    let groups = paths.flat_map(|path| match path.strip_prefix('{') {
        Some(group) => group.split(';').next().unwrap().split([',', '{', '}']).collect(),
        None => vec![path],
    });
    groups.map(|path| path.trim_start().split(|char| !is_name(char)).next().unwrap()).collect()
}

/// The top-level modules of a crate, each with the other modules that it uses outside of tests, and a file that does so.
fn module_uses(folder: &str, sources: &[(String, String)]) -> BTreeMap<String, BTreeMap<String, String>> {
    let root = format!("{folder}/src/");
    let files: Vec<(&str, &str)> =
        sources.iter().filter_map(|(path, text)| Some((path.strip_prefix(&root)?, text.as_str()))).collect();
    let module_of = |path: &str| path.split('/').next().unwrap().trim_end_matches(".rs").to_owned();
    let modules: BTreeSet<String> = files.iter().map(|(path, _)| module_of(path)).collect();
    // Names that `lib.rs` re-exports count for the module that defines them.
    let exports = files.iter().find(|(path, _)| *path == "lib.rs").map_or("", |(_, text)| text);
    let mut origins = BTreeMap::new();
    for export in exports.split("pub use ").skip(1).filter_map(|rest| rest.split(';').next()) {
        if let Some((module, names)) = export.trim_start_matches("self::").split_once("::") {
            let names = names.split(|char: char| !char.is_alphanumeric() && char != '_');
            // An inner module on the path may have the name of a top-level one.
            let names = names.filter(|name| !name.is_empty() && !modules.contains(*name));
            origins.extend(names.map(|name| (name.to_owned(), module.to_owned())));
        }
    }
    let mut uses: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    for (path, text) in files {
        let module = module_of(path);
        if module == "lib" || module == "main" || path.ends_with("tests.rs") || path.contains("/tests/") {
            continue;
        }
        let code = text.split("#[cfg(test)]\nmod ").next().unwrap();
        let code: String = code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        let used = names_used(&code).into_iter().map(|name| origins.get(name).map_or(name, String::as_str).to_owned());
        let used = used.filter(|name| modules.contains(name) && *name != module);
        uses.entry(module.clone()).or_default().extend(used.map(|name| (name, path.to_owned())));
    }
    uses
}

#[test]
fn top_level_modules_have_no_dependency_cycles() {
    let sources = sources();
    let mut wrong = Vec::new();
    for folder in WITHOUT_CYCLES {
        let mut uses = module_uses(folder, &sources);
        // Modules that use none of the rest, or that none of the rest uses, are in no cycle.
        loop {
            let left: BTreeSet<String> = uses.keys().cloned().collect();
            uses.values_mut().for_each(|used| used.retain(|name, _| left.contains(name)));
            let used: BTreeSet<String> = uses.values().flat_map(|used| used.keys().cloned()).collect();
            uses.retain(|module, uses| !uses.is_empty() && used.contains(module));
            if uses.len() == left.len() {
                break;
            }
        }
        for (module, used) in uses {
            wrong.extend(used.iter().map(|(name, path)| format!("{folder}: {module} uses {name} in {path}")));
        }
    }
    assert!(wrong.is_empty(), "dependency cycles between top-level modules:\n{}", wrong.join("\n"));
}
