//! Cluster settings that admission depends on.

use std::collections::BTreeMap;

use crate::driver::Description;
use crate::job::{Vault, WorkloadIdentity};

/// A Vault cluster that tasks can use.
#[derive(Debug, Clone, PartialEq)]
pub struct VaultCluster {
    /// Its name in `vault` blocks.
    pub name: String,
    /// The identity with which tasks log in, unless they define one of that name.
    pub identity: WorkloadIdentity,
    /// Further claims of that identity's tokens, with variables such as `${job.id}`.
    pub extra_claims: BTreeMap<String, String>,
}

impl VaultCluster {
    /// Name of the identity with which tasks log in.
    pub fn identity_name(&self) -> String {
        Vault { cluster: self.name.clone(), ..Vault::default() }.identity_name()
    }
}

/// Cluster settings that admission depends on: defaults, limits and task drivers.
#[derive(Debug, Clone, Copy)]
pub struct AdmissionContext<'a> {
    /// Region of jobs that name none or `global`.
    pub region: &'a str,
    /// Node pool of jobs that name none.
    pub node_pool: &'a str,
    /// Priority of jobs that set none.
    pub default_priority: i64,
    /// Highest priority of a job.
    pub max_priority: i64,
    /// Limit on the sum of a job's group counts; 0 is unlimited.
    pub max_count: i64,
    /// Whether tasks may use spare memory of their node beyond what they reserve (`memory_max`).
    pub memory_oversubscription: bool,
    /// Names of all task drivers.
    pub drivers: &'a [&'a str],
    /// The drivers whose options are known. The `config` of other drivers' tasks is not checked.
    pub described_drivers: &'a [Description],
    /// The Vault clusters that tasks can use.
    pub vaults: &'a [VaultCluster],
    /// Whether a server will check the job again, as it does after the command line. The server may be a newer
    /// version, so features unknown to this build are reported as [`doubts`](super::Report::doubts), not errors.
    pub servers_decide: bool,
}

impl<'a> AdmissionContext<'a> {
    /// The settings of a cluster that configures none of them.
    pub const fn new(drivers: &'a [&'a str]) -> Self {
        Self {
            region: "global",
            node_pool: "default",
            default_priority: 50,
            max_priority: 100,
            max_count: 50_000,
            memory_oversubscription: false,
            drivers,
            described_drivers: &[],
            vaults: &[],
            servers_decide: false,
        }
    }
}
