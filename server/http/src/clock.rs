//! The time of day.

use orch_model::Timestamp;
use orch_state::State;

/// The cluster's time on a server, and the machine's on a client.
pub(crate) fn now() -> Timestamp {
    orch_host::clock::now().into()
}

/// The time by which tokens begin and end. It is never before the stored time, so a server that starts with a clock that is
/// behind revives no token.
pub(crate) fn token_time(state: &State) -> Timestamp {
    state.resumed_time(now())
}
