//! The body of an instance's response.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

use super::Upload;
use super::decode::BodyDecoder;
use super::pool::{Pool, Reader};

/// Reads a body from its connection. The connection returns to the pool after the last byte; dropping the body earlier closes it.
pub struct InstanceBody {
    decoder: BodyDecoder,
    connection: Option<(Box<Reader>, Upload)>,
    /// `None` if no other request can follow on the connection.
    pool: Option<Arc<Pool>>,
}

impl fmt::Debug for InstanceBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InstanceBody").finish_non_exhaustive()
    }
}

impl InstanceBody {
    pub(super) fn new(decoder: BodyDecoder, reader: Box<Reader>, upload: Upload, pool: Option<Arc<Pool>>) -> Self {
        let mut body = Self { decoder, connection: Some((reader, upload)), pool };
        body.release_if_done();
        body
    }

    fn release_if_done(&mut self) {
        if self.decoder == BodyDecoder::Done
            && let Some(pool) = self.pool.take()
            && let Some((reader, Upload::Complete(writer))) = self.connection.take()
            // Further bytes would be taken for the response to another client.
            && reader.unread.is_empty()
        {
            pool.put(reader, writer);
        }
    }

    /// Whether [`Self::into_upgraded`] gives a connection: the whole request has been sent on it.
    pub fn can_upgrade(&self) -> bool {
        matches!(self.connection, Some((_, Upload::Complete(_))))
    }

    /// The connection after the status 101, which carries another protocol from now on.
    pub fn into_upgraded(self) -> Option<impl AsyncRead + AsyncWrite + Unpin + Send> {
        let (reader, Upload::Complete(writer)) = self.connection? else { return None };
        Some(tokio::io::join(io::Cursor::new(reader.unread).chain(reader.stream), writer))
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Option<Frame<Bytes>>>> {
        let Some((reader, _)) = &mut self.connection else { return Poll::Ready(Ok(None)) };
        loop {
            let frame = self.decoder.next(&mut reader.unread)?;
            if frame.is_some() || self.decoder == BodyDecoder::Done {
                return Poll::Ready(Ok(frame));
            }
            if ready!(reader.poll_fill(context, self.decoder.expected()))? {
                continue;
            }
            if self.decoder != BodyDecoder::UntilClose {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            self.decoder = BodyDecoder::Done;
        }
    }
}

impl Body for InstanceBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let frame = ready!(self.poll_next(context));
        self.release_if_done();
        Poll::Ready(frame.transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.decoder == BodyDecoder::Done
    }

    fn size_hint(&self) -> SizeHint {
        let is_exact = matches!(self.decoder, BodyDecoder::Sized(_) | BodyDecoder::Done);
        if is_exact { SizeHint::with_exact(self.decoder.expected()) } else { SizeHint::new() }
    }
}
