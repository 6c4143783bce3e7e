//! Writes JSON text, compact or indented, with one type of serializer.

use std::io;

use serde::Serialize;
use serde_json::Serializer;
use serde_json::ser::{CompactFormatter, Formatter, PrettyFormatter};

/// The white space of JSON text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// None.
    Compact,
    /// Four spaces for each level, and a newline at the end.
    Indented,
}

/// Renders `value` as JSON.
///
/// # Errors
///
/// If `value` has a map whose keys are not text.
pub fn to_vec<T: Serialize + ?Sized>(value: &T, layout: Layout) -> serde_json::Result<Vec<u8>> {
    let indenter = (layout == Layout::Indented).then(|| PrettyFormatter::with_indent(b"    "));
    let mut serializer = Serializer::with_formatter(Vec::with_capacity(256), LayoutFormatter(indenter));
    value.serialize(&mut serializer)?;
    let mut text = serializer.into_inner();
    if layout == Layout::Indented {
        text.push(b'\n');
    }
    Ok(text)
}

/// Chooses the layout at run time. The formatter is part of the serializer's type, so with one formatter for each
/// layout, every `Serialize` would be compiled twice.
struct LayoutFormatter(Option<PrettyFormatter<'static>>);

macro_rules! delegate {
    ($($method:ident($($first:ident)?)),*) => { $(
        #[inline]
        fn $method<W: io::Write + ?Sized>(&mut self, out: &mut W $(, $first: bool)?) -> io::Result<()> {
            match &mut self.0 {
                None => CompactFormatter.$method(out $(, $first)?),
                Some(indenter) => indenter.$method(out $(, $first)?),
            }
        }
    )* };
}

impl Formatter for LayoutFormatter {
    delegate!(begin_array(), end_array(), begin_array_value(first), end_array_value());
    delegate!(begin_object(), end_object(), begin_object_key(first), begin_object_value(), end_object_value());
}
