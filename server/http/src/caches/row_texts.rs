//! The JSON of rows in lists, kept for as long as their records are unchanged.
//!
//! A blocking query reads the whole list after each change, though few of its rows are new.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::error::Error;
use crate::protocol::body::unrenderable;

/// A row as compact JSON.
pub(crate) type Text = Arc<RawValue>;

/// Texts by the address of their record. The weak reference reserves that address, and a change moves the record away.
#[derive(Debug)]
pub(crate) struct RowTexts<T>(Mutex<HashMap<usize, (Weak<T>, Text)>>);

impl<T> RowTexts<T> {
    pub(crate) fn new() -> Self {
        Self(Mutex::default())
    }

    /// The text of `record`, whose row must depend on nothing else.
    pub(crate) fn text_of<R: Serialize>(&self, record: &Arc<T>, row: impl FnOnce() -> R) -> Result<Text, Error> {
        let address = Arc::as_ptr(record).addr();
        if let Some((_, text)) = self.0.lock().get(&address) {
            return Ok(Arc::clone(text));
        }
        let text = render(&row())?;
        self.0.lock().insert(address, (Arc::downgrade(record), Arc::clone(&text)));
        Ok(text)
    }

    /// Frees the texts of records that have been changed or deleted.
    pub(crate) fn forget_outdated(&self) {
        self.0.lock().retain(|_, (record, _)| record.strong_count() > 0);
    }
}

/// The text of a row that is not kept.
pub(crate) fn render<R: Serialize>(row: &R) -> Result<Text, Error> {
    serde_json::value::to_raw_value(row).map(Text::from).map_err(unrenderable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_rendered_again_only_after_a_change() {
        let texts = RowTexts::new();
        let mut record = Arc::new(1);
        assert_eq!(texts.text_of(&record, || "first").unwrap().get(), r#""first""#);
        assert_eq!(texts.text_of(&record, || "second").unwrap().get(), r#""first""#);

        *Arc::make_mut(&mut record) += 1;
        assert_eq!(texts.text_of(&record, || "third").unwrap().get(), r#""third""#);
        texts.forget_outdated();
        assert_eq!(texts.0.lock().len(), 1);
    }
}
