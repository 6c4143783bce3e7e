//! The background loops of the agent.

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Owns loops that stop together.
#[derive(Debug, Default)]
pub(crate) struct Loops {
    tasks: JoinSet<()>,
    stop: CancellationToken,
}

impl Loops {
    /// Spawns a loop that is dropped at the stop.
    pub(crate) fn spawn(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        self.spawn_graceful(|stop| async move { stop.run_until_cancelled(work).await.unwrap_or_default() });
    }

    /// Spawns a loop that has something to finish: it gets the signal to stop, and is waited for.
    pub(crate) fn spawn_graceful<F>(&mut self, work: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn(work(self.stop.clone()));
    }

    pub(crate) async fn stop(mut self) {
        self.stop.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            if let Err(error) = ended {
                warn!(%error, "client task panicked");
            }
        }
    }
}
