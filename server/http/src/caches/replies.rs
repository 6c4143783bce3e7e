//! The responses to writes with the header `Idempotency-Key`, so that a repeated request acts once.
//!
//! They are in the memory of the agent that has carried the write out. Only successes are kept: a failed write has either
//! changed nothing, or says that its outcome is unknown.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, StatusCode};
use hyper::body::Body as _;
use orch_node_api::{read_body, token_of};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::error::Error;
use crate::{Body, Request, Response, limits};

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The identity of a request among its repetitions. It includes the token, so no other caller gets the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RequestKey([u8; 32]);

impl RequestKey {
    /// `None` for a request without the header.
    pub(crate) fn of(request: &Request) -> Option<Self> {
        let key = request.headers().get(IDEMPOTENCY_KEY)?;
        let target = request.uri().path_and_query().map_or("", |target| target.as_str());
        let mut hash = Sha256::new();
        for part in [token_of(request.headers()), request.method().as_str(), target] {
            hash.update(part);
            hash.update(b"\n");
        }
        hash.update(key);
        Some(Self(hash.finalize().into()))
    }
}

/// The response of a write. It is locked while the write runs, so a repetition waits for it.
type Slot = Arc<tokio::sync::Mutex<Option<KeptReply>>>;

struct KeptReply {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

/// It may contain a secret.
impl std::fmt::Debug for KeptReply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeptReply").field("status", &self.status).finish_non_exhaustive()
    }
}

impl KeptReply {
    fn response(&self) -> Response {
        let mut response = Response::new(Body::from(self.body.clone()));
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers.clone();
        response
    }
}

/// The slots of recent writes, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Replies(Mutex<VecDeque<(RequestKey, Instant, Slot)>>);

impl Replies {
    /// Runs `write`, unless an earlier request with this key has succeeded.
    pub(crate) async fn once(
        &self,
        key: RequestKey,
        write: BoxFuture<'static, Result<Response, Error>>,
    ) -> Result<Response, Error> {
        // In a task of its own: a lost connection would cancel the write between its proposal and its response.
        let task = tokio::spawn(run_once(self.slot(key), write).in_current_span());
        task.await.map_err(|error| Error::internal(error.to_string()))?
    }

    fn slot(&self, key: RequestKey) -> Slot {
        let mut slots = self.0.lock();
        slots.retain(|(_, begun, _)| begun.elapsed() < limits::REPLY_LIFETIME);
        if let Some((.., slot)) = slots.iter().find(|(other, ..)| *other == key) {
            return Arc::clone(slot);
        }
        if slots.len() >= limits::KEPT_REPLIES {
            slots.pop_front();
        }
        let slot = Slot::default();
        slots.push_back((key, Instant::now(), Arc::clone(&slot)));
        slot
    }
}

async fn run_once(slot: Slot, write: BoxFuture<'static, Result<Response, Error>>) -> Result<Response, Error> {
    let mut kept = slot.lock().await;
    if let Some(reply) = &*kept {
        return Ok(reply.response());
    }
    let response = write.await?;
    let is_small = response.body().size_hint().upper().is_some_and(|bytes| bytes <= limits::KEPT_REPLY_BYTES as u64);
    if !response.status().is_success() || !is_small {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let body = read_body(body, limits::KEPT_REPLY_BYTES).await?;
    Ok(kept.insert(KeptReply { status: head.status, headers: head.headers, body }).response())
}
