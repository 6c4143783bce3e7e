use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;

use orch_driver::LogSpec;
use orch_driver::log_times::{LoggedStream, TimeWriter};
use orch_host::logs::{self, LogDir, Stream};
use orch_model::Timestamp;
use serde::{Deserialize, Serialize};

use super::recent::ReplayDetector;
use super::record::LogRecord;

/// Extra time span that is requested again, because the timestamps of the two streams are not strictly in order.
const OVERLAP_SECS: i64 = 2;
/// Size of the position file, padded with spaces: one write replaces all of it, and it never has to be truncated.
const POSITION_FILE_BYTES: usize = 1024;

/// Inserted where the engine discarded output before it was read.
const GAP: &[u8] = b"[orch: output is missing here: the engine discarded it before an agent could read it]\n";
/// Appended if the engine does not deliver the rest of the output.
const CUT_OFF: &[u8] = b"[orch: output is missing here: the engine stopped delivering it]\n";

/// Relation of a record to the output that is in the log files already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Novelty {
    Written,
    New,
    /// New, but the last written record was not delivered again before it: the engine discarded the output between
    /// them.
    NewAfterGap,
}

/// The log files of a task, with the position up to which they contain the output of one container.
#[derive(Debug)]
pub(super) struct LogSink {
    spec: LogSpec,
    task: String,
    container: String,
    stdout: StreamSink,
    stderr: StreamSink,
    /// Contains [`SavedPositions`]. Locked, because two writers would corrupt the log files.
    position_file: File,
    is_saved: bool,
}

/// The log files of one stream.
#[derive(Debug, Default)]
struct StreamSink {
    position: StreamPosition,
    /// While the engine delivers written output again: the position up to which it is skipped.
    skip_until: Option<StreamPosition>,
    /// Number of skipped records with the timestamp of `skip_until`.
    skipped: u64,
    /// Whether the request to the engine goes back far enough to include the last written record.
    expects_last: bool,
    replays: ReplayDetector,
    file: Option<File>,
    /// Whether `file` ends with a complete line.
    ends_line: bool,
    times: TimeWriter,
}

/// The last written record of a stream, and the end of the log files at that time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StreamPosition {
    /// Timestamp of the last record.
    time: i64,
    /// Number of records with that timestamp.
    seen: u64,
    /// Index of the newest log file.
    index: u64,
    /// Size of that file.
    size: u64,
}

/// Content of the position file.
#[derive(Debug, Serialize, Deserialize)]
struct SavedPositions {
    container: String,
    streams: BTreeMap<String, StreamPosition>,
}

impl LogSink {
    /// Opens the log files at the saved position of `container`, or at their end if there is none.
    ///
    /// Output behind the saved position is cut off, because the engine delivers it again.
    pub(super) fn open(spec: LogSpec, task: String, container: String) -> io::Result<Self> {
        let name = format!(".{task}.docker-position");
        let position_file =
            LogDir::open(&spec.dir)?.file_or_new(&name, OpenOptions::new().read(true).write(true), 0o600)?;
        position_file
            .try_lock()
            .map_err(|error| io::Error::other(format!("another collector still writes the log files: {error}")))?;
        let stdout = StreamSink::default();
        let stderr = StreamSink::default();
        let mut sink = Self { spec, task, container, stdout, stderr, position_file, is_saved: true };
        let mut saved = sink.load()?;
        for stream in Stream::BOTH {
            let position = saved.as_mut().and_then(|saved| saved.streams.remove(&stream.to_string()));
            let position = match position {
                Some(position) => sink.truncate(stream, position)?,
                None => sink.current_end(stream)?,
            };
            sink.stream(stream).position = position;
        }
        sink.rewind();
        // Before the first write: after a crash, a new container's output must be cut off where it began.
        sink.save()?;
        Ok(sink)
    }

    /// Prepares for a new request to the engine from [`since`](Self::since) on, which delivers written output again.
    pub(super) fn rewind(&mut self) {
        let since = i64::from(self.since()) * 1_000_000_000;
        for stream in Stream::BOTH {
            let sink = self.stream(stream);
            sink.skip_until = (sink.position.seen > 0).then(|| sink.position.clone());
            sink.skipped = 0;
            sink.expects_last = sink.position.time >= since;
        }
    }

    /// Start of the output that has to be requested from the engine, in seconds since the epoch.
    pub(super) fn since(&self) -> i32 {
        let latest = self.stdout.position.time.max(self.stderr.position.time) / 1_000_000_000;
        i32::try_from((latest - OVERLAP_SECS).max(0)).unwrap_or(i32::MAX)
    }

