//! Prints files and logs: all of them or their last lines, and what is appended later.

use std::time::Duration;

use orch_api::StreamFrame;
use orch_api::client::Frames;

use crate::terminal;

/// Assumed length of a line, to estimate how much of a file holds its last lines.
const BYTES_PER_LINE: u64 = 120;

/// The present content of a file arrives without a pause as long as this.
const CONTENT_PAUSE: Duration = Duration::from_millis(250);

/// How much of a file to print.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tail {
    /// The whole file.
    All,
    /// The last lines.
    Lines(u64),
    /// The last bytes.
    Bytes(u64),
}

impl Tail {
    /// From the flags `-tail`, `-n` and `-c`.
    pub(crate) fn of(tail: bool, lines: Option<u64>, bytes: Option<u64>) -> anyhow::Result<Self> {
        match (lines, bytes) {
            (Some(_), Some(_)) => anyhow::bail!("-n and -c cannot be used together"),
            (Some(lines), None) => Ok(Self::Lines(lines)),
            (None, Some(bytes)) => Ok(Self::Bytes(bytes)),
            (None, None) if tail => Ok(Self::Lines(10)),
            (None, None) => Ok(Self::All),
        }
    }

    /// Where to start reading: the origin and the offset from it.
    pub(crate) fn position(self) -> (&'static str, u64) {
        match self {
            Self::All => ("start", 0),
            Self::Bytes(bytes) => ("end", bytes),
            Self::Lines(lines) => ("end", lines.saturating_mul(BYTES_PER_LINE)),
        }
    }
}

/// Where to print.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination {
    Stdout,
    Stderr,
}

impl Destination {
    fn write(self, bytes: &[u8]) {
        match self {
            Self::Stdout => terminal::raw(bytes),
            Self::Stderr => terminal::err_bytes(bytes),
        }
    }
}

/// Prints frames until the stream ends. [`Tail::Lines`] limits the present content of the file, not what is appended to
/// it.
pub(crate) async fn copy(mut frames: Frames, tail: Tail, follow: bool, to: Destination) -> anyhow::Result<()> {
    let Tail::Lines(lines) = tail else {
        while let Some(frame) = frames.next().await? {
            print(&frame, to);
        }
        return Ok(());
    };
    // The present content, until it is complete and its last lines are printed.
    let mut content = Some(Vec::new());
    loop {
        // The first pause or heartbeat marks the end of the present content.
        let next = frames.next();
        let frame = match (&content, follow) {
            (Some(_), true) => match tokio::time::timeout(CONTENT_PAUSE, next).await {
                Ok(frame) => frame?,
                Err(_) => {
                    print_last_lines(&mut content, lines, to);
                    continue;
                }
            },
            _ => next.await?,
        };
        match (frame, &mut content) {
            (None, _) => {
                print_last_lines(&mut content, lines, to);
                return Ok(());
            }
            (Some(frame), Some(bytes)) if !frame.is_heartbeat() => bytes.extend_from_slice(&frame.data.0),
            (Some(_), Some(_)) => print_last_lines(&mut content, lines, to),
            (Some(frame), None) => print(&frame, to),
        }
    }
}

fn print_last_lines(content: &mut Option<Vec<u8>>, lines: u64, to: Destination) {
    if let Some(bytes) = content.take() {
        to.write(last_lines(&bytes, lines));
    }
}

fn print(frame: &StreamFrame, to: Destination) {
    if !frame.data.0.is_empty() {
        to.write(&frame.data.0);
    } else if !frame.file_event.is_empty() {
        terminal::err(format!("orch: {:?}", frame.file_event));
    }
}

/// The last lines of `bytes`.
fn last_lines(bytes: &[u8], lines: u64) -> &[u8] {
    let Ok(lines) = usize::try_from(lines) else { return bytes };
    if lines == 0 {
        return &[];
    }
    let body = bytes.strip_suffix(b"\n").unwrap_or(bytes);
    let ends = body.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n');
    match ends.map(|(at, _)| at).nth(lines - 1) {
        Some(end) => &bytes[end + 1..],
        None => bytes,
    }
}

/// Runs `copying` until it ends or the user presses Ctrl-C, which is not an error.
pub(crate) async fn until_interrupted(copying: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    tokio::select! {
        result = copying => result,
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lines_include_one_without_a_newline() {
        let text = b"one\ntwo\nthree\n";
        assert_eq!(last_lines(text, 2), b"two\nthree\n");
        assert_eq!(last_lines(text, 9), text);
        assert_eq!(last_lines(text, 0), b"");
        assert_eq!(last_lines(b"a\nb", 1), b"b");
    }

    #[test]
    fn the_number_of_lines_and_of_bytes_cannot_be_combined() {
        assert_eq!(Tail::of(true, None, None).unwrap(), Tail::Lines(10));
        assert_eq!(Tail::of(false, Some(3), None).unwrap(), Tail::Lines(3));
        assert_eq!(Tail::of(true, None, Some(64)).unwrap(), Tail::Bytes(64));
        assert!(Tail::of(true, Some(1), Some(1)).is_err());
    }
}
