//! `yamlencode`. Every string is quoted or a literal block, so that no reader takes `on` or `12:30` for something else.
//!
//! The layout is Nomad's to the byte: otherwise a job would change with the program that submits it.

use std::fmt::Write as _;

use super::{Call, CallFault, Outcome};
use crate::value::Value;

/// A quoted string continues in the next line at its first space beyond this column.
const WIDTH: usize = 80;
/// A longer key stands after `?`.
const MAX_SIMPLE_KEY: usize = 128;

pub(super) fn yamlencode(call: &mut Call<'_>) -> Outcome {
    let value = call.take(0);
    let mut writer = Writer { call, text: String::new(), line_start: 0 };
    writer.value(&value, 0)?;
    writer.line(0)?;
    if matches!(value, Value::Null | Value::Bool(_) | Value::Number(_)) {
        writer.text.push_str("...\n");
    }
    Ok(writer.text.into())
}

struct Writer<'w, 'c> {
    call: &'w Call<'c>,
    text: String,
    /// Position of the present line in `text`.
    line_start: usize,
}

impl Writer<'_, '_> {
    /// Goes to column `indent` of an empty line.
    fn line(&mut self, indent: usize) -> Result<(), CallFault> {
        self.call.charge(indent)?;
        if self.text.len() > self.line_start {
            self.line_break();
        }
        self.text.extend(std::iter::repeat_n(' ', indent));
        Ok(())
    }

    fn line_break(&mut self) {
        self.text.push('\n');
        self.line_start = self.text.len();
    }

    /// Writes a value from the present position on. Its further lines have `indent`.
    fn value(&mut self, value: &Value, indent: usize) -> Result<(), CallFault> {
        match value {
            Value::Null => self.text.push_str("null"),
            Value::Bool(flag) => self.text.push_str(&flag.to_string()),
            Value::Number(number) => self.text.push_str(&number.to_string()),
            Value::String(text) => self.string(text, indent.max(2))?,
            Value::List(elements) | Value::Set(elements) if elements.is_empty() => self.text.push_str("[]"),
            Value::Map(entries) if entries.is_empty() => self.text.push_str("{}"),
            Value::List(elements) | Value::Set(elements) => {
                for (position, element) in elements.iter().enumerate() {
                    if position > 0 {
                        self.line(indent)?;
                    }
                    self.text.push_str("- ");
                    self.value(element, indent + 2)?;
                }
            }
            Value::Map(entries) => {
                for (position, (key, value)) in entries.iter().enumerate() {
                    if position > 0 {
                        self.line(indent)?;
                    }
                    self.entry(key, value, indent)?;
                }
            }
        }
        Ok(())
    }

    fn entry(&mut self, key: &str, value: &Value, indent: usize) -> Result<(), CallFault> {
        if key.len() > MAX_SIMPLE_KEY || key.contains(['\n', '\r']) {
            self.text.push_str("? ");
            self.string(key, indent + 2)?;
            self.line(indent)?;
            self.text.push_str(": ");
            return self.value(value, indent + 2);
        }
        self.quoted(key, None)?;
        self.text.push(':');
        let below = match value {
            Value::List(elements) | Value::Set(elements) if !elements.is_empty() => Some(indent),
            Value::Map(entries) if !entries.is_empty() => Some(indent + 2),
            Value::Null
            | Value::Bool(_)
            | Value::Number(_)
            | Value::String(_)
            | Value::List(_)
            | Value::Set(_)
            | Value::Map(_) => None,
        };
        match below {
            Some(indent) => self.line(indent)?,
            None => self.text.push(' '),
        }
        self.value(value, below.unwrap_or(indent + 2))
    }

    fn string(&mut self, text: &str, indent: usize) -> Result<(), CallFault> {
        let has_trailing_space = text.ends_with(' ') || text.contains(" \n");
        if !text.contains('\n')
            || has_trailing_space
            || !text.chars().all(|character| character == '\n' || is_printable(character))
        {
            return self.quoted(text, Some(indent));
        }
        self.text.push_str(if text.starts_with([' ', '\n']) { "|2" } else { "|" });
        if !text.ends_with('\n') {
            self.text.push('-');
        } else if text == "\n" || text.ends_with("\n\n") {
            self.text.push('+');
        }
        for line in text.split('\n') {
            self.line_break();
            if !line.is_empty() {
                self.line(indent)?;
                self.text.push_str(line);
            }
        }
        Ok(())
    }

    /// Without `indent`, the string stays in one line.
    fn quoted(&mut self, text: &str, indent: Option<usize>) -> Result<(), CallFault> {
        self.text.push('"');
        let mut column = self.text.get(self.line_start..).map_or(0, |line| line.chars().count());
        let mut characters = text.chars().peekable();
        let mut is_after_word = false;
        while let Some(character) = characters.next() {
            let may_fold = character == ' ' && is_after_word && column > WIDTH && characters.peek().is_some();
            is_after_word = character != ' ';
            if let Some(indent) = indent.filter(|_| may_fold) {
                self.line(indent)?;
                column = indent;
                if characters.peek() == Some(&' ') {
                    self.text.push('\\');
                    column += 1;
                }
            } else if is_printable(character) && !matches!(character, '"' | '\\') {
                self.text.push(character);
                column += 1;
            } else {
                let before = self.text.len();
                escape(character, &mut self.text);
                column += self.text.len() - before;
            }
        }
        self.text.push('"');
        Ok(())
    }
}

const fn is_printable(character: char) -> bool {
    matches!(character, ' '..='~' | '\u{a0}'..='\u{fffd}') && !matches!(character, '\u{2028}' | '\u{2029}' | '\u{feff}')
}

fn escape(character: char, text: &mut String) {
    const NAMED: &str = "\0\u{7}\u{8}\t\n\u{b}\u{c}\r\u{1b}\"\\\u{85}\u{2028}\u{2029}";
    const NAMES: &str = "0abtnvfre\"\\NLP";
    let name = NAMED.chars().zip(NAMES.chars()).find(|(named, _)| *named == character);
    let _infallible = match (name, u32::from(character)) {
        (Some((_, name)), _) => write!(text, "\\{name}"),
        (None, code @ ..=0xff) => write!(text, "\\x{code:02X}"),
        (None, code @ ..=0xffff) => write!(text, "\\u{code:04X}"),
        (None, code) => write!(text, "\\U{code:08X}"),
    };
}
