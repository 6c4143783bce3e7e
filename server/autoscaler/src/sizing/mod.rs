//! Right sizes: from the usage that nodes have recorded to recommendations and hints.

mod assessment;
mod capacity;
mod evidence;
#[cfg(test)]
mod tests;

pub use self::assessment::{Assessment, HINT_AFTER};
pub use self::capacity::LargestNode;
pub use self::evidence::Evidence;
