//! Flags in the syntax of Go programs: `-flag`, `-flag=value`, `-flag value`, and the same with two dashes.
//!
//! clap reads long flags only with two dashes, so the arguments are rewritten for it. Unknown commands and flags are
//! reported here, with the nearest existing name.

use std::ffi::OsString;

use clap::{Arg, ArgAction, Command};

use super::foreign;

/// A command line that does not fit the commands and their flags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum UsageError {
    /// `nearest` is the existing command that `given` may be a misspelling of.
    UnknownCommand { given: String, within: String, nearest: Option<String> },
    /// A command of Nomad that has no meaning here.
    Foreign { command: String, reason: &'static str },
    /// An unknown flag, a missing value, or a value that the flag does not accept.
    Flag { command: String, message: String },
}

/// Verbs of other programs, each with the command to suggest. They are no aliases, because they do not mean quite the same.
const SYNONYMS: [(&str, &str); 6] =
    [("apply", "run"), ("delete", "stop"), ("rm", "delete"), ("rm", "stop"), ("rollback", "revert"), ("ps", "status")];

/// Rewrites `args`, which begin after the program's name, for clap. The commands that they name must have been built.
pub(crate) fn rewrite(root: &Command, args: impl IntoIterator<Item = OsString>) -> Result<Vec<OsString>, UsageError> {
    let mut rewriter =
        Rewriter { command: root, path: vec![root.get_name().to_owned()], positionals: 0, rewritten: Vec::new() };
    let mut args = args.into_iter();
    while let Some(argument) = args.next() {
        match argument.to_str() {
            Some("--") => {
                rewriter.rewritten.push(argument);
                rewriter.rewritten.extend(args);
                break;
            }
            Some(text) if text.starts_with('-') && text != "-" && !rewriter.takes_number(text) => {
                rewriter.flag(text, &mut args)?
            }
            Some(text) if rewriter.word(text)? => {
                // The rest is the command line of another program. Its flags are not ours.
                rewriter.rewritten.extend([OsString::from("--"), argument]);
                rewriter.rewritten.extend(args);
                break;
            }
            Some(_) | None => rewriter.rewritten.push(argument),
        }
    }
    Ok(rewriter.rewritten)
}

struct Rewriter<'c> {
    /// The innermost command so far.
    command: &'c Command,
    /// The names of all commands so far.
    path: Vec<String>,
    /// Number of positional arguments so far.
    positionals: usize,
    rewritten: Vec<OsString>,
}

impl Rewriter<'_> {
    /// Takes a command or a positional argument. Returns whether it is a program to run, as for `alloc exec`.
    fn word(&mut self, text: &str) -> Result<bool, UsageError> {
        if let Some(subcommand) = self.command.find_subcommand(text) {
            self.command = subcommand;
            self.path.push(subcommand.get_name().to_owned());
            return Ok(false);
        }
        if self.command.has_subcommands() {
            let command = [&self.path[1..], &[text.to_owned()]].concat().join(" ");
            if let Some(reason) = foreign::reason(&command) {
                return Err(UsageError::Foreign { command, reason });
            }
            let names = self.command.get_subcommands().filter(|known| !known.is_hide_set()).map(Command::get_name);
            let synonym =
                SYNONYMS.iter().find(|(word, own)| *word == text && self.command.find_subcommand(own).is_some());
            let nearest = synonym.map(|(_, own)| *own).or_else(|| nearest(text, names)).map(str::to_owned);
            return Err(UsageError::UnknownCommand { given: text.to_owned(), within: self.path.join(" "), nearest });
        }
        let is_program = self.command.get_positionals().nth(self.positionals).is_some_and(Arg::is_trailing_var_arg_set);
        self.positionals += 1;
        Ok(is_program)
    }

    /// Whether `text` is a number, and the next positional argument may be a negative one.
    fn takes_number(&self, text: &str) -> bool {
        let next = self.command.get_positionals().nth(self.positionals);
        next.is_some_and(Arg::is_allow_negative_numbers_set) && text.parse().is_ok_and(f64::is_finite)
    }

    /// Takes a flag, and its value from `args` if that is an argument of its own.
    fn flag(&mut self, text: &str, args: &mut impl Iterator<Item = OsString>) -> Result<(), UsageError> {
        let text = text.trim_start_matches('-');
        let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
        let Some(flag) = find(self.command, name) else {
            if let Some(takes_value) = foreign::dropped_takes_value(&self.path[1..].join(" "), name) {
                if takes_value && value.is_none() {
                    args.next().ok_or_else(|| self.flag_error(format!("-{name} needs a value")))?;
                }
                return Ok(());
            }
            let known = self.command.get_arguments().filter(|known| !known.is_hide_set()).filter_map(Arg::get_long);
            let advice = nearest(name, known).map(|known| format!(", did you mean -{known}?")).unwrap_or_default();
            return Err(self.flag_error(format!("{} has no flag -{name}{advice}", self.path.join(" "))));
        };
        let dashes = if name.chars().count() == 1 { "-" } else { "--" };
        let mut rewritten = OsString::from(format!("{dashes}{name}"));
        if takes_value(flag) {
            let value = match value {
                Some(value) => Some(value.into()),
                None if is_value_optional(flag) => None,
                None => Some(args.next().ok_or_else(|| self.flag_error(format!("-{name} needs a value")))?),
            };
            if let Some(value) = value {
                rewritten.push("=");
                rewritten.push(value);
            }
        } else {
            match value {
                None | Some("true" | "1") => {}
                Some("false" | "0") => return Ok(()),
                Some(other) => return Err(self.flag_error(format!("-{name} must be true or false, not {other:?}"))),
            }
        }
        self.rewritten.push(rewritten);
        Ok(())
    }

    fn flag_error(&self, message: String) -> UsageError {
        UsageError::Flag { command: self.path.join(" "), message }
    }
}

