//! The driver of a task, and the options of containers that servers must know.

use serde_json::Value;

use super::Task;
use crate::driver::{Description, Isolation, Trait};

impl Task {
    /// The description of its driver; `None` for a plugin.
    pub fn built_in_driver(&self) -> Option<&'static Description> {
        Description::of(&self.driver)
    }

    /// The isolation of its driver; `None` for a plugin, which only [its node](crate::node::NodeDescription::isolation_of) knows.
    pub fn isolation(&self) -> Option<Isolation> {
        self.built_in_driver().map(|driver| driver.isolation)
    }

    pub fn driver_has(&self, wanted: Trait) -> bool {
        self.built_in_driver().is_some_and(|driver| driver.traits.contains(&wanted))
    }

    pub fn is_container(&self) -> bool {
        self.isolation() == Some(Isolation::Container)
    }

    /// Whether its `config` mounts a path of the node or a volume of the engine, and not only for reading.
    pub fn writes_through_engine(&self) -> bool {
        self.is_container() && crate::driver::has_writable_mount(&self.config)
    }

    /// Whether it has `memory_hard_limit = -1`.
    pub fn has_unlimited_memory(&self) -> bool {
        let is_unlimited = |limit: &Value| limit.as_f64() == Some(-1.0) || limit.as_str().map(str::trim) == Some("-1");
        self.is_container() && self.config.get("memory_hard_limit").is_some_and(is_unlimited)
    }

    pub fn copies_image(&self) -> bool {
        self.volume_mounts.iter().any(|mount| mount.copy_image)
    }

    pub fn mounts_sub_path(&self) -> bool {
        self.volume_mounts.iter().any(|mount| !mount.sub_path.is_empty())
    }

    pub fn is_wasm(&self) -> bool {
        self.isolation() == Some(Isolation::Wasm)
    }

    /// Whether it has an option of its driver that older clients would refuse or ignore.
    pub(crate) fn has_recent_option(&self) -> bool {
        let recent = self.built_in_driver().map_or(&[][..], |driver| driver.recent_options);
        recent.iter().any(|key| self.config.contains_key(*key))
    }

    /// Whether it has options that clients of 0.3.0 would refuse or ignore.
    pub(crate) fn has_recent_container_options(&self) -> bool {
        if !self.is_container() {
            return false;
        }
        let mounts = ["mount", "mounts"].iter().filter_map(|key| self.config.get(*key)).flat_map(blocks);
        let mut bind_options = mounts.filter_map(|mount| mount.get("bind_options")).flat_map(blocks);
        self.has_recent_option()
            || bind_options.any(|options| options.get("create").is_some())
            || self.has_unlimited_memory()
            || self.copies_image()
            || self.mounts_sub_path()
    }
}

/// A block of a driver's `config` is an object, or a list of them.
fn blocks(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}
