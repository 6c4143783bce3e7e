//! Generates `docs/cli.md` from the commands.

use std::fmt::Write as _;

use clap::{Arg, Command, CommandFactory as _};

use super::completion::{flag_name, values};
use super::{examples, foreign, go_flags, with_single_dashes};
use crate::commands::Cli;

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/cli.md");

const INTRODUCTION: &str = "\
# Commands

<!-- Generated from cli/src/commands: UPDATE_GOLDEN=1 cargo nextest run -p orch reference -->

Most commands send requests to an agent, by default the one at `http://127.0.0.1:4646`. `-help` after any command prints
what this page says about it.

- A flag has one dash or two. Its value follows after a space or `=`: `-namespace apps`, `-namespace=apps`.
- `list` and `ls` work wherever a list exists: `orch job ls` is `orch job status`.
- The first characters of an ID are enough, if no other ID begins with them.
- `source <(orch completion bash)` completes commands and flags with the tab key. The [packages](installation.md#completion) install it.

| exit code | meaning |
| --- | --- |
| 0 | success |
| 1 | an error; for `job plan`: running the job would create or destroy allocations |
| 2 | the scheduler could not place all allocations; for `job dispatch -wait`: the job did not complete |
| 127 | there is no such command |
| 255 | an error of `job plan` |
";

fn page() -> String {
    let mut root = Cli::command().bin_name("orch");
    root.build();
    let mut page = format!("{INTRODUCTION}\n| command | purpose |\n| --- | --- |\n");
    for command in subcommands(&root) {
        let name = command.get_name();
        let about = about(command);
        let shown = if is_alias(command) { format!("`{name}`") } else { format!("[`{name}`](#orch-{name})") };
        writeln!(page, "| {shown} | {} |", escape(&about)).unwrap();
    }
    page.push_str("\n## Flags of all commands\n");
    write_arguments(&mut page, root.get_arguments().filter(|argument| argument.is_global_set()));
    for command in subcommands(&root).filter(|command| !is_alias(command)) {
        write_command(&mut page, "##", command);
    }
    write_foreign(&mut page);
    page
}

fn write_foreign(page: &mut String) {
    page.push_str("\n## Commands and flags of Nomad\n\nThese commands print their reason, and exit with 1.\n");
    page.push_str("\n| command | reason |\n| --- | --- |\n");
    for (command, reason) in foreign::COMMANDS {
        writeln!(page, "| `{command}` | {reason} |").unwrap();
    }
    page.push_str("\nThese flags are accepted without effect.\n\n| flag | of | reason |\n| --- | --- | --- |\n");
    for (names, reason, commands) in foreign::FLAGS {
        let flags = names.replace('=', "").replace(' ', "`, `-");
        writeln!(page, "| `-{flags}` | `{}` | {reason} |", commands.join("`, `")).unwrap();
    }
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

fn is_alias(command: &Command) -> bool {
    about(command).contains("(alias of ")
}

fn write_command(page: &mut String, heading: &str, command: &Command) {
    let name = command.get_bin_name().unwrap();
    let about = command.get_long_about().map_or_else(|| about(command), ToString::to_string);
    assert!(!about.is_empty(), "{name} has no description");
    writeln!(page, "\n{heading} {name}\n\n{}.", escape(about.trim_end_matches('.'))).unwrap();
    if command.has_subcommands() {
        let general = Cli::command();
        let is_own = |argument: &&Arg| general.get_arguments().all(|other| other.get_id() != argument.get_id());
        write_arguments(page, command.get_arguments().filter(is_own).filter(|argument| argument.get_id() != "help"));
        return subcommands(command).for_each(|command| write_command(page, "###", command));
    }
    let usage = with_single_dashes(&command.clone().render_usage().to_string());
    writeln!(page, "\n    {}", usage.trim_start_matches("Usage: ")).unwrap();
    for example in examples::for_command(name).filter(|example| *example != name) {
        writeln!(page, "    {example}").unwrap();
    }
    write_arguments(
        page,
        command.get_arguments().filter(|argument| !argument.is_global_set() && argument.get_id() != "help"),
    );
}

fn write_arguments<'c>(page: &mut String, arguments: impl Iterator<Item = &'c Arg>) {
    let mut arguments: Vec<_> = arguments.filter(|argument| !argument.is_hide_set()).collect();
    arguments.sort_by_key(|argument| flag_name(argument));
    if !arguments.is_empty() {
        page.push_str("\n| argument | meaning |\n| --- | --- |\n");
    }
    for argument in arguments {
        writeln!(page, "| `{}` | {} |", spelling(argument).replace('|', "\\|"), escape(&meaning(argument))).unwrap();
    }
}

fn spelling(argument: &Arg) -> String {
    let value = argument.get_value_names().and_then(<[_]>::first).map_or(argument.get_id().as_str(), |name| name);
    match flag_name(argument) {
        None => format!("<{value}>"),
        Some(name) if !go_flags::takes_value(argument) => format!("-{name}"),
        Some(name) if go_flags::is_value_optional(argument) => format!("-{name}[=<{value}>]"),
        Some(name) => format!("-{name} <{value}>"),
    }
}

fn meaning(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help());
    let mut meaning = help.unwrap_or_else(|| panic!("{argument} has no description")).to_string().replace('\n', " ");
    if go_flags::takes_value(argument) {
        if let choices @ [_, ..] = &values(argument)[..] {
            write!(meaning, " (one of `{}`)", choices.join("`, `")).unwrap();
        }
        if let Some(default) = argument.get_default_values().first().filter(|default| !default.is_empty()) {
            write!(meaning, " (default: `{}`)", default.display()).unwrap();
        }
    }
    meaning
}

/// Help text as Markdown that shows the same characters.
fn escape(text: &str) -> String {
    let escape_prose = |prose: &str| prose.replace('<', "\\<").replace('*', "\\*");
    let parts = text.split('`').enumerate().map(|(n, part)| if n % 2 == 0 { escape_prose(part) } else { part.into() });
    parts.collect::<Vec<_>>().join("`").replace('|', "\\|")
}

#[test]
fn the_page_describes_the_present_commands() {
    let page = page();
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(PATH, &page).unwrap();
    }
    assert!(std::fs::read_to_string(PATH).unwrap() == page, "docs/cli.md is outdated: run with UPDATE_GOLDEN=1");
}
