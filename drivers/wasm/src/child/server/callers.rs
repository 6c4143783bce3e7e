//! Limits the memory of connections and of requests that wait.
//!
//! A server never stops accepting for long, because a health check needs a new connection. So connections without a request
//! make room for newer ones, and a request for which there is no room is rejected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Estimated heap of a connection, without large reads.
const CONNECTION_BYTES: u64 = 24 << 10;
/// The most that a connection holds of what it has read.
pub(super) const MAX_BUFFER_BYTES: u32 = 128 << 10;
/// A larger head is read only while there is room for it.
const ORDINARY_HEAD_BYTES: u64 = 16 << 10;
/// Time that a connection has for its next request, however short memory is.
const GRACE: Duration = Duration::from_millis(250);
/// Room of each kind, besides a part of the task's memory.
const BASE_BYTES: u64 = 4 << 20;
/// Room that only health checks may use.
const CHECK_BYTES: u64 = 256 << 10;
/// A task without a memory limit counts as having this much.
const MAX_MEMORY: u64 = 2 << 30;

#[derive(Debug)]
pub(super) struct Callers {
    max_idle_bytes: u64,
    max_busy_bytes: u64,
    usage: Mutex<Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    /// The connections without a request, the oldest first.
    idle: BTreeMap<u64, IdleConnection>,
    next_ticket: u64,
    idle_bytes: u64,
    /// Of all other connections, and of their requests.
    busy_bytes: u64,
}

#[derive(Debug)]
struct IdleConnection {
    since: Instant,
    bytes: u64,
    closing: CancellationToken,
}

impl Usage {
    fn add_idle(&mut self, bytes: u64, closing: &CancellationToken) -> u64 {
        self.next_ticket += 1;
        self.idle.insert(self.next_ticket, IdleConnection { since: Instant::now(), bytes, closing: closing.clone() });
        self.idle_bytes += bytes;
        self.next_ticket
    }

    fn remove_idle(&mut self, ticket: u64) {
        if let Some(idle) = self.idle.remove(&ticket) {
            self.idle_bytes -= idle.bytes;
        }
    }

    fn resize_idle(&mut self, ticket: u64, bytes: u64) {
        if let Some(idle) = self.idle.get_mut(&ticket) {
            self.idle_bytes = self.idle_bytes - idle.bytes + bytes;
            idle.bytes = bytes;
        }
    }
}

impl Callers {
    /// `memory` is the task's, in bytes.
    pub(super) fn new(memory: u64) -> Self {
        let memory = memory.min(MAX_MEMORY);
        Self {
            max_idle_bytes: BASE_BYTES + memory / 8,
            max_busy_bytes: BASE_BYTES + memory / 4,
            usage: Mutex::default(),
        }
    }

    /// Closes the oldest idle connections while those exceed their room. Returns whether that was enough.
    pub(super) fn make_room(&self) -> bool {
        let mut usage = self.usage.lock();
        while usage.idle_bytes > self.max_idle_bytes {
            let Some((&ticket, oldest)) = usage.idle.first_key_value() else { break };
            if oldest.since.elapsed() < GRACE {
                return false;
            }
            oldest.closing.cancel();
            usage.remove_idle(ticket);
        }
        true
    }

    pub(super) fn connect(self: &Arc<Self>) -> Arc<Caller> {
        let closing = CancellationToken::new();
        let ticket = self.usage.lock().add_idle(CONNECTION_BYTES, &closing);
        let state = CallerState { activity: Activity::Idle { ticket, head_bytes: 0 }, buffer_bytes: 0 };
        Arc::new(Caller { callers: Arc::clone(self), closing, state: Mutex::new(state) })
    }
}

/// One connection.
#[derive(Debug)]
pub(super) struct Caller {
    callers: Arc<Callers>,
    /// Cancelled when the connection must close to make room.
    pub(super) closing: CancellationToken,
    /// Locked before the usage of `callers`.
    state: Mutex<CallerState>,
}

#[derive(Debug)]
struct CallerState {
    activity: Activity,
    /// Its largest read or head. The buffer keeps that size.
    buffer_bytes: u64,
}

#[derive(Debug)]
enum Activity {
    Idle { ticket: u64, head_bytes: u64 },
    Busy { requests: usize, connection_bytes: u64 },
}

