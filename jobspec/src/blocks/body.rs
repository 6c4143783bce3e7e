//! Typed access to the body of a block, which records the location of every field.

use std::cell::RefCell;
use std::collections::BTreeMap;

use orch_hcl::{Block, BodyReader, Labels, Scope};
use orch_model::admission::{FieldPath, Step};
use orch_model::time::Nanos;
use serde_json::Value;

use crate::keys::KeyKind;
use crate::places::Places;

/// The body of a block with its path in the job.
///
/// Every access records the location of the field in [`Places`]. An invalid value is reported and read as absent.
#[derive(Debug)]
pub(super) struct Body<'d, 'p> {
    reader: BodyReader<'d>,
    /// Empty if the block has none.
    label: String,
    path: FieldPath,
    places: &'p RefCell<Places>,
}

impl<'d, 'p> Body<'d, 'p> {
    /// The body of the `job` block.
    pub(super) fn for_job(block: &Block<'d>, scope: Scope, places: &'p RefCell<Places>) -> Self {
        places.borrow_mut().note(&FieldPath::default(), block.span());
        let reader = block.reader_in(scope).with_dynamic_blocks();
        Self { reader, label: block.label(0).to_owned(), path: FieldPath::default(), places }
    }

    fn child(&self, block: &Block<'d>, step: Step) -> Self {
        let path = self.path_of(step);
        self.places.borrow_mut().note(&path, block.span());
        Self { reader: block.reader(), label: block.label(0).to_owned(), path, places: self.places }
    }

    /// Moves the body into an additional enclosing block.
    pub(super) fn within(mut self, around: Step) -> Self {
        self.path.0.insert(self.path.0.len().saturating_sub(1), around);
        let mut places = self.places.borrow_mut();
        for length in [self.path.0.len() - 1, self.path.0.len()] {
            places.note(&FieldPath(self.path.0[..length].to_vec()), self.reader.span());
        }
        drop(places);
        self
    }

    /// The label of the block.
    pub(super) fn label(&self) -> &str {
        &self.label
    }

    /// Path of a field of this body.
    pub(super) fn path_of(&self, step: Step) -> FieldPath {
        let mut path = self.path.clone();
        path.0.push(step);
        path
    }

    /// Path of this body.
    pub(super) fn path(&self) -> FieldPath {
        self.path.clone()
    }

    /// Copies the locations of the fields in the block `from` to those fields of the block `to` that have none.
    pub(super) fn inherit(&self, from: &FieldPath, to: &FieldPath) {
        self.places.borrow_mut().inherit(from, to);
    }

    /// Reads blocks that others inherit. Also returns the cost of each copy, for [`Self::charge`].
    pub(super) fn with_cost<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> (T, usize) {
        let before = self.reader.scope().spent();
        let value = read(self);
        (value, self.reader.scope().spent() - before)
    }

    /// Whether the budget of the file has room for a copy of `bytes`. If not, that is reported.
    pub(super) fn charge(&self, bytes: usize) -> bool {
        self.reader.charge(bytes)
    }

    /// Whether there is an attribute or block named `key`.
    pub(super) fn has(&self, key: &'static str) -> bool {
        self.places.borrow_mut().note_key(&self.path, key, KeyKind::Presence);
        self.reader.contains(key)
    }

