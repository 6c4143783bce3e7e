//! Estimates the memory of a document's tree, without building it.

use std::cell::Cell;
use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess as _, Visitor};

/// Bytes of a value or key, apart from what it points to.
const VALUE: usize = 32;
/// Bytes of the first node of a map's B-tree.
const MAP: usize = 640;
/// Bytes of an event of the YAML parser.
pub(crate) const YAML_EVENT: usize = 96;
/// The most that a byte of JSON adds to the estimate: `{}` has two.
pub(crate) const MAX_PER_JSON_BYTE: usize = (VALUE + MAP) / 2;

/// Whether the estimate exceeds `max_bytes`. Fails if the document is invalid before that.
pub(crate) fn exceeds<'de, D: Deserializer<'de>>(document: D, max_bytes: usize) -> Result<bool, D::Error> {
    let left = Cell::new(Some(max_bytes));
    let walked = Estimate { left: &left }.deserialize(document);
    if left.get().is_none() { Ok(true) } else { walked.map(|()| false) }
}

#[derive(Clone, Copy)]
struct Estimate<'a> {
    /// `None` once the limit is exceeded.
    left: &'a Cell<Option<usize>>,
}

impl Estimate<'_> {
    fn add<E: de::Error>(self, bytes: usize) -> Result<(), E> {
        self.left.update(|left| left?.checked_sub(bytes));
        self.left.get().map(drop).ok_or_else(|| E::custom("too large"))
    }
}

impl<'de> DeserializeSeed<'de> for Estimate<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<(), D::Error> {
        self.add(VALUE)?;
        value.deserialize_any(self)
    }
}

/// Scalars without memory of their own.
macro_rules! visit_scalars {
    ($($method:ident($($kind:ty)?)),*) => {
        $(fn $method<E: de::Error>(self $(, _: $kind)?) -> Result<(), E> {
            Ok(())
        })*
    };
}

impl<'de> Visitor<'de> for Estimate<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    visit_scalars!(visit_unit(), visit_none(), visit_bool(bool), visit_f64(f64));
    visit_scalars!(visit_i64(i64), visit_u64(u64), visit_i128(i128), visit_u128(u128));

    fn visit_str<E: de::Error>(self, text: &str) -> Result<(), E> {
        self.add(text.len())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        while elements.next_element_seed(self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        self.add(MAP)?;
        while entries.next_entry_seed(self, self)?.is_some() {}
        Ok(())
    }

    /// A value with a YAML tag.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<(), A::Error> {
        tagged.variant_seed(self)?.1.newtype_variant_seed(self)
    }
}
