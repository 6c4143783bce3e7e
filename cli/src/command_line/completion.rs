//! Completion of commands and flags in a shell.
//!
//! The scripts ask this program for the candidates, so they stay right after an upgrade, and flags have one dash.

use std::ffi::OsString;

use clap::{Arg, Command};

use super::go_flags;

/// First argument with which a script asks for candidates. The words after `orch` follow, the unfinished one last.
pub(super) const MODE: &str = "__complete";

/// The candidates for the last of `words`. Without candidates, the shell completes file names.
pub(super) fn candidates(root: &Command, words: &[OsString]) -> Vec<String> {
    let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
    let Some((unfinished, before)) = words.split_last() else { return Vec::new() };
    let mut command = root;
    let mut awaits_value: Option<&Arg> = None;
    for word in before {
        if awaits_value.take().is_some() {
            continue;
        }
        match word.strip_prefix('-') {
            Some(name) => {
                let flag = go_flags::find(command, name.trim_start_matches('-'));
                awaits_value = flag.filter(|flag| go_flags::takes_value(flag) && !go_flags::is_value_optional(flag));
            }
            None => command = command.find_subcommand(&**word).unwrap_or(command),
        }
    }
    let mut candidates: Vec<String> = match awaits_value {
        Some(flag) => values(flag),
        None if unfinished.starts_with('-') => {
            let dashes = if unfinished.starts_with("--") { "--" } else { "-" };
            let flags = command.get_arguments().filter(|flag| !flag.is_hide_set()).filter_map(flag_name);
            flags.map(|name| format!("{dashes}{name}")).collect()
        }
        None => {
            let commands = command.get_subcommands().filter(|command| !command.is_hide_set());
            commands
                .map(|command| command.get_name().to_owned())
                .chain(command.get_positionals().flat_map(values))
                .collect()
        }
    };
    candidates.retain(|candidate| candidate.starts_with(&**unfinished));
    candidates.sort();
    candidates
}

/// The name of a flag without its dash; `None` for a positional argument.
pub(super) fn flag_name(flag: &Arg) -> Option<String> {
    flag.get_long().map(str::to_owned).or_else(|| flag.get_short().map(String::from))
}

/// The values that an argument accepts, if they are a fixed set.
pub(super) fn values(argument: &Arg) -> Vec<String> {
    let values = argument.get_possible_values();
    values.iter().filter(|value| !value.is_hide_set()).map(|value| value.get_name().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::command_tree;

    fn complete(line: &str) -> String {
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        candidates(&command_tree(&words), &words).join(" ")
    }

    #[test]
    fn commands_flags_and_fixed_values_are_completed() {
        assert_eq!(complete("job st"), "start stats status stop");
        assert_eq!(complete("job stop web -pu"), "-purge");
        assert_eq!(complete("job stop --pu"), "--purge");
        assert_eq!(complete("node pool list -addr"), "-address");
        assert_eq!(complete("completion "), "bash fish zsh");
    }

    #[test]
    fn the_value_of_a_flag_is_not_taken_for_a_command() {
        assert_eq!(complete("-namespace job node dr"), "drain");
        assert_eq!(complete("-namespace=apps job ru"), "run");
        assert_eq!(complete("-namespace "), "");
    }

    #[test]
    fn hidden_commands_and_file_names_have_no_candidates() {
        assert_eq!(complete("alloc"), "alloc");
        assert_eq!(complete("job run "), "");
    }
}
