//! The wall clock.

use std::time::{SystemTime, UNIX_EPOCH};

use orch_model::Timestamp;

/// The current time.
pub(crate) fn now() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since_epoch.as_nanos()).unwrap_or(i64::MAX))
}
