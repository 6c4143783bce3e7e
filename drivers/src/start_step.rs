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
    use std::sync::{Arc, Barrier, mpsc};
    use std::task::{Context, Waker};

    use tokio::sync::RwLock;
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn a_burst_of_steps_gets_a_limited_number_of_threads() {
        let gate = Arc::new(RwLock::new(true));
        let (sender, ran) = mpsc::channel();
        let closed = gate.write().await;
        let mut steps = Vec::new();
        for _ in 0..CONCURRENT_STEPS + 4 {
            let gate = Arc::clone(&gate);
            let sender = sender.clone();
            let mut step = Box::pin(start_step(move || sender.send(*gate.blocking_read())));
            assert!(step.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            steps.push(step);
        }
        // Only steps that have a thread outlive their futures.
        drop((steps, sender, closed));
        assert!((1..=CONCURRENT_STEPS).contains(&ran.iter().count()));
    }

    #[tokio::test]
    async fn steps_that_hang_do_not_hold_up_others() {
        let all_have_begun = Arc::new(Barrier::new(CONCURRENT_STEPS + 1));
        let step = |barrier: Arc<Barrier>| start_step(move || barrier.wait().is_leader());
        let steps: JoinSet<_> = (0..=CONCURRENT_STEPS).map(|_| step(Arc::clone(&all_have_begun))).collect();
        assert!(steps.join_all().await.iter().all(Result::is_ok));
    }
}
