//! The receivers of notifiers.

use async_trait::async_trait;
use orch_model::notify::{Notifier, NotifierFormat};

use crate::error::Error;

/// The receiver of a new notifier.
#[derive(Clone, PartialEq, Eq)]
pub struct CheckedReceiver {
    /// A secret.
    pub url: String,
    /// Scheme, host and port.
    pub origin: String,
    pub format: NotifierFormat,
}

impl std::fmt::Debug for CheckedReceiver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CheckedReceiver").field("origin", &self.origin).finish_non_exhaustive()
    }
}

/// A part of [`ControlPlane`](super::ControlPlane).
#[async_trait]
pub trait NotifierReceivers {
    /// Without `format`, the URL decides on it. Host names are resolved and checked with each message.
    ///
    /// Errors: `Invalid` for a malformed URL, or an address that the notifier may not reach.
    fn check_receiver(
        &self,
        url: &str,
        format: Option<NotifierFormat>,
        is_of_operator: bool,
    ) -> Result<CheckedReceiver, Error>;

    /// Host and port of this server's HTTP API, for links.
    fn advertised_http_address(&self) -> &str;

    /// Sends a test message. The error is a sentence about the receiver.
    async fn send_test(&self, notifier: &Notifier) -> Result<(), String>;
}
