//! Intentions: rules that allow or deny calls in the mesh.

use std::fmt;

use orch_go_json::GoJson;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::identity::INGRESS;
use crate::job::MAX_JOB_NAME;
use crate::namespace::NamespaceSpec;

/// Intentions whose destination is in one namespace.
pub const MAX_INTENTIONS: usize = 10_000;

const MAX_PORTS: usize = 32;
const MAX_DESCRIPTION_BYTES: usize = 512;
const MAX_SERVICE_BYTES: usize = 63;

pub(super) const JOB_PREFIX: &str = "job:";

/// A source or destination.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, GoJson)]
pub struct MeshName {
    /// Its namespace; `*` for all, and empty for the ingress.
    pub namespace: String,
    /// A service, `job:ID`, `@ingress`, or `*` for all.
    pub name: String,
}

impl MeshName {
    /// Matches every name, or every namespace.
    pub const ANY: &'static str = "*";

    pub fn new(namespace: &str, name: &str) -> Self {
        // DNS does not distinguish the case of services. IDs of jobs have one.
        let name = if name.starts_with(JOB_PREFIX) { name.to_owned() } else { name.to_ascii_lowercase() };
        Self { namespace: if name == INGRESS { String::new() } else { namespace.to_owned() }, name }
    }

    /// Reads `NAME` or `NAMESPACE/NAME`. A bare `*` is all of `namespace`.
    pub fn destination(text: &str, namespace: &str) -> Self {
        // The ID of a job may have a slash.
        let (namespace, name) =
            text.split_once('/').filter(|_| !text.starts_with(JOB_PREFIX)).unwrap_or((namespace, text));
        Self::new(namespace, name)
    }

    /// Like [`Self::destination`], but a bare `*` is every caller.
    pub fn source(text: &str, namespace: &str) -> Self {
        Self::destination(text, if text == Self::ANY { Self::ANY } else { namespace })
    }

    /// The ID in `job:ID`.
    pub fn job(&self) -> Option<&str> {
        self.name.strip_prefix(JOB_PREFIX)
    }

    fn check(&self) -> Result<(), String> {
        let is_valid = match self.job() {
            Some(id) => (1..=MAX_JOB_NAME).contains(&id.len()) && !id.contains(char::is_control),
            None if self.name == Self::ANY => true,
            None => {
                let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
                (1..=MAX_SERVICE_BYTES).contains(&self.name.len()) && self.name.bytes().all(is_allowed)
            }
        };
        if !is_valid {
            return Err(format!(
                "must be `*`, `job:ID`, or a service with up to {MAX_SERVICE_BYTES} letters, digits and -"
            ));
        }
        let namespace = NamespaceSpec::named(&self.namespace.as_str().into());
        namespace.check().map_err(|_| "must be in one namespace, with a valid name".to_owned())
    }
}

impl fmt::Display for MeshName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespace.as_str() {
            "" | Self::ANY => f.write_str(&self.name),
            namespace => write!(f, "{namespace}/{}", self.name),
        }
    }
}

/// Whether an intention allows or denies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum IntentionAction {
    Allow,
    #[default]
    Deny,
}

impl fmt::Display for IntentionAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
        })
    }
}

/// A rule that allows or denies calls in the mesh. It belongs to the namespace of its destination.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct Intention {
    /// The caller.
    pub source: MeshName,
    /// The callee.
    pub destination: MeshName,
    /// Ports of the callee to which it applies; empty for all.
    #[json(omit_empty)]
    pub ports: Vec<u16>,
    /// `allow` or `deny` (default).
    pub action: IntentionAction,
    /// A note for people.
    #[json(omit_empty)]
    pub description: String,
    /// Index of its creation.
    #[json(omit_empty)]
    pub create_index: u64,
    /// Index of its last change.
    #[json(omit_empty)]
    pub modify_index: u64,
}

/// Identifies an intention. A pair can have one for all ports, and others for some.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IntentionKey {
    pub destination: MeshName,
    pub source: MeshName,
    pub ports: Vec<u16>,
}

impl Intention {
    pub fn new(action: IntentionAction, source: MeshName, destination: MeshName) -> Self {
        Self { source, destination, action, ..Self::default() }
    }

    pub fn key(&self) -> IntentionKey {
        IntentionKey { destination: self.destination.clone(), source: self.source.clone(), ports: self.ports.clone() }
    }

    /// Checks a submitted intention, and returns it in the form in which it is stored.
    pub fn canonical(mut self) -> Result<Self, String> {
        self.source = MeshName::new(&self.source.namespace, &self.source.name);
        self.destination = MeshName::new(&self.destination.namespace, &self.destination.name);
        if self.source.name != INGRESS && self.source != MeshName::new(MeshName::ANY, MeshName::ANY) {
            self.source.check().map_err(|problem| format!("the source of an intention {problem}"))?;
        }
        self.destination.check().map_err(|problem| format!("the destination of an intention {problem}"))?;
        if self.ports.len() > MAX_PORTS || self.ports.contains(&0) {
            return Err(format!("an intention has at most {MAX_PORTS} ports, each between 1 and 65535"));
        }
        if self.description.len() > MAX_DESCRIPTION_BYTES {
            return Err(format!("the description of an intention has at most {MAX_DESCRIPTION_BYTES} bytes"));
        }
        self.ports.sort_unstable();
        self.ports.dedup();
        Ok(self)
    }
}

/// `default/web => default/db:5432 (allow)`
impl fmt::Display for Intention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} => {}", self.source, self.destination)?;
        for (position, port) in self.ports.iter().enumerate() {
            write!(f, "{}{port}", if position == 0 { ':' } else { ',' })?;
        }
        write!(f, " ({})", self.action)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(source: &str, destination: &str) -> Result<String, String> {
        let source = MeshName::source(source, "shop");
        let destination = MeshName::destination(destination, "shop");
        let intention =
            Intention { ports: vec![443, 80, 443], ..Intention::new(IntentionAction::Allow, source, destination) };
        Ok(intention.canonical()?.to_string())
    }

    #[test]
    fn names_and_ports_have_one_stored_form() {
        assert_eq!(read("Web", "Bank/DB").unwrap(), "shop/web => Bank/db:80,443 (allow)");
        assert_eq!(read("*", "*").unwrap(), "* => shop/*:80,443 (allow)");
        assert_eq!(read("@ingress", "job:A/b").unwrap(), "@ingress => shop/job:A/b:80,443 (allow)");
    }

    #[test]
    fn names_that_could_match_nothing_are_refused() {
        for (source, destination) in
            [("web*", "db"), ("*/web", "db"), ("web", "*/*"), ("web", "@ingress"), ("job:", "db")]
        {
            assert!(read(source, destination).is_err(), "{source} {destination}");
        }
    }
}