    pub(super) const fn is_saved(&self) -> bool {
        self.is_saved
    }

    /// Writes the new ones of `records`. Their order is kept within each stream.
    pub(super) fn write(&mut self, records: &[LogRecord]) -> io::Result<()> {
        for stream in Stream::BOTH {
            let sink = self.stream(stream);
            let mut text = Vec::new();
            let mut times = Vec::new();
            for record in records.iter().filter(|record| record.stream == stream) {
                let start = text.len();
                match sink.check(record) {
                    Novelty::Written => continue,
                    Novelty::New => {}
                    Novelty::NewAfterGap => text.extend_from_slice(GAP),
                }
                text.extend_from_slice(&record.bytes);
                times.extend(record.time.map(|time| (start, time)));
                sink.position.advance(record.time);
            }
            self.append(stream, &text, &times)?;
        }
        Ok(())
    }

    /// Marks missing output in the log files of each stream that had output before, or in the files of stdout if none
    /// had.
    pub(super) fn mark_gap(&mut self) -> io::Result<()> {
        let is_silent = |sink: &mut Self, stream| sink.stream(stream).position.seen == 0;
        let all_silent = Stream::BOTH.into_iter().all(|stream| is_silent(self, stream));
        for stream in Stream::BOTH {
            // The engine is delivering written output again, in which gaps are marked already.
            if self.stream(stream).skip_until.is_some() {
                continue;
            }
            if !is_silent(self, stream) || all_silent && stream == Stream::Stdout {
                self.append(stream, GAP, &self.last_time())?;
            }
        }
        Ok(())
    }

    /// Marks in the log files that the rest of the output is missing.
    pub(super) fn mark_cut_off(&mut self) -> io::Result<()> {
        self.append(Stream::Stdout, CUT_OFF, &self.last_time())?;
        self.save()
    }

    /// Dates a note like the last record, so that it does not look newer than the output after it.
    fn last_time(&self) -> Vec<(usize, Timestamp)> {
        let time = Timestamp(self.stdout.position.time.max(self.stderr.position.time));
        Vec::from_iter((!time.is_none()).then_some((0, time)))
    }

    /// Saves the current position.
    pub(super) fn save(&mut self) -> io::Result<()> {
        let streams = Stream::BOTH.map(|stream| (stream.to_string(), self.stream(stream).position.clone()));
        let saved = SavedPositions { container: self.container.clone(), streams: BTreeMap::from(streams) };
        let mut text = serde_json::to_vec(&saved).map_err(io::Error::other)?;
        text.resize(text.len().max(POSITION_FILE_BYTES), b' ');
        self.position_file.write_all_at(&text, 0)?;
        self.is_saved = true;
        Ok(())
    }

    /// Reads the saved position; `None` if there is none for this container.
    fn load(&self) -> io::Result<Option<SavedPositions>> {
        let mut text = Vec::new();
        (&self.position_file).read_to_end(&mut text)?;
        let saved: Option<SavedPositions> = serde_json::from_slice(&text).ok();
        Ok(saved.filter(|saved| saved.container == self.container))
    }

    fn stream(&mut self, stream: Stream) -> &mut StreamSink {
        match stream {
            Stream::Stdout => &mut self.stdout,
            Stream::Stderr => &mut self.stderr,
        }
    }

    /// Cuts off everything behind `position`. Returns the new end, which is earlier if files were pruned since.
    fn truncate(&self, stream: Stream, position: StreamPosition) -> io::Result<StreamPosition> {
        let dir = LogDir::open(&self.spec.dir)?;
        let mut size = 0;
        for index in dir.indexes(&self.task, stream)? {
            let name = logs::name(&self.task, stream, index);
            if index > position.index {
                dir.remove(&name)?;
            } else if index == position.index {
                let file = dir.file(&name, OpenOptions::new().write(true))?;
                size = file.metadata()?.len().min(position.size);
                file.set_len(size)?;
            }
        }
        Ok(StreamPosition { size, ..position })
    }

    /// The end of the existing log files, for a container without output yet.
    fn current_end(&self, stream: Stream) -> io::Result<StreamPosition> {
        let dir = LogDir::open(&self.spec.dir)?;
        let newest = dir.indexes(&self.task, stream)?.last().copied();
        let Some(index) = newest else { return Ok(StreamPosition::default()) };
        let size = dir.size(&logs::name(&self.task, stream, index))?;
        Ok(StreamPosition { index, size, ..StreamPosition::default() })
    }

