//! A writer that limits the CPU time of its thread.

use std::io::{self, Write};
use std::thread;
use std::time::{Duration, Instant};

/// Working time between two pauses.
const SLICE: Duration = Duration::from_millis(1);

/// Duration of a pause, as a multiple of the time worked before it.
const PAUSE_FACTOR: u32 = 3;

/// Passes bytes on and pauses in between, so that the writing thread uses at most a quarter of a CPU.
///
/// A lower priority would not help: a starved thread may hold the journal of the file system or a lock of the
/// allocator, and the Raft log would wait for it. A sleeping thread holds neither.
#[derive(Debug)]
pub(super) struct ThrottledWriter<W> {
    inner: W,
    resumed: Instant,
}

impl<W: Write> ThrottledWriter<W> {
    pub(super) fn new(inner: W) -> Self {
        Self { inner, resumed: Instant::now() }
    }

    pub(super) fn into_inner(self) -> W {
        self.inner
    }
}

impl<W: Write> Write for ThrottledWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        let worked = self.resumed.elapsed();
        if worked >= SLICE {
            thread::sleep(worked * PAUSE_FACTOR);
            self.resumed = Instant::now();
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_bytes_are_written_and_the_thread_sleeps_three_quarters_of_the_time() {
        let mut writer = ThrottledWriter::new(Vec::new());
        let began = Instant::now();
        let mut worked = Duration::ZERO;
        for n in 0..5u8 {
            let slice = Instant::now();
            while slice.elapsed() < SLICE {
                std::hint::spin_loop();
            }
            worked += slice.elapsed();
            writer.write_all(&[n]).unwrap();
        }
        assert!(began.elapsed() >= worked * (PAUSE_FACTOR + 1), "too little sleep");
        assert_eq!(writer.into_inner(), [0, 1, 2, 3, 4]);
    }
}
