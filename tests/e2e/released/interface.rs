//! Routes, commands, flags, configuration keys and metrics of a release, which `tests/released/list` wrote down, still exist.

use std::collections::BTreeSet;
use std::fs;

use orch_tests::{Cli, Cluster, address};

use super::{FEDERATED, MESHED, Release, SECURED};

/// The releases that have lists.
const RELEASES: [Release; 3] = [SECURED, FEDERATED, MESHED];

/// The beginnings of lines that CHANGELOG lists as removed.
const REMOVED: [&str; 3] = ["orch operator rpc", "PUT /v1/orch/certificates/require", "nomad_rpc_plain_text"];

/// A name that no flag and no key has.
const UNKNOWN: &str = "never_released";

fn lines_of(release: &Release, list: &str) -> Vec<String> {
    let lines: Vec<_> = fs::read_to_string(release.file(list)).unwrap().lines().map(str::to_owned).collect();
    assert!(lines.len() > 100, "{list} is incomplete");
    lines
}

/// The lines of all releases, each once.
fn lines(list: &str) -> Vec<String> {
    let all: BTreeSet<_> = RELEASES.iter().flat_map(|release| lines_of(release, list)).collect();
    all.into_iter().filter(|line| !REMOVED.iter().any(|removed| line.starts_with(removed))).collect()
}

/// The command line with an address at which no agent listens.
fn unconnected_cli() -> Cli {
    Cli::new(&format!("http://{}:4646", address::claim()))
}

/// A path without the names of its variables, which callers do not see.
fn pattern(path: &str) -> Vec<&str> {
    path.split('/').map(|part| if part.starts_with('{') { "{}" } else { part }).collect()
}

#[test]
fn every_released_route_exists_with_its_parameters() {
    let cluster = Cluster::empty();
    let mut server = Release::empty_server(&cluster, address::claim());
    server.start();
    // Generated from the table that also routes requests.
    let description = server.api().get("/v1/openapi.json").unwrap();
    let paths = description["paths"].as_object().unwrap();
    let mut missing = lines("routes.txt");
    missing.retain(|line| {
        let words: Vec<_> = line.split(' ').collect();
        let same_path = paths.iter().filter(|(path, _)| pattern(path) == pattern(words[1]));
        let mut operations = same_path.filter_map(|(_, operations)| operations.get(words[0].to_lowercase()));
        !operations.any(|operation| {
            let parameters = || operation["parameters"].as_array().into_iter().flatten();
            words[2..].iter().all(|name| parameters().any(|known| known["name"] == *name && known["in"] == "query"))
        })
    });
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn every_released_command_accepts_its_flags() {
    let cli = unconnected_cli();
    let lines = lines("commands.txt");
    let general: String =
        lines.iter().filter_map(|line| line.strip_prefix("orch -")).map(|flags| format!(" -{flags}")).collect();
    let mut failures = Vec::new();
    for line in &lines {
        // The parser reports the first word that it does not know. If that is the last one, it knows all others, and
        // the command does not run.
        let arguments = format!("{line}{general} -{UNKNOWN}").replace('=', "=value");
        let error = cli.run(arguments.split(' ').skip(1)).stderr;
        if !error.contains(&format!("has no flag -{UNKNOWN}")) {
            failures.push(format!("{line}: {error}"));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

/// HCL that sets the key at `path`, such as `client.host_volume*.path`. The value need not suit the key.
fn setting(path: &str) -> String {
    match path.split_once('.') {
        Some((block, rest)) => format!("{} {{\n{}}}\n", block.replace('*', " \"name\""), setting(rest)),
        None => format!("{path} = \"value\"\n"),
    }
}

#[test]
fn every_released_configuration_key_is_known() {
    let cluster = Cluster::empty();
    // The agent reports the errors of all files and does not start. The last key shows that it reports unknown ones.
    let last = [format!("client.template.wait.{UNKNOWN}")];
    for (number, path) in lines("keys.txt").iter().chain(&last).enumerate() {
        // A file for each key, because only the first 100 errors of a file are reported.
        fs::write(cluster.dir().join(format!("{number:04}.hcl")), setting(path)).unwrap();
    }
    let errors = unconnected_cli().run(["agent", &format!("-config={}", cluster.dir().display())]).stderr;
    let unknown: Vec<_> =
        errors.lines().filter(|line| line.contains("has no attribute") || line.contains("has no block")).collect();
    assert!(matches!(unknown[..], [only] if only.contains(UNKNOWN)), "{unknown:#?}");
}

#[test]
fn every_released_metric_exists() {
    // Other tests compare this page with the sources and with an agent.
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/metrics.md")).unwrap();
    let mut missing = lines("metrics.txt");
    missing.retain(|name| !page.contains(&format!("\n| `{name}` |")));
    assert!(missing.is_empty(), "{missing:#?}");
}
