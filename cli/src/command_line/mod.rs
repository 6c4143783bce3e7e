//! Parsing the command line, and reporting mistakes in it.

#[cfg(test)]
mod advice_tests;
mod completion;
mod examples;
mod foreign;
mod go_flags;
#[cfg(test)]
mod help_tests;
#[cfg(test)]
mod reference;

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, CommandFactory as _, FromArgMatches as _};

use crate::commands::Cli;
use crate::exit::{FAILURE, PLAN_FAILED, SUCCESS, UNKNOWN_COMMAND};
use crate::terminal;
use go_flags::UsageError;

/// Parses the arguments, which begin after the program's name.
///
/// Help and errors are printed here; `Err` is the exit code that goes with them, `failure` the one for wrong flags and
/// arguments.
pub(crate) fn parse(mut args: Vec<OsString>, failure: u8) -> Result<Cli, u8> {
    let Some(first) = args.first() else {
        terminal::err(with_single_dashes(&command_tree(&[]).render_help().to_string()));
        return Err(UNKNOWN_COMMAND);
    };
    if first == completion::MODE {
        completion::candidates(&command_tree(&args), &args[1..]).iter().for_each(terminal::line);
        return Err(SUCCESS);
    }
    if ["-v", "-version", "--version"].iter().any(|flag| first == flag) {
        args = vec!["version".into()];
    }
    let root = command_tree(&args);
    let args = go_flags::rewrite(&root, args).map_err(|error| report_usage(error, failure))?;
    let parsed = root.try_get_matches_from(std::iter::once(OsString::from("orch")).chain(args));
    parsed.and_then(|matches| Cli::from_arg_matches(&matches)).map_err(|error| report_clap(&error, failure))
}

/// The tree of commands, in which the commands that `args` may select have their inherited flags.
fn command_tree(args: &[OsString]) -> Command {
    // `Command::build` would copy the general options into each of some hundred commands.
    fn build_named(command: &mut Command, name: &str, args: &[OsString]) {
        // Builds this command alone, as a side effect.
        command.render_usage();
        let is_named = |name: &str| args.iter().any(|argument| argument == name);
        for subcommand in command.get_subcommands_mut() {
            if subcommand.get_name() == "list" {
                *subcommand = std::mem::take(subcommand).alias("ls");
            }
            if is_named(subcommand.get_name()) || subcommand.get_all_aliases().any(is_named) {
                let name = format!("{name} {}", subcommand.get_name());
                let lines: String = examples::for_command(&name).take(2).flat_map(|line| ["\n  ", line]).collect();
                if !lines.is_empty() {
                    *subcommand = std::mem::take(subcommand).after_help(format!("Example:{lines}"));
                }
                build_named(subcommand, &name, args);
            }
        }
    }
    let mut root = args.first().map_or_else(Cli::command, |first| Cli::beginning_with(first)).bin_name("orch");
    build_named(&mut root, "orch", args);
    root
}

/// Exit code for errors of the command in `args`: `job plan` and its like have one of their own.
pub(crate) fn failure_code(args: &[OsString]) -> u8 {
    let words: Vec<_> =
        args.iter().filter_map(|argument| argument.to_str()).filter(|word| !word.starts_with('-')).collect();
    let plans = [["job", "plan"], ["pack", "plan"], ["gitops", "diff"]];
    let is_plan = words.first() == Some(&"plan") || words.windows(2).any(|pair| plans.iter().any(|plan| pair == plan));
    if is_plan { PLAN_FAILED } else { FAILURE }
}

/// Clap prints flags with two dashes; users and the documentation write one.
fn with_single_dashes(text: &str) -> String {
    let mut lines = Vec::new();
    for line in text.trim_end().lines() {
        let mut shorter = line.replace(" --", " -").replace("[--", "[-").replace("'--", "'-");
        // The description of an option stays in its column.
        let indent = line.len() - line.trim_start().len();
        if line[indent..].starts_with('-')
            && let Some(gap) = shorter[indent..].find("  ")
        {
            shorter.insert_str(indent + gap, &" ".repeat(line.len() - shorter.len()));
        }
        lines.push(shorter);
    }
    lines.join("\n")
}

