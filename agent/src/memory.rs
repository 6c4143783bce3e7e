//! Keeps an idle agent small.
//!
//! The allocator returns free pages to the system only while it is busy, so the agent does that every 10 seconds.

use std::convert::Infallible;
use std::time::Duration;

use orch_host::memory::release_free_heap;
use tokio::time::sleep;

/// Time after which an agent has usually joined its cluster and examined its machine.
const START_UP: Duration = Duration::from_secs(5);

/// How often free memory is returned to the system.
const RELEASE_INTERVAL: Duration = Duration::from_secs(10);

/// Must run on the thread that has started the agent: only that can give up the blocks that it has freed.
pub(super) async fn release_unused() -> Infallible {
    sleep(START_UP).await;
    loop {
        release_free_heap();
        sleep(RELEASE_INTERVAL).await;
    }
}
