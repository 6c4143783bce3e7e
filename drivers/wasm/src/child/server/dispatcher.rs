//! Admits requests in the order of their arrival, and runs each in an instance.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::header::{CONNECTION, HOST, USER_AGENT};
use http::uri::{Authority, Scheme};
use http::{HeaderValue, Request, StatusCode, Version};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use orch_driver::task_api::CHECK_USER_AGENT;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use super::exchange::{AwaitingCaller, Exchange, HttpResponse, Verdict, status_response};
use super::instance::{GuestRequest, Instance};
use super::reports::{Mishap, Reports};
use super::upload::Upload;
use crate::child::clock::{Deadline, EpochTicker, TimedOut};
use crate::child::code::{CHECK_SLOTS, CodeFile};
use crate::child::grants::Grants;
use crate::child::ledger::Phase;
use crate::child::link::{Handler, Linked, link};
use crate::child::memory::{MemoryBudget, OutOfMemory};
use crate::child::outcome::describe;
use crate::config::{RequestLimits, Timeout};
use crate::plan::RunPlan;

/// A server without a request for so long gives up its instances and its engine.
const IDLE_AFTER: Duration = Duration::from_secs(15);
/// Time after which the first requests have shown enough of their memory for more to start.
const FIRST_REQUESTS_TIME: Duration = Duration::from_secs(1);

pub(in crate::child) struct Dispatcher {
    code: CodeFile,
    /// `None` while the server is idle.
    handler: Mutex<Option<Arc<Handler>>>,
    was_used: AtomicBool,
    grants: Grants,
    limits: RequestLimits,
    timeout: Timeout,
    slots: Arc<Semaphore>,
    check_slots: Arc<Semaphore>,
    /// Held by the request that is the next to get memory.
    first_in_line: tokio::sync::Mutex<()>,
    /// Instances for reuse.
    idle: Mutex<Vec<Instance>>,
    ticker: EpochTicker,
    /// Running instances, including those that continue after their response.
    running: TaskTracker,
    reports: Arc<Reports>,
}

/// A request's right to run.
struct Admission {
    instance: Instance,
    /// Requests that the instance may handle in all.
    max_requests: u64,
    slot: OwnedSemaphorePermit,
}

impl Dispatcher {
    pub(in crate::child) fn new(
        plan: &RunPlan,
        code: CodeFile,
        handler: Handler,
        grants: Grants,
        reports: Reports,
    ) -> Result<Self, String> {
        let (limits, timeout) = plan.code.requests.zip(plan.timeout).ok_or("the plan is not that of a server")?;
        let dispatcher = Self {
            code,
            handler: Mutex::new(Some(Arc::new(handler))),
            was_used: AtomicBool::new(false),
            grants,
            limits,
            timeout,
            slots: Arc::new(Semaphore::new(limits.max_concurrency as usize)),
            check_slots: Arc::new(Semaphore::new(CHECK_SLOTS as usize)),
            first_in_line: tokio::sync::Mutex::default(),
            idle: Mutex::default(),
            ticker: EpochTicker::start()?,
            running: TaskTracker::new(),
            reports: Arc::new(reports),
        };
        dispatcher.reports.set_limit(dispatcher.limit());
        Ok(dispatcher)
    }

    pub(super) const fn memory(&self) -> &Arc<MemoryBudget> {
        &self.grants.memory
    }

    pub(super) fn report_large_head(&self) {
        self.reports.report(Mishap::Rejected, "a request was rejected: its head is large, and memory is short");
    }

