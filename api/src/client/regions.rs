//! Joining regions, and jobs that run in several.

use http::Method;

use super::{Client, Error, QueryMeta, QueryOptions, path};
use crate::certificate::JoinTokenCreated;
use crate::deployment::DeploymentUpdateResponse;
use crate::region::{JobRegion, RegionJoinRequest, RegionJoined, RegionStatus, RegionTokenRequest};

impl Client {
    /// The regions that are joined to this one.
    pub async fn joined_regions(&self, options: &QueryOptions) -> Result<(Vec<RegionStatus>, QueryMeta), Error> {
        self.get("/v1/orch/regions", options).await
    }

    /// Creates a token with which one region joins this one. Each call creates another token.
    pub async fn create_region_token(&self, request: &RegionTokenRequest) -> Result<JoinTokenCreated, Error> {
        self.write(Method::PUT, "/v1/orch/regions/join-token", &[], Some(request)).await
    }

    /// Joins the region that has made the token; safe to repeat.
    pub async fn join_region(&self, request: &RegionJoinRequest) -> Result<RegionJoined, Error> {
        self.write(Method::PUT, "/v1/orch/regions/join", &[], Some(request)).await
    }

    /// Removes a joined region. That region keeps its record of this one.
    pub async fn remove_region(&self, name: &str) -> Result<(), Error> {
        self.write_bytes(Method::DELETE, &path(["orch", "region", name]), &[], None::<&()>).await.map(drop)
    }

    /// The progress of the last rollout of a multiregion job, in the order of its regions.
    pub async fn job_regions(&self, id: &str, options: &QueryOptions) -> Result<(Vec<JobRegion>, QueryMeta), Error> {
        self.get(&path(["orch", "job", id, "regions"]), options).await
    }

    /// Lets a rollout go on in other regions, although this deployment has failed; safe to repeat.
    pub async fn unblock_deployment(&self, id: &str) -> Result<DeploymentUpdateResponse, Error> {
        self.write(Method::PUT, &path(["deployment", "unblock", id]), &[], None::<&()>).await
    }
}
