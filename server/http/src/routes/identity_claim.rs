//! Asks the agent that has a node's session whether it keeps the node's identity against a second agent.

use crate::Response;
use crate::call::Call;
use crate::error::Error;
use crate::forward::{Routed, for_node};
use crate::route::{Access, Route, flag, text};

/// Takes `node_id`, and `instance` and `has_moved` of the second agent. Answers `true` if that one is a copy.
pub const IDENTITY_CLAIM_PATH: &str = "/v1/client/identity-claim";

pub(crate) fn routes_between_agents() -> Vec<Route> {
    vec![
        Route::put(IDENTITY_CLAIM_PATH, Access::Agents, "Decide between two agents with one node ID", claim)
            .params(&[
                text("node_id", "ID of the node"),
                text("instance", "The process of the second agent"),
                flag("has_moved", "Whether the second agent runs on other hardware than the identity was generated on"),
            ])
            .answers::<bool>(),
    ]
}

async fn claim(call: Call) -> Result<Response, Error> {
    match for_node(call).await? {
        Routed::Local(local, call) => {
            let has_moved = call.params.flag("has_moved")?.unwrap_or(false);
            call.answer(&local.keeps_identity(call.params.get("instance"), has_moved))
        }
        Routed::Forwarded(response) => Ok(response),
    }
}
