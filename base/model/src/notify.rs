//! Notifiers, which send a message when something needs a person, and the alerts that they have announced.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{Namespace, StateIndex};
use crate::keyring::{Sealed, SealedRecord};
use crate::time::{Nanos, Timestamp};

/// Notifiers in one namespace.
pub const MAX_NOTIFIERS: usize = 20;

/// Alerts of one notifier about one namespace, or about the cluster itself. So no tenant can crowd out another.
pub const MAX_ALERTS: usize = 500;

pub const MAX_URL_BYTES: usize = 2048;
const MAX_NAME_BYTES: usize = 64;

pub const DEFAULT_DELAY: Nanos = Nanos::from_secs(60);
pub const DELAYS: RangeInclusive<Nanos> = Nanos::from_secs(1)..=Nanos::from_secs(3600);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NotifierKey {
    pub namespace: Namespace,
    pub name: String,
}

impl NotifierKey {
    pub fn check(&self) -> Result<(), String> {
        let is_plain = self.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        if !is_plain || self.name.len() > MAX_NAME_BYTES || self.name.is_empty() || self.name.starts_with('-') {
            return Err(format!(
                "the name of a notifier has 1 to {MAX_NAME_BYTES} letters, digits, `-` and `_`, and no `-` first"
            ));
        }
        if self.namespace.as_str() == "*" {
            return Err(
                "a notifier is stored in one namespace: for messages about all, set its scope to `cluster`".to_owned()
            );
        }
        Ok(())
    }

    pub fn sealed_record(&self) -> SealedRecord {
        SealedRecord::Notifier { namespace: self.namespace.clone(), name: self.name.clone() }
    }
}

/// The form of the requests that a receiver takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NotifierFormat {
    Slack,
    Discord,
    Ntfy,
    Alertmanager,
    #[default]
    Json,
    /// No messages: a `GET` at an interval while the cluster has a leader, for a dead man's switch.
    Heartbeat,
}

impl fmt::Display for NotifierFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Slack => "slack",
            Self::Discord => "discord",
            Self::Ntfy => "ntfy",
            Self::Alertmanager => "alertmanager",
            Self::Json => "json",
            Self::Heartbeat => "heartbeat",
        })
    }
}

/// The problems that a notifier reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NotifierScope {
    /// Those of its own namespace.
    #[default]
    Namespace,
    /// Those of all namespaces, of nodes, and of the servers.
    Cluster,
}

