//! Serves HTTP requests with a component. Each request gets a new instance from a pool.

use std::convert::Infallible;
use std::net::TcpListener;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use wasmtime::component::{Component, Linker};
use wasmtime::{Engine, Store};
use wasmtime_wasi_http::WasiHttpView as _;
use wasmtime_wasi_http::p2::bindings::ProxyPre;
use wasmtime_wasi_http::p2::bindings::http::types::{ErrorCode, Scheme};
use wasmtime_wasi_http::p2::body::HyperOutgoingBody;

use super::clock::{EpochTicker, TICK, TimedOut};
use super::grants::{self, ComponentState, Grants};
use super::link::{LinkInputs, LinkedProgram, link_error};
use super::memory::{OutOfMemory, PAGE_BYTES};
use super::outcome::{Outcome, describe};
use super::status::{FaultReporter, failed};
use crate::run_dir::ChildStatus;

/// Maximum number of threads. Each needs memory, and hosts with more cores run more tasks.
const MAX_THREADS: usize = 4;
/// Maximum number of open connections per port. Further ones wait in the kernel's backlog.
const MAX_CONNECTIONS: usize = 4096;
/// Delay after a failed `accept`, for example because the process has no file descriptors left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

type HttpResponse = Response<HyperOutgoingBody>;

struct Server {
    component: ProxyPre<ComponentState>,
    engine: Engine,
    grants: Arc<Grants>,
    /// Limits the number of concurrent instances.
    permits: Arc<Semaphore>,
    ticker: EpochTicker,
    /// Timeout of a request.
    timeout: Duration,
    fuel: Option<u64>,
    /// Running instances, including those that continue after their response.
    instances: TaskTracker,
    faults: Mutex<FaultReporter>,
}

/// Links a component that exports `wasi:http/incoming-handler`.
pub(super) fn link(
    inputs: LinkInputs,
    component: &Component,
    max_concurrency: u32,
) -> Result<LinkedProgram, ChildStatus> {
    let LinkInputs { plan, engine, grants, listeners, faults } = inputs;
    let permits = usize::try_from(max_concurrency).unwrap_or(usize::MAX).min(instances_in(plan.memory, component));
    let mut linker = Linker::new(&engine);
    grants::add_to_linker(&mut linker).map_err(|error| failed(format!("cannot set up WASI: {error:#}")))?;
    let instance = linker.instantiate_pre(component).map_err(|error| failed(link_error(component, &error)))?;
    let component = ProxyPre::new(instance).map_err(|error| {
        failed(format!("the component exports no wasi:http/incoming-handler, which port requires: {error:#}"))
    })?;
    let ticker =
        EpochTicker::start(&engine).map_err(|error| failed(format!("cannot start the epoch ticker: {error}")))?;
    let server = Server {
        component,
        engine,
        grants,
        permits: Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS))),
        ticker,
        timeout: plan.timeout.unwrap_or(Duration::MAX),
        fuel: plan.fuel,
        instances: TaskTracker::new(),
        faults: Mutex::new(faults),
    };
    let runtime = runtime().map_err(|error| failed(format!("cannot start the async runtime: {error}")))?;
    // Installed before the process reports that it is ready: the agent may stop it immediately afterwards.
    let signals = runtime.block_on(async {
        Ok::<_, std::io::Error>([signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?])
    });
    let [mut terminate, mut interrupt] =
        signals.map_err(|error| failed(format!("cannot install signal handlers: {error}")))?;
    Ok(Box::new(move || {
        let outcome = runtime.block_on(serve(Arc::new(server), listeners, async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        }));
        runtime.shutdown_background();
        outcome
    }))
}

