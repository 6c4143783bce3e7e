//! The connection between the agent and a child, over a Unix socket.
//!
//! A message is its length in four big-endian bytes, which may carry descriptors, and then JSON. Children outlive an upgrade of
//! the agent, so these bytes must not change.

pub mod descriptors;

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

/// Limit of a message, against garbage.
const MAX_BYTES: u32 = 512 << 20;

/// One end of the connection, which receives messages of type `T`.
#[derive(Debug)]
pub struct Link<T> {
    writer: OwnedWriteHalf,
    received: mpsc::Receiver<(T, Vec<OwnedFd>)>,
    _reader: AbortOnDropHandle<()>,
}

impl<T: DeserializeOwned + Send + 'static> Link<T> {
    /// Reads in a task of its own, up to `read_ahead` messages before they are handled.
    pub fn new(stream: UnixStream, read_ahead: usize) -> Self {
        let (mut reader, writer) = stream.into_split();
        let (sender, received) = mpsc::channel(read_ahead);
        let read_all = async move {
            while let Ok(message) = read(&mut reader).await {
                if sender.send(message).await.is_err() {
                    return;
                }
            }
        };
        Self { writer, received, _reader: AbortOnDropHandle::new(tokio::spawn(read_all)) }
    }

    /// The next message with its descriptors; `None` once the other side is gone. Cancel safe.
    pub async fn receive(&mut self) -> Option<(T, Vec<OwnedFd>)> {
        self.received.recv().await
    }

    /// Sends a message with copies of `files`. After an error or a cancellation, the link must be dropped.
    pub async fn send(&mut self, message: &impl Serialize, files: &[OwnedFd]) -> io::Result<()> {
        let body = serde_json::to_vec(message)?;
        let length = u32::try_from(body.len()).map_err(io::Error::other)?.to_be_bytes();
        let stream = self.writer.as_ref();
        let sent = stream.async_io(Interest::WRITABLE, || descriptors::send(stream.as_fd(), &length, files)).await?;
        self.writer.write_all(&length[sent..]).await?;
        self.writer.write_all(&body).await
    }
}

/// Like [`Link::receive`], but never returns while there is no link.
pub async fn receive_if_linked<T>(link: Option<&mut Link<T>>) -> Option<(T, Vec<OwnedFd>)> {
    match link {
        Some(link) => link.received.recv().await,
        None => std::future::pending().await,
    }
}

async fn read<T: DeserializeOwned>(reader: &mut OwnedReadHalf) -> io::Result<(T, Vec<OwnedFd>)> {
    let mut length = [0; 4];
    let stream = reader.as_ref();
    let (received, files) =
        stream.async_io(Interest::READABLE, || descriptors::receive(stream.as_fd(), &mut length)).await?;
    reader.read_exact(&mut length[received..]).await?;
    let length = u32::from_be_bytes(length);
    if length > MAX_BYTES {
        return Err(io::Error::other("the message is too long"));
    }
    let mut body = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    reader.read_exact(&mut body).await?;
    Ok((serde_json::from_slice(&body)?, files))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn messages_have_the_bytes_of_released_versions() {
        const FRAME: &[u8; 8] = b"\0\0\0\x04\"hi\"";
        let (own, mut other) = UnixStream::pair().unwrap();
        let mut link = Link::<String>::new(own, 1);
        link.send(&"hi", &[]).await.unwrap();
        let mut sent = [0; 8];
        other.read_exact(&mut sent).await.unwrap();
        assert_eq!(&sent, FRAME);
        other.write_all(FRAME).await.unwrap();
        drop(other);
        assert_eq!(link.receive().await.unwrap().0, "hi");
        assert!(link.receive().await.is_none());
    }

    #[tokio::test]
    async fn descriptors_arrive_with_their_own_message() {
        let (one, other) = UnixStream::pair().unwrap();
        let mut sender = Link::<usize>::new(one, 1);
        let mut receiver = Link::<usize>::new(other, 1);
        let files: [OwnedFd; 2] = std::array::from_fn(|_| std::fs::File::open("/dev/null").unwrap().into());
        for count in [0, 2, 0, 1] {
            sender.send(&count, &files[..count]).await.unwrap();
        }
        for count in [0, 2, 0, 1] {
            let (message, received) = receiver.receive().await.unwrap();
            assert_eq!((message, received.len()), (count, count));
        }
    }
}
