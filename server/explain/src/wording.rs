//! Parts of sentences.

use orch_api::json::Time;
use orch_model::{AllocId, Timestamp};
use orch_state::State;

/// `1 allocation`, `2 allocations`.
pub(crate) fn count(number: usize, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

/// The word for one or for several things.
pub(crate) fn verb<'v>(number: usize, one: &'v str, several: &'v str) -> &'v str {
    if number == 1 { one } else { several }
}

/// The job of an allocation, as a user knows it.
pub(crate) fn job_name(state: &State, alloc: Option<AllocId>) -> String {
    let found = alloc.and_then(|id| state.alloc(&id));
    found.map_or_else(|| "another job".to_owned(), |alloc| format!("job {:?}", alloc.job.id.as_str()))
}

pub(crate) fn shortened(text: &str, chars: usize) -> String {
    match text.char_indices().nth(chars) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// RFC 3339 in whole seconds.
pub(crate) fn time(at: Timestamp) -> String {
    Time(Timestamp(at.0 - at.0 % 1_000_000_000)).text().unwrap_or_else(|| "an unknown time".to_owned())
}
