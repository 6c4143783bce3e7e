//! One request between its caller and its guest: the way of the response, and its one verdict.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{Method, Response, StatusCode, Uri};
use http_body_util::{BodyExt as _, Empty, Full};
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use wasmtime_wasi_http::{Error, WasiBody};

use super::reports::{Mishap, Reports};
use crate::child::clock::{Awaited, Deadline};
use crate::child::status::log;

pub(super) type HttpResponse = Response<WasiBody>;

/// Characters of a path that a message shows.
const MAX_SHOWN_PATH: usize = 200;

/// A request in messages and counters. Of all that goes wrong with it, only the first counts.
#[derive(Debug)]
pub(super) struct Verdict {
    method: Method,
    uri: Uri,
    reports: Arc<Reports>,
    is_counted: AtomicBool,
}

impl Verdict {
    pub(super) fn new<B>(request: &http::Request<B>, reports: Arc<Reports>) -> Arc<Self> {
        let (method, uri) = (request.method().clone(), request.uri().clone());
        Arc::new(Self { method, uri, reports, is_counted: AtomicBool::new(false) })
    }

    pub(super) fn report(&self, mishap: Mishap, cause: &str) {
        let what = match mishap {
            Mishap::Failed | Mishap::Invalid => "failed",
            Mishap::Abandoned => "was abandoned",
            Mishap::Rejected => "was rejected",
        };
        // Without the query, which may hold secrets.
        let path: String = self.uri.path().escape_debug().take(MAX_SHOWN_PATH).collect();
        let text = format!("a request {what}: {} {path}: {cause}", self.method);
        if self.is_counted.swap(true, Ordering::Relaxed) {
            log(&text);
        } else {
            self.reports.report(mishap, &text);
        }
    }

    /// For a mishap that may only follow from an earlier one.
    fn report_if_first(&self, mishap: Mishap, cause: &str) {
        if !self.is_counted.load(Ordering::Relaxed) {
            self.report(mishap, cause);
        }
    }
}

/// Reports the request as abandoned if it is dropped with a reason.
#[derive(Debug)]
pub(super) struct AwaitingCaller {
    pub(super) verdict: Arc<Verdict>,
    pub(super) reason: Option<&'static str>,
}

impl Drop for AwaitingCaller {
    fn drop(&mut self) {
        if let Some(reason) = self.reason {
            self.verdict.report_if_first(Mishap::Abandoned, reason);
        }
    }
}

/// A request that a guest handles.
#[derive(Debug)]
pub(super) struct Exchange {
    verdict: Arc<Verdict>,
    pub(super) deadline: Arc<Deadline>,
    /// `None` once the caller has its response.
    caller: Mutex<Option<oneshot::Sender<HttpResponse>>>,
}

impl Exchange {
    pub(super) fn new(verdict: Arc<Verdict>, deadline: Deadline) -> (Arc<Self>, oneshot::Receiver<HttpResponse>) {
        let (caller, response) = oneshot::channel();
        (Arc::new(Self { verdict, deadline: Arc::new(deadline), caller: Mutex::new(Some(caller)) }), response)
    }

    pub(super) fn has_responded(&self) -> bool {
        self.caller.lock().is_none()
    }

    /// Sends the guest's response to the caller.
    pub(super) fn respond(&self, response: HttpResponse) {
        self.deadline.note_progress(Awaited::Guest);
        let Some(caller) = self.caller.lock().take() else { return };
        let (head, body) = response.into_parts();
        let has_no_body = self.verdict.method == Method::HEAD
            || matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
        if has_no_body || caller.is_closed() {
            // The guest goes on as if its body were read, and so does the rest of its work.
            tokio::spawn(discard(body));
            drop(caller.send(Response::from_parts(head, Empty::new().map_err(Error::from).boxed_unsync())));
            return;
        }
        let stated = head.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        let remaining = stated.or(body.size_hint().exact());
        let reason = (remaining != Some(0)).then_some("its caller left during the response");
        let body = WatchedBody {
            body,
            remaining,
            caller: AwaitingCaller { verdict: Arc::clone(&self.verdict), reason },
            deadline: Arc::clone(&self.deadline),
            is_callers_turn: false,
            may_end_early: head.status.is_server_error() && remaining.is_none(),
        };
        drop(caller.send(Response::from_parts(head, body.boxed_unsync())));
    }

    /// Reports a failure of the guest. A caller that has no response yet gets `status`.
    pub(super) fn fail(&self, status: StatusCode, cause: &str) {
        self.verdict.report(Mishap::Failed, cause);
        if let Some(caller) = self.caller.lock().take() {
            drop(caller.send(status_response(status)));
        }
    }
}

async fn discard(mut body: WasiBody) {
    while let Some(Ok(_)) = body.frame().await {}
}

/// The reason stays in the task's log: callers are strangers.
pub(super) fn status_response(status: StatusCode) -> HttpResponse {
    let text = Bytes::from_static(status.canonical_reason().unwrap_or_default().as_bytes());
    let mut response = Response::new(Full::new(text).map_err(Error::from).boxed_unsync());
    *response.status_mut() = status;
    response
}

/// The body of a response, on its way to the caller.
struct WatchedBody {
    body: WasiBody,
    /// If the length is known. The server does not ask for the end of a body that has reached it.
    remaining: Option<u64>,
    caller: AwaitingCaller,
    deadline: Arc<Deadline>,
    /// Whether the server has got a frame and not asked for the next.
    is_callers_turn: bool,
    /// Whether the status shows a failure and no byte has followed. A broken body would only hide that status.
    may_end_early: bool,
}

impl WatchedBody {
    fn note_data(&mut self, bytes: u64) {
        self.is_callers_turn = true;
        self.may_end_early = false;
        self.deadline.note_progress(Awaited::Caller);
        self.remaining = self.remaining.map(|remaining| remaining.saturating_sub(bytes));
        if self.remaining == Some(0) {
            self.caller.reason = None;
        }
    }

    fn end_callers_turn(&mut self) {
        if std::mem::take(&mut self.is_callers_turn) {
            self.deadline.note_progress(Awaited::Guest);
        }
    }
}

impl Body for WatchedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        self.end_callers_turn();
        let frame = std::task::ready!(Pin::new(&mut self.body).poll_frame(cx));
        match frame.as_ref().map(|frame| frame.as_ref().map(Frame::data_ref)) {
            Some(Ok(Some(data))) => self.note_data(data.len() as u64),
            // Trailers are the last frame.
            Some(Ok(None)) | None => self.caller.reason = None,
            Some(Err(error)) => {
                let cause = format!("the component did not finish the body of its response: {error}");
                self.caller.verdict.report_if_first(Mishap::Failed, &cause);
                if self.may_end_early {
                    return Poll::Ready(None);
                }
            }
        }
        Poll::Ready(frame)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for WatchedBody {
    fn drop(&mut self) {
        self.end_callers_turn();
    }
}
