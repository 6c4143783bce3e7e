//! Searching, following and archiving, on real files.

use std::io::Write as _;

use orch_api::Time;
use orch_api::job_logs::{LogCursor, MAX_TAIL};
use orch_driver::log_times::{LoggedStream, TimeWriter};
use orch_model::allocation::ClientStatus;
use orch_model::{Allocation, Job, StateIndex, Timestamp, testing};

use super::follow::PARTIAL_LINE_TICKS;
use super::source::MAX_LINE_BYTES;
use super::*;
use crate::config::LogRetention;

const SECOND: i64 = 1_000_000_000;

struct Node {
    top: tempfile::TempDir,
    logs: NodeLogs,
}

impl Node {
    fn new() -> Self {
        let top = tempfile::tempdir().unwrap();
        let archive = Arc::new(LogArchive::new(top.path(), LogRetention::default()));
        Self { logs: NodeLogs::new(top.path().join("alloc"), Registry::default(), archive), top }
    }

    /// Reads the archive from the disk again.
    fn restart(&mut self, retention: LogRetention) {
        self.logs.archive = Arc::new(LogArchive::new(self.top.path(), retention));
    }

    fn run(&self, number: u128, job: Job) -> Allocation {
        let alloc = Allocation { create_index: StateIndex(50), ..crate::testing::alloc(number, &Arc::new(job)) };
        std::fs::create_dir_all(self.dir(&alloc).logs()).unwrap();
        std::fs::create_dir_all(self.dir(&alloc).root().join("app/private")).unwrap();
        let status = ClientStatus::Running;
        let tasks = [].into();
        let view = AllocView { alloc: Arc::new(alloc.clone()), runner: None, status, tasks, collected: false };
        self.logs.registry.set(alloc.id, view);
        alloc
    }

    fn dir(&self, alloc: &Allocation) -> AllocDir {
        AllocDir::new(&self.logs.alloc_dir, alloc.id)
    }

    /// Appends to a log file at a time in seconds, or without an index entry.
    fn write(&self, alloc: &Allocation, (stream, file): (Stream, u64), time: Option<i64>, text: impl AsRef<[u8]>) {
        let logs = self.dir(alloc).logs();
        let path = logs.join(orch_host::logs::name("app", stream, file));
        let mut log = std::fs::File::options().create(true).append(true).open(path).unwrap();
        if let Some(time) = time {
            TimeWriter::default().mark(
                LoggedStream { logs: &logs, task: "app", stream, max_files: 9 },
                file,
                log.metadata().unwrap().len(),
                Timestamp(time * SECOND),
            );
        }
        log.write_all(text.as_ref()).unwrap();
    }

    /// Removes an allocation that has ended at a time in seconds, as the event loop does.
    fn collect(&self, alloc: &Allocation, time: i64) {
        let ended = self.logs.archive.announce(alloc.into(), Timestamp(time * SECOND), self.dir(alloc).logs());
        self.logs.registry.remove(alloc.id);
        self.logs.archive.keep(&ended, Timestamp(time * SECOND));
        std::fs::remove_dir_all(self.dir(alloc).root()).unwrap();
    }

    fn open(&self, query: NodeLogQuery) -> JobLog {
        let grep = query.grep.clone();
        self.logs.open(query, Box::new(move |text: &str| text.contains(&grep)))
    }

    fn search(&self, query: NodeLogQuery) -> Vec<String> {
        shown(self.open(query).search())
    }
}

const OUT: (Stream, u64) = (Stream::Stdout, 0);
const ERR: (Stream, u64) = (Stream::Stderr, 0);

fn web() -> Job {
    Job { create_index: StateIndex(10), ..testing::job("web", 1) }
}

fn query() -> NodeLogQuery {
    NodeLogQuery { namespace: "default".into(), job: "web".into(), tail: 1000, ..NodeLogQuery::default() }
}

/// Seconds and text of each line; a long text as its length.
fn shown(lines: Vec<NodeLogLine>) -> Vec<String> {
    let lines = lines.into_iter().map(|line| line.line).filter(|line| !line.is_heartbeat());
    lines
        .map(|line| match (line.time.0.0 / SECOND, line.truncated) {
            (time, true) => format!("{time} {} bytes", line.text.len()),
            (time, false) => format!("{time} {}{}", line.text, line.error),
        })
        .collect()
}

