//! The outcome for each object, printed as soon as it is known, and the summary.

use std::collections::{BTreeMap, BTreeSet};

use orch_api::client::{Error, ErrorKind};

use super::source::SourceError;
use crate::output::{Style, Table, printable};
use crate::terminal;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Token,
    Namespace,
    NodePool,
    Policy,
    Role,
    AuthMethod,
    Setting,
    Variable,
    Volume,
    Job,
}

impl Kind {
    const fn name(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Namespace => "namespace",
            Self::NodePool => "node pool",
            Self::Policy => "policy",
            Self::Role => "role",
            Self::AuthMethod => "auth method",
            Self::Setting => "setting",
            Self::Variable => "variable",
            Self::Volume => "volume",
            Self::Job => "job",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Copied,
    Started,
    /// orch has the same object.
    Present,
    /// Objects like this one are never copied.
    Skipped,
    /// A job is left out for now: it still runs in Nomad, its variables are not in place, or the operator must decide.
    Waiting,
    /// orch has another object of this name.
    Differs,
    Refused,
    Unreadable,
}

impl Outcome {
    const fn name(self) -> &'static str {
        match self {
            Self::Copied => "copied",
            Self::Started => "started",
            Self::Present => "present",
            Self::Skipped => "skipped",
            Self::Waiting => "waiting",
            Self::Differs => "differs",
            Self::Refused => "refused",
            Self::Unreadable => "unreadable",
        }
    }

    /// Whether the operator has nothing left to do for the object.
    pub(super) const fn is_settled(self) -> bool {
        match self {
            Self::Copied | Self::Started | Self::Present | Self::Skipped => true,
            Self::Waiting | Self::Differs | Self::Refused | Self::Unreadable => false,
        }
    }
}

/// The outcome for an object, with its reasons. Notes name fields, never the values of variables.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) outcome: Outcome,
    pub(super) notes: Vec<String>,
}

impl Finding {
    pub(super) const fn of(outcome: Outcome) -> Self {
        Self { outcome, notes: Vec::new() }
    }

    pub(super) fn because(outcome: Outcome, note: impl Into<String>) -> Self {
        Self { outcome, notes: vec![note.into()] }
    }

    /// The finding for an object that orch has already, given the fields in which it differs.
    pub(super) fn existing(differing: &[String]) -> Self {
        if differing.is_empty() {
            return Self::of(Outcome::Present);
        }
        Self::because(Outcome::Differs, format!("orch keeps its own, which differs in: {}", differing.join(", ")))
    }
}

/// A failed request about one object.
#[derive(Debug)]
pub(super) enum Failure {
    Source(SourceError),
    Target(Error),
}

impl From<SourceError> for Failure {
    fn from(error: SourceError) -> Self {
        Self::Source(error)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Target(error)
    }
}

impl Failure {
    /// The outcome for the object, or the error that ends the migration.
    fn into_finding(self) -> anyhow::Result<Finding> {
        match self {
            Self::Source(error) => match error.about_object() {
                Some(reason) => Ok(Finding::because(Outcome::Unreadable, reason)),
                None => Err(error.into_fatal()),
            },
            // Some refusals have status 500, as in Nomad.
            Self::Target(error) if !error.kind().is_temporary() || error.kind() == ErrorKind::Server => {
                Ok(Finding::because(Outcome::Refused, error.to_string()))
            }
            Self::Target(error) => Err(anyhow::anyhow!("cannot write to orch: {error}")),
        }
    }
}

/// The name of a variable or job in the report.
pub(super) fn qualified(name: &str, namespace: &str) -> String {
    format!("{name}@{namespace}")
}

#[derive(Debug, Default)]
pub(super) struct Report {
    outcomes: BTreeMap<Kind, BTreeMap<String, Outcome>>,
}

impl Report {
    /// Prints and counts the outcome for an object. Fails if the migration cannot go on.
    pub(super) fn add(&mut self, kind: Kind, name: &str, step: Result<Finding, Failure>) -> anyhow::Result<()> {
        let finding = step.or_else(Failure::into_finding)?;
        terminal::out(render(kind, name, &finding));
        self.outcomes.entry(kind).or_default().insert(name.to_owned(), finding.outcome);
        Ok(())
    }

    /// The objects of a list. A list that cannot be read is reported under `name`, and counts as empty.
    pub(super) fn listed<T>(
        &mut self,
        kind: Kind,
        name: &str,
        list: Result<Vec<T>, SourceError>,
    ) -> anyhow::Result<Vec<T>> {
        list.or_else(|error| self.add(kind, name, Err(error.into())).map(|()| Vec::new()))
    }

    pub(super) fn outcome(&self, kind: Kind, name: &str) -> Option<Outcome> {
        self.outcomes.get(&kind)?.get(name).copied()
    }

    /// The names of the objects of a kind that are left behind.
    pub(super) fn unsettled(&self, kind: Kind) -> impl Iterator<Item = &str> {
        let all = self.outcomes.get(&kind).into_iter().flatten();
        all.filter(|(_, outcome)| !outcome.is_settled()).map(|(name, _)| name.as_str())
    }

    pub(super) fn is_complete(&self) -> bool {
        self.outcomes.values().flat_map(BTreeMap::values).all(|outcome| outcome.is_settled())
    }

    /// A table with a row for each kind and a column for each outcome that has occurred.
    pub(super) fn summary(&self, style: Style) -> String {
        let columns: BTreeSet<Outcome> = self.outcomes.values().flat_map(BTreeMap::values).copied().collect();
        let mut table = Table::new(["kind"].into_iter().chain(columns.iter().map(|outcome| outcome.name())));
        for (kind, outcomes) in &self.outcomes {
            let count = |column: &Outcome| outcomes.values().filter(|outcome| *outcome == column).count().to_string();
            table.row([kind.name().to_owned()].into_iter().chain(columns.iter().map(count)));
        }
        if table.is_empty() { String::new() } else { format!("\n{}", table.render(style)) }
    }
}

fn render(kind: Kind, name: &str, finding: &Finding) -> String {
    let mut text = format!("{:<10}  {} {}\n", finding.outcome.name(), kind.name(), printable(name.to_owned()));
    for line in finding.notes.iter().flat_map(|note| note.lines()).filter(|line| !line.is_empty()) {
        text += &format!("{:14}{}\n", "", printable(line.to_owned()));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_notes_cannot_forge_a_line_or_command_the_terminal() {
        let text = render(Kind::Job, "a\ncopied", &Finding::because(Outcome::Refused, "b\u{1b}[2J\n\ncopied"));
        assert_eq!(text, "refused     job a\\ncopied\n              b\\u{1b}[2J\n              copied\n");
    }
}