    /// The answer to a request that has no room to wait.
    pub(super) fn reject(&self, request: &Request<Incoming>) -> HttpResponse {
        let verdict = Verdict::new(request, Arc::clone(&self.reports));
        verdict.report(Mishap::Rejected, "the requests that wait have taken their part of the task's memory");
        let mut response = status_response(StatusCode::SERVICE_UNAVAILABLE);
        if request.version() < Version::HTTP_2 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// The requests that run at once.
    fn limit(&self) -> u16 {
        self.grants.memory.capacity().min(self.limits.max_concurrency.into()).try_into().unwrap_or(u16::MAX)
    }

    /// The server drops this future when the caller leaves. A request that has begun runs on.
    pub(super) async fn respond(self: Arc<Self>, request: Request<Incoming>) -> HttpResponse {
        let verdict = Verdict::new(&request, Arc::clone(&self.reports));
        let Some(authority) = authority_of(&request) else {
            verdict.report(Mishap::Invalid, "it has no valid Host header");
            return status_response(StatusCode::BAD_REQUEST);
        };
        let reason = Some("its caller left while it waited for its turn, so it did not run");
        let mut caller = AwaitingCaller { verdict: Arc::clone(&verdict), reason };
        let patience = self.timeout.duration();
        let admission = match timeout(patience, self.admit(is_health_check(&request))).await {
            Ok(Ok(admission)) => admission,
            Ok(Err(cause)) => {
                verdict.report(Mishap::Failed, &cause);
                return status_response(StatusCode::INTERNAL_SERVER_ERROR);
            }
            Err(_) => {
                let limit = self.limit();
                let cause =
                    format!("it waited {patience:?} for its turn: max_concurrency and memory allow {limit} at a time");
                verdict.report(Mishap::Rejected, &cause);
                return status_response(StatusCode::SERVICE_UNAVAILABLE);
            }
        };

        caller.reason = Some("its caller left before the response; the component runs on");
        let (exchange, response) = Exchange::new(verdict, Deadline::new(self.timeout));
        let deadline = Arc::clone(&exchange.deadline);
        let scheme = scheme_of(&request);
        let request = request.map(|body| Upload::new(body, deadline).map_err(Into::into).boxed_unsync());
        self.running.spawn(Arc::clone(&self).run(admission, GuestRequest { request, scheme, authority }, exchange));
        let response = response.await;
        caller.reason = None;
        response.unwrap_or_else(|_panicked| status_response(StatusCode::INTERNAL_SERVER_ERROR))
    }

    async fn admit(&self, is_check: bool) -> Result<Admission, String> {
        self.was_used.store(true, Ordering::Relaxed);
        let slots = if is_check { &self.check_slots } else { &self.slots };
        let slot = Arc::clone(slots).acquire_owned().await.map_err(|error| error.to_string())?;
        if is_check {
            return Ok(Admission { instance: self.new_instance(Phase::Checking)?, max_requests: 1, slot });
        }
        let _first = self.first_in_line.lock().await;
        let memory = &self.grants.memory;
        let instance = loop {
            let changed = pin!(memory.changed());
            let idle = self.idle.lock().pop();
            if let Some(instance) = idle {
                instance.account.set_phase(Phase::Handling);
                break instance;
            }
            if memory.has_room() {
                break self.new_instance(Phase::Handling)?;
            }
            if timeout(FIRST_REQUESTS_TIME, changed).await.is_err() {
                memory.trust_running();
            }
        };
        Ok(Admission { instance, max_requests: self.limits.per_instance, slot })
    }

    fn new_instance(&self, phase: Phase) -> Result<Instance, String> {
        Ok(Instance::new(self.handler()?, &self.grants, self.grants.memory.open(phase)))
    }

    /// The linked code. It is loaded again if the server was idle.
    fn handler(&self) -> Result<Arc<Handler>, String> {
        let mut loaded = self.handler.lock();
        if let Some(handler) = &*loaded {
            return Ok(Arc::clone(handler));
        }
        let code = self.code.load().map_err(|error| format!("cannot map the compiled module: {error:#}"))?;
        let Linked::Server(handler) = link(&code, &self.code.plan)? else {
            return Err("the module is not a server".to_owned());
        };
        // Starts the timer of `release_memory`.
        self.grants.memory.shortage.notify_one();
        Ok(Arc::clone(loaded.insert(Arc::new(handler))))
    }

    async fn run(self: Arc<Self>, admission: Admission, request: GuestRequest, exchange: Arc<Exchange>) {
        let Admission { mut instance, max_requests, slot } = admission;
        let account = instance.account.clone();
        let ticking = self.ticker.watch(&mut instance.store, Arc::clone(&exchange.deadline));
        let handling = async {
            self.grants.refuel(&mut instance.store)?;
            instance.handle(request, &exchange).await
        };
        let result = tokio::select! {
            biased;
            result = account.metered(handling) => result,
            timed_out = exchange.deadline.passed() => Err(timed_out.into()),
            evicted = account.evicted() => Err(evicted.into()),
        };
        drop(ticking);
        let result = match instance.store.data().out_of_memory {
            Some(error) => Err(error.into()),
            None => result,
        };
        let is_reusable = match result {
            Ok(()) => {
                account.record_success();
                self.reports.set_limit(self.limit());
                instance.finish_request(max_requests)
            }
            // Before the instance is dropped, which breaks off the body: the first report is the one that counts.
            Err(error) => {
                exchange.fail(status_of(&error), &describe(&error));
                instance.store.data().hooks.close_connections();
                false
            }
        };
        if is_reusable {
            let mut idle = self.idle.lock();
            account.set_phase(Phase::Idle);
            idle.push(instance);
        } else {
            drop(instance);
        }
        // Last: the pool has no slot for another instance before this one is gone.
        drop(slot);
    }

    /// Drops idle instances when a request needs their memory, and the engine with its pool when no request comes.
    pub(super) async fn release_memory(&self) -> Infallible {
        loop {
            let is_loaded = self.handler.lock().is_some();
            tokio::select! {
                () = self.grants.memory.shortage.notified() => self.drop_idle(),
                () = tokio::time::sleep(IDLE_AFTER), if is_loaded => {
                    if !self.was_used.swap(false, Ordering::Relaxed) {
                        self.drop_idle();
                        self.unload();
                    }
                }
            }
        }
    }

    fn drop_idle(&self) {
        let idle = std::mem::take(&mut *self.idle.lock());
        drop(idle);
    }

    fn unload(&self) {
        let mut handler = self.handler.lock();
        if handler.as_ref().is_some_and(|handler| Arc::strong_count(handler) == 1) && self.code.is_readable() {
            *handler = None;
            orch_host::memory::release_free_heap();
        }
    }

    /// Waits for the instances that still run.
    pub(super) async fn finish(&self) {
        self.running.close();
        self.running.wait().await;
    }
}

fn status_of(error: &wasmtime::Error) -> StatusCode {
    if error.is::<TimedOut>() {
        StatusCode::GATEWAY_TIMEOUT
    } else if error.is::<OutOfMemory>() {
        StatusCode::INSUFFICIENT_STORAGE
    } else {
        StatusCode::INTERNAL_SERVER_ERROR
    }
}

fn authority_of<B>(request: &Request<B>) -> Option<Authority> {
    match request.uri().authority() {
        Some(authority) => Some(authority.clone()),
        None => request.headers().get(HOST)?.as_bytes().try_into().ok(),
    }
}

/// The scheme by which the caller has reached the first proxy. The ingress replaces what strangers claim.
fn scheme_of<B>(request: &Request<B>) -> Scheme {
    let forwarded = request.headers().get("x-forwarded-proto").and_then(|value| value.to_str().ok());
    let first = forwarded.and_then(|list| list.split(',').next()).unwrap_or_default().trim();
    if first.eq_ignore_ascii_case("https") { Scheme::HTTPS } else { Scheme::HTTP }
}

/// A request through a proxy is none, whatever it says.
pub(super) fn is_health_check<B>(request: &Request<B>) -> bool {
    let headers = request.headers();
    let is_checker = |agent: &HeaderValue| agent == CHECK_USER_AGENT || agent == "Consul Health Check";
    headers.get(USER_AGENT).is_some_and(is_checker) && !headers.contains_key("x-forwarded-for")
}