pub(super) fn find<'c>(command: &'c Command, name: &str) -> Option<&'c Arg> {
    command.get_arguments().find(|flag| {
        let long = flag.get_long() == Some(name);
        let alias = flag.get_all_aliases().is_some_and(|aliases| aliases.contains(&name));
        let mut letters = name.chars();
        let short = letters.next().is_some_and(|letter| letters.next().is_none() && flag.get_short() == Some(letter));
        long || alias || short
    })
}

pub(super) fn takes_value(flag: &Arg) -> bool {
    matches!(flag.get_action(), ArgAction::Set | ArgAction::Append)
}

/// Whether `-flag` stands for `-flag=true`, as for boolean flags that are on by default.
pub(super) fn is_value_optional(flag: &Arg) -> bool {
    flag.get_num_args().is_some_and(|range| range.min_values() == 0)
}

/// The name that `given` may be a misspelling of.
fn nearest<'w>(given: &str, names: impl IntoIterator<Item = &'w str>) -> Option<&'w str> {
    let allowed = (given.chars().count() / 3).clamp(1, 3);
    names
        .into_iter()
        .map(|name| (strsim::osa_distance(given, name), name))
        .filter(|(distance, _)| *distance <= allowed)
        .min()
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::commands::Cli;

    fn rewritten(line: &str) -> Result<String, UsageError> {
        let mut root = Cli::command();
        root.build();
        let args = rewrite(&root, line.split(' ').map(OsString::from))?;
        let texts: Vec<String> = args.into_iter().map(|argument| argument.into_string().unwrap()).collect();
        Ok(texts.join(" "))
    }

    #[test]
    fn flags_may_have_one_dash_or_two_and_their_value_after_a_space_or_an_equals_sign() {
        for (line, expected) in [
            ("job status -address x web", "job status --address=x web"),
            ("job status web --address=x", "job status web --address=x"),
            ("-address=x job status", "--address=x job status"),
            ("job run -detach -var a=b -var=c=d web.hcl", "job run --detach --var=a=b --var=c=d web.hcl"),
            ("job run -detach=false web.hcl", "job run web.hcl"),
            ("job run -detach=true web.hcl", "job run --detach web.hcl"),
            ("alloc logs -f -n 5 -tail abcd", "alloc logs -f -n=5 --tail abcd"),
            ("job run -var -x=1 -", "job run --var=-x=1 -"),
            ("job plan -diff=false web.hcl", "job plan --diff=false web.hcl"),
            ("job plan -diff web.hcl", "job plan --diff web.hcl"),
            ("job run -policy-override web.hcl", "job run web.hcl"),
            ("operator debug -event-topic a=b -event-topic=c=d", "operator debug"),
            ("job status -- -odd", "job status -- -odd"),
            ("alloc exec -i=false abcd -task app ls -l", "alloc exec -i=false abcd --task=app -- ls -l"),
            ("exec -it abcd sh -c -i", "exec --it abcd -- sh -c -i"),
            ("exec abcd -- ls -l", "exec abcd -- ls -l"),
        ] {
            assert_eq!(rewritten(line).as_deref(), Ok(expected), "{line}");
        }
    }

    #[test]
    fn errors_suggest_the_nearest_command_or_flag() {
        let flag = |command: &str, message: &str| UsageError::Flag { command: command.into(), message: message.into() };
        assert_eq!(
            rewritten("job run -detahc web.hcl"),
            Err(flag("orch job run", "orch job run has no flag -detahc, did you mean -detach?"))
        );
        assert_eq!(rewritten("job run -var"), Err(flag("orch job run", "-var needs a value")));
        assert_eq!(
            rewritten("job run -detach=maybe"),
            Err(flag("orch job run", "-detach must be true or false, not \"maybe\""))
        );
        let unknown = |given: &str, within: &str, nearest: Option<&str>| {
            Err(UsageError::UnknownCommand {
                given: given.into(),
                within: within.into(),
                nearest: nearest.map(str::to_owned),
            })
        };
        assert_eq!(rewritten("jbo run"), unknown("jbo", "orch", Some("job")));
        assert_eq!(rewritten("job frobnicate"), unknown("frobnicate", "orch job", None));
    }

    #[test]
    fn a_negative_number_is_the_value_of_a_key() {
        assert_eq!(rewritten("kv put n -5 -namespace a").unwrap(), "kv put n -5 --namespace=a");
        assert!(Cli::command().try_get_matches_from(["orch", "kv", "put", "n", "-5"]).is_ok());
        assert!(rewritten("kv put -5 n").is_err() && rewritten("kv put n -inf").is_err());
    }

    #[test]
    fn a_verb_of_another_program_gets_a_hint() {
        for (line, expected) in
            [("ps", "status"), ("job rollback", "revert"), ("job rm", "stop"), ("volume rm", "delete")]
        {
            let Err(UsageError::UnknownCommand { nearest, .. }) = rewritten(line) else { panic!("{line}") };
            assert_eq!(nearest.as_deref(), Some(expected));
        }
    }
}
