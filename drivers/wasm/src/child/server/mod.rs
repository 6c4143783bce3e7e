//! Serves HTTP requests with a component.
//!
//! This file accepts connections, and `connection` serves one. `dispatcher` admits each request and gives it an `instance`; `exchange` follows its
//! response to the caller; `reports` counts and explains what went wrong.

mod connection;
mod dispatcher;
mod exchange;
mod instance;
mod reports;
mod upload;

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

pub(super) use self::dispatcher::Dispatcher;
pub(super) use self::reports::Reports;
use super::outcome::Outcome;

/// Maximum number of threads. Each needs memory, and hosts with more cores run more tasks.
const MAX_THREADS: usize = 4;
/// Maximum number of open connections per port. Further ones wait in the kernel's backlog.
const MAX_CONNECTIONS: usize = 4096;
/// Delay while the process has no memory or no file descriptor for another connection.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Time without room for another connection, after which the open ones are no longer kept alive.
const FULL_FOR: Duration = Duration::from_secs(1);

/// Returns the function that serves until the process gets a signal.
pub(super) fn prepare(
    dispatcher: Dispatcher,
    listeners: Vec<TcpListener>,
) -> Result<impl FnOnce() -> Outcome + use<>, String> {
    let runtime = runtime().map_err(|error| format!("cannot start the async runtime: {error}"))?;
    // Installed before the process reports that it is ready: the agent may stop it immediately afterwards.
    let signals = runtime.block_on(async {
        Ok::<_, std::io::Error>([signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?])
    });
    let [mut terminate, mut interrupt] = signals.map_err(|error| format!("cannot install signal handlers: {error}"))?;
    Ok(move || {
        orch_host::memory::meter_heap();
        let outcome = runtime.block_on(serve(Arc::new(dispatcher), listeners, async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        }));
        runtime.shutdown_background();
        outcome
    })
}

fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
    let mut builder = if threads == 1 {
        tokio::runtime::Builder::new_current_thread()
    } else {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder.worker_threads(threads);
        builder
    };
    builder.enable_all().thread_stack_size(512 << 10).build()
}

/// Serves until `stop` completes. Then finishes open requests and returns.
async fn serve(dispatcher: Arc<Dispatcher>, listeners: Vec<TcpListener>, stop: impl Future<Output = ()>) -> Outcome {
    let stopping = CancellationToken::new();
    let mut acceptors = JoinSet::new();
    for listener in listeners {
        match tokio::net::TcpListener::from_std(listener) {
            Ok(listener) => drop(acceptors.spawn(accept(Arc::clone(&dispatcher), listener, stopping.clone()))),
            Err(error) => return Outcome::of(&error.into()),
        }
    }
    let until_stopped = async {
        stop.await;
        stopping.cancel();
        while acceptors.join_next().await.is_some() {}
        dispatcher.finish().await;
    };
    tokio::select! {
        () = until_stopped => Outcome::exited(0),
        never = dispatcher.release_memory() => match never {},
    }
}

/// Accepts connections until `stopping` is cancelled, then waits for the open ones.
async fn accept(dispatcher: Arc<Dispatcher>, listener: tokio::net::TcpListener, stopping: CancellationToken) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut connections = JoinSet::new();
    let mut closing = stopping.child_token();
    loop {
        let accepted = async {
            let permit = loop {
                if let Ok(permit) = timeout(FULL_FOR, wait_for_room(&dispatcher, &permits)).await {
                    break permit;
                }
                // Idle connections close now, and the others after their requests.
                std::mem::replace(&mut closing, stopping.child_token()).cancel();
            };
            (permit, listener.accept().await)
        };
        let (permit, stream) = tokio::select! {
            biased;
            () = stopping.cancelled() => break,
            Some(_) = connections.join_next() => continue,
            accepted = accepted => accepted,
        };
        let Ok((stream, _)) = stream else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let connection = connection::serve(Arc::clone(&dispatcher), stream, closing.child_token());
        connections.spawn(async move {
            connection.await;
            drop(permit);
        });
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

async fn wait_for_room(dispatcher: &Dispatcher, permits: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    while !dispatcher.memory().has_room_for_connection() {
        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
    }
    Arc::clone(permits).acquire_owned().await.ok()
}
