//! Follows the certificates that the servers have for nodes with ingress.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use orch_api::ingress::IngressSecrets;
use orch_failure::OutageLog;
use tokio::sync::watch;
use tracing::warn;

use crate::sealed::Sealer;
use crate::session::{ServerError, ServerLink};

/// The servers answer after this time, even if nothing has changed.
const WAIT: Duration = Duration::from_secs(300);
/// Time for an answer, beyond the wait.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_BYTES: usize = 64 << 20;

/// Asks the servers for changes until the future is dropped.
pub(crate) async fn follow(
    servers: &ServerLink,
    sealer: Option<&Arc<Sealer>>,
    state_dir: &Path,
    secrets: &watch::Sender<IngressSecrets>,
) {
    let mut outage = OutageLog::default();
    let file = state_dir.join("ingress.sealed");
    if let Some(kept) = sealer.and_then(|sealer| serde_json::from_slice(&sealer.read(&file)?).ok()) {
        secrets.send_replace(kept);
    }
    loop {
        let wait = servers.wait(WAIT);
        let query = format!("version={}&wait={}s", secrets.borrow().version, wait.as_secs());
        let answer = servers.get_own("ingress", &query, MAX_BYTES, wait + ANSWER_TIMEOUT).await;
        let answer = answer.and_then(|body| {
            let parsed = serde_json::from_slice::<IngressSecrets>(&body);
            parsed.map(|parsed| (parsed, body)).map_err(|error| ServerError::Failed(error.to_string()))
        });
        outage.record(&answer, |error| {
            warn!(%error, "cannot follow the certificates for ingress: the last known ones stay in use");
        });
        match answer {
            Ok((changed, body)) => {
                secrets.send_if_modified(|known| {
                    let is_changed = *known != changed;
                    *known = changed;
                    is_changed
                });
                let (Some(sealer), file) = (sealer.cloned(), file.clone()) else { continue };
                let kept = tokio::task::spawn_blocking(move || sealer.write(&file, &body)).await;
                if let Err(error) = kept.unwrap_or_else(|error| Err(error.into())) {
                    warn!(%error, "cannot keep the certificates for ingress for a start without a server");
                }
            }
            Err(_logged) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}
