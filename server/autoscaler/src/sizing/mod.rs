//! Right sizes: from the usage that nodes have recorded to recommendations and hints.

mod assessment;
mod capacity;
mod evidence;
mod inquiry;
#[cfg(test)]
mod tests;

pub use self::assessment::Assessment;
pub use self::capacity::LargestNode;
pub use self::evidence::Evidence;
pub use self::inquiry::{Effort, Inquiry};
