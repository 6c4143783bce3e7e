//! The failure of a check, as the servers are told of it.

use super::plan::PlannedCheck;
use crate::probe::{Outcome, Probe};

/// Different failures that are reported until a check passes again. Each costs an entry in the log.
const MAX_FAILURE_TEXTS: u8 = 3;

#[derive(Debug, Clone)]
pub(super) struct ReportedFailure {
    pub(super) text: String,
    /// Whether the program gave no answer. A status such as 404 is one.
    pub(super) is_unanswered: bool,
    /// Number of different texts since the check last passed.
    number: u8,
}

impl ReportedFailure {
    /// Replaces `known` with the failure of the last run, unless it has changed too often.
    pub(super) fn update(known: &mut Option<Self>, check: &PlannedCheck, outcome: &Outcome) {
        let label = &check.label;
        // The body of a response and the output of a script may be secret, and may differ each time.
        let text = match *check.probe {
            Probe::Port { port, .. } | Probe::PublishedPort { port, .. } => {
                format!("{label} {port} accepts no connections")
            }
            Probe::Script { .. } => format!("{label} fails"),
            _ if outcome.status_code > 0 => format!("{label}: {}", outcome.status_code),
            _ => format!("{label}: {}", outcome.output),
        };
        if known.as_ref().is_some_and(|known| known.text == text || known.number >= MAX_FAILURE_TEXTS) {
            return;
        }
        let is_unanswered = outcome.status_code == 0 || matches!(*check.probe, Probe::Script { .. });
        *known = Some(Self { text, is_unanswered, number: known.as_ref().map_or(1, |known| known.number + 1) });
    }
}
