//! Notifiers.

use std::time::Duration;

use http::Method;
use orch_model::Nanos;

use super::{Client, Error, NO_BODY, QueryMeta, QueryOptions, path};
use crate::notify::{Notifier, NotifierRequest, NotifierTest};

impl Client {
    /// The notifiers of the namespace.
    pub async fn notifiers(&self, options: &QueryOptions) -> Result<(Vec<Notifier>, QueryMeta), Error> {
        self.get("/v1/orch/notifiers", options).await
    }

    /// Creates a notifier, or replaces its settings. Safe to repeat.
    pub async fn put_notifier(&self, name: &str, request: &NotifierRequest) -> Result<Notifier, Error> {
        self.write(Method::PUT, &path(["orch", "notifier", name]), &[], Some(request)).await
    }

    /// Has the leader send a test message, also while the notifier is muted.
    pub async fn test_notifier(&self, name: &str) -> Result<NotifierTest, Error> {
        self.write(Method::PUT, &path(["orch", "notifier", name, "test"]), &[], NO_BODY).await
    }

    /// Holds the messages of a notifier back for `time`. Zero ends a mute.
    pub async fn mute_notifier(&self, name: &str, time: Duration) -> Result<Notifier, Error> {
        let time = Nanos::from(time).to_string();
        self.write(Method::PUT, &path(["orch", "notifier", name, "mute"]), &[("for", &time)], NO_BODY).await
    }

    /// Deletes a notifier, with the messages that it has yet to deliver.
    pub async fn delete_notifier(&self, name: &str) -> Result<(), Error> {
        self.write_bytes(Method::DELETE, &path(["orch", "notifier", name]), &[], NO_BODY).await.map(drop)
    }
}
