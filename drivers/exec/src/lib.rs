//! The driver `exec`: runs programs of the host, each in a sandbox.
//!
//! A task's `/` is its own directory, with read-only parts of the host mounted in it. It sees only its own processes
//! and harmless devices, runs as `nobody` by default, can never gain privileges, and its system calls are filtered. The
//! network is the host's. If a task names an image, it has the files of that directory instead of the host's, and may
//! change them for itself.
//!
//! The sandbox is planned as data (`sandbox`), which tests can inspect; the supervisor's child carries it out.
//!
//! Read in this order: `config`, `capabilities`, `filter`, `sandbox`, `mountpoints`, `plan`, `host`, `driver`.
//! `java` is the driver of that name, which runs the host's JVM in the same sandbox.
//!
//! The supervisor forks, mounts and waits for processes; this crate never does.
//!
//! The first process of a task's PID namespace is a small init, which forwards signals and reports the exact exit
//! status. A directory of the host into which the task has files mounted, such as `/etc`, is a read-only overlay of
//! both. Mounts exist only in the task's namespace, so none are left on the host.
#![allow(unsafe_code, reason = "asks the kernel whether it has a system call")]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod capabilities;
mod config;
mod driver;
mod filter;
mod host;
mod host_path;
mod image;
mod java;
mod merge;
mod mountpoints;
mod plan;
mod resolver;
mod sandbox;
mod upper;
mod user;

pub use capabilities::{CapabilitySet, UnknownCapability};
pub use config::{Config, NamespaceMode, OPTIONS, default_chroot_env};
pub use driver::Exec;
pub use java::{JAVA_OPTIONS, Java, JavaConfig};
