//! Notifiers, which send a message when something needs a person.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use orch_model::Nanos;
use orch_model::ids::Secret;
pub use orch_model::notify::{NotifierFormat, NotifierScope};

use crate::json::Time;

/// The settings of a new notifier, or the new settings of an existing one.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NotifierRequest {
    /// Where to post messages. It is stored encrypted, and no route returns it.
    #[json(rename = "URL")]
    pub url: Secret<String>,
    /// Default: that of a well-known URL, else `json`.
    pub format: Option<NotifierFormat>,
    /// Default: `cluster` in the namespace `default` with a management token or without access control, else `namespace`.
    pub scope: Option<NotifierScope>,
    /// How long a problem must last before it is reported, from `1s` to `1h`; default: `1m`. The interval of a heartbeat.
    pub after: Nanos,
    /// The address of the web UI for links, such as `https://orch.example.com`; default: that of the leader.
    pub link: String,
    /// Up to 10 labels for each message. `cluster` names the cluster; default: the beginning of its ID.
    #[json(omit_empty)]
    pub labels: BTreeMap<String, String>,
}

/// A notifier, without its URL.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Notifier {
    /// Its name.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// Scheme, host and port of its URL.
    pub origin: String,
    /// The form of its messages.
    pub format: NotifierFormat,
    /// Whether it reports on its namespace, or on all namespaces, nodes and servers.
    pub scope: NotifierScope,
    /// How long a problem must last before it is reported.
    pub after: Nanos,
    /// The address of the web UI in its links.
    pub link: String,
    /// The labels of its messages.
    #[json(omit_empty)]
    pub labels: BTreeMap<String, String>,
    /// The end of its mute; `null` unless it is muted.
    pub muted_until: Time,
    /// Number of lasting problems that it has announced or is about to.
    pub firing: u64,
    /// Number of beginnings and ends of problems that are not delivered yet.
    pub undelivered: u64,
    /// When its receiver has last taken a message; `null` if never.
    pub delivered_at: Time,
    /// Why deliveries fail, or "".
    pub error: String,
}

/// The outcome of a test message.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NotifierTest {
    /// Why the receiver has not taken it; empty if it has.
    pub error: String,
}
