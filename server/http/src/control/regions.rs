//! Other regions.

use async_trait::async_trait;
use orch_model::region::RegionDescription;
use orch_tls::JoinToken;

use crate::error::Error;
use crate::{Request, Response};

/// A part of [`ControlPlane`](super::ControlPlane).
#[async_trait]
pub trait RegionAccess {
    /// The region from which this server's configuration says to replicate.
    fn authoritative_region(&self) -> Option<&str>;

    /// The hash of the root by which other regions recognise this server; `None` until it has a certificate.
    fn region_root(&self) -> Option<[u8; 32]>;

    /// Joins the region that has made `token`, through the first of its servers that answers. Returns its name.
    async fn join_region(&self, addresses: Vec<String>, token: JoinToken) -> Result<String, Error>;

    /// Sends a request to the API of a region. Bodies are streamed.
    async fn region_http(&self, region: &RegionDescription, request: Request) -> Result<Response, Error>;
}
