//! Bodies of requests on their way.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use parking_lot::Mutex;

/// The body of a request. Copies share it, so that another attempt can send it as long as none of it was read.
#[derive(Clone)]
pub(crate) struct RequestBody {
    /// `None` if it is empty.
    shared: Option<Arc<Shared>>,
}

struct Shared {
    incoming: Mutex<Incoming>,
    hint: SizeHint,
    /// Bytes that may still come.
    left: AtomicU64,
}

/// The body of a request cannot be passed on.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error(transparent)]
    Client(#[from] hyper::Error),
    #[error("the body is larger than the route allows")]
    TooLarge,
}

impl RequestBody {
    pub(crate) fn new(body: Incoming) -> Self {
        if body.is_end_stream() {
            return Self { shared: None };
        }
        let (hint, left) = (body.size_hint(), AtomicU64::new(u64::MAX));
        Self { shared: Some(Arc::new(Shared { incoming: Mutex::new(body), hint, left })) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.shared.is_none()
    }

    /// Limits the body. Returns whether it can be within the limit.
    pub(crate) fn limit(&self, bytes: u64) -> bool {
        let Some(shared) = &self.shared else { return true };
        shared.left.store(bytes, Ordering::Relaxed);
        shared.hint.lower() <= bytes
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.shared.as_ref().is_some_and(|shared| shared.left.load(Ordering::Relaxed) == 0)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Some(shared) = &self.shared else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(&mut *shared.incoming.lock()).poll_frame(context));
        if let Some(Ok(data)) = frame.as_ref().map(|frame| frame.as_ref().map(|frame| frame.data_ref())) {
            let length = data.map_or(0, |data| u64::try_from(data.len()).unwrap_or(u64::MAX));
            let left = shared.left.load(Ordering::Relaxed);
            if length > left {
                shared.left.store(0, Ordering::Relaxed);
                return Poll::Ready(Some(Err(BodyError::TooLarge)));
            }
            if left != u64::MAX {
                // Never 0, which means that there was more than allowed.
                shared.left.store((left - length).max(1), Ordering::Relaxed);
            }
        }
        Poll::Ready(frame.map(|frame| frame.map_err(BodyError::from)))
    }

    fn is_end_stream(&self) -> bool {
        self.shared.as_ref().is_none_or(|shared| shared.incoming.lock().is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.shared.as_ref().map_or_else(|| SizeHint::with_exact(0), |shared| shared.hint)
    }
}
