//! Files of variables: `.env`, `env_file` and `label_file`.

use std::collections::BTreeMap;

use orch_documents::tree::{NODE_BYTES, Position};
use orch_import::{Place, Problem};

use super::inputs::Inputs;

pub(super) type Variables = BTreeMap<String, String>;

/// Adds the variables of the file with that number to `variables`.
///
/// Values may refer to variables. Those in `outer` win over the file's own, as the shell wins over `.env`.
pub(super) fn read(
    inputs: &mut Inputs<'_>,
    file: usize,
    outer: &Variables,
    variables: &mut Variables,
) -> Result<(), Problem> {
    inputs.charge_reading(file)?;
    let text = inputs.text(file).to_owned();
    let mut rest = text.as_str();
    let mut line = 1;
    while !rest.is_empty() {
        let place = Place { file, position: Position { line, column: 1, length: 1 } };
        let (assignment, after) = statement(rest).map_err(|message| Problem::at(place, message))?;
        line += rest[..rest.len() - after.len()].matches('\n').count();
        rest = after;
        let Some((name, written)) = assignment else { continue };
        inputs.spend(NODE_BYTES, place)?;
        let lookup = |name: &str| outer.get(name).or_else(|| variables.get(name)).map(String::as_str);
        let value = match written {
            Written::Inherited => outer.get(name).cloned(),
            Written::Literal(value) => Some(value),
            Written::Template(template) => Some(inputs.interpolate(&template, &lookup, place)?),
        };
        if let Some(value) = value {
            inputs.spend(name.len() + value.len(), place)?;
            variables.insert(name.to_owned(), value);
        }
    }
    Ok(())
}

/// Like [`read`] for `format: raw`, where quotes and `$` are part of the value.
pub(super) fn read_raw(
    inputs: &mut Inputs<'_>,
    file: usize,
    outer: &Variables,
    variables: &mut Variables,
) -> Result<(), Problem> {
    inputs.charge_reading(file)?;
    let text = inputs.text(file).to_owned();
    for (index, line) in text.lines().map(str::trim_start).enumerate() {
        let inherited = || Some((line, outer.get(line)?.as_str()));
        if let Some((name, value)) = line.split_once('=').or_else(inherited).filter(|_| !line.starts_with('#')) {
            let place = Place { file, position: Position { line: index + 1, column: 1, length: 1 } };
            inputs.spend(NODE_BYTES + name.len() + value.len(), place)?;
            variables.insert(name.to_owned(), value.to_owned());
        }
    }
    Ok(())
}

/// The right side of an assignment.
enum Written {
    /// A name without `=` takes the value that it has outside.
    Inherited,
    Literal(String),
    Template(String),
}

type Assignment<'a> = (&'a str, Written);

/// Reads a blank line, a comment or an assignment, and returns the text after it.
fn statement(text: &str) -> Result<(Option<Assignment<'_>>, &str), String> {
    let text = text.trim_start_matches(is_blank);
    let (line, next_line) = text.split_once('\n').unwrap_or((text, ""));
    if line.is_empty() || line.starts_with('#') {
        return Ok((None, next_line));
    }
    let exported = line.strip_prefix("export").filter(|rest| rest.starts_with(is_blank));
    let start = exported.map_or(0, |rest| line.len() - rest.len());
    let separator = line.find(['=', ':']);
    let name = line[start..separator.unwrap_or(line.len())].trim();
    if let Some(letter) = name.chars().find(|letter| !letter.is_alphanumeric() && !"_.-[]".contains(*letter)) {
        return Err(format!("the name of a variable cannot contain {letter:?}"));
    }
    let Some(separator) = separator else { return Ok((Some((name, Written::Inherited)), next_line)) };
    let value = text[separator + 1..].trim_start_matches(is_blank);
    let (written, rest) = match value.chars().next() {
        Some(quote @ ('"' | '\'')) => quoted_value(&value[1..], quote)?,
        _ => {
            let value = line[separator + 1..].trim_start_matches(is_blank);
            let without_comment = value.split(" #").next().unwrap_or(value);
            (Written::Template(without_comment.trim_end().to_owned()), next_line)
        }
    };
    Ok((Some((name, written)), rest))
}

/// Reads up to the closing quote, which may be in a later line.
fn quoted_value(text: &str, quote: char) -> Result<(Written, &str), String> {
    let mut value = String::new();
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        if letter == quote {
            let written = if quote == '"' { Written::Template(value) } else { Written::Literal(value) };
            return Ok((written, letters.as_str()));
        }
        if letter != '\\' {
            value.push(letter);
            continue;
        }
        let Some(escaped) = letters.next() else { break };
        match escape(escaped).filter(|_| quote == '"') {
            Some(meaning) => value.push_str(meaning),
            None if escaped == quote => value.push(quote),
            None => value.extend(['\\', escaped]),
        }
    }
    Err(format!("the {quote} that begins this value is not closed"))
}

/// The meaning of a letter after a backslash in double quotes. The result is interpolated.
fn escape(letter: char) -> Option<&'static str> {
    Some(match letter {
        'a' => "\x07",
        'b' => "\x08",
        'f' => "\x0c",
        'n' => "\n",
        'r' => "\r",
        't' => "\t",
        'v' => "\x0b",
        '\\' => "\\",
        '$' => "$$",
        _ => return None,
    })
}

fn is_blank(letter: char) -> bool {
    letter.is_whitespace() && letter != '\n'
}
