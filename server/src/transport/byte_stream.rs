//! Byte connections over pairs of gRPC streams. They carry tunnelled HTTP/1.1.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use orch_proto::v1;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::StreamReader;
use tokio_util::sync::PollSender;
use tonic::Status;

/// Messages buffered for the other side; when full, writes wait.
const BUFFERED_MESSAGES: usize = 16;

/// Maximum size of a message in bytes. A larger write is split, because the other side refuses messages above 4 MiB.
const MESSAGE_BYTES: usize = 256 << 10;

pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// The stream that tonic sends to the other side.
pub type Outbound = ReceiverStream<v1::Bytes>;

/// Creates the outgoing stream. Its sender becomes a [`connection`] once the incoming stream is known.
pub fn channel() -> (mpsc::Sender<v1::Bytes>, Outbound) {
    let (sender, receiver) = mpsc::channel(BUFFERED_MESSAGES);
    (sender, ReceiverStream::new(receiver))
}

/// A connection that reads from `inbound` and writes to `outbound`.
pub fn connection<S>(inbound: S, outbound: mpsc::Sender<v1::Bytes>) -> Box<dyn Connection>
where
    S: Stream<Item = Result<v1::Bytes, Status>> + Send + Unpin + 'static,
{
    let reader = StreamReader::new(inbound.map(|message| match message {
        Ok(message) => Ok(Bytes::from(message.data)),
        Err(status) => Err(io::Error::new(io::ErrorKind::ConnectionReset, status)),
    }));
    Box::new(tokio::io::join(reader, MessageWriter(PollSender::new(outbound))))
}

struct MessageWriter(PollSender<v1::Bytes>);

impl AsyncWrite for MessageWriter {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let closed = |_| io::Error::from(io::ErrorKind::BrokenPipe);
        ready!(self.0.poll_reserve(cx)).map_err(closed)?;
        let message = data.get(..MESSAGE_BYTES).unwrap_or(data);
        self.0.send_item(v1::Bytes { data: message.to_vec() }).map_err(closed)?;
        Poll::Ready(Ok(message.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.close();
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn one_large_write_arrives_whole_in_small_messages() {
        let data: Vec<u8> = (0..=250).cycle().take(5 << 20).collect();
        let (sender, outbound) = channel();
        let mut connection = connection(futures::stream::empty(), sender);
        let write = async {
            connection.write_all(&data).await.unwrap();
            connection.shutdown().await.unwrap();
        };
        let ((), messages) = tokio::join!(write, outbound.map(|message| message.data).collect::<Vec<_>>());
        assert!(messages.iter().all(|message| message.len() <= MESSAGE_BYTES));
        assert!(messages.concat() == data);
    }
}
