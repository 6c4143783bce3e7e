//! One direction of a connection that the relay carries. Bytes that a task has sent arrive as they would without the relay,
//! also after that task has ended, or has stopped reading.

use std::future::pending;
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::sleep;

use super::frames::DATA_BYTES;
use super::member::{LAST_BYTES_TIME, LocalMember};

/// Only a connection that fills this buffer gets one for a whole frame.
const FIRST_BUFFER_BYTES: usize = 4 << 10;

/// Both directions of a connection run in one task.
#[derive(Debug, Default)]
pub(super) struct Direction {
    is_writing: AtomicBool,
    has_advanced: AtomicBool,
    is_broken: AtomicBool,
    is_complete: AtomicBool,
}

impl Direction {
    /// Whether its receiver has been given all of it, and its end.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete.load(Relaxed)
    }

    /// Awaits a write to the receiver. If it fails, the opposite direction gets a moment to bring the receiver's last answer.
    pub(super) async fn write(&self, write: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        self.is_writing.store(true, Relaxed);
        let written = write.await;
        self.is_writing.store(false, Relaxed);
        self.has_advanced.store(true, Relaxed);
        if written.is_err() {
            self.is_broken.store(true, Relaxed);
            Box::pin(sleep(LAST_BYTES_TIME)).await;
        }
        written
    }

    /// Like [`Self::write`] for the end of the direction.
    pub(super) async fn end(&self, write: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        self.write(write).await.inspect(|()| self.is_complete.store(true, Relaxed))
    }

    /// Replaces `data` with the next bytes from its receiver, for the opposite direction. Returns `false` after the last.
    pub(super) async fn read_back(
        &self,
        receiver: &mut (impl AsyncRead + Unpin),
        data: &mut Vec<u8>,
    ) -> io::Result<bool> {
        let room = if data.len() >= FIRST_BUFFER_BYTES { DATA_BYTES } else { FIRST_BUFFER_BYTES };
        data.clear();
        data.reserve_exact(room);
        match receiver.read_buf(data).await? {
            // A socket reports its reset only once, and the write has got it.
            0 if self.is_broken.load(Relaxed) => Err(io::ErrorKind::ConnectionReset.into()),
            count => Ok(count > 0),
        }
    }

    /// Returns when the sender's allocation has ended, and none of its bytes wait any more.
    pub(super) async fn wait_until_drained(&self, sender: Option<&LocalMember>) {
        let Some(sender) = sender else { return pending().await };
        sender.removed.cancelled().await;
        self.has_advanced.store(true, Relaxed);
        while self.has_advanced.swap(false, Relaxed) || self.is_writing.load(Relaxed) {
            Box::pin(sleep(LAST_BYTES_TIME)).await;
        }
    }
}
