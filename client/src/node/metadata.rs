//! Metadata of the node: the configured keys, overlaid with dynamic metadata that is set through the API.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_api::NodeMetadata;
use parking_lot::Mutex;
use tracing::info;

use crate::node::DescriptionSender;
use crate::state::{DynamicMetadata, LocalState};

/// Bytes of all dynamic keys and values together.
const MAX_BYTES: usize = 64 * 1024;

/// Why metadata was not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MetadataError {
    #[error("metadata keys must not be empty")]
    EmptyKey,
    #[error("{0:?} is invalid; metadata keys must be valid dotted hcl identifiers")]
    InvalidKey(String),
    #[error("the dynamic metadata of a node may have {MAX_BYTES} bytes of keys and values: remove some")]
    TooLarge,
}

/// The metadata of this node.
#[derive(Debug)]
pub(crate) struct Metadata {
    configured: BTreeMap<String, String>,
    state: LocalState,
    /// Locked until a change is stored and published, so that both happen in the same order.
    dynamic: Mutex<DynamicMetadata>,
}

impl Metadata {
    pub(crate) fn new(configured: BTreeMap<String, String>, state: LocalState, stored: DynamicMetadata) -> Self {
        Self { configured, state, dynamic: Mutex::new(stored) }
    }

    pub(crate) fn read(&self) -> NodeMetadata {
        self.with(self.dynamic.lock().clone())
    }

    /// Sets keys, and removes the keys without a value, atomically. The session sends the new description.
    pub(crate) fn apply(
        &self,
        changes: DynamicMetadata,
        description: &DescriptionSender,
    ) -> Result<NodeMetadata, MetadataError> {
        let mut dynamic = self.dynamic.lock();
        let mut changed = dynamic.clone();
        for (key, value) in &changes {
            if value.is_none() && !self.configured.contains_key(key) {
                changed.remove(key);
            } else {
                changed.insert(key.clone(), value.clone());
            }
        }
        if changed.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, String::len)).sum::<usize>()
            > MAX_BYTES
        {
            return Err(MetadataError::TooLarge);
        }
        // The configuration allows any key, and each configured key can be overridden.
        changes.keys().filter(|key| !self.configured.contains_key(*key)).try_for_each(|key| check_key(key))?;
        let shown = self.with(changed);
        if shown.dynamic != *dynamic {
            self.state.put_node_metadata(&shown.dynamic);
            dynamic.clone_from(&shown.dynamic);
            description.send_modify(|node| Arc::make_mut(node).meta.clone_from(&shown.meta));
            info!(keys = changes.len(), "node metadata changed");
        }
        Ok(shown)
    }

    fn with(&self, dynamic: DynamicMetadata) -> NodeMetadata {
        let mut meta = self.configured.clone();
        for (key, value) in &dynamic {
            match value {
                Some(value) => meta.insert(key.clone(), value.clone()),
                None => meta.remove(key),
            };
        }
        NodeMetadata { meta, dynamic, r#static: self.configured.clone() }
    }
}

/// Jobs must be able to name the key in `${meta.KEY}`.
fn check_key(key: &str) -> Result<(), MetadataError> {
    let is_identifier = |part: &str| {
        part.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && part.chars().all(|letter| letter.is_alphanumeric() || letter == '_' || letter == '-')
    };
    match key {
        "" => Err(MetadataError::EmptyKey),
        _ if key.split('.').all(is_identifier) => Ok(()),
        _ => Err(MetadataError::InvalidKey(key.chars().take(200).collect())),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::Config;

    /// The metadata of a node whose configuration sets `rack` and `zone`.
    fn open(dir: &Path) -> Metadata {
        let (state, stored) = LocalState::open(&Config::new(dir.to_owned(), dir.join("alloc"))).unwrap();
        let configured = [("rack".into(), "r1".into()), ("zone".into(), "z1".into())].into();
        Metadata::new(configured, state, stored.node_metadata)
    }

    fn changes(pairs: &[(&str, Option<&str>)]) -> DynamicMetadata {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), value.map(str::to_owned))).collect()
    }

    #[test]
    fn dynamic_metadata_overlays_the_configuration_and_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let description = DescriptionSender::default();
        let metadata = open(dir.path());
        let first = changes(&[("rack", Some("r2")), ("gpu.kind", Some("t4")), ("old", Some("1"))]);
        metadata.apply(first, &description).unwrap();
        let shown = metadata.apply(changes(&[("zone", None), ("old", None)]), &description).unwrap();
        assert_eq!(shown.dynamic, changes(&[("gpu.kind", Some("t4")), ("rack", Some("r2")), ("zone", None)]));
        assert_eq!(shown.meta, BTreeMap::from([("gpu.kind".into(), "t4".into()), ("rack".into(), "r2".into())]));
        assert_eq!((&description.borrow().meta, shown.r#static.len()), (&shown.meta, 2));
        drop(metadata);
        assert_eq!(open(dir.path()).read(), shown);
    }

    #[test]
    fn a_refused_request_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let description = DescriptionSender::default();
        let metadata = open(dir.path());
        let long = "x".repeat(MAX_BYTES);
        for (key, value) in [("", "1"), ("1a", "1"), ("a b", "1"), ("a..b", "1"), ("a", long.as_str())] {
            assert!(
                metadata.apply(changes(&[("good", Some("1")), (key, Some(value))]), &description).is_err(),
                "{key}"
            );
        }
        assert!(metadata.read().dynamic.is_empty() && description.borrow().meta.is_empty());
    }
}
