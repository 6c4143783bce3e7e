//! Errors and warnings, and the texts that they quote.

use std::fmt;

use orch_documents::tree::Position;
use orch_hcl::{Diagnostic, Severity, Source};

/// A position in one of the files that a command has read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The number of the file, in the order of reading.
    pub file: usize,
    pub position: Position,
}

/// A mistake in the files, before it has the text of its line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// `None` for a mistake in the options, such as a file that does not exist.
    pub place: Option<Place>,
    pub message: String,
    pub help: Option<String>,
}

impl Problem {
    pub fn at(place: Place, message: impl Into<String>) -> Self {
        Self { place: Some(place), message: message.into(), help: None }
    }

    pub fn general(message: impl Into<String>) -> Self {
        Self { place: None, message: message.into(), help: None }
    }

    #[must_use]
    pub fn with_help(self, help: impl Into<String>) -> Self {
        Self { help: Some(help.into()), ..self }
    }

    /// `sources` are the files in the order of reading.
    pub fn describe(self, severity: Severity, sources: &[Source]) -> Message {
        let Some((source, place)) = self.place.and_then(|place| Some((sources.get(place.file)?, place))) else {
            let help = self.help.map(|help| format!(": {help}")).unwrap_or_default();
            return Message::General(severity, format!("{}{help}", self.message));
        };
        let line = place.position.line;
        Message::Located(Box::new(Diagnostic {
            severity,
            message: self.message,
            help: self.help,
            file: source.name().to_owned(),
            line,
            column: place.position.column.max(1),
            source_line: source.line(line).to_owned(),
            length: place.position.length.max(1),
            notes: Vec::new(),
        }))
    }
}

/// An error or a warning for the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// With file, line and the line's text.
    Located(Box<Diagnostic>),
    General(Severity, String),
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Located(diagnostic) => diagnostic.fmt(f),
            Self::General(severity, text) => write!(f, "{severity}: {text}"),
        }
    }
}

impl std::error::Error for Message {}

/// Text of the user for a message: in quotes, and short.
pub fn quoted(text: &str) -> String {
    const MAX_CHARS: usize = 80;
    match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}
