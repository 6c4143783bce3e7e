//! The wall clock.

use std::time::SystemTime;

use orch_model::Timestamp;

/// The current time.
pub(crate) fn now() -> Timestamp {
    SystemTime::now().into()
}
