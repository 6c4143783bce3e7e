//! Prints the merged log of a job.

use orch_api::job_logs::JobLogLine;

use super::log_reader::PastLines;
use crate::output::{printable, short_id, time};
use crate::terminal;

/// Prints the lines of a single task as they are, and puts allocation and task before them once there are several.
pub(super) struct LogPrinter {
    timestamps: bool,
    /// Allocation and task of the first line.
    first: Option<(String, String)>,
    has_several: bool,
    /// The line without an end of which a part is printed.
    begun: Option<JobLogLine>,
    /// Whether that part stands last in the output.
    is_line_open: bool,
}

impl LogPrinter {
    pub(super) const fn new(timestamps: bool) -> Self {
        Self { timestamps, first: None, has_several: false, begun: None, is_line_open: false }
    }

    pub(super) fn print_past(&mut self, past: &PastLines) {
        past.lines.iter().for_each(|line| self.note_source(line));
        if let (Some((alloc, task)), false) = (&self.first, self.has_several) {
            terminal::err(format!("==> Allocation \"{}\", task {task:?}", short_id(alloc)));
        }
        terminal::raw(past.lines.iter().map(|line| self.format(line)).collect::<String>());
        past.errors.iter().for_each(print_error);
    }

    pub(super) fn print(&mut self, line: &JobLogLine) {
        if line.error.is_empty() { terminal::raw(self.addition(line)) } else { print_error(line) }
    }

    /// What a new line adds to the output, so that each byte stands there once.
    fn addition(&mut self, line: &JobLogLine) -> String {
        self.note_source(line);
        // The lines of other tasks would split it.
        if line.unfinished && self.has_several {
            return String::new();
        }
        let begun = self.begun.take_if(|begun| begun.stream_key() == line.stream_key());
        let rest = begun.and_then(|begun| line.text.strip_prefix(&begun.text));
        let line_feed = if self.is_line_open { "\n" } else { "" };
        let addition = match rest {
            Some(rest) if self.is_line_open => format!("{rest}{}", ending(line)),
            Some("") => String::new(),
            Some(rest) => format!("{line_feed}{}", self.format(&JobLogLine { text: rest.to_owned(), ..line.clone() })),
            // Only one line at a time is shown before its end.
            None if line.unfinished && self.begun.is_some() => return String::new(),
            None => format!("{line_feed}{}", self.format(line)),
        };
        if !addition.is_empty() {
            self.is_line_open = line.unfinished;
        }
        if line.unfinished {
            self.begun = Some(line.clone());
        }
        addition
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The output for lines of a task and a stream. A text that ends in `_` has no end yet.
    fn printed(lines: &[(&str, &str, &str)]) -> String {
        let mut printer = LogPrinter::new(false);
        let line = |(task, stream, text): &(&str, &str, &str)| JobLogLine {
            allocation: "a".into(),
            task: (*task).into(),
            stream: (*stream).into(),
            text: text.trim_end_matches('_').into(),
            unfinished: text.ends_with('_'),
            ..JobLogLine::default()
        };
        lines.iter().map(|it| printer.addition(&line(it))).collect()
    }

    #[test]
    fn each_byte_of_a_line_that_comes_in_parts_is_printed_once() {
        assert_eq!(printed(&[("t", "out", "ha_"), ("t", "out", "ha_"), ("t", "out", "half")]), "half\n");
        assert_eq!(printed(&[("t", "out", "ha_"), ("t", "err", "oh"), ("t", "out", "half")]), "ha\noh\nlf\n");
        let of_two = printed(&[("t", "out", "1"), ("u", "out", "ha_"), ("t", "out", "2"), ("u", "out", "half")]);
        assert_eq!(of_two, "1\na t | 2\na u | half\n");
    }
}
