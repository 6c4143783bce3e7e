//! The text in a [`Namespace`].

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Namespace;

/// A namespace's name, which compares and hashes like its text. The default namespace is stored as `None`, because most
/// keys begin with it and each step of a search compares it.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct NamespaceName(Option<Arc<str>>);

impl From<&str> for NamespaceName {
    fn from(text: &str) -> Self {
        Self((text != Namespace::DEFAULT).then(|| text.into()))
    }
}

impl Deref for NamespaceName {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        self.0.as_deref().unwrap_or(Namespace::DEFAULT)
    }
}

impl Ord for NamespaceName {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        if self.0.is_none() && other.0.is_none() { Ordering::Equal } else { str::cmp(self, other) }
    }
}

impl PartialOrd for NamespaceName {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for NamespaceName {
    fn hash<H: Hasher>(&self, state: &mut H) {
        str::hash(self, state);
    }
}

impl Serialize for NamespaceName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

impl<'de> Deserialize<'de> for NamespaceName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_str(NameVisitor)
    }
}

struct NameVisitor;

impl Visitor<'_> for NameVisitor {
    type Value = NamespaceName;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<NamespaceName, E> {
        Ok(text.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document;

    const NAMES: [&str; 6] = ["", "apps", "defaul", "default", "default2", "web"];

    #[test]
    fn namespaces_are_ordered_as_their_texts() {
        for (a, b) in NAMES.into_iter().flat_map(|a| NAMES.map(|b| (a, b))) {
            assert_eq!(Namespace::new(a).cmp(&Namespace::new(b)), a.cmp(b), "{a:?}, {b:?}");
            assert_eq!(Namespace::new(a) == Namespace::new(b), a == b, "{a:?}, {b:?}");
        }
    }

    #[test]
    fn a_namespace_is_stored_as_its_text() {
        for name in NAMES {
            let encoded = document::encode(name).unwrap();
            assert_eq!(document::encode(&Namespace::new(name)).unwrap(), encoded);
            assert_eq!(document::decode::<Namespace>(&encoded).unwrap(), Namespace::new(name));
        }
    }
}
