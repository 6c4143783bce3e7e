//! A volume as a tar archive with zstd: for a backup, or for a copy on another node, which takes only changes from the second
//! round on. Owners, modes, times, links, holes and extended attributes are kept.

mod attributes;
mod budget;
mod extents;
mod input;
mod manifest;
mod pack;
mod records;
mod survey;
#[cfg(test)]
mod tests;
mod unpack;
mod walk;

pub use manifest::{Manifest, Stamps};
pub use pack::{Writers, check_limits, export, send_changes};
pub use unpack::{Unpacked, apply_changes, copy, empty, import, is_empty};

/// Length limit of a path in a volume. Together with the path of the volume's directory, it has to stay below the
/// kernel's 4,096 bytes.
const MAX_PATH_BYTES: usize = 3500;
/// Limit on the levels of directories. Each level holds a descriptor while a volume is read.
const MAX_DEPTH: usize = 256;
