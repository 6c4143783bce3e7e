//! The help of every command, found as a user would: through the help of its parent.

use std::collections::BTreeSet;
use std::ffi::OsString;

use clap::error::ErrorKind;

use super::{command_tree, go_flags, with_single_dashes};

/// Commands that must exist.
const EXPECTED: &[&str] = &[
    "acl bootstrap",
    "acl policy apply",
    "acl role create",
    "acl token create",
    "agent",
    "compose up",
    "gitops sync",
    "intention create",
    "job run",
    "job status",
    "job plan",
    "job stop",
    "job validate",
    "job inspect",
    "node status",
    "node eligibility",
    "node meta apply",
    "node pool apply",
    "mesh check",
    "migrate",
    "monitor",
    "notify add",
    "operator autopilot health",
    "namespace apply",
    "alloc status",
    "alloc logs",
    "alloc fs",
    "alloc stop",
    "alloc restart",
    "alloc pause",
    "alloc signal",
    "eval list",
    "eval status",
    "server members",
    "operator raft list-peers",
    "operator snapshot save",
    "operator audit verify",
    "operator root keyring rotate",
    "operator owner-token",
    "operator secure",
    "operator keyring recovery-key",
    "pack run",
    "setup vault",
    "system gc",
    "tls ca rotate",
    "var put",
    "var lock",
    "agent-info",
    "status",
    "run",
    "plan",
    "stop",
    "top",
    "ui",
    "version",
];

#[test]
fn every_command_has_help() {
    let mut found = BTreeSet::new();
    let mut unvisited = vec![Vec::<String>::new()];
    while let Some(command) = unvisited.pop() {
        let [help, ..] = ["-help", "--help", "-h"].map(|flag| {
            let help = help_text(&command, flag);
            assert!(help.contains("Usage: orch"), "orch {command:?} {flag}: {help}");
            assert!(!help.contains(" --"), "flags have one dash in orch {command:?} {flag}: {help}");
            help
        });
        for child in subcommands(&help) {
            let mut path = command.clone();
            path.push(child);
            found.insert(path.join(" "));
            unvisited.push(path);
        }
    }
    let missing: Vec<&&str> = EXPECTED.iter().filter(|command| !found.contains(**command)).collect();
    assert!(missing.is_empty(), "missing: {missing:?}\nfound: {found:?}");
}

pub(super) fn help_text(command: &[String], flag: &str) -> String {
    let args: Vec<OsString> = command.iter().map(OsString::from).chain([flag.into()]).collect();
    let root = command_tree(&args);
    let Ok(args) = go_flags::rewrite(&root, args) else { panic!("orch {command:?} {flag} is refused") };
    let help = root.try_get_matches_from(std::iter::once(OsString::from("orch")).chain(args)).unwrap_err();
    assert_eq!(help.kind(), ErrorKind::DisplayHelp, "orch {command:?} {flag}: {help}");
    with_single_dashes(&help.render().to_string())
}

/// The commands in a help text.
pub(super) fn subcommands(help: &str) -> Vec<String> {
    let listed = help.lines().skip_while(|line| !line.starts_with("Commands:")).skip(1);
    let rows = listed.take_while(|line| !line.trim().is_empty());
    // The second line of a description is indented further than a name.
    let names = rows.filter_map(|row| row.strip_prefix("  ")).filter(|row| !row.starts_with(' '));
    names.filter_map(|row| row.split_whitespace().next()).map(str::to_owned).collect()
}
