//! Follows the certificates that the servers have for nodes with ingress.

use std::time::Duration;

use orch_api::ingress::IngressSecrets;
use tokio::sync::watch;
use tracing::warn;

use crate::context::Context;
use crate::server_request::{self, RequestError};

/// The servers answer within this time, even if nothing has changed.
const TIMEOUT: Duration = Duration::from_secs(330);
const RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_BYTES: usize = 64 << 20;

/// Asks the servers for changes until the future is dropped.
pub(crate) async fn follow(context: &Context, secrets: &watch::Sender<IngressSecrets>) {
    let mut is_failing = false;
    loop {
        let query = format!("version={}", secrets.borrow().version);
        let answer = server_request::get_own(context, "ingress", &query, MAX_BYTES, TIMEOUT).await;
        let answer = answer.and_then(|body| {
            serde_json::from_slice::<IngressSecrets>(&body).map_err(|error| RequestError::Failed(error.to_string()))
        });
        match answer {
            Ok(changed) => {
                secrets.send_if_modified(|known| {
                    let is_changed = *known != changed;
                    *known = changed;
                    is_changed
                });
                is_failing = false;
            }
            Err(error) => {
                // Older servers have no certificates.
                if !is_failing && error != RequestError::Unsupported {
                    warn!(%error, "cannot follow the certificates for ingress: the last known ones stay in use");
                }
                is_failing = true;
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}
