//! Prints the merged log of a job.

use orch_api::client::JobLogLines;
use orch_api::job_logs::JobLogLine;

use crate::output::{printable, short_id, time};
use crate::terminal;

/// The lines and errors before the first heartbeat.
pub(super) struct PastLines {
    pub(super) lines: Vec<JobLogLine>,
    pub(super) errors: Vec<JobLogLine>,
}

impl PastLines {
    pub(super) async fn read(log: &mut JobLogLines) -> anyhow::Result<Self> {
        let mut past = Self { lines: Vec::new(), errors: Vec::new() };
        while let Some(line) = log.next().await?.filter(|line| !line.is_heartbeat()) {
            if line.error.is_empty() { past.lines.push(line) } else { past.errors.push(line) }
        }
        Ok(past)
    }
}

/// Prints the lines of a single task as they are, and puts allocation and task before them once there are several.
pub(super) struct LogPrinter {
    timestamps: bool,
    /// Allocation and task of the first line.
    first: Option<(String, String)>,
    has_several: bool,
}

impl LogPrinter {
    pub(super) const fn new(timestamps: bool) -> Self {
        Self { timestamps, first: None, has_several: false }
    }

    pub(super) fn print_past(&mut self, past: &PastLines) {
        past.lines.iter().for_each(|line| self.note_source(line));
        if let (Some((alloc, task)), false) = (&self.first, self.has_several) {
            terminal::err(format!("==> Allocation \"{}\", task {task:?}", short_id(alloc)));
        }
        terminal::raw(past.lines.iter().map(|line| self.format(line)).collect::<String>());
        past.errors.iter().for_each(|error| self.print(error));
    }

    pub(super) fn print(&mut self, line: &JobLogLine) {
        match (line.allocation.as_str(), line.error.as_str()) {
            ("", "") => {}
            ("", error) => terminal::err(format!("orch: {error}")),
            (_, "") => {
                self.note_source(line);
                terminal::raw(self.format(line));
            }
            (alloc, error) => terminal::err(format!("orch: allocation \"{}\": {error}", short_id(alloc))),
        }
    }

    fn note_source(&mut self, line: &JobLogLine) {
        let (alloc, task) = self.first.get_or_insert_with(|| (line.allocation.clone(), line.task.clone()));
        self.has_several |= *alloc != line.allocation || *task != line.task;
    }

    fn format(&self, line: &JobLogLine) -> String {
        let when = match (self.timestamps, line.time.0.is_none()) {
            (false, _) => String::new(),
            (true, true) => "- ".to_owned(),
            (true, false) => format!("{} ", time(line.time)),
        };
        let source = || printable(format!("{} {} | ", short_id(&line.allocation), line.task));
        let source = if self.has_several { source() } else { String::new() };
        let cut = if line.truncated { " [orch: the rest of this line is left out]" } else { "" };
        format!("{when}{source}{}{cut}\n", line.text)
    }
}
