//! Prints the merged log of a job.

use orch_api::job_logs::JobLogLine;

use super::log_reader::{NewLine, PastLines};
use crate::output::{printable, short_id, time};
use crate::terminal;

/// Prints the lines of a single task as they are, and puts allocation and task before them once there are several.
pub(super) struct LogPrinter {
    timestamps: bool,
    /// Allocation and task of the first line.
    first: Option<(String, String)>,
    has_several: bool,
    /// The key of the stream whose line stands last in the output, without its end.
    open_line: Option<String>,
}

impl LogPrinter {
    pub(super) const fn new(timestamps: bool) -> Self {
        Self { timestamps, first: None, has_several: false, open_line: None }
    }

    pub(super) fn print_past(&mut self, past: &PastLines) {
        past.lines.iter().for_each(|line| self.note_source(line));
        if let (Some((alloc, task)), false) = (&self.first, self.has_several) {
            terminal::err(format!("==> Allocation \"{}\", task {task:?}", short_id(alloc)));
        }
        terminal::raw(past.lines.iter().map(|line| self.format(line)).collect::<String>());
        past.errors.iter().for_each(print_error);
    }

    pub(super) fn print(&mut self, new: &NewLine) {
        let line = &new.line;
        if !line.error.is_empty() {
            return print_error(line);
        }
        let is_continued = new.known_bytes > 0 && self.open_line == Some(line.stream_key());
        if is_continued {
            terminal::raw(format!("{}{}", new.addition(), ending(line)));
        } else if new.known_bytes > 0 && new.addition().is_empty() {
            return;
        } else {
            self.note_source(line);
            let line_feed = if self.open_line.is_some() { "\n" } else { "" };
            terminal::raw(format!("{line_feed}{}", self.format(line)));
        }
        self.open_line = line.unfinished.then(|| line.stream_key());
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
        format!("{when}{source}{}{}", line.text, ending(line))
    }
}

const fn ending(line: &JobLogLine) -> &'static str {
    if line.unfinished {
        ""
    } else if line.truncated {
        " [orch: the rest of this line is left out]\n"
    } else {
        "\n"
    }
}

fn print_error(line: &JobLogLine) {
    match line.allocation.as_str() {
        "" => terminal::err(format!("orch: {}", line.error)),
        alloc => terminal::err(format!("orch: allocation \"{}\": {}", short_id(alloc), line.error)),
    }
}
