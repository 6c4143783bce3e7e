//! The `docker` driver: runs tasks as containers of a Docker engine, through the engine's API.
//!
//! The engine may be absent, slow or restarted at any time. Containers survive that, and the driver retries until the
//! engine reports their state. It finds its containers again by their labels.
//!
//! Suggested reading order: [`Config`], `task_config`, `plan` (the container's specification, built without I/O),
//! `driver`, `launch`, `task`, `logs`; then `images`, `pull`, `auth`, `exec` and `clamp`.
//!
//! With the [`Config`] of [`podman_config`], the same code is the driver `podman`: see `dialect`, `podman` and `libpod`.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod auth;
mod clamp;
mod config;
mod copy_image;
mod dialect;
mod driver;
mod engine;
mod exec;
mod fingerprint;
mod image_record;
mod image_volumes;
mod images;
mod launch;
mod libpod;
mod listing;
mod logs;
mod network;
mod pin;
mod plan;
mod planning;
mod platform;
mod podman;
mod prepare;
mod pull;
mod reference;
mod selinux;
mod size;
mod stats;
mod table;
mod task;
mod task_config;
mod time;

pub use config::{AllowedModes, Auth, Config, Gc, Logging, Tls};
pub use dialect::Dialect;
pub use driver::DockerDriver;
pub use podman::{PODMAN_OPTIONS, podman_config};
pub use task_config::OPTIONS;

/// The node that a driver runs on. Containers are labelled with it, and the driver only ever removes its own node's
/// containers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeIdentity {
    /// ID of the node.
    pub node_id: String,
    /// Name of the node, for labels.
    pub node_name: String,
    /// Its directories; `None` if it has none that outlast the driver.
    pub dirs: Option<NodeDirs>,
}

/// The directories that belong to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeDirs {
    pub state: std::path::PathBuf,
    pub allocs: std::path::PathBuf,
    /// That of the volumes which the node creates.
    pub volumes: std::path::PathBuf,
}
