//! Control groups of both versions: limits, accounting, and killing a whole group.
//!
//! With version 2 alone, a group is one directory. With version 1 alone, it has a directory for each controller. On a
//! hybrid host, version 1 has the limits. The version 2 hierarchy has no useful controllers there, but `cgroup.kill`,
//! and it tells whether a group is empty.

mod confine;
mod detect;
mod files;
mod freezer;
mod layout;
mod limits;
mod own;
mod protection;
mod stats;
mod task;

pub use detect::{Hierarchies, Version};
pub use layout::CgroupLayout;
pub use limits::{Limits, Quota, cpu_weight};
pub use own::{default_pids_limit, own_memory};
pub use stats::CgroupStats;
pub use task::TaskCgroup;
