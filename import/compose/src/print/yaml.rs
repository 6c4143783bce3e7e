//! YAML in the layout of Compose: indented lists, lines folded after column 80, and its choice of quotes.

use super::Printed;
use crate::item::Value;
use crate::scalar;

const WIDTH: usize = 80;

/// Longer keys need the explicit form, `? key`.
const MAX_SIMPLE_KEY: usize = 128;

pub(super) fn write(value: &Printed) -> String {
    let mut writer = Writer::default();
    writer.value(value, 0);
    writer.end_line();
    writer.text
}

#[derive(Default)]
struct Writer {
    text: String,
    column: usize,
}

impl Writer {
    fn push(&mut self, letter: char) {
        self.text.push(letter);
        self.column = if letter == '\n' { 0 } else { self.column + 1 };
    }

    fn push_str(&mut self, text: &str) {
        text.chars().for_each(|letter| self.push(letter));
    }

    fn end_line(&mut self) {
        if self.column > 0 {
            self.push('\n');
        }
    }

    /// Goes to that column, in a new line unless this one has only a `- ` before it.
    fn indent(&mut self, indent: usize) {
        if self.column != indent || !self.text.ends_with(' ') {
            self.end_line();
            self.push_str(&" ".repeat(indent));
        }
    }

    /// `indent` is the column of the value's further lines.
    fn value(&mut self, value: &Printed, indent: usize) {
        match value {
            Printed::List(values) if !values.is_empty() => {
                for value in values {
                    self.indent(indent);
                    self.push_str("- ");
                    self.value(value, indent + 2);
                }
            }
            Printed::Map(entries) if !entries.is_empty() => {
                for (key, value) in entries {
                    self.indent(indent);
                    self.key(key, indent);
                    self.value(value, indent + 2);
                }
            }
            Printed::List(_) => self.word("[]"),
            Printed::Map(_) => self.word("{}"),
            Printed::Literal(literal) => self.word(literal),
            Printed::Text(text) => {
                self.word("");
                self.scalar(text, Some(indent));
            }
        }
    }

    fn word(&mut self, word: &str) {
        if self.text.ends_with(':') {
            self.push(' ');
        }
        self.push_str(word);
    }

    fn key(&mut self, key: &str, indent: usize) {
        if key.len() > MAX_SIMPLE_KEY || key.contains('\n') {
            self.push_str("? ");
            self.scalar(key, Some(indent + 2));
            self.indent(indent);
        } else {
            self.scalar(key, None);
        }
        self.push(':');
    }

    /// `indent` is `None` for a text that must stay in its line.
    fn scalar(&mut self, text: &str, indent: Option<usize>) {
        match (style(text), indent) {
            (Style::Plain, _) => self.folded(text, indent, Writer::push),
            (Style::Block, Some(indent)) => self.block(text, indent),
            (Style::SingleQuotes, _) => {
                self.push('\'');
                self.folded(text, indent, |writer, letter| match letter {
                    '\'' => writer.push_str("''"),
                    _ => writer.push(letter),
                });
                self.push('\'');
            }
            (Style::DoubleQuotes | Style::Block, _) => self.double_quoted(text, indent),
        }
    }

    /// Past the width, a single space between two words becomes a line break.
    fn folded(&mut self, text: &str, indent: Option<usize>, push: fn(&mut Self, char)) {
        for (offset, letter) in text.char_indices() {
            match indent.filter(|_| self.may_fold(text, offset) && !text[offset + 1..].starts_with(' ')) {
                Some(indent) => self.indent(indent),
                None => push(self, letter),
            }
        }
    }

    fn may_fold(&self, text: &str, offset: usize) -> bool {
        let is_inside = offset > 0 && offset + 1 < text.len();
        self.column > WIDTH && is_inside && text[offset..].starts_with(' ') && !text[..offset].ends_with(' ')
    }

    fn double_quoted(&mut self, text: &str, indent: Option<usize>) {
        self.push('"');
        for (offset, letter) in text.char_indices() {
            match indent.filter(|_| self.may_fold(text, offset)) {
                Some(indent) => {
                    self.indent(indent);
                    // A reader would drop the spaces at the beginning of the line.
                    if text[offset + 1..].starts_with(' ') {
                        self.push('\\');
                    }
                }
                None if is_printable(letter) && !"\"\\\n\t".contains(letter) => self.push(letter),
                None => self.push_str(&escape(letter)),
            }
        }
        self.push('"');
    }

