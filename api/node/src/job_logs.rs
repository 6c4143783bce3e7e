//! What nodes and servers share to produce the merged log of a job.

use std::collections::BTreeMap;
use std::pin::Pin;

use futures::Stream;
use orch_api::job_logs::{JobLogLine, NodeLogLine, NodeLogQuery};

/// Bytes of text in the past lines of one answer.
const MAX_TEXT_BYTES: usize = 16 << 20;

/// A node's lines: the past ones, a heartbeat, and for a followed log new lines and further heartbeats.
pub type LogLineStream = Pin<Box<dyn Stream<Item = NodeLogLine> + Send>>;

/// Whether the text of a line is wanted.
pub type LineFilter = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// The position of a line in a merged log: its [`NodeLogLine::order`], then a number that breaks ties.
pub type LinePosition = (i64, i64);

/// Keeps the newest of the lines that it is given, within a number of lines and 16 MiB of text.
#[derive(Debug)]
pub struct NewestLines {
    max_lines: usize,
    /// Whether the lines continue an earlier answer, so that each line that is left out makes a gap.
    continues: bool,
    lines: BTreeMap<LinePosition, JobLogLine>,
    bytes: usize,
    /// The newest line that was dropped. Older ones are refused, so that the result has no gap.
    dropped: Option<LinePosition>,
}

impl NewestLines {
    /// Keeps as many lines as `query` asks for.
    pub fn new(query: &NodeLogQuery) -> Self {
        let max_lines = usize::try_from(query.tail).unwrap_or(usize::MAX);
        Self { max_lines, continues: query.cursor.is_some(), lines: BTreeMap::new(), bytes: 0, dropped: None }
    }

    /// Whether a line at `position` would be kept. If not, neither would any older one.
    pub fn wants(&self, position: LinePosition) -> bool {
        let has_room = self.lines.len() < self.max_lines;
        let replaces_one = || self.lines.first_key_value().is_some_and(|(oldest, _)| position > *oldest);
        self.dropped.is_none_or(|dropped| position > dropped) && (has_room || replaces_one())
    }

    /// Adds a line at a position that no other line has.
    pub fn push(&mut self, position: LinePosition, line: JobLogLine) {
        if !self.wants(position) {
            return;
        }
        self.bytes += line.text.len();
        self.lines.insert(position, line);
        while (self.lines.len() > self.max_lines || self.bytes > MAX_TEXT_BYTES)
            && let Some((position, line)) = self.lines.pop_first()
        {
            self.bytes -= line.text.len();
            self.dropped = Some(position);
        }
    }

    /// The lines, oldest first, and an error after them if a limit has left out lines that the reader expects.
    pub fn finish(self) -> Vec<NodeLogLine> {
        let is_full = self.lines.len() >= self.max_lines;
        let error = if is_full && self.continues {
            Some(format!("lines are left out: more than {} were written during an interruption", self.max_lines))
        } else if !is_full && self.dropped.is_some() {
            Some("older lines are left out: an answer has at most 16 MiB of text".to_owned())
        } else {
            None
        };
        let lines = self.lines.into_iter().map(|((order, _), line)| NodeLogLine { order, line });
        lines.chain(error.map(|error| NodeLogLine::error("", error))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The orders of the kept lines, with 0 for an error.
    fn kept(max_lines: u32, lines: &[(i64, usize)]) -> Vec<i64> {
        let mut newest = NewestLines::new(&NodeLogQuery { tail: max_lines, ..NodeLogQuery::default() });
        for (order, bytes) in lines {
            newest.push((*order, 0), JobLogLine { text: "x".repeat(*bytes), ..JobLogLine::default() });
        }
        newest.finish().iter().map(|line| line.order).collect()
    }

    #[test]
    fn the_newest_lines_are_kept_in_order() {
        assert_eq!(kept(3, &[(5, 1), (1, 1), (9, 1), (7, 1), (2, 1)]), [5, 7, 9]);
        assert_eq!(kept(0, &[(5, 1)]), [0; 0]);
    }

    #[test]
    fn the_limit_on_text_leaves_no_gap_and_is_reported() {
        assert_eq!(kept(9, &[(5, 9 << 20), (6, 9 << 20), (4, 1), (7, 1)]), [6, 7, 0]);
    }
}
