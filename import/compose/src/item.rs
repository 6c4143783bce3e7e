//! The values of a loaded project, each with the place that it comes from.

use std::collections::BTreeMap;

use orch_documents::tree::NODE_BYTES;
use orch_import::Place;

pub(crate) type Fields = BTreeMap<String, Item>;

/// A value in Compose's long form. The schema says which kind of value each key has.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Item {
    pub(crate) value: Value,
    pub(crate) place: Place,
    pub(crate) merging: Merging,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) enum Value {
    #[default]
    Null,
    Bool(bool),
    /// Also sizes in bytes, and durations in nanoseconds.
    Int(i64),
    Float(f64),
    Text(String),
    List(Vec<Item>),
    Map(Fields),
}

/// What an item does to the value that an earlier file, or an extended service, has for its key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Merging {
    #[default]
    Combine,
    /// `!override`
    Replace,
    /// `!reset`
    Remove,
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl Item {
    pub(crate) fn new(value: impl Into<Value>, place: Place) -> Self {
        Self { value: value.into(), place, merging: Merging::Combine }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        let Value::Map(fields) = &self.value else { return None };
        fields.get(key)
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        let Value::Map(fields) = &mut self.value else { return None };
        fields.get_mut(key)
    }

    /// The item at a path such as `deploy.replicas`.
    pub(crate) fn at(&self, path: &str) -> Option<&Self> {
        path.split('.').try_fold(self, |item, key| item.get(key))
    }

    /// Removes the item at a path such as `deploy.replicas`.
    pub(crate) fn take(&mut self, path: &str) -> Option<Self> {
        if let Some((first, rest)) = path.split_once('.') {
            return self.get_mut(first)?.take(rest);
        }
        let Value::Map(fields) = &mut self.value else { return None };
        fields.remove(path)
    }

    /// The item of `key`, which is added with `value` if it is missing. Null becomes a map first.
    pub(crate) fn or_insert(&mut self, key: &str, value: impl Into<Value>) -> &mut Self {
        let place = self.place;
        self.fields_mut().entry(key.to_owned()).or_insert_with(|| Self::new(value, place))
    }

    /// The entries of a map. Any other value becomes an empty map first.
    pub(crate) fn fields_mut(&mut self) -> &mut Fields {
        if !matches!(self.value, Value::Map(_)) {
            self.value = Value::Map(Fields::new());
        }
        let Value::Map(fields) = &mut self.value else { unreachable!("it has just become a map") };
        fields
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (&str, &Self)> {
        let fields = if let Value::Map(fields) = &self.value { Some(fields) } else { None };
        fields.into_iter().flatten().map(|(key, item)| (key.as_str(), item))
    }

    /// The entries of the map at `path`; none if it is missing.
    pub(crate) fn entries_at(&self, path: &str) -> impl Iterator<Item = (&str, &Self)> + use<'_> {
        self.at(path).into_iter().flat_map(Self::entries)
    }

    pub(crate) fn entries_mut(&mut self, key: &str) -> impl Iterator<Item = (&String, &mut Self)> + use<'_> {
        self.get_mut(key).into_iter().flat_map(|map| map.fields_mut().iter_mut())
    }

    pub(crate) fn list(&self) -> &[Self] {
        if let Value::List(items) = &self.value { items } else { &[] }
    }

    /// The list at `path`; empty if it is missing.
    pub(crate) fn list_at(&self, path: &str) -> &[Self] {
        self.at(path).map_or(&[], Self::list)
    }

    pub(crate) fn elements_mut(&mut self) -> &mut [Self] {
        if let Value::List(items) = &mut self.value { items } else { &mut [] }
    }

    /// The list of `key`; empty if it is missing.
    pub(crate) fn list_mut(&mut self, key: &str) -> &mut [Self] {
        self.get_mut(key).map_or(&mut [], Self::elements_mut)
    }

    /// The text; empty for other values.
    pub(crate) fn text(&self) -> &str {
        if let Value::Text(text) = &self.value { text } else { "" }
    }

    /// The text at `path`; empty if it is missing.
    pub(crate) fn text_at(&self, path: &str) -> &str {
        self.at(path).map_or("", Self::text)
    }

    pub(crate) fn int(&self) -> Option<i64> {
        if let Value::Int(number) = self.value { Some(number) } else { None }
    }

    pub(crate) fn is_true(&self, path: &str) -> bool {
        self.at(path).is_some_and(|item| item.value == Value::Bool(true))
    }

    /// Whether this is the value that Compose takes for a missing one: null, false, 0 or empty.
    pub(crate) fn is_zero(&self) -> bool {
        match &self.value {
            Value::Null => true,
            Value::Bool(value) => !value,
            Value::Int(number) => *number == 0,
            Value::Float(number) => *number == 0.0,
            Value::Text(text) => text.is_empty(),
            Value::List(items) => items.is_empty(),
            Value::Map(fields) => fields.is_empty(),
        }
    }

    /// The memory that a copy takes.
    pub(crate) fn bytes(&self) -> usize {
        let children = self.list().iter().map(Self::bytes).sum::<usize>();
        let entries = self.entries().map(|(key, item)| key.len() + item.bytes()).sum::<usize>();
        NODE_BYTES + self.text().len() + children + entries
    }
}
