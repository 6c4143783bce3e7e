//! Options of the drivers `docker` and `podman` that servers must know.

use serde_json::Value;

use super::Task;

impl Task {
    pub fn is_container(&self) -> bool {
        ["docker", "podman"].contains(&self.driver.as_str())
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

    /// Whether it has options that clients of 0.3.0 would refuse or ignore.
    pub(crate) fn has_recent_container_options(&self) -> bool {
        let recent: &[&str] = match self.driver.as_str() {
            "docker" => &["cpus", "mount_task_dirs", "pull_latest", "tmpfs"],
            "podman" => &["cpus", "group_add", "interactive", "memory_hard_limit", "mount", "mount_task_dirs"],
            _ => return false,
        };
        let mounts = ["mount", "mounts"].iter().filter_map(|key| self.config.get(*key)).flat_map(blocks);
        let mut bind_options = mounts.filter_map(|mount| mount.get("bind_options")).flat_map(blocks);
        recent.iter().any(|key| self.config.contains_key(*key))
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