orch_go_json::plain_fields!(NotifierFormat, NotifierScope);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotifierSettings {
    /// The URL, which is all that a sender needs to post to a chat.
    pub url: Sealed,
    /// Scheme, host and port of the URL, which lists show.
    pub origin: String,
    pub format: NotifierFormat,
    pub scope: NotifierScope,
    /// How long a problem must last before it is reported, and be gone before its end is. The interval of a heartbeat.
    pub delay: Nanos,
    /// The address of the web UI in links, without `/ui/`.
    pub link: String,
    /// Whether it was added with a management token, or without access control. Others reach only public addresses.
    pub is_of_operator: bool,
    /// The user's own, which each message carries. Needs rules 11.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

/// The label that names the cluster in messages. Its default is the beginning of the cluster's ID.
pub const CLUSTER_LABEL: &str = "cluster";

/// Checks the labels of a notifier. Their names are as Prometheus has them.
pub fn check_labels(labels: &BTreeMap<String, String>) -> Result<(), String> {
    const MAX_LABELS: usize = 10;
    const MAX_BYTES: usize = 64;
    /// They tell one alert from another.
    const OF_ALERTS: [&str; 4] = ["alertname", "region", "namespace", "subject"];
    if labels.len() > MAX_LABELS {
        return Err(format!("a notifier has at most {MAX_LABELS} labels"));
    }
    for (name, value) in labels {
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if !is_plain || name.len() > MAX_BYTES || !name.starts_with(|first: char| first.is_ascii_alphabetic()) {
            return Err(format!(
                "the name of a label has up to {MAX_BYTES} letters, digits and `_`, and a letter first"
            ));
        }
        if OF_ALERTS.contains(&name.as_str()) {
            return Err(format!("orch sets the label {name} itself: choose another name"));
        }
        if value.is_empty() || value.len() > MAX_BYTES || value.contains(char::is_control) {
            return Err(format!("the value of the label {name} must be one line of 1 to {MAX_BYTES} bytes"));
        }
    }
    Ok(())
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notifier {
    pub key: NotifierKey,
    pub settings: NotifierSettings,
    pub muted_until: Timestamp,
    /// The problems that it has announced or has yet to, by [`Alert::id`]. One is removed when its end is delivered.
    pub alerts: BTreeMap<String, Alert>,
    /// Set while deliveries fail.
    pub failure: Option<Fault>,
    pub delivered_at: Timestamp,
    /// Index of the last change of its settings.
    pub configured: StateIndex,
    pub create_index: StateIndex,
}

impl Notifier {
    pub fn is_muted(&self, now: Timestamp) -> bool {
        now < self.muted_until
    }

    pub fn is_heartbeat(&self) -> bool {
        self.settings.format == NotifierFormat::Heartbeat
    }

    /// Whether its receiver may hear of an alert.
    pub fn covers(&self, alert: &Alert) -> bool {
        if self.is_heartbeat() {
            return false;
        }
        self.settings.scope == NotifierScope::Cluster || alert.namespace == self.key.namespace.as_str()
    }

    /// The alerts whose beginning, worsening or end has not been delivered.
    pub fn undelivered(&self) -> impl Iterator<Item = &Alert> {
        self.alerts.values().filter(|alert| alert.queued.is_some())
    }
}

/// A problem as a notifier reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// What kind of problem it is, such as `JobUnhealthy`. It stays the same while the cause changes.
    pub kind: String,
    /// Empty for nodes and the servers.
    pub namespace: String,
    /// The ID of the job or node, or the name of whatever else has the problem.
    pub subject: String,
    /// The subject as messages name it, such as `job web`.
    pub name: String,
    /// The lower, the worse.
    pub severity: u8,
    pub title: String,
    pub text: String,
    pub command: String,
    /// The page of the web UI, below `/ui/`.
    pub page: String,
    pub since: Timestamp,
    /// [`Timestamp::NONE`] while it lasts.
    pub ended: Timestamp,
    /// How often in a row it has come back soon after its end.
    pub returns: u8,
    /// The index of the change that has yet to be delivered.
    pub queued: Option<StateIndex>,
    /// The ID of the job with the problem, which may be a launch or dispatch of `subject`. Needs rules 11.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub job: String,
    /// Whether it has ended only because its job or node no longer exists. Needs rules 11.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_removed: bool,
}

impl Alert {
    pub fn id(&self) -> String {
        format!("{}/{}/{}", self.kind, self.namespace, self.subject)
    }

    pub const fn has_ended(&self) -> bool {
        !self.ended.is_none()
    }
}

/// Work of the leader that keeps failing. It is stored, so that each server can show it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    pub since: Timestamp,
    pub error: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    Backup,
    /// The subject is a host name.
    CertificateOrder,
    /// The subject is the path of the certificate's variable.
    CertificateExpiry,
    /// The subject is the name of a server, or empty for the cluster's time. Needs rules 11.
    Clock,
    /// The built-in CA ends within a year. Needs rules 11.
    AuthorityExpiry,
    /// The subject is the name of a server that does not vote. Needs rules 11.
    Server,
    /// The subject is the name of a server whose disk is short of room. Needs rules 11.
    ServerDisk,
    /// The subject is `NAMESPACE/JOB`, whose autoscaler gets no readings. Needs rules 11.
    Autoscaler,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_few_short_and_none_of_orchs_own() {
        let one = |name: &str, value: &str| check_labels(&[(name.to_owned(), value.to_owned())].into());
        assert_eq!([one("cluster", "prod"), one("severity", &"x".repeat(64))], [Ok(()), Ok(())]);
        for (name, value) in
            [("subject", "x"), ("1a", "x"), ("a-b", "x"), ("a", ""), ("a", "x\ny"), ("a", &"x".repeat(65))]
        {
            assert!(one(name, value).is_err(), "{name}={value}");
        }
        let many = |count| check_labels(&(0..count).map(|number| (format!("l{number}"), "x".to_owned())).collect());
        assert!(many(10).is_ok() && many(11).is_err());
    }
}
