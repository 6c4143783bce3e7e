//! Translates the files of Docker Compose into jobs.
//!
//! [`load()`] gives the [`Project`] that Compose 5 would load, [`Project::print`] prints it as `config` does, and
//! [`Project::convert`] makes job files of it. All input comes through [`Files`] and the options: the crate reads neither the
//! disk nor the environment.
//!
//! A project is a tree of items, each with the line that it comes from. `schema` has Compose's keys, which reading, merging
//! and printing follow. The translation takes keys out of the tree, and `convert::fates` says what becomes of the rest.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod item;
mod paths;
mod project;
mod scalar;
mod schema;

mod build;
mod convert;
mod load;
mod print;

#[cfg(test)]
mod tests;

pub use self::build::Build;
pub use self::convert::{CheckTiming, Conversion, ConvertOptions, ImageFacts, OneOff, PROJECT_META, mark_recreated};
pub use self::load::{FILE_NAMES, Files, ListedFile, LoadOptions, load, split_command};
pub use self::print::Format;
pub use self::project::{MountSource, Project};
