//! Rules for the source tree: dependencies between crates, lints, `unsafe` code and the length of files.

#![allow(clippy::unwrap_used, reason = "tests")]

#[path = "architecture/crates.rs"]
mod crates;
#[path = "architecture/cycles.rs"]
mod cycles;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, Package};

use crate::crates::{
    ALLOWED_DEPENDENCIES, ALLOWED_DEV_DEPENDENCIES, BANNED_DEPENDENCIES, BUILD_AIDS, UNRESTRICTED, UNSAFE_ALLOWED,
    USED_BY_GENERATED_CODE,
};

const MAX_LINES: usize = 600;

fn metadata() -> Metadata {
    MetadataCommand::new().manifest_path(root().join("Cargo.toml")).no_deps().exec().unwrap()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

/// Workspace members that `package` depends on.
fn workspace_dependencies<'a>(package: &'a Package, members: &BTreeSet<&str>, kind: DependencyKind) -> Vec<&'a str> {
    let all = package.dependencies.iter().filter(|dependency| dependency.kind == kind);
    let names = all.map(|dependency| dependency.name.as_str());
    names.filter(|name| members.contains(name) && *name != package.name.as_str()).collect()
}

#[test]
fn crates_depend_only_on_allowed_crates() {
    let metadata = metadata();
    let members: BTreeSet<&str> = metadata.packages.iter().map(|package| package.name.as_str()).collect();
    let table: BTreeMap<&str, &[&str]> = ALLOWED_DEPENDENCIES.iter().copied().collect();
    let mut wrong = Vec::new();
    for package in &metadata.packages {
        let name = package.name.as_str();
        if UNRESTRICTED.contains(&name) || BUILD_AIDS.contains(&name) {
            continue;
        }
        let Some(allowed) = table.get(name) else {
            wrong.push(format!("ALLOWED_DEPENDENCIES has no entry for {name}"));
            continue;
        };
        for kind in [DependencyKind::Normal, DependencyKind::Build, DependencyKind::Development] {
            let is_allowed = |used: &str| {
                allowed.contains(&used)
                    || BUILD_AIDS.contains(&used)
                    || (kind == DependencyKind::Development && ALLOWED_DEV_DEPENDENCIES.contains(&(name, used)))
            };
            let used = workspace_dependencies(package, &members, kind).into_iter();
            let banned = used.filter(|used| !is_allowed(used));
            wrong.extend(banned.map(|used| format!("{name} must not depend on {used} ({kind:?})")));
        }
    }
    wrong.extend(
        table
            .keys()
            .filter(|name| !members.contains(*name))
            .map(|name| format!("ALLOWED_DEPENDENCIES has {name}, which does not exist")),
    );
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Top-level folders, each with the others that its crates may depend on.
const FOLDERS: &[(&str, &[&str])] = &[
    ("base", &[]),
    ("jobspec", &["base"]),
    ("import", &["base", "jobspec", "api"]),
    ("api", &["base"]),
    ("integrations", &["base", "api"]),
    ("drivers", &["base", "proto"]),
    ("server", &["base", "proto", "api", "integrations"]),
    ("client", &["base", "proto", "api", "integrations", "drivers"]),
];

#[test]
fn folders_depend_on_each_other_in_one_direction() {
    let root = root();
    let folder = |path: &Path| path.strip_prefix(&root).unwrap().iter().next().unwrap().to_str().unwrap().to_owned();
    for package in metadata().packages {
        let own = folder(package.manifest_path.as_std_path());
        let Some((_, allowed)) = FOLDERS.iter().find(|(name, _)| *name == own) else { continue };
        let normal = package.dependencies.iter().filter(|dependency| dependency.kind == DependencyKind::Normal);
        for used in normal.filter_map(|dependency| Some(folder(dependency.path.as_ref()?.as_std_path()))) {
            assert!(used == own || allowed.contains(&used.as_str()), "{} in {own}/ uses {used}/", package.name);
        }
    }
}

/// The third-party packages that Cargo compiles for `selection`, each with its sets of features.
fn features_of(selection: &[&str]) -> BTreeMap<String, BTreeSet<String>> {
    let mut tree = Command::new(env!("CARGO"));
    tree.current_dir(root()).args(["tree", "--locked", "--prefix=none", "--format={p}|{f}"]).args(selection);
    let output = tree.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut packages: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (package, features) in str::from_utf8(&output.stdout).unwrap().lines().filter_map(|line| line.split_once('|')) {
        if !package.starts_with("orch") {
            packages.entry(package.to_owned()).or_default().insert(features.trim_end_matches(" (*)").to_owned());
        }
    }
    packages
}

#[test]
fn every_command_compiles_dependencies_with_the_same_features() {
    for package in metadata().packages.iter().filter(|package| package.name.starts_with("orch")) {
        let name = package.name.as_str();
        let features = &package.features;
        let is_edition = name == "orch" && features.values().flatten().all(|enabled| features.contains_key(enabled));
        assert!(features.is_empty() || is_edition, "{name} has features, so it would be compiled for each set");
        let selects_features = package.dependencies.iter().any(|dependency| dependency.name == "orch-features");
        assert!(selects_features || name.ends_with("-features"), "{name} lacks the dev-dependency orch-features");
    }
    // Any selection of crates has at least the first set, and at most the second.
    let least = features_of(&["-p", "orch-features"]);
    let most = features_of(&["--workspace"]);
    for package in features_of(&["-p", "orch", "--edges=normal,build"]).keys() {
        assert_eq!(least.get(package), most.get(package), "tests/features/all must ask for all features of {package}");
    }
}

#[test]
fn deterministic_crates_have_no_runtime_clock_or_randomness() {
    let metadata = metadata();
    let mut wrong = Vec::new();
    for (name, banned) in BANNED_DEPENDENCIES {
        let package = metadata.packages.iter().find(|package| package.name.as_str() == *name).unwrap();
        let normal = package.dependencies.iter().filter(|dependency| dependency.kind == DependencyKind::Normal);
        let used = normal.filter(|dependency| banned.contains(&dependency.name.as_str()));
        wrong.extend(used.map(|dependency| format!("{name} must not depend on {}", dependency.name)));
    }
    for name in ["orch-model", "orch-state", "orch-scheduler", "orch-admission", "orch-explain"] {
        let package = metadata.packages.iter().find(|package| package.name.as_str() == name).unwrap();
        let config = fs::read_to_string(package.manifest_path.with_file_name("clippy.toml")).unwrap_or_default();
        for call in ["SystemTime::now", "Instant::now", "Uuid::new_v4", "HashMap", "std::env::var"] {
            if !config.contains(call) {
                wrong.push(format!("the clippy.toml of {name} does not ban {call}"));
            }
        }
        // Time zones need the library, but its clock stays out.
        let uses_jiff = package.dependencies.iter().any(|dependency| dependency.name == "jiff");
        if uses_jiff && !["jiff::Timestamp::now", "jiff::Zoned::now"].iter().all(|call| config.contains(call)) {
            wrong.push(format!("the clippy.toml of {name} does not ban the clock of jiff"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_crate_inherits_the_workspace_lints() {
    for package in metadata().packages {
        let manifest = fs::read_to_string(&package.manifest_path).unwrap();
        assert!(manifest.contains("[lints]\nworkspace = true"), "{} does not inherit the lints", package.manifest_path);
    }
}

/// Paths, relative to the root, and contents of all Rust files of the workspace.
fn sources() -> Vec<(String, String)> {
    let root = root();
    let mut paths = BTreeSet::new();
    for package in metadata().packages {
        collect_sources(package.manifest_path.parent().unwrap().as_std_path(), &mut paths);
    }
    let sources = paths.into_iter().map(|path| {
        let text = fs::read_to_string(&path).unwrap();
        (path.strip_prefix(&root).unwrap().to_string_lossy().into_owned(), text)
    });
    sources.collect()
}

fn collect_sources(directory: &Path, paths: &mut BTreeSet<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        let path = entry.path();
        if entry.file_type().unwrap().is_dir() {
            if entry.file_name() != "target" {
                collect_sources(&path, paths);
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            paths.insert(path);
        }
    }
}

/// Without tests, a library's test binary or its run of rustdoc only costs time. With the wrong flag, its tests never run.
#[test]
fn a_library_asks_for_the_kinds_of_tests_that_it_has() {
    let mut wrong = Vec::new();
    for package in metadata().packages {
        for library in package.targets.iter().filter(|target| target.is_lib() || target.is_proc_macro()) {
            let mut paths = BTreeSet::new();
            collect_sources(library.src_path.parent().unwrap().as_std_path(), &mut paths);
            let code: String = paths.iter().map(|path| fs::read_to_string(path).unwrap()).collect();
            let has_tests = ["#[test]", "#[tokio::test"].iter().any(|attribute| code.contains(attribute));
            let comments =
                code.lines().map(str::trim).filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
            let fences = comments.filter_map(|comment| comment.trim().strip_prefix("```"));
            // Every second fence closes a block.
            let has_doctests = fences.step_by(2).any(|language| language != "text");
            for (key, is_set, is_needed) in
                [("test", library.test, has_tests), ("doctest", library.doctest, has_doctests)]
            {
                if is_set != is_needed {
                    wrong.push(format!("{} needs `{key} = {is_needed}` under [lib]", package.manifest_path));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Whether a line of `code`, other than a comment, has a path that begins with `library`, or imports it.
fn names_library(code: &str, library: &str) -> bool {
    let is_name = |char: char| char.is_alphanumeric() || char == '_';
    code.lines().filter(|line| !line.trim_start().starts_with("//")).any(|line| {
        line.match_indices(library).any(|(at, _)| {
            let before = &line[..at];
            let after = &line[at + library.len()..];
            let is_word = !before.ends_with(is_name) && !after.starts_with(is_name);
            is_word && (after.starts_with("::") || before.ends_with("use "))
        })
    })
}

#[test]
fn every_declared_dependency_is_used() {
    let root = root();
    let sources = sources();
    let packages = metadata().packages;
    let directory = |package: &Package| package.manifest_path.parent().unwrap().as_std_path().to_owned();
    let mut code: BTreeMap<&str, String> = BTreeMap::new();
    for (path, text) in &sources {
        // Crates are nested: a file belongs to the innermost.
        let path = root.join(path);
        let around = packages.iter().filter(|package| path.starts_with(directory(package)));
        let owner = around.max_by_key(|package| directory(package).components().count()).unwrap();
        code.entry(owner.name.as_str()).or_default().push_str(text);
    }
    let mut wrong = Vec::new();
    // These have no code: they only select features.
    for package in packages.iter().filter(|package| !package.name.ends_with("-features")) {
        let name = package.name.as_str();
        for dependency in &package.dependencies {
            let used = dependency.name.as_str();
            let is_exempt = used == "orch-features" || used == name || USED_BY_GENERATED_CODE.contains(&(name, used));
            let library = if used == "md-5" { "md5".to_owned() } else { used.replace('-', "_") };
            if !is_exempt && !names_library(&code[name], &library) {
                wrong.push(format!("{name} does not use its dependency {used}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The crate uses `orch-http` only to implement its `ControlPlane` and to serve it.
#[test]
fn the_leader_does_not_use_the_http_crate() {
    let of_leader = sources().into_iter().filter(|(path, _)| path.starts_with("server/src/leader/"));
    let wrong: Vec<_> = of_leader.filter(|(_, text)| names_library(text, "orch_http")).map(|(path, _)| path).collect();
    assert!(wrong.is_empty(), "the leader reaches nodes through orch_node_api::calls, not orch_http: {wrong:?}");
}

#[test]
fn only_crates_that_call_linux_contain_unsafe_code() {
    let wrong: Vec<String> = sources()
        .into_iter()
        .filter(|(path, _)| {
            path != "tests/architecture.rs" && !UNSAFE_ALLOWED.iter().any(|directory| path.starts_with(directory))
        })
        .filter(|(_, text)| text.lines().any(|line| line.contains("unsafe ") && !line.trim_start().starts_with("//")))
        .map(|(path, _)| path)
        .collect();
    assert!(wrong.is_empty(), "unsafe code is not allowed in {wrong:?}");
}

/// `remove_dir_all` enters mounts. These places remove only files of the agent, where no task can mount.
#[test]
fn trees_of_users_are_removed_by_one_function() {
    let own = ["integrations/fetch/", "client/src/node/copies.rs", "drivers/upgrade/", "drivers/wasm/src/run_dir.rs"];
    let is_checked = |path: &str| !path.contains("tests") && !own.iter().any(|place| path.starts_with(place));
    let calls =
        |text: &str| text.split("#[cfg(test)]\nmod tests {").take(1).any(|code| code.contains("remove_dir_all("));
    let wrong: Vec<_> =
        sources().into_iter().filter(|(path, text)| is_checked(path) && calls(text)).map(|source| source.0).collect();
    assert!(wrong.is_empty(), "use orch_host::tree::remove in {wrong:?}");
}

/// Lists of names drift apart when a driver is added. Only the drivers, their descriptions and their wiring name them.
#[test]
fn no_code_decides_by_the_name_of_a_driver() {
    let own = ["base/model/src/driver/", "base/model/src/testing.rs", "drivers/", "agent/src/drivers.rs"];
    let is_checked = |path: &str| !path.contains("tests") && !own.iter().any(|place| path.starts_with(place));
    let mut wrong = Vec::new();
    for (path, text) in sources().into_iter().filter(|(path, _)| is_checked(path)) {
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let lines = code.lines().filter(|line| names_driver(line));
        wrong.extend(lines.map(|line| format!("{path}: {}", line.trim())));
    }
    assert!(wrong.is_empty(), "ask orch_model::driver for a property instead:\n{}", wrong.join("\n"));
}

/// Whether a line has a driver's name as a string, or compares the name with that of a description.
fn names_driver(line: &str) -> bool {
    // Comments, job files in raw strings, and the features of crates.
    let is_text = ["//", "driver = ", "plugin \""].iter().any(|start| line.trim_start().starts_with(start));
    if is_text || line.contains("feature = ") {
        return false;
    }
    // `exec` is also a command, a kind of check and an option of mounts.
    let is_name = |name: &str| line.contains(&format!("\"{name}\"")) && (name != "exec" || line.contains("driver"));
    let described = ["AGENT_UPGRADE", "DOCKER", "EXEC", "JAVA", "MOCK", "PODMAN", "QEMU", "WASM"];
    let compares = line.contains("== ") || line.contains("!= ");
    orch_model::driver::names().into_iter().any(is_name)
        || (compares && described.iter().any(|constant| line.contains(&format!("{constant}.name"))))
}

/// The fields of the command are public, so the compiler cannot ensure this. The exceptions write only to copies of the state.
#[test]
fn servers_register_only_admitted_jobs() {
    let exempt = ["server/state/", "server/admission/", "server/scheduler/", "server/src/control_plane/dry_run.rs"];
    let is_checked = |path: &str| {
        let is_product = !path.contains("tests") && !path.contains("/benches/");
        path.starts_with("server/") && is_product && !exempt.iter().any(|place| path.starts_with(place))
    };
    let builds_command = |text: &str| {
        let production = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        production.contains("RegisterJob::new(") || production.contains("RegisterJob {")
    };
    let found = sources().into_iter().filter(|(path, text)| is_checked(path) && builds_command(text));
    let wrong: Vec<_> = found.map(|(path, _)| path).collect();
    assert!(wrong.is_empty(), "use orch_admission::AdmittedJob::into_command in {wrong:?}");
}

#[test]
fn every_unsafe_block_has_a_safety_comment() {
    let mut wrong = Vec::new();
    for (path, text) in sources().into_iter().filter(|(path, _)| path != "tests/architecture.rs") {
        let lines: Vec<&str> = text.lines().collect();
        for (n, line) in lines.iter().enumerate() {
            let opens = line.contains("unsafe {") && !line.trim_start().starts_with("//");
            // The comment may have several lines, and be above the statement that contains the block.
            let above = &lines[n.saturating_sub(8)..n];
            if opens && !above.iter().any(|line| line.contains("SAFETY:")) {
                wrong.push(format!("{path}:{}", n + 1));
            }
        }
    }
    assert!(wrong.is_empty(), "no // SAFETY: comment above {wrong:#?}");
}

#[test]
fn no_file_is_longer_than_the_limit() {
    let lengths = sources().into_iter().map(|(path, text)| (path, text.lines().count()));
    let too_long: Vec<_> = lengths.filter(|(_, lines)| *lines > MAX_LINES).collect();
    assert!(too_long.is_empty(), "files with more than {MAX_LINES} lines: {too_long:#?}");
}

/// CI does not run `make test-guest`, so it would not notice that one of them was renamed.
#[test]
fn the_tests_that_the_emulated_machine_skips_exist() {
    let script = fs::read_to_string(root().join("tests/guest/inside")).unwrap();
    let list = script.lines().skip_while(|line| *line != "skipped=(").skip(1).take_while(|line| *line != ")");
    let names: Vec<_> = list.map(str::trim).filter(|line| !line.starts_with('#')).collect();
    assert!(!names.is_empty());
    let sources = sources();
    for name in names {
        let function = format!("fn {name}(");
        assert!(
            sources.iter().any(|(_, text)| text.contains(&function)),
            "tests/guest/inside skips the unknown {name}"
        );
    }
}
