//! A cluster's certificates, for the tests of other crates.

use crate::agent::{AgentTls, Membership, TlsError};
use crate::authority::Authority;
use crate::name::{AgentName, Role};

const REGION: &str = "global";

/// The certificate authority of a cluster in the region `global`.
#[derive(Debug)]
pub struct TestAuthority(Authority);

impl TestAuthority {
    pub fn new(cluster: &str) -> Result<Self, TlsError> {
        Ok(Self(Authority::generate(cluster)?))
    }

    /// A certificate for the holder of `public_key`.
    pub fn membership(&self, role: Role, id: &str, public_key: &[u8]) -> Result<Membership, TlsError> {
        let name = AgentName { role, region: REGION.into(), id: Some(id.into()) };
        Ok(Membership { chain: self.0.issue(&name, public_key)?, roots: self.0.root().into() })
    }

    /// An agent that has a certificate.
    pub fn agent(&self, role: Role) -> Result<AgentTls, TlsError> {
        let tls = AgentTls::open(None, role, REGION, None)?;
        tls.install(self.membership(role, "1", &tls.public_key())?)?;
        Ok(tls)
    }
}
