//! Files → jobs, volumes, services and intentions. Commands and sources share this, so that a file means the same to both.
//!
//! The other crates below `import/` translate text. This one reads the files for them, and reads their results as
//! `orch job run` would. [`repository`] does all of that for the folder of a source, where a file may have neither a
//! secret nor a result that varies.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod confined;
mod disk;

mod hcl1;
pub mod intentions_file;
mod job_file;
pub mod service_file;
pub mod volume_file;

mod compose;
mod pack;

pub mod repository;

pub use compose::Translation;
pub use confined::{ConfinedHost, Environment};
pub use disk::Disk;
pub use hcl1::decode_hcl;
pub use job_file::{ReadJob, read_json, read_translated, read_with, refusal};
pub use pack::PackOrigin;
