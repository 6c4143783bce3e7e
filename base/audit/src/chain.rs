//! The link between two records.

use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

/// Key with the hash of the record before.
pub(crate) const PREVIOUS: &str = "previous";

/// The hash of a record, as the next record holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Link(String);

impl Link {
    /// The link in the first record of a log.
    pub(crate) fn first() -> Self {
        Self("0".repeat(64))
    }

    /// The hash of a line without its end.
    pub(crate) fn of(line: &[u8]) -> Self {
        Self(hex::encode(Sha256::digest(line)))
    }

    pub(crate) fn is_in(&self, record: &Value) -> bool {
        record[PREVIOUS].as_str() == Some(&self.0)
    }

    /// The record as a line that holds this link.
    pub(crate) fn line(&self, mut record: Map<String, Value>) -> Vec<u8> {
        record.insert(PREVIOUS.to_owned(), Value::String(self.0.clone()));
        Value::Object(record).to_string().into_bytes()
    }
}
