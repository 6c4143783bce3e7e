//! Values of the template language.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use jiff::Zoned;
use serde_json::{Number, Value as Json};

/// Error of a function or operator, without a full stop. The caller adds the line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EvalError(pub String);

impl From<String> for EvalError {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for EvalError {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

/// Maximum nesting of lists and maps. Printing and comparing them is recursive.
const MAX_DEPTH: u32 = 128;
/// Maximum printed size of a value, in bytes. A shared part counts each time it occurs, so that `$x = list $x $x` in a
/// loop cannot build a value that is small in memory and huge in print.
const MAX_WEIGHT: u64 = 64 << 20;

/// A value of a template. Cheap to clone.
#[derive(Debug, Clone)]
pub enum Value {
    Nil,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(Arc<str>),
    /// A number in a response of Vault. In Nomad it is a string that is encoded without quotes; here it is an integer, too.
    Numeral(Arc<str>),
    /// Data that is not UTF-8, such as a decoded secret. It can only be printed and encoded.
    Bytes(Arc<[u8]>),
    List(Arc<List>),
    Map(Arc<Map>),
    Time(Arc<Zoned>),
    /// An item of an object. Behaves like a string with the fields `Key` and `Value`.
    Item(Arc<Item>),
    /// A map of items with further fields, such as a variable of the cluster with its `Keys` and `Metadata`.
    Object(Arc<Map>, Arc<dyn ObjectFields>),
    /// The object `scratch`, which only has methods.
    Scratch,
}

/// A list and its size.
#[derive(Debug)]
pub struct List {
    pub(crate) items: Vec<Value>,
    size: ValueSize,
}

/// A map and its size.
#[derive(Debug)]
pub struct Map {
    pub(crate) entries: Entries,
    /// Set if the map stands for a struct of Go.
    pub(crate) record: Option<Record>,
    /// Whether it stands for a `map[string]string` of Go, in which a missing key is an empty string.
    pub(crate) has_text_values: bool,
    size: ValueSize,
}

/// How a map that stands for a struct of Go is written.
#[derive(Debug)]
pub struct Record {
    /// The fields that are printed and encoded, in their order. Further entries can only be read by name.
    pub fields: &'static [&'static str],
    /// The result of its method `String`, which is printed instead of the fields.
    pub text: Option<Arc<str>>,
    /// The number that it is compared and encoded as, if it is an integer with methods.
    pub number: Option<i64>,
}

impl Record {
    pub const fn with_fields(fields: &'static [&'static str]) -> Self {
        Self { fields, text: None, number: None }
    }

    pub fn printed_as(self, text: impl Into<Arc<str>>) -> Self {
        Self { text: Some(text.into()), ..self }
    }
}

impl Map {
    /// The entries that are printed and encoded, in their order.
    pub(crate) fn visible(&self) -> Vec<(&str, &Value)> {
        match &self.record {
            Some(record) => record.fields.iter().filter_map(|name| Some((*name, self.entries.get(*name)?))).collect(),
            None => self.entries.iter().map(|(key, value)| (&**key, value)).collect(),
        }
    }
}

/// Entries of a map.
pub type Entries = BTreeMap<Arc<str>, Value>;

/// The fields that an object has besides its items. They are built on each access; `None` means no such field.
pub trait ObjectFields: Debug + Send + Sync {
    /// A field of the object.
    fn field(self: Arc<Self>, name: &str) -> Option<Result<Value, EvalError>>;

    /// A field of each of its items.
    fn item_field(self: Arc<Self>, name: &str) -> Option<Result<Value, EvalError>>;
}

/// An item of an object.
#[derive(Debug, Default)]
pub struct Item {
    pub(crate) key: Arc<str>,
    pub(crate) value: Arc<str>,
    /// `None` for the empty item that stands for a missing key.
    pub(crate) object: Option<Arc<dyn ObjectFields>>,
}

#[derive(Debug, Clone, Copy, Default)]
struct ValueSize {
    weight: u64,
    depth: u32,
}

impl ValueSize {
    fn sum(parts: impl Iterator<Item = ValueSize>) -> Result<Self, EvalError> {
        let size = parts.fold(ValueSize { weight: 32, depth: 0 }, |sum, part| ValueSize {
            weight: sum.weight.saturating_add(part.weight),
            depth: sum.depth.max(part.depth),
        });
        if size.depth >= MAX_DEPTH {
            return Err(format!("lists and maps are nested more than {MAX_DEPTH} levels deep").into());
        }
        if size.weight > MAX_WEIGHT {
            return Err(format!("a list or map exceeds {} MiB", MAX_WEIGHT >> 20).into());
        }
        Ok(ValueSize { depth: size.depth + 1, ..size })
    }
}