    /// Appends `bytes`, and starts new files as they fill up. `times` date them, by ascending position in `bytes`.
    fn append(&mut self, stream: Stream, mut bytes: &[u8], times: &[(usize, Timestamp)]) -> io::Result<()> {
        let limit = self.spec.max_file_bytes.max(1);
        let mut written = 0;
        while !bytes.is_empty() {
            let StreamPosition { index, size, .. } = self.stream(stream).position;
            if size >= limit {
                self.stream(stream).start_next_file();
                continue;
            }
            if self.stream(stream).file.is_none() {
                let opened = self.open_file(stream, index, size)?;
                self.stream(stream).file = Some(opened);
            }
            self.is_saved = false;
            let Self { spec, task, stdout, stderr, .. } = self;
            let target = LoggedStream { logs: &spec.dir, task, stream, max_files: spec.max_files };
            let sink = if stream == Stream::Stdout { stdout } else { stderr };
            let Some(file) = &mut sink.file else { continue };
            let room = usize::try_from(limit - size).unwrap_or(usize::MAX);
            let Some(length) = fitting(bytes, room, sink.ends_line) else {
                sink.start_next_file();
                continue;
            };
            let (now, later) = bytes.split_at(length);
            // From the record that the first byte belongs to, which may have begun in the previous file.
            let first = times.partition_point(|(start, _)| *start <= written).saturating_sub(1);
            for (start, time) in times[first..].iter().take_while(|(start, _)| *start < written + length) {
                sink.times.mark(target, index, size + start.saturating_sub(written) as u64, *time);
            }
            written += length;
            file.write_all(now)?;
            sink.position.size += u64::try_from(length).unwrap_or(0);
            sink.ends_line = now.ends_with(b"\n");
            bytes = later;
        }
        Ok(())
    }

    fn open_file(&self, stream: Stream, index: u64, size: u64) -> io::Result<File> {
        let dir = LogDir::open(&self.spec.dir)?;
        let file = dir.file_or_new(&logs::name(&self.task, stream, index), OpenOptions::new().append(true), 0o644)?;
        if size == 0 {
            // A new file replaces the oldest. If that cannot be removed, it only costs space.
            let _pruned = dir.prune(&self.task, stream, self.spec.max_files);
        }
        Ok(file)
    }
}

impl StreamSink {
    /// Classifies the next record of the engine.
    fn check(&mut self, record: &LogRecord) -> Novelty {
        let Some(Timestamp(time)) = record.time else { return Novelty::New };
        if self.replays.is_repeated(time, &record.bytes) {
            // The engine delivers everything up to the last written record again.
            if self.skip_until.is_none() {
                (self.skip_until, self.expects_last) = (Some(self.position.clone()), false);
            }
            self.skipped = 0;
        }
        self.replays.add(time, &record.bytes);
        let Some(written) = &self.skip_until else { return Novelty::New };
        if time < written.time {
            return Novelty::Written;
        }
        if time == written.time && self.skipped < written.seen {
            self.skipped += 1;
            return Novelty::Written;
        }
        // From now on every record is new, even if the clock is set back.
        self.skip_until = None;
        if self.expects_last && self.skipped == 0 { Novelty::NewAfterGap } else { Novelty::New }
    }

    fn start_next_file(&mut self) {
        (self.position.index, self.position.size) = (self.position.index + 1, 0);
        (self.file, self.ends_line) = (None, false);
    }
}

impl StreamPosition {
    /// Counts a record with the timestamp `time`.
    fn advance(&mut self, time: Option<Timestamp>) {
        let Some(Timestamp(time)) = time else { return };
        self.seen = if time == self.time { self.seen + 1 } else { 1 };
        self.time = time;
    }
}