/// Number of instances that fit into `memory`, assuming that each grows by a quarter of its initial memory.
fn instances_in(memory: Option<u64>, component: &Component) -> usize {
    let initial = component.resources_required().and_then(|needed| needed.max_initial_memory_size).unwrap_or(0);
    let each = initial.saturating_mul(PAGE_BYTES).saturating_mul(5) / 4;
    let fit = memory.and_then(|memory| memory.checked_div(each)).unwrap_or(u64::MAX);
    usize::try_from(fit).unwrap_or(usize::MAX).max(1)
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
async fn serve(server: Arc<Server>, listeners: Vec<TcpListener>, stop: impl Future<Output = ()>) -> Outcome {
    let stopping = CancellationToken::new();
    let mut acceptors = JoinSet::new();
    for listener in listeners {
        match tokio::net::TcpListener::from_std(listener) {
            Ok(listener) => drop(acceptors.spawn(accept(Arc::clone(&server), listener, stopping.clone()))),
            Err(error) => return Outcome::of(&error.into()),
        }
    }
    stop.await;
    stopping.cancel();
    while acceptors.join_next().await.is_some() {}
    server.instances.close();
    server.instances.wait().await;
    Outcome::exited(0)
}

/// Accepts connections until `stopping` is cancelled, then waits for the open ones.
async fn accept(server: Arc<Server>, listener: tokio::net::TcpListener, stopping: CancellationToken) {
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
        orch_http_server::configure(&stream);
        let server = Arc::clone(&server);
        let service = hyper::service::service_fn(move |request| {
            let server = Arc::clone(&server);
            async move { Ok::<_, Infallible>(server.respond(request).await) }
        });
        let stopping = stopping.child_token();
        connections.spawn(async move {
            // Errors are always the client's fault, for example a closed connection.
            let _closed = orch_http_server::serve(stream, service, &stopping).await;
            drop(permit);
        });
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

impl Server {
    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> HttpResponse {
        let permit = tokio::time::timeout(self.timeout, Arc::clone(&self.permits).acquire_owned());
        let Ok(Ok(permit)) = permit.await else {
            return text_response(StatusCode::SERVICE_UNAVAILABLE, "too many concurrent requests");
        };
        let (sender, response) = oneshot::channel();
        let instance = self.instances.spawn(Arc::clone(&self).run_instance(request, sender, permit));
        // If the client disconnects before the response, this future is dropped and the instance aborted.
        let instance = AbortOnDropHandle::new(instance);
        match response.await {
            Ok(Ok(response)) => {
                // The instance still produces the body, and may continue after it.
                drop(instance.detach());
                response
            }
            Ok(Err(code)) => {
                self.report_fault(&format!("the component returned an error: {code:?}"));
                text_response(StatusCode::INTERNAL_SERVER_ERROR, "the component failed")
            }
            // The instance exited without a response.
            Err(_) => match instance.await {
                Ok(Some(status)) => text_response(status, status.canonical_reason().unwrap_or("the component failed")),
                Ok(None) => text_response(StatusCode::INTERNAL_SERVER_ERROR, "the component did not respond"),
                Err(_) => text_response(StatusCode::INTERNAL_SERVER_ERROR, "the component failed"),
            },
        }
    }

    /// Runs one instance until it exits. Returns the status code for the client if it failed.
    async fn run_instance(
        self: Arc<Self>,
        request: Request<Incoming>,
        sender: oneshot::Sender<Result<HttpResponse, ErrorCode>>,
        permit: OwnedSemaphorePermit,
    ) -> Option<StatusCode> {
        let limit = self.timeout;
        // Slightly later than the ticker, whose error has a backtrace.
        let running = pin!(tokio::time::timeout(limit.saturating_add(TICK * 2), self.call(request, sender)));
        let result = running.await.unwrap_or_else(|_| Err(TimedOut { limit }.into()));
        drop(permit);
        let error = result.err()?;
        let text = format!("a request failed: {}", describe(&error));
        if error.downcast_ref::<BadRequest>().is_some() {
            // Only logged: otherwise any client could fill the task's events.
            super::write(std::io::stderr(), &text);
            return Some(StatusCode::BAD_REQUEST);
        }
        self.report_fault(&text);
        Some(if error.downcast_ref::<TimedOut>().is_some() {
            StatusCode::GATEWAY_TIMEOUT
        } else if error.downcast_ref::<OutOfMemory>().is_some() {
            StatusCode::INSUFFICIENT_STORAGE
        } else {
            StatusCode::INTERNAL_SERVER_ERROR
        })
    }

    /// Writes a failure to the task's log and reports it to the agent.
    fn report_fault(&self, text: &str) {
        super::write(std::io::stderr(), text);
        self.faults.lock().report(text);
    }

    async fn call(
        &self,
        request: Request<Incoming>,
        sender: oneshot::Sender<Result<HttpResponse, ErrorCode>>,
    ) -> wasmtime::Result<()> {
        let mut store = Store::new(&self.engine, self.grants.state(false)?);
        store.limiter(|state| &mut state.memory);
        if let Some(fuel) = self.fuel {
            store.set_fuel(fuel)?;
        }
        let _guard = self.ticker.watch(&mut store, self.timeout);
        let request = store.data_mut().http().new_incoming_request(Scheme::Http, request);
        let request = request.map_err(|error| error.context(BadRequest))?;
        let out = store.data_mut().http().new_response_outparam(sender)?;
        let component = self.component.instantiate_async(&mut store).await?;
        component.wasi_http_incoming_handler().call_handle(&mut store, request, out).await
    }
}

/// The request cannot be converted for the component, for example because it has no host.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("invalid request")]
struct BadRequest;

fn text_response(status: StatusCode, text: &'static str) -> HttpResponse {
    let body = Full::new(Bytes::from_static(text.as_bytes())).map_err(|never: Infallible| match never {});
    let mut response = Response::new(body.boxed_unsync());
    *response.status_mut() = status;
    response
}
