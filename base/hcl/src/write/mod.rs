//! Writes documents as a person would, in the layout of [`format`](crate::format()).

mod text;

use std::collections::BTreeMap;

use crate::format::lay_out;
use crate::value::Value;

/// A list that is wider than this gets one line for each element.
const MAX_LIST_WIDTH: usize = 80;

/// Writes a document whose top level `fill` writes.
///
/// Each value reads back unchanged in a scope that [keeps unknown names](crate::UnknownRoots::KeepLiteral) and defines
/// only `var` and `local`. No text can become an expression, except for references such as `${attr.x}` that stay text
/// there.
///
/// ```
/// let text = orch_hcl::write(|top| {
///     top.block("task", |task| {
///         task.label("web");
///         task.attribute("args", &vec!["${NOMAD_PORT_http}".into(), "${var.x}".into()].into());
///     });
/// });
/// assert_eq!(text, "task \"web\" {\n  args = [\"${NOMAD_PORT_http}\", \"$${var.x}\"]\n}\n");
/// ```
pub fn write(fill: impl FnOnce(&mut BodyWriter)) -> String {
    let mut top = BodyWriter::default();
    fill(&mut top);
    lay_out(&top.text)
}

/// Writes the attributes and blocks of one body in the order of the calls. Their names must be identifiers.
#[derive(Debug, Default)]
pub struct BodyWriter {
    /// The labels of the block, each after a space.
    labels: String,
    /// The entries, not yet indented or aligned.
    text: String,
    /// Nesting depth, for the lines of heredocs, which the layout leaves alone.
    depth: usize,
    /// Whether the last entry is set off by blank lines.
    is_last_set_off: bool,
}

impl BodyWriter {
    /// Adds a label to the block that this is the body of.
    pub fn label(&mut self, label: &str) {
        self.labels += " ";
        self.labels += &text::name(label);
    }

    /// Writes `name = value`.
    pub fn attribute(&mut self, name: &str, value: &Value) {
        let value = expression(value, self.depth);
        self.push(&format!("{name} = {value}"), value.contains('\n'));
    }

    /// Writes a block whose labels and body `fill` writes.
    pub fn block(&mut self, kind: &str, fill: impl FnOnce(&mut Self)) {
        let mut body = Self { depth: self.depth + 1, ..Self::default() };
        fill(&mut body);
        let line_break = if body.text.is_empty() { "" } else { "\n" };
        self.push(&format!("{kind}{} {{{line_break}{}}}", body.labels, body.text), true);
    }

    /// Writes a map for [`opt_value_map_or_block`](crate::BodyReader::opt_value_map_or_block): as a block, or as an
    /// attribute if a key is no identifier.
    pub fn map_or_block(&mut self, name: &str, entries: BTreeMap<String, Value>) {
        if entries.keys().all(|key| text::is_identifier(key)) {
            self.block(name, |body| entries.iter().for_each(|(key, value)| body.attribute(key, value)));
        } else {
            self.attribute(name, &Value::Map(entries));
        }
    }

    /// Writes a map for [`opt_free_form`](crate::BodyReader::opt_free_form), with its lists of maps as nested blocks.
    ///
    /// `a "b" { .. }` and `a { b { .. } }` have the same value. The types in `labelled` get the first form.
    pub fn free_form(&mut self, name: &str, entries: BTreeMap<String, Value>, labelled: &[&str]) {
        if fits_a_block(&entries) {
            self.block(name, |body| body.free_form_entries(&entries, labelled));
        } else {
            self.attribute(name, &Value::Map(entries));
        }
    }

    fn free_form_entries(&mut self, entries: &BTreeMap<String, Value>, labelled: &[&str]) {
        let mut blocks = Vec::new();
        for (key, value) in entries {
            match (block_bodies(key, value), value.as_list()) {
                (Some(bodies), _) => blocks.extend(bodies.into_iter().map(|body| (key.as_str(), body))),
                // The reader puts a map into a list again.
                (None, Some([map @ Value::Map(_)])) => self.attribute(key, map),
                (None, _) => self.attribute(key, value),
            }
        }
        for (kind, entries) in blocks {
            self.block(kind, |body| match only_block(entries).filter(|_| labelled.contains(&kind)) {
                Some((label, inner)) => {
                    body.label(label);
                    body.free_form_entries(inner, labelled);
                }
                None => body.free_form_entries(entries, labelled),
            });
        }
    }

    fn push(&mut self, entry: &str, is_set_off: bool) {
        if !self.text.is_empty() && (is_set_off || self.is_last_set_off) {
            self.text += "\n";
        }
        self.text += entry;
        self.text += "\n";
        self.is_last_set_off = is_set_off;
    }
}

/// Whether a free-form block can have these entries. Its reader drops nulls, and puts each map into a list.
fn fits_a_block(entries: &BTreeMap<String, Value>) -> bool {
    entries.iter().all(|(key, value)| text::is_identifier(key) && !matches!(value, Value::Null | Value::Map(_)))
}

/// The bodies of the free-form blocks that have this type and value, if there are such blocks.
fn block_bodies<'v>(kind: &str, value: &'v Value) -> Option<Vec<&'v BTreeMap<String, Value>>> {
    let elements = value.as_list().filter(|elements| !elements.is_empty() && kind != "dynamic")?;
    elements.iter().map(|element| element.as_map().filter(|entries| fits_a_block(entries))).collect()
}

/// The type and the body of the block that is all of `entries`.
fn only_block(entries: &BTreeMap<String, Value>) -> Option<(&str, &BTreeMap<String, Value>)> {
    let (kind, value) = entries.first_key_value().filter(|_| entries.len() == 1)?;
    let [body] = block_bodies(kind, value)?[..] else { return None };
    Some((kind, body))
}

/// The text of a value that begins in a line at `depth`.
fn expression(value: &Value, depth: usize) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(flag) => flag.to_string(),
        Value::Number(number) => number.to_string(),
        Value::String(string) => text::heredoc(string, depth).unwrap_or_else(|| text::quoted(string)),
        Value::List(elements) | Value::Set(elements) => list(elements, depth),
        Value::Map(entries) if entries.is_empty() => "{}".to_owned(),
        Value::Map(entries) => {
            let line = |(key, value): (&String, &Value)| {
                let key = if text::is_plain_name(key) { key.clone() } else { text::name(key) };
                format!("{key} = {}\n", expression(value, depth + 1))
            };
            format!("{{\n{}}}", entries.iter().map(line).collect::<String>())
        }
    }
}

fn list(elements: &[Value], depth: usize) -> String {
    let elements: Vec<String> = elements.iter().map(|element| expression(element, depth + 1)).collect();
    let line = elements.join(", ");
    if !line.contains('\n') && line.chars().count() <= MAX_LIST_WIDTH {
        return format!("[{line}]");
    }
    let mut lines = String::from("[\n");
    for (index, element) in elements.iter().enumerate() {
        lines += element;
        // Nothing may follow the marker of a heredoc in its line.
        lines += match (element.starts_with("<<"), index + 1 == elements.len()) {
            (false, _) => ",\n",
            (true, false) => "\n,\n",
            (true, true) => "\n",
        };
    }
    lines + "]"
}
