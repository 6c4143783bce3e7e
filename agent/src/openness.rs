//! The warning of an agent that accepts unauthenticated requests.

use std::sync::Arc;
use std::time::Duration;

use orch_http::{AccessMode, Body, Consistency, ControlPlane, LocalNode};
use tracing::warn;

/// Pause between attempts to find out whether the cluster requires tokens.
const RETRY: Duration = Duration::from_secs(2);

/// Warns once if requests to `open_ports`, which others can reach, need no token.
pub(super) async fn warn_if_open(
    open_ports: Vec<String>,
    control: Option<Arc<dyn ControlPlane>>,
    local: Option<Arc<dyn LocalNode>>,
) {
    if open_ports.is_empty() {
        return;
    }
    let mode = loop {
        match (&control, &local) {
            (Some(control), _) if control.view(Consistency::Linearizable).await.is_ok() => {
                break Some(control.access_mode());
            }
            // Its servers have told it by the time that they answer.
            (None, Some(local)) if reaches_server(&**local).await => break local.access_mode(),
            (Some(_) | None, _) => tokio::time::sleep(RETRY).await,
        }
    };
    if mode == Some(AccessMode::Open) {
        warn!(
            "anybody who reaches this agent can run programs on the cluster: upgrade all servers and remove `acl {{ enabled = false }}` from them, or run `orch operator secure`"
        );
    }
}

async fn reaches_server(local: &dyn LocalNode) -> bool {
    let request = http::Request::get("/v1/status/leader").header("host", "orch").body(Body::empty());
    match request {
        Ok(request) => local.tunnel(request).await.is_ok(),
        Err(_) => false,
    }
}
