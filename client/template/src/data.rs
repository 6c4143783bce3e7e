//! Values that templates read: environment, services and variables.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use orch_model::kv::{KeyQuery, KeyValues};
use orch_model::node::ListedNode;
use orch_model::service::{ServiceRegistration, ServiceStub};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// Result of a lookup in a [`DataSource`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Lookup<T> {
    /// The value.
    Found(T),
    /// It does not exist or was not fetched yet. The template waits until [`DataSource::changes`] signals a change.
    Missing,
    /// This node never has such data. The text is the reason, without a full stop.
    Unavailable(String),
}

impl<T: Hash> Lookup<T> {
    pub(crate) fn fingerprint(&self) -> Fingerprint {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        Fingerprint(hasher.finish())
    }
}

/// Hash of the result of a lookup. It tells whether the result has changed, without a copy for each template.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fingerprint(u64);

/// Source of the values in a task's templates.
///
/// Lookups never block. Data that must be fetched first is [`Lookup::Missing`]; once it has arrived, the source
/// increments the count of [`changes`](Self::changes), and the templates whose lookups have
/// another result now are rendered again.
pub trait DataSource: Send + Sync {
    /// A variable of the task's environment.
    fn env(&self, name: &str) -> Option<String>;

    /// The instances of a service, whatever their status; an empty list if there are none.
    fn service(&self, name: &str, scope: ServiceScope) -> Lookup<Vec<ServiceRegistration>>;

    /// The services that have instances.
    fn services(&self, scope: ServiceScope) -> Lookup<Vec<ServiceStub>>;

    /// A variable with its items; missing if it does not exist.
    fn variable(&self, path: &VariablePath) -> Lookup<Variable>;

    /// Whether a variable exists; missing only while that is unknown.
    fn variable_exists(&self, path: &VariablePath) -> Lookup<bool>;

    /// The variables whose path begins with `prefix`, without their items.
    fn variables(&self, prefix: &VariablePath) -> Lookup<Vec<Variable>>;

    /// The keys that exist; missing only while that is unknown.
    fn keys(&self, _query: &KeyQuery) -> Lookup<KeyValues> {
        Lookup::Unavailable("keys are not available".into())
    }

    /// Why variables and keys cannot be read at the moment, although they may exist.
    fn read_error(&self) -> Option<String> {
        None
    }

    /// The nodes that are not down, by name; missing only while they are unknown.
    fn nodes(&self) -> Lookup<Vec<ListedNode>> {
        Lookup::Unavailable("nodes are not available".into())
    }

    /// The response of Vault to a request, as JSON.
    fn vault(&self, request: &VaultRequest) -> Lookup<serde_json::Value>;

    /// A counter that is incremented whenever the result of a lookup may have changed. `None` if results never change.
    fn changes(&self) -> Option<watch::Receiver<u64>>;
}

/// A source without a cluster: only the environment is available.
#[derive(Debug, Clone, Default)]
pub struct Local {
    /// The task's environment.
    pub env: BTreeMap<String, String>,
}

impl DataSource for Local {
    fn env(&self, name: &str) -> Option<String> {
        self.env.get(name).cloned()
    }

    fn service(&self, _: &str, _: ServiceScope) -> Lookup<Vec<ServiceRegistration>> {
        Lookup::Unavailable("services are not available".into())
    }

    fn services(&self, _: ServiceScope) -> Lookup<Vec<ServiceStub>> {
        Lookup::Unavailable("services are not available".into())
    }

    fn variable(&self, _: &VariablePath) -> Lookup<Variable> {
        Lookup::Unavailable("variables are not available yet".into())
    }

    fn variable_exists(&self, _: &VariablePath) -> Lookup<bool> {
        Lookup::Unavailable("variables are not available yet".into())
    }

    fn variables(&self, _: &VariablePath) -> Lookup<Vec<Variable>> {
        Lookup::Unavailable("variables are not available yet".into())
    }

    fn vault(&self, _: &VaultRequest) -> Lookup<serde_json::Value> {
        Lookup::Unavailable("Vault is not available".into())
    }

    fn changes(&self) -> Option<watch::Receiver<u64>> {
        None
    }
}

