//! The jobs and variables that a translation gives.

use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobFile {
    pub name: String,
    /// HCL
    pub text: String,
}

/// The variable from which tasks get their secrets.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secrets {
    pub path: String,
    pub items: BTreeMap<String, String>,
    /// The keys that the user has to write.
    pub external: Vec<String>,
}

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Secrets").field("path", &self.path).finish_non_exhaustive()
    }
}
