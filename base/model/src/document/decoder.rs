//! Decodes what `rmp_serde` encodes with named fields.
//!
//! The decoder of `rmp_serde` accepts any token for any type, so its whole dispatch, and each struct's decoder from a
//! list, is compiled for every type. This decoder offers a type only the token that the encoder writes for it.

use std::fmt;

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};
use serde::forward_to_deserialize_any;

use super::reader::{DecodeError, Reader, Token, UnknownFields};

type Result<T> = std::result::Result<T, DecodeError>;

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = DecodeError;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.token()? {
            Token::Nil => visitor.visit_unit(),
            Token::Bool(value) => visitor.visit_bool(value),
            Token::Unsigned(value) => visitor.visit_u64(value),
            Token::Signed(value) => visitor.visit_i64(value),
            Token::Float(value) => visitor.visit_f64(value),
            Token::Text(text) => visitor.visit_borrowed_str(text),
            Token::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Token::List(len) => visit_list(self.enter(len)?, self, visitor),
            Token::Map(len) => visit_map(self.enter(len)?, self, visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.take_nil() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let name = self.name(&visitor)?;
        visitor.visit_bytes(name)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        match self.token()? {
            Token::Nil | Token::List(0) => visitor.visit_unit(),
            other => Err(other.instead_of(&visitor)),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visit_list(self.enter_list(&visitor)?, self, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &'static str, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visit_map(self.enter_map(&visitor)?, self, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_enum(Variant::read(self)?)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.unknown_fields {
            UnknownFields::Refuse => Err(DecodeError::unknown_field()),
            UnknownFields::Skip => self.skip().and_then(|()| visitor.visit_unit()),
        }
    }

    forward_to_deserialize_any! { bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit }
}

fn visit_list<'de, V: Visitor<'de>>(len: usize, reader: &mut Reader<'de>, visitor: V) -> Result<V::Value> {
    let mut list = List { reader, len, read: 0 };
    let value = visitor.visit_seq(&mut list)?;
    list.reader.leave(len - list.read).map(|()| value)
}

fn visit_map<'de, V: Visitor<'de>>(unread: usize, reader: &mut Reader<'de>, visitor: V) -> Result<V::Value> {
    let mut map = Map { reader, unread, key: EncodedKey(&[]) };
    let value = visitor.visit_map(&mut map)?;
    map.reader.leave(map.unread).map(|()| value)
}

struct List<'r, 'de> {
    reader: &'r mut Reader<'de>,
    len: usize,
    read: usize,
}

impl<'de> SeqAccess<'de> for List<'_, 'de> {
    type Error = DecodeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        if self.read == self.len {
            return Ok(None);
        }
        self.read += 1;
        match seed.deserialize(&mut *self.reader) {
            Ok(element) => Ok(Some(element)),
            Err(error) => Err(error.within(&(self.read - 1))),
        }
    }

    fn size_hint(&self) -> Option<usize> {
        // Each element takes a byte at least, whatever the header claims.
        Some((self.len - self.read).min(self.reader.rest.len()))
    }
}

struct Map<'r, 'de> {
    reader: &'r mut Reader<'de>,
    unread: usize,
    key: EncodedKey<'de>,
}

impl<'de> MapAccess<'de> for Map<'_, 'de> {
    type Error = DecodeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>> {
        if self.unread == 0 {
            return Ok(None);
        }
        self.unread -= 1;
        self.key = EncodedKey(self.reader.rest);
        seed.deserialize(&mut *self.reader).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value> {
        match seed.deserialize(&mut *self.reader) {
            Err(error) => Err(error.within(&self.key)),
            value => value,
        }
    }
}

/// The part of a document that begins with a key, which is decoded again only for an error.
struct EncodedKey<'de>(&'de [u8]);

impl fmt::Display for EncodedKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Reader::new(self.0, UnknownFields::Skip).text(&"a name").unwrap_or("?"))
    }
}

/// A variant of an enum: its name alone, or a map from its name to its content.
struct Variant<'r, 'de> {
    name: &'de str,
    /// `None` for a name alone.
    content: Option<&'r mut Reader<'de>>,
}

impl<'r, 'de> Variant<'r, 'de> {
    fn read(reader: &'r mut Reader<'de>) -> Result<Self> {
        match reader.token()? {
            Token::Text(name) => Ok(Self { name, content: None }),
            Token::Map(1) => Ok(Self { name: reader.text(&"the name of a variant")?, content: Some(reader) }),
            other => Err(other.instead_of(&"a variant")),
        }
    }

    /// Enters the content. A recursive enum nests as lists and maps do.
    fn enter(self) -> Result<&'r mut Reader<'de>> {
        let Some(reader) = self.content else {
            return Err(Token::Text(self.name).instead_of(&"a variant with content"));
        };
        reader.enter(1)?;
        Ok(reader)
    }
}

impl<'de> EnumAccess<'de> for Variant<'_, 'de> {
    type Error = DecodeError;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self)> {
        Ok((seed.deserialize(BorrowedStrDeserializer::new(self.name))?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, 'de> {
    type Error = DecodeError;

    fn unit_variant(self) -> Result<()> {
        if self.content.is_none_or(Reader::take_nil) { Ok(()) } else { Err(Token::Map(1).instead_of(&"a name alone")) }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value> {
        let name = self.name;
        let reader = self.enter()?;
        leave_variant(name, seed.deserialize(&mut *reader), reader)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        let name = self.name;
        let reader = self.enter()?;
        leave_variant(name, reader.deserialize_seq(visitor), reader)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &'static [&'static str], visitor: V) -> Result<V::Value> {
        let name = self.name;
        let reader = self.enter()?;
        leave_variant(name, reader.deserialize_map(visitor), reader)
    }
}

/// Leaves the variant `name`, whose content has been decoded.
fn leave_variant<T>(name: &str, content: Result<T>, reader: &mut Reader<'_>) -> Result<T> {
    reader.leave(0)?;
    content.map_err(|error| error.within(&name))
}
