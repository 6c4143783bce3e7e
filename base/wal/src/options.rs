//! Options of a log.

use std::fmt;
use std::sync::Arc;

use crate::error::Error;

/// Callback for the first failed write or sync, called once on the writer thread. The log is unusable from then on.
pub type OnFatal = Arc<dyn Fn(&Error) + Send + Sync>;

/// Sizes of a log, and its failure callback.
#[derive(Clone)]
pub struct Options {
    /// Size of a segment file in bytes, at most 1 GiB. Only a batch larger than this makes a larger file.
    pub segment_bytes: u64,
    /// Zeros written ahead of the records in one step, in bytes. Writes into them change no metadata, so syncs are
    /// faster.
    pub grow_bytes: u64,
    /// Room that the log owns ahead of its records, in bytes, so that it goes on for a while on a full disk.
    pub reserve_bytes: u64,
    /// Size of the cache of durable records, in bytes.
    pub tail_bytes: usize,
    /// Limit of the queue of unwritten records, in bytes. Beyond it, `Log::append` blocks.
    pub queue_bytes: usize,
    /// Called after the callbacks of all waiting operations. A server should exit here.
    pub on_fatal: Option<OnFatal>,
}

impl Default for Options {
    /// Sizes for a server.
    fn default() -> Options {
        Options {
            segment_bytes: 16 << 20,
            grow_bytes: 1 << 20,
            reserve_bytes: 0,
            tail_bytes: 4 << 20,
            queue_bytes: 64 << 20,
            on_fatal: None,
        }
    }
}

impl Options {
    /// Sizes for a small log.
    pub fn small() -> Options {
        Options {
            segment_bytes: 1 << 20,
            grow_bytes: 64 << 10,
            reserve_bytes: 0,
            tail_bytes: 256 << 10,
            queue_bytes: 4 << 20,
            on_fatal: None,
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Options { segment_bytes, grow_bytes, reserve_bytes, tail_bytes, queue_bytes, on_fatal } = self;
        f.debug_struct("Options")
            .field("segment_bytes", segment_bytes)
            .field("grow_bytes", grow_bytes)
            .field("reserve_bytes", reserve_bytes)
            .field("tail_bytes", tail_bytes)
            .field("queue_bytes", queue_bytes)
            .field("on_fatal", &on_fatal.is_some())
            .finish()
    }
}