    fn read<T>(&mut self, key: &'static str, kind: KeyKind, read: impl FnOnce(&mut BodyReader<'d>) -> T) -> T {
        let before = self.reader.diagnostics().len();
        let value = read(&mut self.reader);
        let path = self.path_of(Step::Attr(key));
        let mut places = self.places.borrow_mut();
        places.note_key(&self.path, key, kind);
        if self.reader.diagnostics().len() > before {
            places.mark_failed(&path);
        }
        if self.reader.contains(key) {
            places.note(&path, self.reader.place_of(key));
        }
        value
    }

    /// Reports an error in an attribute.
    pub(super) fn refuse(&mut self, key: &'static str, message: &str) {
        let span = self.reader.place_of(key);
        self.reader.error(span, message);
        self.places.borrow_mut().mark_failed(&self.path_of(Step::Attr(key)));
    }

    /// Reports an error in the block.
    pub(super) fn refuse_block(&self, message: &str) {
        self.reader.error(self.reader.span(), message);
    }

    /// Warns about an attribute or block.
    pub(super) fn warn(&self, key: &str, message: &str) {
        self.reader.warning(self.reader.place_of(key), message);
    }

    /// Reports an error if an attribute is missing.
    pub(super) fn require(&mut self, key: &'static str) {
        self.read(key, KeyKind::Presence, |reader| reader.require(key));
    }

    /// A string.
    pub(super) fn opt_text(&mut self, key: &'static str) -> Option<String> {
        self.read(key, KeyKind::Text, |reader| reader.opt_string(key))
    }

    /// A whole number.
    pub(super) fn opt_int(&mut self, key: &'static str) -> Option<i64> {
        self.read(key, KeyKind::Int, |reader| reader.opt_i64(key))
    }

    /// A whole number, or else a string that ends in `%`. The one that is not given is `None` or empty.
    pub(super) fn int_or_percent(&mut self, key: &'static str) -> (Option<i64>, String) {
        self.read(key, KeyKind::Int, |reader| reader.opt_i64_or_percent(key)).unwrap_or_default()
    }

    /// A bool.
    pub(super) fn opt_flag(&mut self, key: &'static str) -> Option<bool> {
        self.read(key, KeyKind::Flag, |reader| reader.opt_bool(key))
    }

    /// A duration.
    pub(super) fn opt_nanos(&mut self, key: &'static str) -> Option<Nanos> {
        self.read(key, KeyKind::Duration, |reader| reader.opt_duration_ns(key)).map(Nanos)
    }

    /// A list of strings, empty if absent.
    pub(super) fn texts(&mut self, key: &'static str) -> Vec<String> {
        self.read(key, KeyKind::Texts, |reader| reader.opt_string_list(key)).unwrap_or_default()
    }

    /// A list of whole numbers, empty if absent.
    pub(super) fn ints(&mut self, key: &'static str) -> Vec<i64> {
        let texts = self.read(key, KeyKind::Ints, |reader| reader.opt_string_list(key)).unwrap_or_default();
        let numbers: Result<Vec<i64>, _> = texts.iter().map(|text| text.parse()).collect();
        numbers.unwrap_or_else(|_| {
            self.refuse(key, &format!("`{key}` must be a list of whole numbers"));
            Vec::new()
        })
    }

    /// A map of strings, written as a block or attribute.
    pub(super) fn text_map(&mut self, key: &'static str) -> BTreeMap<String, String> {
        self.read(key, KeyKind::TextMap, |reader| reader.opt_string_map_or_block(key)).unwrap_or_default()
    }

    /// A map of lists of strings, written as a block or attribute.
    pub(super) fn text_lists(&mut self, key: &'static str) -> BTreeMap<String, Vec<String>> {
        let given = self.read(key, KeyKind::TextLists, |reader| reader.opt_value_map_or_block(key)).unwrap_or_default();
        let lists: Option<BTreeMap<_, _>> = given
            .into_iter()
            .map(|(name, value)| {
                let texts = value.as_list()?.iter().map(|text| text.to_text().map(|text| text.into_owned()));
                Some((name, texts.collect::<Option<Vec<_>>>()?))
            })
            .collect();
        lists.unwrap_or_else(|| {
            self.refuse(key, &format!("`{key}` must be a map of lists of strings, such as Accept = [\"text/html\"]"));
            BTreeMap::new()
        })
    }

    /// A block without a schema, as JSON values.
    pub(super) fn values(&mut self, key: &'static str) -> BTreeMap<String, Value> {
        let given = self.read(key, KeyKind::Values, |reader| reader.opt_free_form(key)).unwrap_or_default();
        for (names, span) in self.reader.places_in(key) {
            let mut path = self.path_of(Step::Attr(key));
            path.0.extend(names.into_iter().map(Step::Key));
            self.places.borrow_mut().note(&path, span);
        }
        given.into_iter().map(|(name, value)| (name, value.to_json())).collect()
    }

    /// The block of a type that may occur once.
    pub(super) fn block(&mut self, kind: &'static str) -> Option<Self> {
        let block = self.found(kind, KeyKind::Block, |reader| reader.at_most_one(kind))?;
        Some(self.child(&block, Step::Nth(kind, 0)))
    }

    /// All blocks of a type without labels.
    pub(super) fn blocks(&mut self, kind: &'static str) -> Vec<Self> {
        let blocks = self.found(kind, KeyKind::Blocks, |reader| reader.blocks(kind));
        blocks.iter().enumerate().map(|(i, block)| self.child(block, Step::Nth(kind, i))).collect()
    }

    /// All blocks of a type with one label each. `label` is the meaning of the label, for messages.
    pub(super) fn labelled(&mut self, kind: &'static str, label: &'static str) -> Vec<Self> {
        let blocks =
            self.found(kind, KeyKind::Labelled(label), |reader| reader.blocks_with(kind, Labels::Exactly(&[label])));
        blocks.iter().map(|block| self.child(block, Step::block(kind, block.label(0)))).collect()
    }

    fn found<T>(&mut self, kind: &'static str, form: KeyKind, find: impl FnOnce(&mut BodyReader<'d>) -> T) -> T {
        self.places.borrow_mut().note_key(&self.path, kind, form);
        let before = self.reader.diagnostics().len();
        let found = find(&mut self.reader);
        if self.reader.diagnostics().len() > before {
            self.places.borrow_mut().mark_failed(&self.path_of(Step::Attr(kind)));
        }
        found
    }

    /// Reports every attribute and block that was not read.
    pub(super) fn finish(self) {
        let diagnostics = self.reader.diagnostics();
        let before = diagnostics.len();
        self.reader.finish();
        if diagnostics.len() > before {
            self.places.borrow_mut().mark_misspelt(&self.path);
        }
    }
}
