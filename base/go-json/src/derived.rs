//! The functions that derived code calls. Each has as few type parameters as it can.

use std::fmt;
use std::marker::PhantomData;

use schemars::{Schema, SchemaGenerator, json_schema};
use serde::de::{self, DeserializeSeed, IgnoredAny, MapAccess, Visitor};
use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer};
use serde_json::Map;
pub use {schemars, serde};

use crate::field::Field;

/// A struct that is decoded by overwriting the fields of its default.
pub trait Struct: Default {
    const NAME: &'static str;
    /// The JSON names of the fields.
    const FIELDS: &'static [&'static str];

    /// Reads the next value of `map` into the field at `index` of [`Self::FIELDS`]; skips it if there is none.
    fn read_field<'de, A: MapAccess<'de>>(&mut self, index: usize, map: &mut A) -> Result<(), A::Error>;
}

pub fn deserialize<'de, T: Struct, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    from.deserialize_struct(T::NAME, T::FIELDS, StructVisitor(PhantomData))
}

/// Reads the next value of `map` into `field`, unless it is `null`.
pub fn read<'de, A: MapAccess<'de>, T: Deserialize<'de>>(map: &mut A, field: &mut T) -> Result<(), A::Error> {
    match map.next_value() {
        Ok(Some(value)) => *field = value,
        Ok(None) => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

pub fn skip<'de, A: MapAccess<'de>>(map: &mut A) -> Result<(), A::Error> {
    map.next_value().map(|IgnoredAny| ())
}

struct StructVisitor<T>(PhantomData<T>);

impl<'de, T: Struct> Visitor<'de> for StructVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "struct {}", T::NAME)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<T, A::Error> {
        let mut value = T::default();
        let mut keys = Keys { names: T::FIELDS, likely: 0, seen: 0 };
        while let Some(index) = map.next_key_seed(&mut keys)? {
            value.read_field(index, &mut map)?;
        }
        Ok(value)
    }
}

/// Decodes the keys of one object into indexes of `names`, or an index beyond them.
struct Keys {
    names: &'static [&'static str],
    /// Where the search begins: keys usually come in the order in which they are declared.
    likely: usize,
    /// A bit for each field that has been read.
    seen: u128,
}

impl Keys {
    /// The index of `key`, or its name as the error if it has been seen before.
    fn index(&mut self, key: &[u8]) -> Result<usize, &'static str> {
        let mut indexes = (self.likely..self.names.len()).chain(0..self.likely);
        let Some(index) = indexes.find(|&index| self.names[index].as_bytes() == key) else {
            return Ok(self.in_any_case(key));
        };
        if self.seen & 1 << index != 0 {
            return Err(self.names[index]);
        }
        self.seen |= 1 << index;
        self.likely = index + 1;
        Ok(index)
    }

    /// The index of a key that differs from its field's name in letter case. The exact name wins, wherever it stands.
    fn in_any_case(&self, key: &[u8]) -> usize {
        let index = self.names.iter().position(|name| name.as_bytes().eq_ignore_ascii_case(key));
        index.filter(|index| self.seen & 1 << index == 0).unwrap_or(self.names.len())
    }
}

impl<'de> DeserializeSeed<'de> for &mut Keys {
    type Value = usize;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<usize, D::Error> {
        from.deserialize_identifier(self)
    }
}

impl Visitor<'_> for &mut Keys {
    type Value = usize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a field")
    }

    fn visit_str<E: de::Error>(self, key: &str) -> Result<usize, E> {
        self.visit_bytes(key.as_bytes())
    }

    fn visit_bytes<E: de::Error>(self, key: &[u8]) -> Result<usize, E> {
        self.index(key).map_err(E::duplicate_field)
    }
}

pub fn is_empty<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub fn write<S: SerializeStruct, T: Field>(out: &mut S, name: &'static str, value: &T) -> Result<(), S::Error> {
    if value.is_null() { out.serialize_field(name, &None::<()>) } else { out.serialize_field(name, value) }
}

pub fn write_as_it_is<S: SerializeStruct, T: Field>(
    out: &mut S,
    name: &'static str,
    value: &T,
) -> Result<(), S::Error> {
    out.serialize_field(name, value)
}

pub fn write_unless_empty<S, T>(out: &mut S, name: &'static str, value: &T) -> Result<(), S::Error>
where
    S: SerializeStruct,
    T: Field + Default + PartialEq,
{
    if is_empty(value) { out.skip_field(name) } else { out.serialize_field(name, value) }
}

/// Name, description, the option `omit_empty`, and schema of a field.
pub type FieldSchema = (&'static str, &'static str, bool, fn(&mut SchemaGenerator) -> Schema);

/// The schema of an object whose fields are all optional.
///
/// Requests and responses share the schema, and a request may leave out any field. So the fields that every response has
/// are listed in the extension `x-always-in-responses` instead of `required`.
pub fn struct_schema(generator: &mut SchemaGenerator, description: &str, fields: &[FieldSchema]) -> Schema {
    let mut properties = Map::new();
    let mut always_written = Vec::new();
    for (name, description, omit_empty, schema) in fields {
        properties.insert((*name).to_owned(), describe(schema(generator), description).into());
        if !omit_empty {
            always_written.push(*name);
        }
    }
    let schema = json_schema!({ "type": "object", "properties": properties, "x-always-in-responses": always_written });
    describe(schema, description)
}

fn describe(mut schema: Schema, description: &str) -> Schema {
    if !description.is_empty() {
        schema.insert("description".to_owned(), description.into());
    }
    schema
}