#[test]
fn lines_of_allocations_streams_and_files_are_merged_by_time_and_filtered() {
    let node = Node::new();
    let one = node.run(1, web());
    let two = node.run(2, web());
    node.write(&one, OUT, Some(1), "a1\n\na2\r\n");
    node.write(&two, OUT, Some(2), "b\n");
    node.write(&one, ERR, Some(3), b"c\xff\n");
    node.write(&one, (Stream::Stdout, 1), Some(4), "a3");
    assert_eq!(node.search(query()), ["1 a1", "1 ", "1 a2", "2 b", "3 c\u{fffd}", "4 a3"]);
    assert_eq!(node.search(NodeLogQuery { tail: 3, ..query() }), ["2 b", "3 c\u{fffd}", "4 a3"]);
    assert_eq!(node.search(NodeLogQuery { tail: 2, grep: "a".into(), ..query() }), ["1 a2", "4 a3"]);
    assert_eq!(node.search(NodeLogQuery { since: Time(Timestamp(3 * SECOND)), ..query() }), ["3 c\u{fffd}", "4 a3"]);
    assert_eq!(node.search(NodeLogQuery { stream: "stderr".into(), ..query() }), ["3 c\u{fffd}"]);
    assert_eq!(node.search(NodeLogQuery { allocation: two.id.to_string(), ..query() }), ["2 b"]);
    assert_eq!(node.search(NodeLogQuery { task: "other".into(), ..query() }), [""; 0]);
}

#[test]
fn output_from_before_the_index_has_no_time() {
    let node = Node::new();
    let alloc = node.run(1, web());
    node.write(&alloc, OUT, None, "old\n");
    assert_eq!(node.search(query()), ["0 old"]);
    node.write(&alloc, OUT, Some(7), "new\n");
    assert_eq!(node.search(query()), ["0 old", "7 new"]);
}

#[test]
fn searching_and_following_find_the_same_lines_across_chunks() {
    let node = Node::new();
    let mut log = node.open(NodeLogQuery { follow: true, ..query() });
    log.search();
    let alloc = node.run(1, web());
    let mut expected: Vec<_> = (0..900).map(|number| format!("1 {number:0200}")).collect();
    node.write(&alloc, OUT, Some(1), expected.iter().map(|line| format!("{}\n", &line[2..])).collect::<String>());
    node.write(&alloc, OUT, Some(2), format!("x{}\n", "é".repeat(100_000)));
    node.write(&alloc, (Stream::Stdout, 1), Some(3), "end\n");
    expected.extend([format!("2 {} bytes", MAX_LINE_BYTES - 1), "3 end".to_owned()]);
    assert_eq!(node.search(query()), expected);
    let mut followed = log.poll();
    while log.is_behind {
        followed.extend(log.poll());
    }
    assert_eq!(shown(followed), expected);
}

#[test]
fn a_followed_line_waits_for_its_end_but_not_forever() {
    let node = Node::new();
    let alloc = node.run(1, web());
    node.write(&alloc, OUT, Some(1), "past\nbe");
    let mut log = node.open(NodeLogQuery { follow: true, ..query() });
    assert_eq!(shown(log.search()), ["1 past"]);
    node.write(&alloc, OUT, Some(2), "gun\n");
    node.write(&alloc, OUT, Some(3), "prompt");
    assert_eq!(shown(log.poll()), ["1 begun"]);
    assert_eq!(shown((0..PARTIAL_LINE_TICKS).flat_map(|_| log.poll()).collect()), ["3 prompt"]);
    assert_eq!(log.poll(), [], "it is sent again only when it has grown");
    node.write(&alloc, OUT, Some(4), ": yes\nlast");
    node.logs.registry.remove(alloc.id);
    let rest: Vec<_> = (0..PARTIAL_LINE_TICKS + 2).flat_map(|_| log.poll()).collect();
    assert!(rest.iter().all(|line| !line.line.unfinished), "the end of the allocation ends its last line");
    assert_eq!(shown(rest), ["3 prompt: yes", "4 last"]);
    assert!(log.followed.is_empty());
}

/// The query that continues after `lines`.
fn after(lines: &[NodeLogLine]) -> NodeLogQuery {
    let mut cursor = LogCursor::default();
    lines.iter().for_each(|line| cursor.advance(&line.line));
    NodeLogQuery { cursor: Some(cursor), tail: MAX_TAIL, ..query() }
}

#[test]
fn a_log_resumes_by_position_whatever_the_times_and_texts_are() {
    let node = Node::new();
    let alloc = node.run(1, web());
    node.write(&alloc, OUT, Some(9), "same\nsame\nhal");
    let mut log = node.open(NodeLogQuery { follow: true, ..query() });
    let mut seen = log.search();
    seen.extend((0..=PARTIAL_LINE_TICKS).flat_map(|_| log.poll()));
    assert_eq!(shown(seen.clone()), ["9 same", "9 same", "9 hal"]);
    node.write(&alloc, OUT, None, "f\nsame\n");
    node.write(&alloc, (Stream::Stdout, 1), Some(2), "after a step of the clock\n");
    node.write(&alloc, ERR, Some(1), "too old\n");
    node.write(&alloc, ERR, Some(10), "of a new stream\n");
    let mut resumed = after(&seen);
    resumed.cursor.as_mut().unwrap().since = Time(Timestamp(9 * SECOND));
    assert_eq!(node.search(resumed.clone()), ["9 half", "9 same", "2 after a step of the clock", "10 of a new stream"]);
    let cut = node.search(NodeLogQuery { tail: 2, ..resumed });
    assert!(cut[2].contains("more than 2 were written during an interruption"), "{cut:?}");
}

