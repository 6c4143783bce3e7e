//! Devices of this machine that the scheduler can give to tasks, such as GPUs.
//!
//! A [`DevicePlugin`] finds the devices of one kind, and says what a task needs to use them. There are two: devices that
//! the agent's configuration lists, and NVIDIA GPUs. [`Devices`] combines them for the client. All calls may block.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use orch_driver::TaskDevice;
use orch_model::allocation::AllocDevice;
use orch_model::node::{DeviceGroup, DeviceModel};

mod configured;
mod nvidia;

pub use configured::ConfiguredModel;
pub use nvidia::NvidiaConfig;

use configured::ConfiguredDevices;
use nvidia::NvidiaGpus;

/// Configuration of the devices of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Config {
    pub configured: Vec<ConfiguredModel>,
    pub nvidia: NvidiaConfig,
}

/// A device cannot be given to a task.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("this node no longer has devices of the model {0}")]
    UnknownModel(DeviceModel),
    #[error("the device {id} of the model {model} is not available: {reason}")]
    Unavailable { model: DeviceModel, id: String, reason: String },
}

impl Error {
    fn unavailable(device: &AllocDevice, reason: impl ToString) -> Self {
        Self::Unavailable { model: device.model.clone(), id: device.id.clone(), reason: reason.to_string() }
    }
}

/// What a task needs to use its devices.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reservation {
    /// Environment variables.
    pub env: BTreeMap<String, String>,
    /// Further variables for a task that is not isolated, and so can open all devices.
    pub unconfined_env: BTreeMap<String, String>,
    pub devices: Vec<TaskDevice>,
}

/// Finds devices of one kind, and says what tasks need to use them.
pub trait DevicePlugin: Send + Sync + Debug {
    /// The present devices, one group for each model.
    fn fingerprint(&self) -> Vec<DeviceGroup>;

    /// Whether devices of this model belong to this plugin.
    fn owns(&self, model: &DeviceModel) -> bool;

    /// What a task needs to use `devices`, all of which the plugin owns. The task may have them already.
    fn reserve(&self, devices: &[&AllocDevice]) -> Result<Reservation, Error>;
}

/// All devices of this machine.
#[derive(Debug, Clone)]
pub struct Devices {
    /// If two plugins own a model, its devices belong to the first.
    plugins: Arc<[Box<dyn DevicePlugin>]>,
}

impl Devices {
    pub fn new(config: Config) -> Self {
        let configured: Box<dyn DevicePlugin> = Box::new(ConfiguredDevices(config.configured));
        Self { plugins: Arc::from([configured, Box::new(NvidiaGpus::new(config.nvidia))]) }
    }

    /// The present devices, one group for each model.
    pub fn fingerprint(&self) -> Vec<DeviceGroup> {
        let mut all = Vec::new();
        for (number, plugin) in self.plugins.iter().enumerate() {
            all.extend(plugin.fingerprint().into_iter().filter(|group| self.owner(&group.model) == Some(number)));
        }
        all
    }

    /// What a task needs to use the devices that were assigned to it.
    pub fn reserve(&self, devices: &[&AllocDevice]) -> Result<Reservation, Error> {
        if let Some(unknown) = devices.iter().find(|device| self.owner(&device.model).is_none()) {
            return Err(Error::UnknownModel(unknown.model.clone()));
        }
        let mut all = Reservation::default();
        for (number, plugin) in self.plugins.iter().enumerate() {
            let own = devices.iter().copied().filter(|device| self.owner(&device.model) == Some(number));
            let own: Vec<_> = own.collect();
            if !own.is_empty() {
                let Reservation { env, unconfined_env, devices } = plugin.reserve(&own)?;
                all.env.extend(env);
                all.unconfined_env.extend(unconfined_env);
                all.devices.extend(devices);
            }
        }
        Ok(all)
    }

    /// The number of the plugin that owns a model.
    fn owner(&self, model: &DeviceModel) -> Option<usize> {
        self.plugins.iter().position(|plugin| plugin.owns(model))
    }
}
