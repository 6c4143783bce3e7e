//! What the translations of other programs' files share: their messages, the files that they give, and their defaults.

mod container;
mod fate;
mod output;
mod problem;
mod text;
mod volume;
mod writers;

pub use self::container::{
    DEFAULT_MHZ, DEFAULT_MIB, Engine, MHZ_OF_CORE, RESTART_DELAY, constraint, endless_restarts, mebibytes,
};
pub use self::fate::{Fate, tables};
pub use self::output::{JobFile, MAX_JOB_BYTES, Secrets, group_bytes};
pub use self::problem::{Message, Place, Problem, quoted};
pub use self::text::{fingerprint, literal, plain_template, verbatim};
pub use self::volume::{CsiVolumeFile, SHARED_ACCESS, Siting, Volume, VolumeKind};
pub use self::writers::{state_several_writers, volumes_of_several_groups};
pub use orch_model::apps::HOME_ATTRIBUTE;