#[test]
fn a_position_holds_in_the_archive_and_deleted_output_is_reported() {
    let mut node = Node::new();
    let alloc = node.run(1, web());
    node.write(&alloc, OUT, Some(1), "first\n");
    let early = after(&node.open(query()).search());
    node.write(&alloc, OUT, Some(2), format!("{}\n", "x".repeat(1023)).repeat(2000));
    let late = after(&node.open(query()).search());
    node.write(&alloc, OUT, Some(3), "last\n");
    node.collect(&alloc, 5);
    node.restart(LogRetention::default());
    assert_eq!(node.search(late), ["3 last"]);
    assert_eq!(node.search(early)[0], "0 some stdout of task \"app\" was deleted before it was read");
}

#[test]
fn a_follower_reports_a_file_that_was_rotated_away() {
    let node = Node::new();
    let alloc = node.run(1, web());
    node.write(&alloc, OUT, Some(1), "read\n");
    let mut log = node.open(NodeLogQuery { follow: true, ..query() });
    log.search();
    std::fs::remove_file(node.dir(&alloc).logs().join("app.stdout.0")).unwrap();
    node.write(&alloc, (Stream::Stdout, 2), Some(2), "later\n");
    assert_eq!(shown(log.poll()), ["0 some stdout of task \"app\" was deleted before it was read", "2 later"]);
}

#[test]
fn only_the_job_and_its_children_are_found_also_in_the_archive() {
    let node = Node::new();
    let child = |id: &str| Job { id: id.into(), parent_id: "web".into(), create_index: StateIndex(20), ..web() };
    let jobs = [
        web(),
        child("web/periodic-1"),
        child("web/periodic-2"),
        Job { create_index: StateIndex(5), ..web() },
        Job { namespace: "other".into(), ..web() },
        Job { id: "web/2".into(), ..web() },
    ];
    let allocs: Vec<_> = (1..).zip(jobs).map(|(number, job)| node.run(number, job)).collect();
    (1..).zip(&allocs).for_each(|(time, alloc)| node.write(alloc, OUT, Some(time), "x\n"));
    let purged_children = [("web/periodic-2".to_owned(), 30)].into();
    let query = NodeLogQuery { job_created_from: 10, purged_children, ..query() };
    assert_eq!(node.search(query.clone()), ["1 x", "2 x"]);
    allocs.iter().for_each(|alloc| node.collect(alloc, 9));
    assert_eq!(node.search(query), ["1 x", "2 x"]);
}

#[test]
fn the_last_mebibyte_of_a_task_outlives_its_directory_and_the_agent() {
    let mut node = Node::new();
    let alloc = node.run(1, web());
    node.write(&alloc, ERR, Some(1), "cause\n");
    let kibibytes = |count: usize| format!("{}\n", "x".repeat(1023)).repeat(count);
    node.write(&alloc, OUT, Some(2), kibibytes(100));
    node.write(&alloc, OUT, Some(3), kibibytes(600));
    node.write(&alloc, (Stream::Stdout, 1), Some(4), kibibytes(600));
    node.collect(&alloc, 5);
    node.restart(LogRetention::default());
    let lines = node.search(NodeLogQuery { tail: 5000, ..query() });
    let count = |time: &str| lines.iter().filter(|line| line.starts_with(time) && line.len() == 1025).count();
    assert_eq!((lines[0].as_str(), count("3 "), count("4 "), lines.len()), ("1 cause", 423, 600, 1024));
}

#[test]
fn archived_logs_go_with_their_age_the_size_of_the_archive_or_their_job() {
    let mut node = Node::new();
    // Each allocation takes four blocks.
    node.restart(LogRetention { max_age: Duration::from_secs(100), max_bytes: 3 * 4 * 4096 });
    for time in 1..=4 {
        let alloc = node.run(time, Job { create_index: StateIndex(time.try_into().unwrap()), ..web() });
        node.write(&alloc, OUT, time.try_into().ok(), "x\n");
        node.collect(&alloc, time.try_into().unwrap());
    }
    assert_eq!(node.search(query()), ["2 x", "3 x", "4 x"]);
    node.logs.archive.enforce_budget(Timestamp(102 * SECOND));
    assert_eq!(node.search(query()), ["3 x", "4 x"]);
    node.logs.archive.purge(&node.logs.archive.jobs().into_iter().filter(|job| job.create_index == 4).collect());
    assert_eq!(node.search(query()), ["3 x"]);
    assert_eq!(std::fs::read_dir(node.top.path().join("kept-logs")).unwrap().count(), 1);
}
