//! How much batch work each namespace has stored, for the budgets of the queue.
//!
//! Derived from jobs; not part of snapshots.

use std::io;

use imbl::OrdMap;

use orch_model::{Job, Namespace};

use crate::row::Submission;

/// The memory of a job's row, evaluations and allocation, and of the fields that each job has.
const BYTES_PER_JOB: u64 = 6 << 10;

/// Each entry of a map or a list takes a header and a block of its own, however short it is. As JSON, a text has two quotes.
const BYTES_PER_QUOTE: u64 = 48;

/// The quotes of a small job are mostly those of its fields' names, which take no memory.
const FREE_QUOTES: u64 = 400;

/// The batch jobs of a namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The jobs that wait for their start.
    pub waiting: u64,
    /// The estimated memory of all their versions. Ended jobs count until they are collected.
    pub bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Backlogs(pub(crate) OrdMap<Namespace, Backlog>);

/// Whether a record is added or removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sign {
    Plus,
    Minus,
}

impl Backlogs {
    pub(crate) fn count_waiting(&mut self, namespace: &Namespace, sign: Sign) {
        self.change(namespace, sign, Backlog { waiting: 1, bytes: 0 });
    }

    pub(crate) fn count_version(&mut self, job: &Job, sign: Sign) {
        if !job.is_batch() {
            return;
        }
        // The rest is small, or changes while the version is stored.
        let parts = (&job.task_groups, &job.meta, &job.payload, &job.constraints, &job.affinities, &job.spreads);
        let mut size = JsonSize::default();
        serde_json::to_writer(&mut size, &(parts, &job.parameterized_job, &job.datacenters, &job.ui))
            .expect("jobs are stored as JSON, and counting cannot fail");
        // Half as much again, for the copies in the log's cache and in a snapshot that is being written.
        let bytes = BYTES_PER_JOB + size.bytes * 3 / 2 + size.quotes.saturating_sub(FREE_QUOTES) * BYTES_PER_QUOTE;
        self.change(&job.namespace, sign, Backlog { waiting: 0, bytes });
    }

    pub(crate) fn count_submission(&mut self, job: &Job, submission: &Submission, sign: Sign) {
        if job.is_batch() {
            let bytes = (submission.source.len() + submission.variables.len()) as u64;
            self.change(&job.namespace, sign, Backlog { waiting: 0, bytes });
        }
    }

    fn change(&mut self, namespace: &Namespace, sign: Sign, by: Backlog) {
        let apply = if sign == Sign::Plus { u64::saturating_add } else { u64::saturating_sub };
        let backlog = self.0.entry(namespace.clone()).or_default();
        *backlog = Backlog { waiting: apply(backlog.waiting, by.waiting), bytes: apply(backlog.bytes, by.bytes) };
        if *backlog == Backlog::default() {
            self.0.remove(namespace);
        }
    }
}

#[derive(Default)]
struct JsonSize {
    bytes: u64,
    quotes: u64,
}

impl io::Write for JsonSize {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes += bytes.len() as u64;
        self.quotes += u64::from(bytes == b"\"");
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
