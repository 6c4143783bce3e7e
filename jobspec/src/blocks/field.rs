//! The types that the fields of a job have, as attributes and blocks.

use std::collections::BTreeMap;

use orch_hcl::{BodyWriter, Value};
use orch_model::ids::Namespace;
use orch_model::time::Nanos;

use super::body::Body;

/// Blocks without a schema that have a label by custom: those in the `policy` of `scaling`.
const LABELLED_IN_FREE_FORM: &[&str] = &["check", "strategy", "target"];

/// The value of one key.
pub(super) trait Field: Sized {
    /// `None` if the key is absent or invalid.
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self>;

    fn write(&self, key: &str, out: &mut BodyWriter);

    /// Writes the key unless it has its default.
    fn write_unless(&self, default: &Self, key: &str, out: &mut BodyWriter)
    where
        Self: PartialEq,
    {
        if self != default {
            self.write(key, out);
        }
    }
}

/// A struct that a block describes. [`block!`](super::table::block) implements it.
pub(super) trait Block: Sized {
    /// Reads every key that the block supports.
    fn read_keys(body: &mut Body<'_, '_>) -> Self;

    /// Writes the label, and the keys that do not have their default.
    fn write_keys(&self, out: &mut BodyWriter);

    /// Reads the block, and reports unknown keys.
    fn read_block(mut body: Body<'_, '_>) -> Self {
        let block = Self::read_keys(&mut body);
        body.finish();
        block
    }
}

impl Field for String {
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self> {
        body.opt_text(key)
    }

    fn write(&self, key: &str, out: &mut BodyWriter) {
        out.attribute(key, &self.as_str().into());
    }
}

impl Field for Namespace {
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self> {
        Some(Self::new(&body.opt_text(key).unwrap_or_default()))
    }

    fn write(&self, key: &str, out: &mut BodyWriter) {
        out.attribute(key, &self.as_str().into());
    }
}

impl Field for i64 {
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self> {
        body.opt_int(key)
    }

    fn write(&self, key: &str, out: &mut BodyWriter) {
        out.attribute(key, &Value::from(*self));
    }
}

impl Field for bool {
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self> {
        body.opt_flag(key)
    }

    fn write(&self, key: &str, out: &mut BodyWriter) {
        out.attribute(key, &Value::from(*self));
    }
}

impl Field for Nanos {
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self> {
        body.opt_nanos(key)
    }

    fn write(&self, key: &str, out: &mut BodyWriter) {
        // Go writes `1h0m0s` where people write `1h`.
        self.to_string().replace("m0s", "m").replace("h0m", "h").write(key, out);
    }
}

impl Field for Vec<String> {
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self> {
        Some(body.texts(key))
    }

    fn write(&self, key: &str, out: &mut BodyWriter) {
        out.attribute(key, &text_list(self));
    }
}

impl Field for Vec<i64> {
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self> {
        Some(body.ints(key))
    }

    fn write(&self, key: &str, out: &mut BodyWriter) {
        out.attribute(key, &Value::List(self.iter().copied().map(Value::from).collect()));
    }
}

impl Field for BTreeMap<String, String> {
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self> {
        Some(body.text_map(key))
    }

    fn write(&self, key: &str, out: &mut BodyWriter) {
        out.map_or_block(key, self.iter().map(|(name, text)| (name.clone(), text.as_str().into())).collect());
    }
}

impl Field for BTreeMap<String, Vec<String>> {
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self> {
        Some(body.text_lists(key))
    }

    fn write(&self, key: &str, out: &mut BodyWriter) {
        out.map_or_block(key, self.iter().map(|(name, texts)| (name.clone(), text_list(texts))).collect());
    }
}

impl Field for BTreeMap<String, serde_json::Value> {
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self> {
        Some(body.values(key))
    }

    fn write(&self, key: &str, out: &mut BodyWriter) {
        let entries = self.iter().map(|(name, value)| (name.clone(), value.into())).collect();
        out.free_form(key, entries, LABELLED_IN_FREE_FORM);
    }
}

/// A field that tells an absent key from one that has the default of its type.
impl<T: Field> Field for Option<T> {
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self> {
        T::read(body, key).map(Some)
    }

    fn write(&self, key: &str, out: &mut BodyWriter) {
        if let Some(value) = self {
            value.write(key, out);
        }
    }
}

/// A block that may occur once.
impl<B: Block> Field for B {
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self> {
        body.block(key).map(B::read_block)
    }

    fn write(&self, key: &str, out: &mut BodyWriter) {
        out.block(key, |out| self.write_keys(out));
    }
}

/// Any number of blocks.
impl<B: Block> Field for Vec<B> {
    fn read(body: &mut Body<'_, '_>, key: &'static str) -> Option<Self> {
        Some(body.blocks(key).into_iter().map(B::read_block).collect())
    }

    fn write(&self, key: &str, out: &mut BodyWriter) {
        self.iter().for_each(|block| block.write(key, out));
    }
}

fn text_list(texts: &[String]) -> Value {
    Value::List(texts.iter().map(|text| text.as_str().into()).collect())
}
