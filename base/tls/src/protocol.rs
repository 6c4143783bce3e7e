//! The protocols (ALPN) of connections between agents.

/// Between members of a cluster.
pub(crate) const MEMBERS: &[u8] = b"h2";
/// Between agents whose certificates an operator has made.
pub(crate) const OPERATOR: &[u8] = b"orch-operator";
/// Between servers that have no certificates yet.
pub(crate) const FORMATION: &[u8] = b"orch-formation";
/// Asking for a certificate.
pub(crate) const ENROLMENT: &[u8] = b"orch-enrolment";
/// Enrolment between holders of the shared secret.
pub(crate) const SECRET_ENROLMENT: &[u8] = b"orch-secret-enrolment";
/// Between the servers of two regions.
pub(crate) const REGION: &[u8] = b"orch-region";
/// Between the relays of two allocations in the mesh.
pub(crate) const MESH: &[u8] = b"orch-mesh/1";
