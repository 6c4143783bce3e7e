//! The keys that the parser supports, from which a test writes `docs/job-specification.md`.

use orch_model::admission::FieldPath;

/// An attribute or block that the parser looked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SupportedKey {
    /// Path of the enclosing block.
    pub block: FieldPath,
    /// Name of the attribute, or type of the block.
    pub name: &'static str,
    /// How the parser reads it.
    pub kind: KeyKind,
}

/// The type of an attribute, or the form of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyKind {
    /// The parser only tested whether the key is there.
    Presence,
    /// A string.
    Text,
    /// A whole number.
    Int,
    /// A bool.
    Flag,
    /// A duration.
    Duration,
    /// A list of strings.
    Texts,
    /// A list of whole numbers.
    Ints,
    /// A map of strings.
    TextMap,
    /// A map of lists of strings.
    TextLists,
    /// A block without a schema.
    Values,
    /// A block that may occur once.
    Block,
    /// Any number of blocks without a label.
    Blocks,
    /// Any number of blocks with one label each, and the meaning of the label.
    Labelled(&'static str),
}
