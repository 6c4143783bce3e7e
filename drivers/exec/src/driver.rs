use std::collections::{BTreeMap, BTreeSet};

use orch_driver::{Error, Fingerprint, FsIsolation, TaskSpec};
use orch_model::driver::Permission;
use orch_supervisor::{PlannedTask, Privileges, SupervisedDriver, TaskPlanner};

use crate::capabilities::CapabilitySet;
use crate::config::{Config, TaskConfig};
use crate::{filter, host, plan};

/// The driver `exec`.
pub type Exec = SupervisedDriver<Config>;

impl TaskPlanner for Config {
    const NAME: &'static str = orch_model::driver::EXEC.name;

    fn capabilities(&self) -> orch_driver::Capabilities {
        let fs_isolation = FsIsolation::Chroot;
        orch_driver::Capabilities { signals: true, exec: true, mounts: true, devices: true, fs_isolation, logs: true }
    }

    fn permissions(&self) -> BTreeSet<Permission> {
        self.permissions.clone()
    }

    fn fingerprint(&self) -> Fingerprint {
        if !host::OBSTACLES.is_empty() {
            return Fingerprint::undetected(host::OBSTACLES.join("; "));
        }
        let description = if host::has_scopes() {
            "Healthy"
        } else {
            "Healthy, but tasks can reach the host's abstract sockets: only Linux 6.12 and later can keep them away"
        };
        let mut fingerprint = Fingerprint::healthy(Self::NAME, description);
        if !host::can_limit_memory() {
            fingerprint.attributes.insert(Fingerprint::unenforced_attribute(Self::NAME), "memory".to_owned());
        }
        fingerprint
    }

    fn validate(&self, config: &BTreeMap<String, serde_json::Value>) -> Result<(), Error> {
        TaskConfig::read(config, self).map(drop)
    }

    fn plan(&self, spec: TaskSpec) -> Result<PlannedTask, Error> {
        if !host::OBSTACLES.is_empty() {
            return Err(Error::permanent(host::OBSTACLES.join("; ")));
        }
        plan::make(spec, self)
    }

    /// The filter of the task itself: it follows from its capabilities.
    fn exec_filter(&self, privileges: Privileges) -> Vec<u64> {
        filter::program(CapabilitySet(privileges.bounding))
    }
}
