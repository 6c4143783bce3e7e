//! Translates the manifests of Kubernetes into jobs.
//!
//! A [`Reader`] gives the [`Object`]s of files, and [`translate()`] makes jobs, volumes, variables and intentions of all objects
//! of one namespace. The crate reads neither the disk nor a cluster.
//!
//! Objects are decoded through `field::Field`, which reports each field that nobody has asked for. `fates` says what becomes
//! of those, and makes the manual's page.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod fates;
mod field;
mod object;
mod quantity;
mod read;
mod report;
mod selector;

mod autoscaler;
mod claims;
mod config;
mod generated;
mod hooks;
mod kinds;
mod pod;
mod policy;
mod routes;
mod service;
mod surroundings;
mod translate;
mod workload;

#[cfg(test)]
mod tests;

pub use self::claims::ClaimedVolume;
pub use self::generated::{KeptKey, keep_generated};
pub use self::hooks::Phase;
pub use self::object::{Kind, Object, ObjectId, Settings};
pub use self::policy::POLICY_NOTE;
pub use self::read::{MAX_INPUT_BYTES, Reader};
pub use self::routes::certificate_prefix;
pub use self::translate::{Options, TranslatedJob, Translation, translate, translate_without_secrets};
pub use self::workload::{OBJECT_META, variable_path};
