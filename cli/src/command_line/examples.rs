//! The examples at the end of each command's help.

/// One command line in each line.
const EXAMPLES: &str = include_str!("examples.txt");

/// The examples of a command such as `orch job run`.
pub(super) fn for_command(command: &str) -> impl Iterator<Item = &'static str> {
    let is_rest = |rest: &str| rest.is_empty() || rest.starts_with(' ');
    EXAMPLES.lines().filter(move |line| line.strip_prefix(command).is_some_and(is_rest))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use clap::CommandFactory as _;

    use super::*;
    use crate::commands::Cli;

    #[test]
    fn every_command_has_an_example() {
        let mut root = Cli::command().bin_name("orch");
        root.build();
        let mut commands = vec![&root];
        while let Some(command) = commands.pop() {
            let name = command.get_bin_name().unwrap();
            assert!(for_command(name).next().is_some(), "examples.txt has no line for {name}");
            commands.extend(command.get_subcommands().filter(|command| !command.is_hide_set()));
        }
    }

    #[test]
    fn every_example_is_accepted() {
        let words = |(at, part): (usize, &'static str)| match at % 2 {
            0 => part.split_whitespace().collect(),
            _ => vec![part],
        };
        let is_refused = |line: &&'static str| {
            let args = line.split('\'').enumerate().flat_map(words).skip(1).map(OsString::from);
            super::super::parse(args.collect(), 1).is_err()
        };
        assert_eq!(EXAMPLES.lines().filter(is_refused).collect::<Vec<_>>(), [""; 0]);
    }
}
