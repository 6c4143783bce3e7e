//! The machine as a node of the cluster: identity, fingerprint, CPU cores, devices, host volumes and garbage
//! collection.

use std::sync::Arc;

use orch_model::node::NodeDescription;
use tokio::sync::watch;

pub(crate) mod conditions;
pub(crate) mod consul;
pub(crate) mod copies;
pub(crate) mod cores;
pub(crate) mod devices;
pub(crate) mod fingerprint;
pub(crate) mod foreign_ports;
pub(crate) mod gc;
pub(crate) mod host_stats;
pub(crate) mod identity;
pub(crate) mod metadata;
mod read_only_disks;
pub(crate) mod vaults;
pub(crate) mod volumes;

/// Holds the node's description. The session sends each change to the servers.
pub(crate) type DescriptionSender = watch::Sender<Arc<NodeDescription>>;
