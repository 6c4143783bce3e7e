//! Connects a stream of the HTTP API with a thread that reads or writes files. The thread ends when the stream does.

use std::io::{self, BufWriter, Read, Write};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures::{StreamExt as _, stream};
use orch_node_api::local::ByteStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::error::RequestError;
use super::files::blocking;

const CHUNK_BYTES: usize = 256 << 10;
const QUEUE: usize = 4;

/// Time for which a reader may take nothing. Tasks may be paused meanwhile.
pub(super) const READER_STALL: Duration = Duration::from_secs(60);
/// Time for which a reader may take nothing while no task is paused. An export to S3 takes nothing while it uploads a part.
pub(super) const SLOW_READER_STALL: Duration = Duration::from_secs(600);
/// Time for which a sender may be silent, as while it compares a large file.
const SENDER_STALL: Duration = Duration::from_secs(600);

/// Streams what `write` writes. Its failure is the last item. A write fails if the reader takes nothing for `stall`.
pub(super) fn written_by(
    stall: Duration,
    write: impl FnOnce(&mut dyn Write) -> Result<(), RequestError> + Send + 'static,
) -> ByteStream {
    let (sender, receiver) = mpsc::channel(QUEUE);
    let runtime = tokio::runtime::Handle::current();
    let writing = tokio::task::spawn_blocking(move || {
        write(&mut BufWriter::with_capacity(CHUNK_BYTES, Sink { sender, runtime, stall }))
    });
    let failure = async { writing.await.map_err(RequestError::from).flatten().err().map(|error| Err(error.into())) };
    let chunks = tokio_stream::wrappers::ReceiverStream::new(receiver).map(Ok);
    Box::pin(chunks.chain(stream::once(failure).filter_map(std::future::ready)))
}

/// Lets `read` read a stream.
pub(super) async fn read_by<T: Send + 'static>(
    mut input: ByteStream,
    read: impl FnOnce(&mut dyn Read) -> Result<T, RequestError> + Send + 'static,
) -> Result<T, RequestError> {
    let (sender, receiver) = mpsc::channel(QUEUE);
    let pump = async move {
        loop {
            let next = timeout(SENDER_STALL, input.next()).await.map_err(|_| "the sender is silent".to_owned());
            let next = next.and_then(|next| next.transpose().map_err(|error| error.to_string()));
            let is_last = !matches!(next, Ok(Some(_)));
            if sender.send(next).await.is_err() || is_last {
                return std::future::pending().await;
            }
        }
    };
    tokio::select! {
        result = blocking(move || read(&mut Source { receiver, rest: Some(Bytes::new()) })) => result,
        never = pump => never,
    }
}

struct Sink {
    sender: mpsc::Sender<Bytes>,
    runtime: tokio::runtime::Handle,
    stall: Duration,
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.runtime.block_on(self.sender.send_timeout(Bytes::copy_from_slice(bytes), self.stall));
        sent.map(|()| bytes.len()).map_err(|_| io::Error::other("the receiver has gone, or takes nothing"))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Source {
    /// `None` is the regular end.
    receiver: mpsc::Receiver<Result<Option<Bytes>, String>>,
    /// `None` after the regular end.
    rest: Option<Bytes>,
}

impl Read for Source {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.as_ref().is_some_and(Bytes::is_empty) {
            let next = self.receiver.blocking_recv().unwrap_or_else(|| Err("the request was given up".into()));
            self.rest = next.map_err(io::Error::other)?;
        }
        self.rest.as_mut().map_or(Ok(0), |rest| rest.reader().read(buffer))
    }
}
