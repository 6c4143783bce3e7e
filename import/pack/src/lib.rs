//! Renders the packs of Nomad Pack: templates of job files, with variables.
//!
//! ```text
//! folder ── Pack::load ──▶ Pack ── Pack::set_values ──▶ Pack ── Pack::render ──▶ texts
//! ```
//!
//! Files, the environment, the time and randomness come through [`Host`]. So the caller decides what somebody else's pack can
//! read, and whether a pack always gives the same texts.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod error;
mod host;

mod metadata;
mod variables;

mod pack;

mod context;
mod functions;
mod render;
mod values;

#[cfg(test)]
mod tests;

pub use self::error::Error;
pub use self::host::{Host, MAX_BYTES, MAX_FILES};
pub use self::metadata::{Dependency, METADATA_FILE, Metadata};
pub use self::pack::Pack;
pub use self::render::RenderedFile;
pub use self::values::Values;
pub use self::variables::Variable;
