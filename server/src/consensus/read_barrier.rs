//! Read barriers: one quorum round serves all reads that were waiting when it started.

use std::future::Future;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::ConsensusError;

/// Result of a round: the log index that a read must wait for. `None` until the round has ended.
type Outcome = Option<Result<u64, ConsensusError>>;

/// Shares quorum rounds among readers.
#[derive(Debug, Default)]
pub(super) struct ReadBarriers {
    /// Held while a round runs.
    turn: tokio::sync::Mutex<()>,
    /// Publishes the result of the next round, which serves all readers that wait now.
    next: Mutex<Option<watch::Sender<Outcome>>>,
}

impl ReadBarriers {
    /// Waits for a round that starts after this call, and returns its log index. `round` runs one.
    pub(super) async fn read_index<F, Fut>(&self, round: F) -> Result<u64, ConsensusError>
    where
        F: Fn() -> Fut,
        Fut: Future<Output = Result<u64, ConsensusError>>,
    {
        let mut waiting = self.register();
        loop {
            let cancelled = tokio::select! {
                biased;
                ended = async { waiting.wait_for(Option::is_some).await.map(|outcome| outcome.clone()) } => match ended {
                    Ok(Some(result)) => return result,
                    Ok(None) => false,
                    Err(_) => true,
                },
                turn = self.turn.lock() => {
                    // Our round has not started: the reader that runs it would hold the turn.
                    if let Some(outcome) = self.take_next() {
                        let result = round().await;
                        outcome.send_replace(Some(result));
                    }
                    drop(turn);
                    false
                }
            };
            if cancelled {
                // The reader that ran the round was cancelled.
                waiting = self.register();
            }
        }
    }

    fn register(&self) -> watch::Receiver<Outcome> {
        let mut next = self.next.lock();
        next.get_or_insert_with(|| watch::Sender::new(None)).subscribe()
    }

    fn take_next(&self) -> Option<watch::Sender<Outcome>> {
        self.next.lock().take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use tokio::sync::Semaphore;

    #[tokio::test]
    async fn waiting_reads_share_the_next_round_and_never_join_a_running_one() {
        let barriers = Arc::new(ReadBarriers::default());
        let rounds = Arc::new(AtomicU64::new(0));
        let gate = Arc::new(Semaphore::new(0));
        let read = || {
            let barriers = Arc::clone(&barriers);
            let rounds = Arc::clone(&rounds);
            let gate = Arc::clone(&gate);
            tokio::spawn(async move {
                barriers
                    .read_index(|| async {
                        let number = rounds.fetch_add(1, Ordering::SeqCst) + 1;
                        gate.acquire().await.unwrap().forget();
                        Ok(number)
                    })
                    .await
                    .unwrap()
            })
        };
        let first = read();
        while rounds.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        let later: Vec<_> = (0..50).map(|_| read()).collect();
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        gate.add_permits(2);
        assert_eq!(first.await.unwrap(), 1);
        for read in later {
            assert_eq!(read.await.unwrap(), 2);
        }
        assert_eq!(rounds.load(Ordering::SeqCst), 2);
    }
}
