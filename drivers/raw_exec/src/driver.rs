use std::collections::BTreeMap;

use orch_driver::{Capabilities, Error, Fingerprint, FsIsolation, TaskSpec};
use orch_supervisor::{PlannedTask, SupervisedDriver, TaskPlanner};

use crate::config::{Config, TaskConfig};
use crate::plan;

/// The driver `raw_exec`.
pub type RawExec = SupervisedDriver<Config>;

impl TaskPlanner for Config {
    const NAME: &'static str = orch_model::driver::RAW_EXEC.name;

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            signals: true,
            exec: true,
            mounts: false,
            devices: true,
            fs_isolation: FsIsolation::None,
            logs: true,
        }
    }

    fn fingerprint(&self) -> Fingerprint {
        if self.enabled { Fingerprint::healthy(Self::NAME, "Healthy") } else { Fingerprint::undetected("disabled") }
    }

    fn validate(&self, config: &BTreeMap<String, serde_json::Value>) -> Result<(), Error> {
        TaskConfig::read(config).map(drop)
    }

    fn plan(&self, spec: TaskSpec) -> Result<PlannedTask, Error> {
        if !self.enabled {
            return Err(Error::permanent(format_args!("driver {} is not enabled on this node", Self::NAME)));
        }
        Ok(PlannedTask { spawn: plan::make(spec, self)?, warnings: Vec::new() })
    }
}
