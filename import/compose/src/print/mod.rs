//! A project as `docker compose config` prints it.

mod json;
mod yaml;

use orch_go_syntax::duration;

use crate::Project;
use crate::item::{Item, Value};
use crate::schema::{self, Key, Shape, Shown, is_extension};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Yaml,
    Json,
}

/// A value with its keys in the order of printing.
enum Printed {
    /// Null, a boolean or a number.
    Literal(String),
    Text(String),
    List(Vec<Printed>),
    Map(Vec<(String, Printed)>),
}

impl Project {
    /// The project as one Compose file. Each `$` is doubled, so that loading the text gives this project again.
    pub fn print(&self, format: Format) -> String {
        let mut printed = format.arrange(&self.root, schema::PROJECT);
        let text = match (format, &mut printed) {
            (Format::Json, Printed::Map(entries)) => {
                // Only at the top level does JSON have extensions, and sorted keys.
                entries.extend(format.extensions(&self.root));
                entries.sort_by(|(first, _), (second, _)| first.cmp(second));
                json::write(&printed)
            }
            _ => yaml::write(&printed),
        };
        text.replace('$', "$$")
    }
}

impl Format {
    fn arrange(self, item: &Item, shape: Shape) -> Printed {
        match (&item.value, shape) {
            (Value::Null, _) => Printed::Literal("null".to_owned()),
            (Value::Bool(value), _) => Printed::Literal(value.to_string()),
            (Value::Int(bytes), Shape::Bytes) => Printed::Text(bytes.to_string()),
            (Value::Int(nanoseconds), Shape::Duration) => Printed::Text(duration::format(*nanoseconds)),
            (Value::Int(mode), Shape::FileMode) => Printed::Text(format!("0{mode:o}")),
            (Value::Int(number), _) => Printed::Literal(number.to_string()),
            (Value::Float(number), _) if self == Self::Json => Printed::Literal(number.to_string()),
            (Value::Float(number), _) => Printed::Literal(crate::scalar::float_text(*number)),
            (Value::Text(text), _) => Printed::Text(text.clone()),
            (Value::List(items), Shape::Hosts) => {
                let mut hosts: Vec<&str> = items.iter().map(Item::text).collect();
                hosts.sort_unstable();
                Printed::List(hosts.into_iter().map(|host| Printed::Text(host.to_owned())).collect())
            }
            (Value::List(items), _) => {
                let element = if let Shape::List(element, _) = shape { *element } else { Shape::Any };
                Printed::List(items.iter().map(|item| self.arrange(item, element)).collect())
            }
            (Value::Map(_), Shape::Record(_, keys)) => self.record(item, keys),
            (Value::Map(_), _) => Printed::Map(self.sorted(item.entries(), shape)),
        }
    }

    fn record(self, record: &Item, keys: &[Key]) -> Printed {
        let field = |key: &Key| Some((key.name.to_owned(), self.field(record.get(key.name), key)?));
        let mut entries: Vec<_> = keys.iter().filter_map(field).collect();
        if self == Self::Yaml {
            entries.extend(self.extensions(record));
        }
        Printed::Map(entries)
    }

    /// `None` for a key that is left out.
    fn field(self, item: Option<&Item>, key: &Key) -> Option<Printed> {
        let item = item.filter(|item| item.value != Value::Null);
        let is_shown = match (key.shown, key.shape) {
            (Shown::AlwaysInJson, Shape::Record(_, keys)) => {
                let printed = self.record(item.unwrap_or(&Item::default()), keys);
                let is_empty = matches!(&printed, Printed::Map(entries) if entries.is_empty());
                return (self == Self::Json || !is_empty).then_some(printed);
            }
            (Shown::AlwaysInJson, _) if self == Self::Json => {
                return Some(self.arrange(item.unwrap_or(&Item::default()), key.shape));
            }
            (Shown::IfSet | Shown::AlwaysInJson, _) | (Shown::UnlessZero, Shape::Record(..)) => true,
            (Shown::AlwaysInYaml, _) => self == Self::Yaml || !item?.is_zero(),
            (Shown::UnlessZero, _) => !item?.is_zero(),
            (Shown::UnlessTrue, _) => item?.is_zero(),
        };
        item.filter(|_| is_shown).map(|item| self.arrange(item, key.shape))
    }

    fn extensions(self, record: &Item) -> Vec<(String, Printed)> {
        self.sorted(record.entries().filter(|(key, _)| is_extension(key)), Shape::Any)
    }

    fn sorted<'a>(self, entries: impl Iterator<Item = (&'a str, &'a Item)>, shape: Shape) -> Vec<(String, Printed)> {
        let arrange = |(key, item): (&str, &Item)| {
            (key.to_owned(), self.arrange(item, shape.of_entry(key).unwrap_or(Shape::Any)))
        };
        let mut entries: Vec<_> = entries.map(arrange).collect();
        if self == Self::Yaml {
            entries.sort_by_cached_key(|(key, _)| natural_order(key));
        }
        entries
    }
}

/// A stretch of a key. The variants are in the order in which YAML's keys are sorted.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Stretch {
    LetterAfterNumber(char),
    Symbol(char),
    /// Its value and its count of digits.
    Number(u128, usize),
    Letter(char),
}

/// Sorts `A9` before `A10`, and `A_` before `AA`.
fn natural_order(key: &str) -> Vec<Stretch> {
    let mut stretches = Vec::new();
    for letter in key.chars() {
        match (letter.to_digit(10), stretches.last_mut()) {
            (Some(digit), Some(Stretch::Number(value, digits))) => {
                *value = value.saturating_mul(10).saturating_add(digit.into());
                *digits += 1;
            }
            (Some(digit), _) => stretches.push(Stretch::Number(digit.into(), 1)),
            (None, Some(Stretch::Number(..))) if letter.is_alphabetic() => {
                stretches.push(Stretch::LetterAfterNumber(letter))
            }
            (None, _) if letter.is_alphabetic() => stretches.push(Stretch::Letter(letter)),
            (None, _) => stretches.push(Stretch::Symbol(letter)),
        }
    }
    stretches
}