/// Number of bytes to write to a file with `room` left, so that it ends with a complete line; `None` to write the next
/// line to a new file.
fn fitting(bytes: &[u8], room: usize, at_line_end: bool) -> Option<usize> {
    if bytes.len() <= room {
        return Some(bytes.len());
    }
    match bytes[..room].iter().rposition(|byte| *byte == b'\n') {
        Some(end) => Some(end + 1),
        // Only a line that is longer than a file, or that started in this file, is split.
        None => (!at_line_end).then_some(room),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct LogDir(tempfile::TempDir);

    impl LogDir {
        fn open(&self, container: &str) -> LogSink {
            let spec = LogSpec { dir: self.0.path().to_owned(), max_files: 2, max_file_bytes: 10, disabled: false };
            LogSink::open(spec, "web".to_owned(), container.to_owned()).unwrap()
        }

        fn read(&self, name: &str) -> String {
            std::fs::read_to_string(self.0.path().join(name)).unwrap_or_else(|_| "absent".to_owned())
        }

        /// All stdout that was not pruned.
        fn stdout(&self) -> String {
            let indexes = logs::LogDir::open(self.0.path()).unwrap().indexes("web", Stream::Stdout).unwrap();
            indexes.into_iter().map(|index| self.read(&format!("web.stdout.{index}"))).collect()
        }
    }

    fn record(stream: Stream, time: i64, text: &str) -> LogRecord {
        LogRecord { stream, time: Some(Timestamp(time * 1_000_000_000)), bytes: text.to_owned().into() }
    }

    fn out(time: i64, text: &str) -> LogRecord {
        record(Stream::Stdout, time, text)
    }

    #[test]
    fn output_that_is_delivered_again_after_a_restart_is_skipped() {
        let all =
            || vec![out(7, "a"), record(Stream::Stderr, 9, "E"), out(8, "b"), out(8, "c"), out(8, "d"), out(11, "e")];
        for first in 0..=all().len() {
            let logs = LogDir(tempfile::tempdir().unwrap());
            let mut sink = logs.open("c1");
            sink.write(&all()[..first]).unwrap();
            sink.save().unwrap();
            drop(sink);
            let mut sink = logs.open("c1");
            sink.write(&all()).unwrap();
            assert_eq!((logs.stdout().as_str(), logs.read("web.stderr.0").as_str()), ("abcde", "E"), "after {first}");
        }
    }

    #[test]
    fn discarded_output_is_marked_unless_it_was_not_requested() {
        let logs = LogDir(tempfile::tempdir().unwrap());
        let spec = || LogSpec { dir: logs.0.path().to_owned(), max_files: 9, max_file_bytes: 1_000, disabled: false };
        let open = || LogSink::open(spec(), "web".to_owned(), "c1".to_owned()).unwrap();
        let mut sink = open();
        sink.write(&[record(Stream::Stderr, 1, "early "), out(20, "one ")]).unwrap();
        sink.save().unwrap();
        drop(sink);
        open().write(&[out(25, "three"), record(Stream::Stderr, 26, "late")]).unwrap();
        assert_eq!(logs.stdout(), format!("one {}three", std::str::from_utf8(GAP).unwrap()));
        assert_eq!(logs.read("web.stderr.0"), "early late");
    }

    #[test]
    fn output_behind_the_saved_position_is_written_again_after_a_crash() {
        let logs = LogDir(tempfile::tempdir().unwrap());
        let mut sink = logs.open("c1");
        sink.write(&[out(5, "12345")]).unwrap();
        sink.save().unwrap();
        let rest = || vec![out(5, "12345"), out(6, "67"), out(7, "890abc"), out(8, "defghijklmn")];
        sink.rewind();
        sink.write(&rest()).unwrap();
        drop(sink);
        assert_eq!(logs.stdout(), "abcdefghijklmn", "the first of three files was pruned");
        let mut sink = logs.open("c1");
        assert_eq!(sink.since(), 3);
        sink.write(&rest()).unwrap();
        assert_eq!(logs.stdout(), "67890abcdefghijklmn", "without the pruned part, and the rest once");
    }

    #[test]
    fn files_behind_the_saved_position_are_removed_after_a_crash() {
        let logs = LogDir(tempfile::tempdir().unwrap());
        let mut sink = logs.open("c1");
        sink.write(&[out(5, "12345")]).unwrap();
        sink.save().unwrap();
        let rest = || vec![out(5, "12345"), out(6, "67890abc")];
        sink.rewind();
        sink.write(&rest()).unwrap();
        drop(sink);
        assert_eq!(logs.read("web.stdout.1"), "abc");
        logs.open("c1").write(&rest()).unwrap();
        assert_eq!(logs.stdout(), "1234567890abc");
    }

    #[test]
    fn the_next_container_continues_the_files() {
        let logs = LogDir(tempfile::tempdir().unwrap());
        let mut first = logs.open("c1");
        first.write(&[out(9, "one")]).unwrap();
        first.save().unwrap();
        drop(first);
        let mut second = logs.open("c2");
        assert_eq!(second.since(), 0);
        second.write(&[out(3, "two")]).unwrap();
        drop(second);
        let mut again = logs.open("c2");
        again.write(&[out(3, "two"), out(4, "!")]).unwrap();
        assert_eq!(logs.stdout(), "onetwo!");
    }

    #[test]
    fn only_one_sink_writes_to_a_tasks_files() {
        let logs = LogDir(tempfile::tempdir().unwrap());
        let first = logs.open("c1");
        let spec = LogSpec { dir: logs.0.path().to_owned(), ..LogSpec::default() };
        assert!(LogSink::open(spec, "web".to_owned(), "c1".to_owned()).is_err());
        drop(first);
        logs.open("c1");
    }

    #[test]
    fn no_output_is_lost_when_the_clock_is_set_back() {
        let logs = LogDir(tempfile::tempdir().unwrap());
        let mut sink = logs.open("c1");
        sink.write(&[out(100, "a"), out(50, "b"), out(51, "c")]).unwrap();
        assert_eq!(logs.stdout(), "abc");
    }

    #[test]
    fn output_that_the_engine_repeats_after_a_rotation_is_written_once() {
        let spec = |logs: &LogDir| LogSpec {
            dir: logs.0.path().to_owned(),
            max_files: 9,
            max_file_bytes: 1 << 20,
            disabled: false,
        };
        // The repeated file has one line, a few, or more than the detector remembers.
        for length in [1, 5, 5_000] {
            let logs = LogDir(tempfile::tempdir().unwrap());
            let mut sink = LogSink::open(spec(&logs), "web".to_owned(), "c1".to_owned()).unwrap();
            let lines = |range: std::ops::Range<i64>| range.map(|time| out(time, &format!("{time}\n")));
            let rotated = 100;
            let end = 100 + length;
            let again = || lines(rotated..end);
            let delivered: Vec<LogRecord> =
                lines(1..end).chain(again()).chain(again()).chain(lines(end..end + 9)).collect();
            delivered.chunks(7).for_each(|records| sink.write(records).unwrap());
            let expected: String = (1..end + 9).map(|time| format!("{time}\n")).collect();
            assert_eq!(logs.stdout(), expected, "{length} lines");
        }
    }

    #[test]
    fn files_end_with_a_complete_line() {
        let logs = LogDir(tempfile::tempdir().unwrap());
        let mut sink = logs.open("c1");
        sink.write(&[out(1, "one\n"), out(2, "two\n"), out(3, "three\n")]).unwrap();
        assert_eq!((logs.read("web.stdout.0").as_str(), logs.read("web.stdout.1").as_str()), ("one\ntwo\n", "three\n"));
        sink.write(&[out(4, "seven\n"), out(5, "longer than a file\n")]).unwrap();
        let last = (logs.read("web.stdout.3"), logs.read("web.stdout.4"));
        assert_eq!(last, ("longer tha".to_owned(), "n a file\n".to_owned()), "only a line longer than a file is split");
    }

    #[test]
    fn lines_are_dated_by_the_engine_in_each_file() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("alloc/logs");
        let private = root.path().join("web/private");
        [&dir, &private].into_iter().for_each(|dir| std::fs::create_dir_all(dir).unwrap());
        let spec = LogSpec { dir, max_files: 3, max_file_bytes: 10, disabled: false };
        let mut sink = LogSink::open(spec, "web".to_owned(), "c1".to_owned()).unwrap();
        sink.write(&[out(1, "one\n"), out(2, "two\n"), out(3, "longer than 10\n"), out(4, "4\n")]).unwrap();
        let entries = |file| -> Vec<_> {
            let index = orch_driver::log_times::TimeIndex::open(&private, "web", Stream::Stdout, file).unwrap();
            index.entries(0, 10).unwrap().iter().map(|entry| (entry.offset, entry.time.0 / 1_000_000_000)).collect()
        };
        assert_eq!([0, 1, 2].map(entries), [vec![(0, 1), (4, 2)], vec![(0, 3)], vec![(0, 3), (5, 4)]]);
    }

    #[test]
    fn missing_output_at_the_end_is_marked() {
        let logs = LogDir(tempfile::tempdir().unwrap());
        let spec = LogSpec { dir: logs.0.path().to_owned(), max_files: 1, max_file_bytes: 1_000, disabled: false };
        let mut sink = LogSink::open(spec, "web".to_owned(), "c1".to_owned()).unwrap();
        sink.write(&[out(1, "one\n")]).unwrap();
        sink.mark_cut_off().unwrap();
        assert_eq!(logs.stdout(), format!("one\n{}", std::str::from_utf8(CUT_OFF).unwrap()));
    }

    #[test]
    fn a_symbolic_link_in_place_of_a_log_file_is_not_followed() {
        let logs = LogDir(tempfile::tempdir().unwrap());
        let outside = logs.0.path().join("outside");
        std::fs::write(&outside, "").unwrap();
        std::os::unix::fs::symlink(&outside, logs.0.path().join("web.stdout.0")).unwrap();
        let mut sink = logs.open("c1");
        let _refused = sink.write(&[out(1, "x")]);
        assert_eq!(logs.read("outside"), "");
    }
}
