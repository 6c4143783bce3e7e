//! What the agent knows about a connection, and the rules for requests that enter the cluster through it.

use std::net::SocketAddr;

use axum::{Extension, Router};
use orch_model::error_code::ErrorCode;
use orch_node_api::{AccessMode, token_of};

use super::audit::RemoteAddress;
use crate::Request;
use crate::access::{Access, Door};
use crate::agent::Agent;
use crate::error::{Error, Kind};
use crate::protocol::cross_site::OverLoopback;
use crate::routes::agent::HEALTH_PATH;

/// Paths that need no token and carry none. Monitors and other programs call them by any name, and without TLS.
const PUBLIC_PATHS: [&str; 4] = [HEALTH_PATH, "/v1/metrics", "/v1/status/leader", "/v1/status/peers"];

/// Marker for plain HTTP from another machine, on a port that also speaks HTTPS.
#[derive(Debug, Clone, Copy)]
struct Unencrypted;

/// Marker for a request that has entered through an agent of another region, which has applied these rules.
#[derive(Debug, Clone, Copy)]
struct Forwarded;

/// `router` for connections to a loopback address, where the `Host` header must name this agent.
pub fn over_loopback(router: Router) -> Router {
    router.layer(Extension(OverLoopback))
}

/// `router` for a connection from `address`, which the audit log names.
pub fn from_address(router: Router, address: SocketAddr) -> Router {
    router.layer(Extension(RemoteAddress(address)))
}

/// `router` for plain HTTP from another machine. Unless the cluster is open, it answers only requests that need no token.
pub fn unencrypted(router: Router) -> Router {
    router.layer(Extension(Unencrypted))
}

/// `router` for a connection of a dev agent's own user.
pub fn from_dev_user(router: Router) -> Router {
    router.layer(Extension(Door::DevUser))
}

/// `router` for the sockets of tasks.
pub fn from_task_socket(router: Router) -> Router {
    router.layer(Extension(Door::TaskSocket))
}

/// `router` for requests that a joined region has accepted from its owner, or with a management token.
pub fn from_owner_of_region(router: Router) -> Router {
    router.layer(Extension(Door::Region))
}

/// `router` for other requests of a joined region. Their tokens decide.
pub fn from_region(router: Router) -> Router {
    router.layer(Extension(Forwarded))
}

/// Applies the rules for a user's request. `access` is that of its route, if this agent knows the route.
pub(super) fn check(agent: &Agent, request: &Request, path: &str, access: Option<Access>) -> Result<(), Error> {
    let is_public = PUBLIC_PATHS.contains(&path) || path.starts_with("/.well-known/");
    if is_public || request.extensions().get::<Forwarded>().is_some() {
        return Ok(());
    }
    let mode = agent.access_mode();
    if mode != AccessMode::Open && request.extensions().get::<Unencrypted>().is_some() {
        return Err(needs_https(mode));
    }
    // DNS rebinding: a page cannot know a token, so the name matters where a request has rights without one.
    let has_rights_without_token = match (mode, Door::of(request)) {
        (_, Door::TaskSocket | Door::Region) => false,
        (AccessMode::Open, _) => true,
        (AccessMode::Private, door) => door == Door::DevUser,
        (AccessMode::Secured, _) => token_of(request.headers()).is_empty(),
    };
    let needs_rights = path.starts_with("/v1/") && !matches!(access, Some(Access::Anyone | Access::Caller));
    if has_rights_without_token && needs_rights {
        agent.info.allowed_hosts.check_host(request)?;
    }
    Ok(())
}

fn needs_https(mode: AccessMode) -> Error {
    let token = if mode == AccessMode::Private {
        ", and ORCH_TOKEN to what `sudo orch operator owner-token` prints there"
    } else {
        ""
    };
    let message = format!(
        "Permission denied: this cluster is {}, and speaks HTTPS to other machines. Use https:// instead of http://. Set \
         ORCH_CACERT to a file with what `sudo orch tls ca show` prints on a server{token}",
        mode.as_str()
    );
    Error::new(Kind::Forbidden, message).with_code(ErrorCode::NeedsHttps)
}
