//! A volume as a tar archive with zstd: for a backup, or for a copy on another node, which takes only changes from the second
//! round on. Owners, modes, times, links, holes and extended attributes are kept.

mod attributes;
mod input;
mod manifest;
mod pack;
mod records;
#[cfg(test)]
mod tests;
mod unpack;

pub use manifest::{Manifest, Stamps};
pub use pack::{export, send_changes};
pub use unpack::{Unpacked, apply_changes, empty, import, is_empty};

/// Length limit of a path in a volume. With that of the volume's directory, it has to stay below the kernel's 4,096 bytes.
const MAX_PATH_BYTES: usize = 3500;
