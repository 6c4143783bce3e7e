//! The keys in the `meta` of a job that say which command has made it. Those of packs are Nomad Pack's.

pub const PROJECT: &str = "orch.compose";
pub const KUBE_OBJECT: &str = "orch.kube";
pub const PACK: &str = "pack.name";
pub const REGISTRY: &str = "pack.registry";
pub const DEPLOYMENT: &str = "pack.deployment_name";
/// The registry of a pack that is named by its folder.
pub const NO_REGISTRY: &str = "<<local folder>>";
