//! Facts about the machine, which some defaults depend on.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

/// Facts about the machine and the build, which some defaults depend on.
#[derive(Debug, Clone)]
pub struct Host {
    /// Host name.
    pub hostname: String,
    /// Address that other machines can reach; `None` if there is only loopback.
    pub address: Option<IpAddr>,
    /// Network interfaces.
    pub interfaces: Vec<orch_client::Interface>,
    /// Number of processors.
    pub cores: usize,
    /// Version of this build.
    pub version: String,
    /// Environment of the agent. Tasks inherit it, except for denied variables.
    pub env: BTreeMap<String, String>,
    /// Data directory for a development agent for which none is configured. It need not exist yet.
    pub scratch_dir: PathBuf,
}
