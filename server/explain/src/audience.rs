//! The readers of explanations.

/// Who reads an explanation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// A caller that may read the job, and so the events of its tasks.
    Reader,
    /// The receiver of a notifier. It gets no text that may quote the value of a variable.
    Outside,
}
