//! The API on a socket in the secrets directory of a task, for tasks that cannot reach the agent's port.

use std::convert::Infallible;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::response::IntoResponse as _;
use http::StatusCode;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use orch_driver::start_step;
use orch_driver::task_api::SOCKET_NAME;
use orch_node_api::{AccessMode, Body, Response, token_of};
use orch_tls::secret_hash;
use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use super::guest_data::GuestData;
use super::hold;
use super::tokens::Token;
use crate::alloc::hooks::TaskReporter;
use crate::context::Context;

/// Connections that a task can have open. Further ones wait.
const MAX_CONNECTIONS: usize = 64;
/// Time that a task has to send the headers of a request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves the API for one task until it is dropped.
#[derive(Debug)]
pub(super) struct ApiSocket {
    _task: AbortOnDropHandle<()>,
}

impl ApiSocket {
    /// Listens in the directory `secrets`. `tokens` are the task's tokens.
    pub(super) async fn open(
        secrets: &Path,
        context: Arc<Context>,
        tokens: Arc<Mutex<Vec<Token>>>,
        reporter: TaskReporter,
        guest_data: Option<GuestData>,
    ) -> io::Result<Self> {
        let secrets = secrets.to_owned();
        let listener = start_step(move || bind(&secrets)).await.map_err(io::Error::other)??;
        let listener = UnixListener::from_std(listener)?;
        let door = Arc::new(Door { context, tokens, reporter, guest_data });
        Ok(Self { _task: AbortOnDropHandle::new(tokio::spawn(serve(listener, door))) })
    }
}

/// Listens on the socket in `secrets`, which the task can write to: nothing here follows its links.
fn bind(secrets: &Path) -> io::Result<std::os::unix::net::UnixListener> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let dir = rustix::fs::openat(CWD, secrets, flags, Mode::empty())?;
    match rustix::fs::unlinkat(&dir, SOCKET_NAME, AtFlags::empty()) {
        Ok(()) | Err(rustix::io::Errno::NOENT) => {}
        Err(errno) => return Err(errno.into()),
    }
    // A socket's path must be short, and the path by way of the descriptor is.
    let listener = std::os::unix::net::UnixListener::bind(by_descriptor(&dir).join(SOCKET_NAME))?;
    listener.set_nonblocking(true)?;
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let socket = rustix::fs::openat(&dir, SOCKET_NAME, flags, Mode::empty())?;
    if FileType::from_raw_mode(rustix::fs::fstat(&socket)?.st_mode) != FileType::Socket {
        return Err(io::Error::other("another file has taken its place"));
    }
    // Only the task can search the directory.
    std::fs::set_permissions(by_descriptor(&socket), std::fs::Permissions::from_mode(0o666))?;
    Ok(listener)
}

fn by_descriptor(file: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

async fn serve(listener: UnixListener, door: Arc<Door>) {
    let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut connections = JoinSet::new();
    loop {
        let accept = async { (slots.clone().acquire_owned().await, listener.accept().await) };
        let (slot, accepted) = tokio::select! {
            accepted = accept => accepted,
            Some(_ended) = connections.join_next() => continue,
        };
        match accepted {
            Ok((stream, _)) => {
                let door = Arc::clone(&door);
                connections.spawn(async move {
                    answer(stream, door).await;
                    drop(slot);
                });
            }
            Err(error) => {
                debug!(%error, "cannot accept a connection of a task");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn answer(stream: UnixStream, door: Arc<Door>) {
    let service = service_fn(move |request| {
        let door = Arc::clone(&door);
        async move { Ok::<_, Infallible>(door.answer(request).await) }
    });
    let connection = hyper::server::conn::http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    if let Err(error) = connection.await {
        debug!(%error, "connection of a task ended early");
    }
}

/// Admits requests with a token only, also while access control is off: a container that reaches nothing else must not control
/// the cluster just because it has the socket.
#[derive(Debug)]
struct Door {
    context: Arc<Context>,
    tokens: Arc<Mutex<Vec<Token>>>,
    reporter: TaskReporter,
    guest_data: Option<GuestData>,
}

impl Door {
    async fn answer(&self, request: http::Request<Incoming>) -> Response {
        if request.uri().path() == hold::PATH {
            return hold::answer(request.map(Body::new), &self.reporter).await;
        }
        if let Some(guest_data) = &self.guest_data
            && GuestData::serves(request.uri().path())
        {
            return guest_data.answer(request.map(Body::new)).await;
        }
        if let Some((status, reason)) = self.refusal(token_of(request.headers())) {
            return (status, reason).into_response();
        }
        let Some(router) = self.context.task_router.get().cloned() else {
            return (StatusCode::SERVICE_UNAVAILABLE, "the agent is starting").into_response();
        };
        let service = TowerToHyperService::new(router);
        match hyper::service::Service::call(&service, request.map(Body::new)).await {
            Ok(response) => response,
            Err(never) => match never {},
        }
    }

    fn refusal(&self, token: &str) -> Option<(StatusCode, &'static str)> {
        if token.is_empty() {
            return Some((StatusCode::UNAUTHORIZED, "this socket needs a token: send X-Nomad-Token"));
        }
        // With access control, the API itself checks the token.
        if *self.context.servers.access_mode.lock() == Some(AccessMode::Secured) {
            return None;
        }
        // Comparing hashes takes the same time whatever the tokens have in common.
        let given = secret_hash(token);
        let is_own = self.tokens.lock().iter().any(|own| secret_hash(own.text.reveal()) == given);
        (!is_own).then_some((StatusCode::FORBIDDEN, "this is not a token of this task"))
    }
}
