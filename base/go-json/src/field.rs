//! The types that a field can have.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;

/// The type of a field in a struct that derives [`GoJson`](crate::GoJson).
pub trait Field: Serialize {
    /// Whether the value is written as `null`, as an empty list or map is.
    fn is_null(&self) -> bool {
        false
    }

    /// The schema of the field's JSON.
    fn schema(generator: &mut SchemaGenerator) -> Schema;
}

/// Implements [`Field`] for types that are written as their own `Serialize` and `JsonSchema` say.
#[macro_export]
macro_rules! plain_fields {
    ($($ty:ty),* $(,)?) => { $(
        impl $crate::Field for $ty {
            fn schema(generator: &mut $crate::derived::schemars::SchemaGenerator) -> $crate::derived::schemars::Schema {
                generator.subschema_for::<Self>()
            }
        }
    )* };
}

plain_fields!(bool, u8, u16, u32, u64, i32, i64, f64, String, serde_json::Value);

impl<T: Serialize + JsonSchema> Field for Option<T> {
    fn schema(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<Self>()
    }
}

impl<T: Field> Field for Arc<T> {
    fn is_null(&self) -> bool {
        T::is_null(self)
    }

    fn schema(generator: &mut SchemaGenerator) -> Schema {
        T::schema(generator)
    }
}

impl<T: Serialize + JsonSchema> Field for Vec<T> {
    fn is_null(&self) -> bool {
        self.is_empty()
    }

    fn schema(generator: &mut SchemaGenerator) -> Schema {
        list_schema(&generator.subschema_for::<T>())
    }
}

impl<T: Serialize + JsonSchema> Field for BTreeMap<String, T> {
    fn is_null(&self) -> bool {
        self.is_empty()
    }

    fn schema(generator: &mut SchemaGenerator) -> Schema {
        map_schema(&generator.subschema_for::<T>())
    }
}

fn list_schema(items: &Schema) -> Schema {
    json_schema!({ "type": ["array", "null"], "items": items })
}

fn map_schema(values: &Schema) -> Schema {
    json_schema!({ "type": ["object", "null"], "additionalProperties": values })
}