    fn block(&mut self, text: &str, indent: usize) {
        self.push('|');
        if text.trim_start_matches('\n').starts_with(' ') || text.trim().is_empty() {
            self.push('2');
        }
        if !text.ends_with('\n') {
            self.push('-');
        } else if text == "\n" || text.ends_with("\n\n") {
            self.push('+');
        }
        self.push('\n');
        for line in text.split_inclusive('\n') {
            if line != "\n" {
                self.push_str(&" ".repeat(indent));
            }
            self.push_str(line);
        }
    }
}

enum Style {
    Plain,
    SingleQuotes,
    DoubleQuotes,
    Block,
}

fn style(text: &str) -> Style {
    let is_unprintable = !text.chars().all(is_printable);
    if text.contains('\n') {
        let has_trailing_space = text.ends_with(' ') || text.contains(" \n");
        return if is_unprintable || has_trailing_space { Style::DoubleQuotes } else { Style::Block };
    }
    if is_unprintable || text.contains('\t') || !matches!(scalar::resolve(text), Value::Text(_)) || is_date(text) {
        return Style::DoubleQuotes;
    }
    if has_indicator(text) || is_special_in_yaml_1_1(text) { Style::SingleQuotes } else { Style::Plain }
}

fn has_indicator(text: &str) -> bool {
    let is_alone =
        |indicator: char| text.strip_prefix(indicator).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    text.starts_with(|first| " #,[]{}&*!|>'\"%@`".contains(first))
        || text.ends_with([' ', ':'])
        || ['-', '?'].into_iter().any(is_alone)
        || ["---", "..."].iter().any(|marker| text.starts_with(marker))
        || text.contains(": ")
        || text.contains(" #")
}

/// Older readers take these for booleans, a merge, or a number in base 60.
fn is_special_in_yaml_1_1(text: &str) -> bool {
    const WORDS: [&str; 17] =
        ["y", "Y", "yes", "Yes", "YES", "on", "On", "ON", "n", "N", "no", "No", "NO", "off", "Off", "OFF", "<<"];
    let is_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit() || byte == b'_');
    let is_below_60 = |part: &str| matches!(part.as_bytes(), [b'0'..=b'9'] | [b'0'..=b'5', b'0'..=b'9']);
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let is_base_60 = whole.split_once(':').is_some_and(|(first, rest)| {
        first.starts_with(|digit: char| digit.is_ascii_digit()) && is_digits(first) && rest.split(':').all(is_below_60)
    });
    WORDS.contains(&text) || is_base_60 && is_digits(fraction)
}

/// Whether the text is a date, alone or before a time.
fn is_date(text: &str) -> bool {
    let date = text.split(['T', 't', ' ']).next().unwrap_or(text);
    let numbers: Vec<Option<u16>> = date.splitn(3, '-').map(|part| part.parse().ok()).collect();
    let has_only_time =
        text[date.len()..].bytes().skip(1).all(|byte| byte.is_ascii_digit() || b":.+-Z".contains(&byte));
    matches!(numbers[..], [Some(1000..=9999), Some(1..=12), Some(1..=31)]) && has_only_time
}

fn is_printable(letter: char) -> bool {
    matches!(letter, '\t' | '\n' | ' '..='~' | '\u{a0}'..='\u{fffd}') && !"\u{feff}\u{2028}\u{2029}".contains(letter)
}

fn escape(letter: char) -> String {
    const NAMED: [(char, char); 14] = [
        ('\0', '0'),
        ('\x07', 'a'),
        ('\x08', 'b'),
        ('\t', 't'),
        ('\n', 'n'),
        ('\x0b', 'v'),
        ('\x0c', 'f'),
        ('\r', 'r'),
        ('\x1b', 'e'),
        ('"', '"'),
        ('\\', '\\'),
        ('\u{85}', 'N'),
        ('\u{2028}', 'L'),
        ('\u{2029}', 'P'),
    ];
    match (NAMED.iter().find(|(named, _)| *named == letter), u32::from(letter)) {
        (Some((_, name)), _) => format!("\\{name}"),
        (None, code @ ..=0xff) => format!("\\x{code:02X}"),
        (None, code @ ..=0xffff) => format!("\\u{code:04X}"),
        (None, code) => format!("\\U{code:08X}"),
    }
}
