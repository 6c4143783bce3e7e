//! Colours of the output.

use std::io::IsTerminal;

use clap::builder::styling::{self, AnsiColor};

use super::text::printable;

/// Whether text is printed with colours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    Plain,
    Coloured,
}

impl Style {
    /// Colours are on if standard output is a terminal or they are forced; `no_color` wins over both.
    pub(crate) fn choose(no_color: bool, force_color: bool) -> Self {
        let is_coloured = !no_color && (force_color || std::io::stdout().is_terminal());
        if !is_coloured {
            return Self::Plain;
        }
        crate::terminal::allow_colours();
        Self::Coloured
    }

    fn paint(self, style: styling::Style, text: &str) -> String {
        match self {
            Self::Plain => text.to_owned(),
            Self::Coloured => format!("{style}{text}{style:#}"),
        }
    }

    /// A heading. It stays one line, whatever names it contains.
    pub(crate) fn bold(self, text: &str) -> String {
        self.paint(styling::Style::new().bold(), &printable(text.to_owned()))
    }

    /// One of several colours that tell sources apart. Only for output that is not escaped.
    pub(crate) fn nth_colour(self, number: usize, text: &str) -> String {
        const COLOURS: [AnsiColor; 5] =
            [AnsiColor::Cyan, AnsiColor::Yellow, AnsiColor::Green, AnsiColor::Magenta, AnsiColor::Blue];
        self.paint(COLOURS[number % COLOURS.len()].on_default(), text)
    }

    pub(crate) fn green(self, text: &str) -> String {
        self.paint(AnsiColor::Green.on_default(), text)
    }

    pub(crate) fn red(self, text: &str) -> String {
        self.paint(AnsiColor::Red.on_default(), text)
    }

    pub(crate) fn yellow(self, text: &str) -> String {
        self.paint(AnsiColor::Yellow.on_default(), text)
    }
}
