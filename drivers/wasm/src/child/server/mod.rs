//! Serves HTTP requests with a component.
//!
//! This file accepts connections. `dispatcher` admits each request and gives it an `instance`; `exchange` follows its
//! response to the caller; `reports` counts and explains what went wrong.

mod dispatcher;
mod exchange;
mod instance;
mod reports;

use std::convert::Infallible;
use std::net::TcpListener;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::body::Incoming;
use rustix::net::sockopt;
use tokio::net::TcpStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub(super) use self::dispatcher::Dispatcher;
pub(super) use self::reports::Reports;
use super::clock::CALLER_TIMEOUT;
use super::outcome::Outcome;

/// Maximum number of threads. Each needs memory, and hosts with more cores run more tasks.
const MAX_THREADS: usize = 4;
/// Maximum number of open connections per port. Further ones wait in the kernel's backlog.
const MAX_CONNECTIONS: usize = 4096;
/// Delay after a failed `accept`, for example because the process has no file descriptors left.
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
    loop {
        let accepted = async {
            let permit = Arc::clone(&permits).acquire_owned().await;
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
        let connection = converse(Arc::clone(&dispatcher), stream, stopping.child_token());
        connections.spawn(async move {
            connection.await;
            drop(permit);
        });
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

/// Serves one connection.
async fn converse(dispatcher: Arc<Dispatcher>, stream: TcpStream, stopping: CancellationToken) {
    orch_http_server::configure(&stream);
    // A caller that stops reading would hold the buffers of a finished response for ever.
    let _unlimited = sockopt::set_tcp_user_timeout(&stream, CALLER_TIMEOUT.as_millis().try_into().unwrap_or(u32::MAX));
    let socket = stream.as_fd().try_clone_to_owned();
    let is_http_10 = Arc::new(AtomicBool::new(false));
    let version_mark = Arc::clone(&is_http_10);
    let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
        version_mark.store(request.version() == http::Version::HTTP_10, Ordering::Relaxed);
        let dispatcher = Arc::clone(&dispatcher);
        async move { Ok::<_, Infallible>(dispatcher.respond(request).await) }
    });
    let has_broken = orch_http_server::serve(stream, service, &stopping).await.is_err();
    // In HTTP/1.0, which nginx speaks by default, closing the connection ends a body properly. Only a reset does not.
    if let Ok(socket) = socket
        && has_broken
        && is_http_10.load(Ordering::Relaxed)
    {
        let _closed = sockopt::set_socket_linger(socket, Some(Duration::ZERO));
    }
}