fn report_usage(error: UsageError, failure: u8) -> u8 {
    match error {
        UsageError::UnknownCommand { given, within, nearest } => {
            let advice = nearest.map(|word| format!("; did you mean `{within} {word}`?")).unwrap_or_default();
            terminal::err(format!("{within} has no command {given:?}{advice}"));
            terminal::err(format!("For a list of commands try '{within} -help'"));
            UNKNOWN_COMMAND
        }
        UsageError::Foreign { command, reason } => {
            terminal::err(format!("There is no `orch {command}`: {reason}."));
            FAILURE
        }
        UsageError::Flag { command, message } => {
            terminal::err(message);
            terminal::err(format!("For additional help try '{command} -help'"));
            failure
        }
    }
}

/// Prints help that was asked for, or an error in one line with the command's usage.
fn report_clap(error: &clap::Error, failure: u8) -> u8 {
    let text = with_single_dashes(&error.render().to_string());
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
            terminal::line(text);
            SUCCESS
        }
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand | ErrorKind::MissingSubcommand => {
            terminal::err(text);
            FAILURE
        }
        _ => {
            terminal::err(argument_error(error).unwrap_or_else(|| {
                let first = text.lines().next().unwrap_or_default();
                first.strip_prefix("error: ").unwrap_or(first).to_owned()
            }));
            if let Some(usage) = text.lines().find_map(|line| line.strip_prefix("Usage: ")) {
                terminal::err(format!("Usage: {usage}"));
            }
            failure
        }
    }
}

/// A message for missing or surplus arguments, which clap spreads over several lines; `None` for other errors.
fn argument_error(error: &clap::Error) -> Option<String> {
    let names = match error.get(ContextKind::InvalidArg)? {
        ContextValue::String(name) => name.clone(),
        ContextValue::Strings(names) => names.join(" "),
        _ => return None,
    };
    match error.kind() {
        ErrorKind::MissingRequiredArgument => {
            Some(format!("This command needs {}", with_single_dashes(&format!(" {names}")).trim()))
        }
        ErrorKind::UnknownArgument => Some(format!("This command does not take the argument {names:?}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_shows_flags_with_one_dash_and_aligned_descriptions() {
        let help = "Usage: orch alloc logs [OPTIONS] --task <task>\n\n  -f           Follow\n      --stderr  Errors\n\
                    invalid value 'x' for '--wait <duration>'\n";
        let expected = "Usage: orch alloc logs [OPTIONS] -task <task>\n\n  -f           Follow\n      -stderr   Errors\n\
                        invalid value 'x' for '-wait <duration>'";
        assert_eq!(with_single_dashes(help), expected);
    }

    #[test]
    fn a_command_has_the_same_help_with_and_without_the_others() {
        let mut root = Cli::command().bin_name("orch");
        root.build();
        let mut commands: Vec<_> = root.get_subcommands().collect();
        while let Some(command) = commands.pop() {
            let name = command.get_bin_name().unwrap();
            let help = |flag: &str| {
                let line = format!("{} --help", name.replacen("orch", &format!("orch {flag}"), 1));
                let words: Vec<_> = line.split_whitespace().map(OsString::from).collect();
                let tree = command_tree(&words[1..]);
                assert_eq!(tree.get_subcommands().count() == 1, flag.is_empty());
                tree.try_get_matches_from(words).unwrap_err().to_string()
            };
            assert_eq!(help(""), help("--no-color"), "{name}");
            commands.extend(command.get_subcommands());
        }
    }

    #[test]
    fn only_plans_report_errors_with_255() {
        let code = |line: &str| failure_code(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        for line in ["plan web.hcl", "job plan web.hcl", "-address x job plan web.hcl", "pack plan web"] {
            assert_eq!(code(line), PLAN_FAILED, "{line}");
        }
        for line in ["job status plan", "job run plan"] {
            assert_eq!(code(line), FAILURE, "{line}");
        }
    }

    #[test]
    fn list_and_ls_work_wherever_a_list_exists() {
        let parsed =
            |line: &str| format!("{:?}", parse(line.split(' ').map(OsString::from).collect(), FAILURE).unwrap());
        for (given, meant) in
            [("job list", "job status"), ("server ls", "server members"), ("acl role ls", "acl role list")]
        {
            assert_eq!(parsed(&format!("{given} -json")), parsed(&format!("{meant} -json")));
        }
    }
}
