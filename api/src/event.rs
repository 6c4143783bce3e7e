//! Events: changes of the cluster, as `/v1/event/stream` sends them.

use schemars::JsonSchema;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The events of one index. Without any, it is a heartbeat.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Events {
    #[serde(skip_serializing_if = "is_zero")]
    pub index: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<Event>,
}

/// A change of an object.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct Event {
    /// The kind of the object, such as `Job`.
    pub topic: String,
    /// What has happened, such as `JobRegistered`.
    pub r#type: String,
    /// ID or name of the object; `*` for an event that stands for many.
    pub key: String,
    /// Its namespace; empty if it is in none.
    pub namespace: String,
    /// IDs and names of objects that it belongs to.
    pub filter_keys: Vec<String>,
    /// Index of the change.
    pub index: u64,
    /// The object as it is now, under the name of its kind. Left out with `payload=false`.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub payload: Value,
}

impl Event {
    /// Decodes the object in the payload, such as a [`Job`](orch_model::Job) for the topic `Job`.
    pub fn object<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        let object = self.payload.as_object().and_then(|payload| payload.values().find(|value| value.is_object()));
        T::deserialize(object.ok_or_else(|| serde_json::Error::custom("the event has no payload"))?)
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the signature that serde expects")]
fn is_zero(index: &u64) -> bool {
    *index == 0
}
