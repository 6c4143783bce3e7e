//! An object of Kubernetes, from a file or from the cluster.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use orch_documents::tree::{Content, Node, Position};
use orch_hcl::Source;
use orch_import::Engine;
use serde_json::Value as Json;

macro_rules! kinds {
    ($($kind:ident: $groups:literal, $names:literal;)*) => {
        /// The kinds that are translated.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind { $($kind),* }

        /// Each with its name, its API groups, and the further names that `kubectl` takes.
        const KINDS: &[(Kind, &str, &str, &str)] = &[$((Kind::$kind, stringify!($kind), $groups, $names)),*];
    };
}

kinds! {
    Namespace: "", "ns namespaces";
    ConfigMap: "", "cm configmaps";
    Secret: "", "secrets";
    StorageClass: "storage.k8s.io", "sc storageclasses";
    PersistentVolume: "", "pv persistentvolumes";
    PersistentVolumeClaim: "", "pvc persistentvolumeclaims";
    StatefulSet: "apps", "sts statefulsets";
    Deployment: "apps extensions", "deploy deployments";
    ReplicaSet: "apps extensions", "rs replicasets";
    ReplicationController: "", "rc replicationcontrollers";
    DaemonSet: "apps extensions", "ds daemonsets";
    Pod: "", "po pods";
    Job: "batch", "jobs";
    CronJob: "batch", "cj cronjobs";
    Service: "", "svc services";
    HorizontalPodAutoscaler: "autoscaling", "hpa horizontalpodautoscalers";
    PodDisruptionBudget: "policy", "pdb poddisruptionbudgets";
    Ingress: "networking.k8s.io extensions", "ing ingresses";
    Gateway: "gateway.networking.k8s.io", "gtw gateways";
    HTTPRoute: "gateway.networking.k8s.io", "httproutes";
    NetworkPolicy: "networking.k8s.io extensions", "netpol networkpolicies";
}

impl Kind {
    pub fn name(self) -> &'static str {
        KINDS[self as usize].1
    }

    /// A custom resource may have the name of a built-in kind, so the group of `api_version` counts.
    pub(crate) fn of(api_version: &str, name: &str) -> Option<Self> {
        let group = api_version.split_once('/').map_or("", |(group, _)| group);
        let found = KINDS.iter().find(|(_, own, groups, _)| *own == name && groups.split(' ').any(|own| own == group));
        found.map(|(kind, ..)| *kind)
    }

    /// The kind that a user means by `Deployment`, `deployments` or `deploy`.
    pub fn named(word: &str) -> Option<Self> {
        let is_meant = |name: &str| name.eq_ignore_ascii_case(word);
        KINDS.iter().find(|(_, name, _, others)| is_meant(name) || others.split(' ').any(is_meant)).map(|row| row.0)
    }

    /// Whether it becomes a job.
    pub fn is_workload(self) -> bool {
        (Self::StatefulSet..=Self::CronJob).contains(&self)
    }

    /// Whether its objects belong to no namespace in Kubernetes.
    pub fn is_of_cluster(self) -> bool {
        [Self::Namespace, Self::StorageClass, Self::PersistentVolume].contains(&self)
    }
}

/// Identifies an object in its namespace. Objects sort after those that they need.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId {
    pub kind: Kind,
    pub name: String,
}

impl ObjectId {
    pub fn new(kind: Kind, name: &str) -> Self {
        Self { kind, name: name.to_owned() }
    }

    /// The path of the variable that stores the object. Of the characters of a name, paths lack only the dot.
    pub fn path(&self) -> String {
        format!("kube/{}/{}", self.kind.name(), self.name.replace('.', "~2E"))
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.name(), self.name)
    }
}

/// What the command that applied an object has said about it. Later commands translate the object in the same way.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    pub app: String,
    pub engine: Engine,
    /// Fields and kinds whose refusal is a warning.
    pub ignored: Vec<String>,
    /// For a hook of Helm: 1 at the installation of its app, and one more with each upgrade.
    pub revision: u64,
}

/// A file that objects come from.
pub(crate) struct File {
    pub(crate) source: Source,
    /// In the order of reading.
    pub(crate) number: usize,
    /// The lines that messages must not quote.
    pub(crate) secret_lines: Vec<RangeInclusive<usize>>,
}

#[derive(Clone)]
pub struct Object {
    pub id: ObjectId,
    /// The one in its metadata.
    pub namespace: Option<String>,
    pub settings: Settings,
    /// Its plain scalars are as JSON writes them.
    pub(crate) node: Arc<Node>,
    /// `None` for an object that an earlier command has stored.
    pub(crate) file: Option<Arc<File>>,
}

impl Object {
    /// `None` for an object that an earlier command has stored.
    pub fn file_name(&self) -> Option<&str> {
        self.file.as_ref().map(|file| file.source.name())
    }
}

/// Without the content, which may be secret.
impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Object").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Object {
    /// The text to store. It is the same for all spellings of the object.
    pub fn to_json(&self) -> String {
        to_json(&self.node).to_string()
    }

    /// The object in a text of [`Self::to_json`]; `None` if it is something else.
    pub fn from_json(text: &str, settings: Settings) -> Option<Self> {
        let json: Json = serde_json::from_str(text).ok()?;
        let kind = Kind::of(json["apiVersion"].as_str()?, json["kind"].as_str()?)?;
        let name = json["metadata"]["name"].as_str().filter(|name| is_subdomain(name))?;
        let id = ObjectId::new(kind, name);
        Some(Self { id, namespace: None, settings, node: Arc::new(to_node(json)), file: None })
    }

    pub(crate) fn annotation(&self, name: &str) -> Option<&str> {
        text_at(&self.node, &["metadata", "annotations", name])
    }
}

pub(crate) fn node_at<'a>(node: &'a Node, path: &[&str]) -> Option<&'a Node> {
    path.iter().try_fold(node, |node, key| if let Content::Map(map) = &node.content { map.get(*key) } else { None })
}

pub(crate) fn text_at<'a>(node: &'a Node, path: &[&str]) -> Option<&'a str> {
    if let Content::Text(text) = &node_at(node, path)?.content { Some(text) } else { None }
}

/// A name of namespaces, Services, containers and volumes.
pub(crate) fn is_label(name: &str) -> bool {
    name.len() <= 63 && !name.contains('.') && is_subdomain(name)
}

/// A name of other objects, or of a host.
pub(crate) fn is_subdomain(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_part = |part: &str| part.bytes().all(is_allowed) && !part.is_empty() && part.trim_matches('-') == part;
    name.len() <= 253 && name.split('.').all(is_part)
}

pub(crate) fn to_json(node: &Node) -> Json {
    match &node.content {
        Content::Plain(text) => serde_json::from_str(text).unwrap_or_default(),
        Content::Text(text) => text.as_str().into(),
        Content::List(nodes) => nodes.iter().map(to_json).collect(),
        Content::Map(entries) => entries.iter().map(|(key, node)| (key.clone(), to_json(node))).collect(),
    }
}

fn to_node(json: Json) -> Node {
    let content = match json {
        Json::String(text) => Content::Text(text),
        Json::Array(values) => Content::List(values.into_iter().map(to_node).collect()),
        Json::Object(entries) => Content::Map(entries.into_iter().map(|(key, json)| (key, to_node(json))).collect()),
        Json::Null | Json::Bool(_) | Json::Number(_) => Content::Plain(json.to_string()),
    };
    Node { content, tag: None, position: Position::default() }
}
