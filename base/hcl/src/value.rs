//! Values of the expression language and their automatic conversions.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::number::Number;

/// Cost of an element of a list or map in the evaluation budget: its size in bytes.
pub(crate) const VALUE_COST: usize = 32;
/// Cost of a map: the first node of its B-tree, which has room for 11 entries.
pub(crate) const MAP_COST: usize = 640;

/// A value of the expression language.
///
/// Tuples are lists, objects are maps. Sets are sorted by the derived order, which is arbitrary but stable between
/// values of different kinds.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Value {
    /// No value. An attribute set to null counts as absent.
    #[default]
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number.
    Number(Number),
    /// A string.
    String(String),
    /// A list.
    List(Vec<Value>),
    /// A sorted list without duplicates; create it with [`Value::set`].
    Set(Vec<Value>),
    /// Values by key.
    Map(BTreeMap<String, Value>),
}

impl Value {
    /// Creates a set.
    pub fn set(mut elements: Vec<Self>) -> Self {
        elements.sort();
        elements.dedup();
        Self::Set(elements)
    }

    /// Kind of the value with its article, for messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "a bool",
            Self::Number(_) => "a number",
            Self::String(_) => "a string",
            Self::List(_) => "a list",
            Self::Set(_) => "a set",
            Self::Map(_) => "a map",
        }
    }

    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// The string, if the value is one.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::List(_) | Self::Set(_) | Self::Map(_) => None,
        }
    }

    /// The elements of a list or set.
    pub fn as_list(&self) -> Option<&[Self]> {
        match self {
            Self::List(elements) | Self::Set(elements) => Some(elements),
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::String(_) | Self::Map(_) => None,
        }
    }

    /// The entries of a map.
    pub fn as_map(&self) -> Option<&BTreeMap<String, Self>> {
        match self {
            Self::Map(entries) => Some(entries),
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::String(_) | Self::List(_) | Self::Set(_) => None,
        }
    }

    /// Converts a string, number or bool to text.
    pub fn to_text(&self) -> Option<Cow<'_, str>> {
        match self {
            Self::String(text) => Some(Cow::Borrowed(text)),
            Self::Number(number) => Some(Cow::Owned(number.to_string())),
            Self::Bool(flag) => Some(Cow::Borrowed(if *flag { "true" } else { "false" })),
            Self::Null | Self::List(_) | Self::Set(_) | Self::Map(_) => None,
        }
    }

    /// Converts a number, or a string with a decimal literal, to a number.
    pub fn to_number(&self) -> Option<Number> {
        match self {
            Self::Number(number) => Some(*number),
            Self::String(text) => Number::parse(text),
            Self::Null | Self::Bool(_) | Self::List(_) | Self::Set(_) | Self::Map(_) => None,
        }
    }

    /// Converts a bool, or one of the strings `true`, `false`, `1` and `0`, to a bool.
    pub fn to_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(flag) => Some(*flag),
            Self::String(text) => match text.as_str() {
                "true" | "1" => Some(true),
                "false" | "0" => Some(false),
                _ => None,
            },
            Self::Null | Self::Number(_) | Self::List(_) | Self::Set(_) | Self::Map(_) => None,
        }
    }

    /// Approximate size in bytes: the cost of a copy in the evaluation budget.
    pub(crate) fn weight(&self) -> usize {
        const BASE: usize = VALUE_COST;
        match self {
            Self::Null | Self::Bool(_) | Self::Number(_) => BASE,
            Self::String(text) => BASE + text.len(),
            Self::List(elements) | Self::Set(elements) => BASE + elements.iter().map(Self::weight).sum::<usize>(),
            Self::Map(entries) => {
                // Half, because the entries of the first node count again.
                MAP_COST / 2 + entries.iter().map(|(key, value)| BASE + key.len() + value.weight()).sum::<usize>()
            }
        }
    }

    /// Nesting depth; a scalar has depth 1.
    pub(crate) fn depth(&self) -> usize {
        match self {
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::String(_) => 1,
            Self::List(elements) | Self::Set(elements) => 1 + elements.iter().map(Self::depth).max().unwrap_or(0),
            Self::Map(entries) => 1 + entries.values().map(Self::depth).max().unwrap_or(0),
        }
    }

    /// Converts the value to JSON. A number that is not exactly a 64-bit integer becomes a float.
    pub fn to_json(&self) -> serde_json::Value {
        match self {
            Self::Null => serde_json::Value::Null,
            Self::Bool(flag) => serde_json::Value::Bool(*flag),
            Self::Number(number) => match number.as_i64() {
                Some(int) => serde_json::Value::from(int),
                None => serde_json::Value::from(number.as_f64()),
            },
            Self::String(text) => serde_json::Value::String(text.clone()),
            Self::List(elements) | Self::Set(elements) => elements.iter().map(Self::to_json).collect(),
            Self::Map(entries) => entries.iter().map(|(key, value)| (key.clone(), value.to_json())).collect(),
        }
    }
}

impl From<&serde_json::Value> for Value {
    fn from(json: &serde_json::Value) -> Self {
        match json {
            serde_json::Value::Null => Self::Null,
            serde_json::Value::Bool(flag) => Self::Bool(*flag),
            serde_json::Value::Number(number) => Number::parse(&number.to_string()).map_or(Self::Null, Self::Number),
            serde_json::Value::String(text) => Self::String(text.clone()),
            serde_json::Value::Array(elements) => Self::List(elements.iter().map(Self::from).collect()),
            serde_json::Value::Object(entries) => {
                Self::Map(entries.iter().map(|(key, value)| (key.clone(), Self::from(value))).collect())
            }
        }
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::String(text)
    }
}

impl From<bool> for Value {
    fn from(flag: bool) -> Self {
        Self::Bool(flag)
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Self {
        Self::Number(value.into())
    }
}

impl From<Number> for Value {
    fn from(number: Number) -> Self {
        Self::Number(number)
    }
}

impl From<Vec<Value>> for Value {
    fn from(elements: Vec<Value>) -> Self {
        Self::List(elements)
    }
}

impl From<BTreeMap<String, Value>> for Value {
    fn from(entries: BTreeMap<String, Value>) -> Self {
        Self::Map(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_64_bit_integers_exact() {
        let json = serde_json::json!({"a": [i64::MAX, 1.5, null, true], "b": "x"});
        assert_eq!(Value::from(&json).to_json(), json);
    }

    #[test]
    fn sets_are_sorted_and_distinct() {
        assert_eq!(Value::set(vec!["b".into(), "a".into(), "b".into()]), Value::Set(vec!["a".into(), "b".into()]));
    }
}
