//! The services and records that callers have asked for. The servers answer a limited number for each node.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use orch_catalog::{Catalog, Interest};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Different names that the callers of one namespace follow together.
const MAX_PER_NAMESPACE: usize = 16_384;

/// By namespace and name.
#[derive(Debug, Default)]
pub(crate) struct FollowedNames(Mutex<BTreeMap<String, BTreeMap<String, Weak<FollowedName>>>>);

/// Keeps a name followed. The callers of a namespace share it.
#[derive(Debug)]
pub(super) struct FollowedName {
    /// When the servers were asked.
    pub(super) since: Instant,
    namespace: String,
    name: String,
    all: Arc<FollowedNames>,
    _interest: Interest,
}

impl FollowedNames {
    /// `None` if the name is new, and the namespace has reached its limit.
    pub(super) fn follow(
        self: &Arc<Self>,
        catalog: &Arc<Catalog>,
        namespace: &str,
        name: &str,
    ) -> Option<Arc<FollowedName>> {
        let mut all = self.0.lock();
        let names = all.entry(namespace.to_owned()).or_default();
        if let Some(followed) = names.get(name).and_then(Weak::upgrade) {
            return Some(followed);
        }
        if names.len() >= MAX_PER_NAMESPACE {
            return None;
        }
        let followed = Arc::new(FollowedName {
            since: Instant::now(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            all: Arc::clone(self),
            _interest: catalog.follow(name),
        });
        names.insert(name.to_owned(), Arc::downgrade(&followed));
        Some(followed)
    }
}

impl Drop for FollowedName {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        let Some(names) = all.get_mut(&self.namespace) else { return };
        // Another caller may have followed the name again meanwhile.
        if names.get(&self.name).is_some_and(|listed| listed.strong_count() == 0) {
            names.remove(&self.name);
        }
        if names.is_empty() {
            all.remove(&self.namespace);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_at_its_limit_gets_only_known_names_until_one_is_dropped() {
        let names = Arc::<FollowedNames>::default();
        let catalog = Arc::default();
        let follow = |namespace, number: usize| names.follow(&catalog, namespace, &number.to_string());
        let mut held: Vec<_> = (0..=MAX_PER_NAMESPACE).filter_map(|number| follow("a", number)).collect();
        assert_eq!(held.len(), MAX_PER_NAMESPACE);
        assert!(follow("a", 0).is_some() && follow("b", MAX_PER_NAMESPACE).is_some());
        held.pop();
        assert!(follow("a", MAX_PER_NAMESPACE).is_some());
    }
}