impl Caller {
    /// Returns whether the connection may go on.
    pub(super) fn note_read(&self, bytes: u64) -> bool {
        let state = &mut *self.state.lock();
        state.buffer_bytes = state.buffer_bytes.max(bytes);
        let Activity::Idle { ticket, head_bytes } = &mut state.activity else { return true };
        // The last read of a head may bring much of the body, so only the earlier ones count.
        let is_large = *head_bytes > ORDINARY_HEAD_BYTES;
        *head_bytes += bytes;
        // A guest may read a body of any size after its response.
        state.buffer_bytes = state.buffer_bytes.max(*head_bytes).min(MAX_BUFFER_BYTES.into());
        self.callers.usage.lock().resize_idle(*ticket, CONNECTION_BYTES + state.buffer_bytes);
        !is_large || self.callers.make_room()
    }

    /// Counts a request of `bytes`. `None` if there is no room for it.
    pub(super) fn open_request(self: &Arc<Self>, bytes: u64, is_check: bool) -> Option<OpenRequest> {
        let mut state = self.state.lock();
        let mut usage = self.callers.usage.lock();
        let connection_bytes = match state.activity {
            Activity::Idle { .. } => CONNECTION_BYTES + state.buffer_bytes,
            Activity::Busy { .. } => 0,
        };
        let room = self.callers.max_busy_bytes + if is_check { CHECK_BYTES } else { 0 };
        if usage.busy_bytes + connection_bytes + bytes > room {
            return None;
        }
        usage.busy_bytes += connection_bytes + bytes;
        match &mut state.activity {
            Activity::Idle { ticket, .. } => {
                usage.remove_idle(*ticket);
                state.activity = Activity::Busy { requests: 1, connection_bytes };
            }
            Activity::Busy { requests, .. } => *requests += 1,
        }
        Some(OpenRequest { caller: Arc::clone(self), bytes })
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        if let Activity::Idle { ticket, .. } = self.state.get_mut().activity {
            self.callers.usage.lock().remove_idle(ticket);
        }
    }
}

/// A request from the end of its head to the end of its response.
#[derive(Debug)]
pub(super) struct OpenRequest {
    caller: Arc<Caller>,
    bytes: u64,
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let state = &mut *self.caller.state.lock();
        let mut usage = self.caller.callers.usage.lock();
        usage.busy_bytes -= self.bytes;
        let Activity::Busy { requests, connection_bytes } = &mut state.activity else { return };
        *requests -= 1;
        if *requests == 0 {
            usage.busy_bytes -= *connection_bytes;
            let ticket = usage.add_idle(CONNECTION_BYTES + state.buffer_bytes, &self.caller.closing);
            state.activity = Activity::Idle { ticket, head_bytes: 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_oldest_connection_without_a_request_makes_room_once_it_has_had_its_time() {
        let callers = Arc::new(Callers::new(0));
        let busy = callers.connect();
        let _request = busy.open_request(0, false).unwrap();
        let idle: Vec<_> = (0..=BASE_BYTES / CONNECTION_BYTES).map(|_| callers.connect()).collect();
        assert!(!callers.make_room());
        assert!(idle[1].note_read(2 * ORDINARY_HEAD_BYTES) && !idle[1].note_read(1), "a large head has no room");
        tokio::time::advance(GRACE).await;
        assert!(callers.make_room());
        assert_eq!([&busy, &idle[0], &idle[2]].map(|caller| caller.closing.is_cancelled()), [false, true, false]);
    }

    #[test]
    fn a_body_that_is_read_after_its_response_takes_no_more_than_a_buffer() {
        let caller = Arc::new(Callers::new(0)).connect();
        drop(caller.open_request(0, false));
        assert!((0..1000).all(|_| caller.note_read(64 << 10)));
    }

    #[test]
    fn a_health_check_has_room_when_requests_have_none() {
        let callers = Arc::new(Callers::new(0));
        let filling = callers.connect().open_request(BASE_BYTES - CONNECTION_BYTES, false).unwrap();
        assert_eq!([false, true].map(|is_check| callers.connect().open_request(0, is_check).is_some()), [false, true]);
        drop(filling);
        let usage = callers.usage.lock();
        assert_eq!((usage.idle_bytes, usage.busy_bytes), (0, 0));
    }
}
