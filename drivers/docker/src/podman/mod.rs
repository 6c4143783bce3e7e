//! The driver `podman`: the options of Nomad's plugin, read into the types of the driver `docker`.

mod container;
mod plugin;
mod task_options;
#[cfg(test)]
mod tests;

pub(crate) use container::plan_container;
pub use plugin::podman_config;
pub use task_options::PODMAN_OPTIONS;
pub(crate) use task_options::read_task;
