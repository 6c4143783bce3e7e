//! An instance of a component, which handles one request at a time.

use std::future::poll_fn;
use std::sync::Arc;

use http::uri::{Authority, Scheme};
use http::{Request, Response, StatusCode, Uri};
use http_body_util::BodyExt as _;
use tokio::sync::oneshot;
use wasmtime::Store;
use wasmtime_wasi_http::{WasiBody, WasiHttpView as _, p2, p3};

use super::exchange::Exchange;
use crate::child::grants::{ComponentState, Grants};
use crate::child::ledger::Phase;
use crate::child::link::Handler;
use crate::child::memory::{MemoryAccount, MemoryMeter};

/// A request, with the scheme and the authority that its guest sees.
pub(super) struct GuestRequest {
    pub(super) request: Request<WasiBody>,
    pub(super) scheme: Scheme,
    pub(super) authority: Authority,
}

enum Exports {
    Wasi2(p2::bindings::Proxy),
    Wasi3(p3::bindings::Service),
}

pub(super) struct Instance {
    pub(super) store: Store<ComponentState>,
    pub(super) account: MemoryAccount,
    /// `None` before the first request.
    exports: Option<Exports>,
    served: u64,
    /// Its memory after the first request.
    first_size: u64,
    /// Last, so that the code counts as used until the store is gone.
    handler: Arc<Handler>,
}

impl Instance {
    pub(super) fn new(handler: Arc<Handler>, grants: &Grants, memory: MemoryMeter) -> Self {
        let account = memory.0.clone();
        let store = grants.component_store(handler.engine(), memory);
        Self { store, account, exports: None, served: 0, first_size: 0, handler }
    }

    /// Runs the guest until it has nothing left to do, which may be long after its response.
    pub(super) async fn handle(&mut self, request: GuestRequest, exchange: &Arc<Exchange>) -> wasmtime::Result<()> {
        let store = &mut self.store;
        let exports = match &mut self.exports {
            Some(exports) => exports,
            none @ None => none.insert(match &*self.handler {
                Handler::Wasi2(pre) => Exports::Wasi2(pre.instantiate_async(&mut *store).await?),
                Handler::Wasi3(pre) => Exports::Wasi3(pre.instantiate_async(&mut *store).await?),
            }),
        };
        let responder = Responder { exchange: Arc::clone(exchange), account: self.account.clone() };
        match exports {
            Exports::Wasi2(proxy) => call_wasi2(store, proxy, request, responder).await?,
            Exports::Wasi3(service) => call_wasi3(store, service, request, responder).await?,
        }
        if !exchange.has_responded() {
            wasmtime::bail!("the component returned without a response");
        }
        Ok(())
    }

    /// Counts a request that has succeeded. Returns whether the instance may handle another.
    pub(super) fn finish_request(&mut self, max_requests: u64) -> bool {
        self.served += 1;
        if self.served >= max_requests || self.store.data_mut().abort_bodies() {
            return false;
        }
        let size = self.account.used();
        if self.served == 1 {
            self.first_size = size;
        }
        // A leak would otherwise fail some later request.
        size <= self.first_size.saturating_mul(2)
    }
}

/// Takes the guest's answer.
struct Responder {
    exchange: Arc<Exchange>,
    account: MemoryAccount,
}

impl Responder {
    fn send(self, answer: Result<Response<WasiBody>, impl std::fmt::Debug>) {
        self.account.set_phase(Phase::Responding);
        match answer {
            Ok(response) => self.exchange.respond(response.map(|body| self.account.credit_frames(body))),
            Err(code) => {
                let cause = format!("the component returned an error: {code:?}");
                self.exchange.fail(StatusCode::INTERNAL_SERVER_ERROR, &cause);
            }
        }
    }
}

async fn call_wasi2(
    store: &mut Store<ComponentState>,
    proxy: &p2::bindings::Proxy,
    GuestRequest { request, scheme, authority: _ }: GuestRequest,
    responder: Responder,
) -> wasmtime::Result<()> {
    use p2::bindings::http::types::Scheme as GuestScheme;

    let scheme = if scheme == Scheme::HTTPS { GuestScheme::Https } else { GuestScheme::Http };
    let mut http = store.data_mut().http();
    let request = http.new_incoming_request(scheme, request)?;
    let out = http.new_response_outparam_from_callback(move |answer| responder.send(answer))?;
    proxy.wasi_http_incoming_handler().call_handle(store, request, out).await
}

async fn call_wasi3(
    store: &mut Store<ComponentState>,
    service: &p3::bindings::Service,
    GuestRequest { mut request, scheme, authority }: GuestRequest,
    responder: Responder,
) -> wasmtime::Result<()> {
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    *request.uri_mut() = Uri::builder().scheme(scheme).authority(authority).path_and_query(path).build()?;
    let (request, processed) = p3::Request::from_http(store.data_mut().http().hooks, request);
    let call = store.run_concurrent(async |accessor| {
        let (body_alive, body_dropped) = oneshot::channel::<()>();
        let answer = match service.handle(accessor, request).await? {
            Ok(response) => Ok(accessor.with(|store| response.into_http(store, processed))?),
            Err(code) => Err(code),
        };
        let hold = move |_: &_| {
            let _until_dropped = &body_alive;
        };
        responder.send(answer.map(|response| response.map(|body| body.inspect_frame(hold).boxed_unsync())));
        // The store moves the body even after the guest's tasks have ended.
        let _dropped = body_dropped.await;
        poll_fn(|cx| accessor.poll_no_interesting_tasks(cx)).await;
        Ok(())
    });
    call.await?
}
