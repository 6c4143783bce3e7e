//! Runs the blocking steps of task starts on a few threads.

use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::timeout;

const CONCURRENT_STEPS: usize = 16;

/// Time after which a step no longer counts, so that a hanging file system cannot hold up other tasks.
const SLOW_STEP: Duration = Duration::from_millis(500);

static TURNS: Semaphore = Semaphore::const_new(CONCURRENT_STEPS);

/// Like [`spawn_blocking`], for a short step that each starting task takes.
///
/// Otherwise, starting hundreds of tasks at once would create a thread for each, with its stack and heap.
pub async fn start_step<T: Send + 'static>(step: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    let turn = TURNS.acquire().await;
    let mut running = spawn_blocking(step);
    if let Ok(done) = timeout(SLOW_STEP, &mut running).await {
        return done;
    }
    drop(turn);
    running.await
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Barrier};

    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn steps_that_hang_do_not_hold_up_others() {
        let all_have_begun = Arc::new(Barrier::new(CONCURRENT_STEPS + 1));
        let step = |barrier: Arc<Barrier>| start_step(move || barrier.wait().is_leader());
        let steps: JoinSet<_> = (0..=CONCURRENT_STEPS).map(|_| step(Arc::clone(&all_have_begun))).collect();
        assert!(steps.join_all().await.iter().all(Result::is_ok));
    }
}
