//! Why a volume is not ready for its users.

pub(crate) mod csi;
pub(crate) mod moves;
pub(crate) mod notices;
