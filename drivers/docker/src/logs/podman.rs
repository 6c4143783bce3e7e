//! Output as Podman stores and delivers it.

use bollard::container::LogOutput;
use bytes::Bytes;
use orch_host::logs::Stream;
use orch_model::Timestamp;

use super::record::LogRecord;
use crate::time;

/// Parses the records of one log in their order, and gives each a timestamp of its own.
///
/// Podman has one timestamp for all lines that it has read at once, and its API may round them to seconds. The sink would
/// take equal lines with equal timestamps for a repetition. Counting up gives the same times each time a log is read.
#[derive(Debug, Default)]
pub(super) struct PodmanRecords {
    /// Podman's last timestamp and the unique timestamp derived from it, for stdout and stderr.
    last: [(Timestamp, Timestamp); 2],
}

impl PodmanRecords {
    /// Parses a line of a `k8s-file`, `TIME STREAM F|P TEXT`, where `P` marks text without a line break; `None` if it is
    /// damaged.
    pub(super) fn parse_line(&mut self, line: &[u8]) -> Option<LogRecord> {
        let mut fields = line.splitn(4, |byte| *byte == b' ');
        let time = parse_time(fields.next()?)?;
        let stream = if fields.next()? == b"stderr" { Stream::Stderr } else { Stream::Stdout };
        let end: &[u8] = if fields.next()? == b"P" { b"" } else { b"\n" };
        Some(self.record(stream, time, [fields.next()?, end].concat().into()))
    }

    /// Parses a message of the log API: `TIME TEXT`.
    pub(super) fn parse_message(&mut self, output: LogOutput) -> LogRecord {
        let stream = if matches!(output, LogOutput::StdErr { .. }) { Stream::Stderr } else { Stream::Stdout };
        let bytes = output.into_bytes();
        let space = bytes.iter().position(|byte| *byte == b' ');
        match space.and_then(|space| Some((parse_time(bytes.get(..space)?)?, space))) {
            Some((time, space)) => self.record(stream, time, bytes.slice(space + 1..)),
            None => LogRecord { stream, time: None, bytes },
        }
    }

    fn record(&mut self, stream: Stream, time: Timestamp, bytes: Bytes) -> LogRecord {
        let last = &mut self.last[usize::from(stream == Stream::Stderr)];
        *last = (time, if last.0 == time { Timestamp(last.1.0.saturating_add(1)) } else { time });
        LogRecord { stream, time: Some(last.1), bytes }
    }
}

fn parse_time(field: &[u8]) -> Option<Timestamp> {
    time::parse(std::str::from_utf8(field).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    fn record(stream: Stream, time: i64, text: &'static str) -> LogRecord {
        LogRecord { stream, time: Some(Timestamp(time)), bytes: text.into() }
    }

    #[test]
    fn lines_with_one_timestamp_get_increasing_ones() {
        let mut records = PodmanRecords::default();
        let mut parse = |rest: &str| records.parse_line(format!("1970-01-01T01:00:01.0+01:00 {rest}").as_bytes());
        assert_eq!(parse("stdout F a b"), Some(record(Stream::Stdout, SECOND, "a b\n")));
        assert_eq!(parse("stderr F "), Some(record(Stream::Stderr, SECOND, "\n")));
        assert_eq!(parse("stdout P a b"), Some(record(Stream::Stdout, SECOND + 1, "a b")));
        assert_eq!(parse("stdout"), None);
    }

    #[test]
    fn messages_of_the_api_lose_their_timestamps() {
        let mut records = PodmanRecords::default();
        let mut parse = |text: &'static str| records.parse_message(LogOutput::StdErr { message: text.into() });
        assert_eq!(parse("1970-01-01T00:00:01Z a\n"), record(Stream::Stderr, SECOND, "a\n"));
        assert_eq!(parse("1970-01-01T00:00:01Z a\n"), record(Stream::Stderr, SECOND + 1, "a\n"));
        assert_eq!(parse("1970-01-01T00:00:02.5Z a"), record(Stream::Stderr, 5 * SECOND / 2, "a"));
        assert_eq!(parse("no time\n").bytes, "no time\n");
    }
}
