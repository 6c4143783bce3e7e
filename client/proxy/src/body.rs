//! The body of a request, streamed from the client to an instance.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderMap, Version};
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::time::{Sleep, sleep};

/// Timeout for draining the unread rest of a request body (lingering close).
const LINGER: Duration = Duration::from_secs(5);

/// Longest pause of a client within a body, during which it holds a connection to an instance.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// The body of a request. Copies share it, so that another attempt can send it as long as none of it was read.
#[derive(Debug, Clone, Default)]
pub struct RequestBody {
    /// `None` if it is empty.
    shared: Option<Arc<SharedBody>>,
}

#[derive(Debug)]
struct SharedBody {
    /// `None` after its end.
    incoming: Mutex<Option<Incoming>>,
    hint: SizeHint,
    version: Version,
    /// Bytes that may still come.
    left: AtomicU64,
    has_failed: AtomicBool,
    /// A gRPC stream may be silent for any time.
    may_pause: bool,
    /// Runs while the client is waited for.
    pause: Mutex<Option<Pin<Box<Sleep>>>>,
}

impl Drop for SharedBody {
    /// Discards the rest. Clients that are cut off while they send often miss the response, such as a 401 or 413.
    fn drop(&mut self) {
        let Some(mut rest) = self.incoming.get_mut().take().filter(|rest| !rest.is_end_stream()) else { return };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        runtime.spawn(tokio::time::timeout(LINGER, async move { while let Some(Ok(_)) = rest.frame().await {} }));
    }
}

impl SharedBody {
    fn poll_incoming(&self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut slot = self.incoming.lock();
        let Some(incoming) = &mut *slot else { return Poll::Ready(None) };
        let mut pause = self.pause.lock();
        let polled = match Pin::new(&mut *incoming).poll_frame(context) {
            Poll::Ready(polled) => polled,
            Poll::Pending if self.may_pause => return Poll::Pending,
            Poll::Pending => {
                ready!(pause.get_or_insert_with(|| Box::pin(sleep(BODY_TIMEOUT))).as_mut().poll(context));
                self.has_failed.store(true, Ordering::Relaxed);
                return Poll::Ready(Some(Err(BodyError::Stalled)));
            }
        };
        *pause = None;
        let frame = match polled {
            // hyper takes a reset with the code NO_ERROR for the end of the body.
            None if self.version == Version::HTTP_2 && !incoming.is_end_stream() => Err(BodyError::Reset),
            None => {
                *slot = None;
                return Poll::Ready(None);
            }
            Some(frame) => frame.map_err(BodyError::from),
        };
        self.has_failed.fetch_or(frame.is_err(), Ordering::Relaxed);
        Poll::Ready(Some(frame))
    }
}

/// The body of a request cannot be passed on.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error(transparent)]
    Client(#[from] hyper::Error),
    #[error("the client has reset the stream before the end of the body")]
    Reset,
    #[error("the client has stalled within the body")]
    Stalled,
    #[error("the body is larger than the route allows")]
    TooLarge,
}

impl RequestBody {
    pub fn new(body: Incoming, head: &Parts) -> Self {
        if body.is_end_stream() {
            return Self { shared: None };
        }
        let hint = body.size_hint();
        let left = AtomicU64::new(u64::MAX);
        Self {
            shared: Some(Arc::new(SharedBody {
                incoming: Mutex::new(Some(body)),
                hint,
                version: head.version,
                left,
                has_failed: false.into(),
                may_pause: is_grpc(&head.headers),
                pause: Mutex::new(None),
            })),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.shared.is_none()
    }

    /// Limits the body. Returns whether it can be within the limit.
    pub fn limit(&self, bytes: u64) -> bool {
        let Some(shared) = &self.shared else { return true };
        shared.left.store(bytes, Ordering::Relaxed);
        shared.hint.lower() <= bytes
    }

    /// Whether the client has broken it off, stalled, or sent it in an invalid form.
    pub fn has_failed(&self) -> bool {
        self.shared.as_ref().is_some_and(|shared| shared.has_failed.load(Ordering::Relaxed))
    }

    pub fn is_too_large(&self) -> bool {
        self.shared.as_ref().is_some_and(|shared| shared.left.load(Ordering::Relaxed) == 0)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Some(shared) = &self.shared else { return Poll::Ready(None) };
        let frame = ready!(shared.poll_incoming(context));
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
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.shared.as_ref().is_none_or(|shared| shared.incoming.lock().as_ref().is_none_or(Body::is_end_stream))
    }

    fn size_hint(&self) -> SizeHint {
        self.shared.as_ref().map_or_else(|| SizeHint::with_exact(0), |shared| shared.hint)
    }
}

/// Whether the request needs HTTP/2. gRPC-Web does not.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    let rest = headers.get(CONTENT_TYPE).and_then(|kind| kind.as_bytes().strip_prefix(b"application/grpc"));
    rest.is_some_and(|rest| !rest.starts_with(b"-web"))
}
