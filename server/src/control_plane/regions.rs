//! Joining other regions, and forwarding requests to them.

use async_trait::async_trait;
use orch_http::control::{RegionAccess, StateAccess as _};
use orch_http::{Error, Kind, Request, Response};
use orch_model::region::RegionDescription;
use orch_state::Command;
use orch_state::commands::ChangeRegion;
use orch_tls::JoinToken;
use tracing::info;

use super::membership::with_port;
use super::{HttpResult, ServerControlPlane};
use crate::federation::RegionError;

#[async_trait]
impl RegionAccess for ServerControlPlane {
    fn authoritative_region(&self) -> Option<&str> {
        self.config.replication.as_ref().map(|replication| replication.region.as_str())
    }

    fn region_root(&self) -> Option<[u8; 32]> {
        self.federation.tls.region_root()
    }

    async fn join_region(&self, addresses: Vec<String>, token: JoinToken) -> HttpResult<String> {
        let mut errors = Vec::new();
        for address in addresses.into_iter().map(with_port) {
            match self.federation.ask_to_join(&address, &token).await {
                Ok(description) => {
                    let name = description.name.clone();
                    self.propose(Command::ChangeRegion(Box::new(ChangeRegion::Join { description, token: None })))
                        .await?;
                    info!(region = name, "region joined");
                    return Ok(name);
                }
                Err(RegionError::Refused(reason)) => {
                    return Err(Error::invalid(format!("{address} refuses: {reason}")));
                }
                Err(error) => errors.push(error.to_string()),
            }
        }
        let errors = errors.join("; ");
        Err(Error::invalid(format!("no RPC port of the region that has made the token answers: {errors}")))
    }

    async fn region_http(&self, region: &RegionDescription, request: Request) -> HttpResult<Response> {
        self.federation.forward(region, request).await.map_err(|error| match error {
            RegionError::Interrupted(_) => Error::outcome_unknown(format!("region {:?}: {error}", region.name)),
            RegionError::Unreachable(_) | RegionError::Refused(_) => {
                Error::new(Kind::Unavailable, format!("No path to region {:?}: {error}", region.name))
            }
        })
    }
}
