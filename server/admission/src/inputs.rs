//! Everything that admission reads besides the job.

use std::fmt;

use orch_acl::{Acl, Workload};
use orch_model::Timestamp;
use orch_model::admission::{AdmissionContext, VaultCluster};
use orch_model::driver::Description;
use orch_state::State;

/// The cluster and the submitter at the time of a submission.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub state: &'a State,
    pub permissions: Permissions<'a>,
    pub settings: &'a Settings,
    /// The region of this server.
    pub region: &'a str,
    pub now: Timestamp,
}

impl<'a> Inputs<'a> {
    pub(crate) fn context(&self) -> AdmissionContext<'a> {
        self.settings.context(self.region)
    }
}

/// Merges the policies that are attached to a task. Returns `None` if one of them cannot be read.
///
/// It is a function so that the caller can cache parsed policies.
pub type TaskAcl<'a> = &'a dyn Fn(&Workload) -> Option<Acl>;

/// The permissions of the submitter, and of the job's tasks.
#[derive(Clone, Copy)]
pub struct Permissions<'a> {
    /// The merged policies of a request's token, or any other stored policies.
    pub submitter: &'a Acl,
    /// `None` if the cluster requires no tokens, so that tasks may read all variables.
    pub task_acl: Option<TaskAcl<'a>>,
}

impl fmt::Debug for Permissions<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Permissions").field("submitter", self.submitter).finish_non_exhaustive()
    }
}

/// Defaults and limits of jobs, from the agent's configuration.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The priority of a job that sets no priority.
    pub default_priority: i64,
    /// The highest priority.
    pub max_priority: i64,
    /// Maximum number of allocations in the groups of a job together; 0 is unlimited.
    pub max_count: i64,
    /// Names of the `apm` blocks; `None` without a built-in autoscaler.
    pub metric_sources: Option<Vec<String>>,
    /// The names of the drivers that exist.
    pub drivers: Vec<&'static str>,
    /// The drivers whose options are checked.
    pub described_drivers: &'static [Description],
    /// The Vault clusters that tasks can use.
    pub vaults: Vec<VaultCluster>,
}

impl Default for Settings {
    fn default() -> Self {
        let usual = AdmissionContext::new(&[]);
        Self {
            default_priority: usual.default_priority,
            max_priority: usual.max_priority,
            max_count: usual.max_count,
            metric_sources: None,
            drivers: Vec::new(),
            described_drivers: &[],
            vaults: Vec::new(),
        }
    }
}

impl Settings {
    /// The settings as the rules of the model take them. An empty `region` is the default one.
    pub fn context<'a>(&'a self, region: &'a str) -> AdmissionContext<'a> {
        let usual = AdmissionContext::new(&self.drivers);
        AdmissionContext {
            region: if region.is_empty() { usual.region } else { region },
            default_priority: self.default_priority,
            max_priority: self.max_priority,
            max_count: self.max_count,
            described_drivers: self.described_drivers,
            vaults: &self.vaults,
            ..usual
        }
    }
}
