//! Certificates of agents, and tokens with which agents join.

use http::Method;

use super::{Client, Error, QueryMeta, QueryOptions, path};
use crate::certificate::{
    AuthorityCertificate, ClientIntroduction, ClientIntroductionRequest, ClosedCluster, ClusterCertificates,
    JoinTokenCreated, JoinTokenRequest, RevokeRequest,
};

impl Client {
    /// The certificate authorities of the cluster, and the agents that have certificates.
    pub async fn certificates(&self, options: &QueryOptions) -> Result<(ClusterCertificates, QueryMeta), Error> {
        self.get("/v1/orch/certificates", options).await
    }

    /// Replaces the certificate authority of the agents. Returns the new CA.
    pub async fn rotate_authority(&self) -> Result<AuthorityCertificate, Error> {
        self.write(Method::PUT, "/v1/orch/certificate-authority/rotate", &[], None::<&()>).await
    }

    /// Requires tokens for requests and new agents from now on. Each call would create another token.
    pub async fn close_cluster(&self) -> Result<ClosedCluster, Error> {
        self.write(Method::PUT, "/v1/orch/close", &[], None::<&()>).await
    }

    /// The owner's token of a private cluster.
    pub async fn owner_token(&self) -> Result<crate::acl::AclToken, Error> {
        self.write(Method::GET, "/v1/orch/owner-token", &[], None::<&()>).await
    }

    /// Creates a token with which agents join. Each call creates another token.
    pub async fn create_join_token(&self, request: &JoinTokenRequest) -> Result<JoinTokenCreated, Error> {
        self.write(Method::PUT, "/v1/orch/join-token", &[], Some(request)).await
    }

    /// Admits the client that was refused with this code; safe to repeat.
    pub async fn approve_client(&self, code: &str) -> Result<(), Error> {
        self.write_bytes(Method::PUT, &path(["orch", "approval", code]), &[], None::<&()>).await.map(drop)
    }

    /// Creates a token with which clients join, until it expires.
    pub async fn introduce_client(&self, request: &ClientIntroductionRequest) -> Result<ClientIntroduction, Error> {
        self.write(Method::PUT, "/v1/acl/identity/client-introduction-token", &[], Some(request)).await
    }

    /// Refuses the connections of an agent, or admits it again. The ID must be complete.
    pub async fn revoke_certificate(&self, id: &str, undo: bool) -> Result<(), Error> {
        let path = path(["orch", "certificate", id, "revoke"]);
        self.write_bytes(Method::PUT, &path, &[], Some(&RevokeRequest { undo })).await.map(drop)
    }
}
