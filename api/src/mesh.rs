//! The mesh: intentions, the graph of calls, and checks of a call's path.

use orch_go_json::GoJson;
pub use orch_model::mesh::{CheckStep, CheckStepKind, Intention, IntentionAction, MeshEdge, MeshName};

/// All intentions of one destination.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct DestinationIntentions {
    /// The callee.
    pub destination: MeshName,
    /// Its intentions, each with this destination. Stored ones that are not listed are deleted.
    pub intentions: Vec<Intention>,
}

/// The decision that nodes would make about a call.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct IntentionCheck {
    /// Whether the call is allowed; if several groups have one of the names, for all of them.
    pub allowed: bool,
    /// A phrase that begins with `allowed` or `denied`, and names the rule.
    pub reason: String,
    /// Those of the two names that no group in the mesh has, as after a typing error.
    #[json(omit_empty)]
    pub unknown_names: Vec<MeshName>,
}

/// The recent calls in the mesh.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
#[json(never_null)]
pub struct MeshGraph {
    /// The period that the calls are counted over.
    pub seconds: u32,
    /// By source and destination. Beyond the 1,000 busiest pairs, the calls are summed in a last edge named `other`.
    pub edges: Vec<MeshEdge>,
    /// Names of the nodes that were asked and did not answer. Their calls are missing.
    pub missing_nodes: Vec<String>,
}

/// The call that an allocation is to try.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct MeshCheckRequest {
    /// A name or address, as a task would use it.
    pub host: String,
    /// A TCP port.
    pub port: u16,
}