fn byte_count(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}

impl Value {
    pub fn text(text: impl Into<Arc<str>>) -> Self {
        Self::Text(text.into())
    }

    /// A string, or [`Value::Bytes`] if the data is not UTF-8.
    pub fn bytes(bytes: Vec<u8>) -> Self {
        match String::from_utf8(bytes) {
            Ok(text) => Self::text(text),
            Err(error) => Self::Bytes(error.into_bytes().into()),
        }
    }

    pub(crate) fn int(number: usize) -> Self {
        Self::Int(i64::try_from(number).unwrap_or(i64::MAX))
    }

    pub fn list(items: Vec<Value>) -> Result<Self, EvalError> {
        let size = ValueSize::sum(items.iter().map(Value::size))?;
        Ok(Self::List(Arc::new(List { items, size })))
    }

    pub fn texts<S: Into<Arc<str>>>(texts: impl IntoIterator<Item = S>) -> Result<Self, EvalError> {
        Self::list(texts.into_iter().map(Value::text).collect())
    }

    pub fn map(entries: Entries) -> Result<Self, EvalError> {
        Ok(Self::Map(Arc::new(Self::measure_map(entries)?)))
    }

    pub fn text_map<'a>(entries: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<Self, EvalError> {
        let map = Self::measure_map(entries.into_iter().map(|(key, text)| (key.into(), Self::text(text))).collect())?;
        Ok(Self::Map(Arc::new(Map { has_text_values: true, ..map })))
    }

    pub fn record(record: Record, entries: impl IntoIterator<Item = (&'static str, Value)>) -> Result<Self, EvalError> {
        let map = Self::measure_map(entries.into_iter().map(|(name, value)| (name.into(), value)).collect())?;
        Ok(Self::Map(Arc::new(Map { record: Some(record), ..map })))
    }

    pub fn object(items: &BTreeMap<String, String>, fields: Arc<dyn ObjectFields>) -> Result<Self, EvalError> {
        let items = items.iter().map(|(key, value)| {
            let object = Some(Arc::clone(&fields));
            let item = Item { key: key.as_str().into(), value: value.as_str().into(), object };
            (item.key.clone(), Self::Item(item.into()))
        });
        let map = Self::measure_map(items.collect())?;
        Ok(Self::Object(Arc::new(map), fields))
    }

    /// The value of a key that an object does not have: an empty text that is false.
    pub(crate) fn missing_item() -> Self {
        Self::Item(Arc::default())
    }

    /// Converts a document. Numbers for which `exact` has no value become floats.
    pub(crate) fn from_json(json: Json, exact: fn(&Number) -> Option<Self>) -> Result<Self, EvalError> {
        let convert = |inner| Self::from_json(inner, exact);
        match json {
            Json::Null => Ok(Self::Nil),
            Json::Bool(value) => Ok(Self::Bool(value)),
            Json::Number(number) => Ok(exact(&number).unwrap_or(Self::Float(number.as_f64().unwrap_or(f64::NAN)))),
            Json::String(text) => Ok(Self::text(text)),
            Json::Array(items) => Self::list(items.into_iter().map(convert).collect::<Result<_, _>>()?),
            Json::Object(entries) => {
                let entries = entries.into_iter().map(|(key, value)| Ok((key.into(), convert(value)?)));
                Self::map(entries.collect::<Result<_, EvalError>>()?)
            }
        }
    }

    fn measure_map(entries: Entries) -> Result<Map, EvalError> {
        let size = ValueSize::sum(entries.iter().map(|(key, value)| {
            let ValueSize { weight, depth } = value.size();
            ValueSize { weight: weight.saturating_add(byte_count(key.len())), depth }
        }))?;
        Ok(Map { entries, record: None, has_text_values: false, size })
    }

    fn size(&self) -> ValueSize {
        match self {
            Self::Nil | Self::Bool(_) | Self::Int(_) | Self::Float(_) | Self::Time(_) | Self::Scratch => {
                ValueSize { weight: 32, depth: 0 }
            }
            Self::Text(text) | Self::Numeral(text) => {
                ValueSize { weight: byte_count(text.len()).saturating_add(32), depth: 0 }
            }
            Self::Item(item) => ValueSize { weight: byte_count(item.value.len()).saturating_add(32), depth: 0 },
            Self::Bytes(bytes) => ValueSize { weight: byte_count(bytes.len()).saturating_add(32), depth: 0 },
            Self::List(list) => list.size,
            Self::Map(map) | Self::Object(map, _) => map.size,
        }
    }

    /// The printed size in bytes, at most.
    pub fn weight(&self) -> usize {
        usize::try_from(self.size().weight).unwrap_or(usize::MAX)
    }

    /// The size in memory, without the items, which were counted when they were created.
    pub(crate) fn own_size(&self) -> usize {
        match self {
            Self::List(list) => list.items.len().saturating_mul(size_of::<Value>()),
            Self::Map(map) | Self::Object(map, _) => map.entries.len().saturating_mul(64),
            Self::Nil
            | Self::Bool(_)
            | Self::Int(_)
            | Self::Float(_)
            | Self::Text(_)
            | Self::Numeral(_)
            | Self::Bytes(_)
            | Self::Time(_)
            | Self::Item(_)
            | Self::Scratch => self.weight(),
        }
    }

    /// Truth as in Go: everything but nil, false, zero and empty values.
    pub(crate) fn is_true(&self) -> bool {
        match self {
            Self::Nil => false,
            Self::Bool(value) => *value,
            Self::Int(number) => *number != 0,
            Self::Float(number) => *number != 0.0,
            Self::Text(text) => !text.is_empty(),
            Self::Numeral(_) => self.as_int() != Some(0),
            Self::Bytes(bytes) => !bytes.is_empty(),
            Self::List(list) => !list.items.is_empty(),
            Self::Map(map) | Self::Object(map, _) => !map.entries.is_empty(),
            Self::Item(item) => item.object.is_some(),
            Self::Time(_) | Self::Scratch => true,
        }
    }

    /// Name of the type in error messages.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Float(_) => "float64",
            Self::Numeral(_) => "number",
            Self::Text(_) | Self::Item(_) => "string",
            Self::Bytes(_) => "bytes that are not UTF-8 text",
            Self::List(_) => "list",
            Self::Map(_) | Self::Object(..) => "map",
            Self::Time(_) => "time",
            Self::Scratch => "scratch",
        }
    }

    /// The string, for strings, numerals and items of objects.
    pub(crate) fn as_text(&self) -> Option<&Arc<str>> {
        match self {
            Self::Text(text) | Self::Numeral(text) => Some(text),
            Self::Item(item) => Some(&item.value),
            Self::Nil
            | Self::Bool(_)
            | Self::Int(_)
            | Self::Float(_)
            | Self::Bytes(_)
            | Self::List(_)
            | Self::Map(_)
            | Self::Time(_)
            | Self::Object(..)
            | Self::Scratch => None,
        }
    }

    /// The entries, for maps and objects.
    pub fn as_map(&self) -> Option<&Entries> {
        match self {
            Self::Map(map) | Self::Object(map, _) => Some(&map.entries),
            Self::Nil
            | Self::Bool(_)
            | Self::Int(_)
            | Self::Float(_)
            | Self::Text(_)
            | Self::Numeral(_)
            | Self::Item(_)
            | Self::Bytes(_)
            | Self::List(_)
            | Self::Time(_)
            | Self::Scratch => None,
        }
    }

    /// The number, for integers with and without methods.
    pub(crate) fn as_int(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            Self::Numeral(text) => text.parse().ok(),
            Self::Map(map) => map.record.as_ref()?.number,
            Self::Nil
            | Self::Bool(_)
            | Self::Float(_)
            | Self::Text(_)
            | Self::Item(_)
            | Self::Bytes(_)
            | Self::List(_)
            | Self::Time(_)
            | Self::Object(..)
            | Self::Scratch => None,
        }
    }

    /// The items, for lists.
    pub fn as_list(&self) -> Option<&[Value]> {
        if let Self::List(list) = self { Some(&list.items) } else { None }
    }
}

/// Equality for `deepEqual` and `in`.
impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Nil, Self::Nil) | (Self::Scratch, Self::Scratch) => true,
            (Self::Bool(a), Self::Bool(b)) => a == b,
            (Self::Int(a), Self::Int(b)) => a == b,
            (Self::Int(a), b @ Self::Numeral(_)) | (b @ Self::Numeral(_), Self::Int(a)) => b.as_int() == Some(*a),
            (Self::Float(a), Self::Float(b)) => a == b,
            (Self::Bytes(a), Self::Bytes(b)) => a == b,
            (Self::List(a), Self::List(b)) => a.items == b.items,
            (Self::Time(a), Self::Time(b)) => a == b,
            _ => match (self.as_text(), other.as_text(), self.as_map(), other.as_map()) {
                (Some(a), Some(b), _, _) => a == b,
                (_, _, Some(a), Some(b)) => a == b,
                _ => false,
            },
        }
    }
}
