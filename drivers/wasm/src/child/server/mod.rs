//! Serves HTTP requests with a component.
//!
//! This file accepts connections, `connection` serves one, and `callers` limits their memory. `dispatcher` admits each
//! request and gives it an `instance`; `upload` and `exchange` follow its bodies; `reports` counts and explains what went wrong.

mod callers;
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
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::callers::Callers;
pub(super) use self::dispatcher::Dispatcher;
pub(super) use self::reports::Reports;
use super::outcome::Outcome;

/// Maximum number of threads. Each needs memory, and hosts with more cores run more tasks.
const MAX_THREADS: usize = 4;
/// Delay while the process has no memory or no file descriptor for another connection.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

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
    let callers = Arc::new(Callers::new(dispatcher.memory().total()));
    let mut acceptors = JoinSet::new();
    for listener in listeners {
        match tokio::net::TcpListener::from_std(listener) {
            Ok(listener) => {
                acceptors.spawn(accept(Arc::clone(&dispatcher), Arc::clone(&callers), listener, stopping.clone()));
            }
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
async fn accept(
    dispatcher: Arc<Dispatcher>,
    callers: Arc<Callers>,
    listener: tokio::net::TcpListener,
    stopping: CancellationToken,
) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = async {
            while !callers.make_room() {
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
            listener.accept().await
        };
        let accepted = tokio::select! {
            biased;
            () = stopping.cancelled() => break,
            Some(_) = connections.join_next() => continue,
            accepted = accepted => accepted,
        };
        let Ok((stream, _)) = accepted else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        connections.spawn(connection::serve(
            Arc::clone(&dispatcher),
            callers.connect(),
            stream,
            stopping.child_token(),
        ));
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}