/// Namespaces in which a service is looked up.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServiceScope {
    /// The task's namespace.
    OwnNamespace,
    /// The task's namespace, or `default` if no job of that declares the service.
    OwnOrDefault,
    /// The namespace that the template names; `*` for all.
    Named(String),
}

/// Namespace and path of a variable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct VariablePath {
    /// The namespace; empty for the task's own.
    pub namespace: String,
    /// Path in the namespace.
    pub path: String,
}

impl VariablePath {
    /// Parses `path` or `path@namespace`.
    pub fn parse(text: &str) -> Self {
        let (path, namespace) = text.split_once('@').unwrap_or((text, ""));
        Self { namespace: namespace.to_owned(), path: path.to_owned() }
    }

    /// Whether the path begins with `prefix` and is in the same namespace. The namespace `*` stands for all.
    pub fn is_below(&self, prefix: &Self) -> bool {
        (prefix.namespace == "*" || prefix.namespace == self.namespace) && self.path.starts_with(&prefix.path)
    }
}

impl fmt::Display for VariablePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespace.as_str() {
            "" => f.write_str(&self.path),
            namespace => write!(f, "{}@{namespace}", self.path),
        }
    }
}

/// A variable and its items.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Variable {
    /// Its path, always with a namespace.
    pub path: VariablePath,
    /// When it was written.
    pub revision: VariableRevision,
    /// Its keys and values.
    pub items: BTreeMap<String, String>,
}

/// When a variable was created and last changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct VariableRevision {
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
    /// Time of its creation, in nanoseconds since 1970.
    pub create_time: i64,
    /// Time of its last change, in nanoseconds since 1970.
    pub modify_time: i64,
}

/// A request to Vault. Paths are those of its API, without `/v1/`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum VaultRequest {
    /// Reads a secret.
    Read(String),
    /// Lists the names below a path.
    List(String),
    /// Writes values, and gets a secret for them: a certificate, or an encrypted text.
    Write(String, BTreeMap<String, String>),
}

impl fmt::Display for VaultRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(path) => write!(f, "vault.read({path})"),
            Self::List(path) => write!(f, "vault.list({path})"),
            // The values may be secret.
            Self::Write(path, _) => write!(f, "vault.write({path})"),
        }
    }
}

/// Something that a template has read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dependency {
    /// A file, with the path as written in the template.
    File(String),
    /// The instances of a service.
    Service(String, ServiceScope),
    /// The list of services.
    Services(ServiceScope),
    /// The items of a variable.
    Variable(VariablePath),
    /// Whether a variable exists.
    VariableExists(VariablePath),
    /// The variables below a prefix.
    Variables(VariablePath),
    /// A key, or a folder of keys.
    Keys(KeyQuery),
    /// The list of nodes.
    Nodes,
    /// A response of Vault.
    Vault(VaultRequest),
}

impl Dependency {
    /// Repeats the lookup. `None` for files, which are not in a data source.
    pub(crate) fn fingerprint(&self, data: &dyn DataSource) -> Option<Fingerprint> {
        Some(match self {
            Self::File(_) => return None,
            Self::Service(name, scope) => data.service(name, scope.clone()).fingerprint(),
            Self::Services(scope) => data.services(scope.clone()).fingerprint(),
            Self::Variable(path) => data.variable(path).fingerprint(),
            Self::VariableExists(path) => data.variable_exists(path).fingerprint(),
            Self::Variables(prefix) => data.variables(prefix).fingerprint(),
            Self::Keys(query) => data.keys(query).fingerprint(),
            Self::Nodes => data.nodes().fingerprint(),
            Self::Vault(request) => data.vault(request).fingerprint(),
        })
    }
}

impl fmt::Display for Dependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "file({path})"),
            Self::Service(name, _) => write!(f, "nomad.service({name})"),
            Self::Services(_) => f.write_str("nomad.services"),
            Self::Variable(path) => write!(f, "nomad.var.block({path})"),
            Self::VariableExists(path) => write!(f, "nomad.var.exists({path})"),
            Self::Variables(prefix) => write!(f, "nomad.var.list({prefix})"),
            Self::Keys(query) => write!(f, "kv.{}({})", if query.is_folder { "list" } else { "block" }, query.name),
            Self::Nodes => f.write_str("catalog.nodes"),
            Self::Vault(request) => request.fmt(f),
        }
    }
}
