//! The time of day.

use orch_model::Timestamp;

/// The cluster's time on a server, and the machine's on a client.
pub(crate) fn now() -> Timestamp {
    orch_host::clock::now().into()
}
