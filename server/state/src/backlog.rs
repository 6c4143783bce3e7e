//! How much batch work each namespace has stored, for the budgets of the queue.
//!
//! Derived from jobs; not part of snapshots.

use std::io;

use imbl::OrdMap;

use orch_model::{Job, Namespace};

use crate::row::Submission;

/// The memory of a job's row, evaluations and allocation.
const BYTES_PER_JOB: u64 = 2 << 10;

/// Each text takes a header and a block of its own, however short it is. As JSON, it has two quotes.
const BYTES_PER_QUOTE: u64 = 16;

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
        let mut size = MemoryEstimate(BYTES_PER_JOB);
        serde_json::to_writer(&mut size, &(parts, &job.parameterized_job, &job.datacenters, &job.ui))
            .expect("jobs are stored as JSON, and the estimate takes all bytes");
        self.change(&job.namespace, sign, Backlog { waiting: 0, bytes: size.0 });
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

/// Estimates the memory of values from their JSON.
struct MemoryEstimate(u64);

impl io::Write for MemoryEstimate {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let quotes = if bytes == b"\"" { BYTES_PER_QUOTE } else { 0 };
        // Half as much again, for the copies in the log's cache and in a snapshot that is being written.
        self.0 += bytes.len() as u64 * 3 / 2 + quotes;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
