//! Writes evaluations that the leader itself creates or ends: in log entries of limited size, one at a time.

use std::collections::VecDeque;
use std::sync::Arc;

use orch_model::{Evaluation, document};
use orch_state::Command;
use orch_state::commands::PutEvals;
use tokio::task::JoinSet;
use tracing::{error, warn};

use crate::consensus::Consensus;

/// Approximate size limit of a log entry. Far more evaluations can be queued than fit into one.
const ENTRY_BYTES: usize = 1 << 20;

/// Queue of evaluations to write. It is dropped when leadership is lost.
#[derive(Debug)]
pub(super) struct EvalWriter {
    consensus: Arc<dyn Consensus>,
    queue: VecDeque<Evaluation>,
    /// The current proposal. It returns the evaluations to retry.
    writing: JoinSet<Vec<Evaluation>>,
}

impl EvalWriter {
    pub(super) fn new(consensus: Arc<dyn Consensus>) -> Self {
        Self { consensus, queue: VecDeque::new(), writing: JoinSet::new() }
    }

    pub(super) fn put(&mut self, evals: impl IntoIterator<Item = Evaluation>) {
        self.queue.extend(evals);
    }

    /// Whether evaluations are queued and no proposal is in flight.
    pub(super) fn is_due(&self) -> bool {
        !self.queue.is_empty() && self.writing.is_empty()
    }

    /// Proposes the next log entry, unless one is in flight.
    pub(super) fn write(&mut self) {
        if !self.is_due() {
            return;
        }
        let evals = next_entry(&mut self.queue);
        let consensus = Arc::clone(&self.consensus);
        self.writing.spawn(async move {
            match consensus.propose(Command::PutEvals(PutEvals { evals: evals.clone() })).await {
                Ok(_) => Vec::new(),
                Err(error) => {
                    warn!(%error, evals = evals.len(), "cannot store evaluations: retrying");
                    evals
                }
            }
        });
    }

    /// Waits for the current proposal, or forever without one. Returns `false` if it failed; its evaluations are queued
    /// again.
    pub(super) async fn written(&mut self) -> bool {
        match self.writing.join_next().await {
            Some(Ok(failed)) => {
                let is_stored = failed.is_empty();
                failed.into_iter().rev().for_each(|eval| self.queue.push_front(eval));
                is_stored
            }
            Some(Err(error)) => {
                error!(%error, "task that stores evaluations panicked");
                false
            }
            None => std::future::pending().await,
        }
    }
}

/// Removes as many evaluations as fit into one log entry, but at least one.
fn next_entry(queue: &mut VecDeque<Evaluation>) -> Vec<Evaluation> {
    let mut evals = Vec::new();
    let mut bytes = 0;
    while let Some(eval) = queue.pop_front() {
        // An encoding error is reported when the command is proposed.
        bytes += document::encode(&eval).map_or(0, |encoded| encoded.len());
        if bytes > ENTRY_BYTES && !evals.is_empty() {
            queue.push_front(eval);
            break;
        }
        evals.push(eval);
    }
    evals
}

#[cfg(test)]
mod tests {
    use orch_model::evaluation::Trigger;
    use orch_model::job::JobType;
    use orch_model::{EvalId, JobKey};
    use uuid::Uuid;

    use super::*;

    fn eval(number: u128, description: usize) -> Evaluation {
        let id = EvalId::from_uuid(Uuid::from_u128(number));
        let key = JobKey::new(&"default".into(), &"job".into());
        let mut eval = Evaluation::new(id, &key, 50, JobType::Service, Trigger::NodeUpdate);
        eval.status_description = "x".repeat(description).into();
        eval
    }

    #[test]
    fn all_evaluations_are_written_in_entries_of_limited_size() {
        let mut waiting: VecDeque<_> = (0..1000).map(|number| eval(number, 10_000)).collect();
        let mut written = Vec::new();
        while !waiting.is_empty() {
            let entry = next_entry(&mut waiting);
            let bytes = document::encode(&PutEvals { evals: entry.clone() }).unwrap().len();
            assert!(bytes < ENTRY_BYTES + ENTRY_BYTES / 8, "{bytes}");
            written.extend(entry.iter().map(|eval| eval.id.as_uuid().as_u128()));
        }
        assert_eq!(written, (0..1000).collect::<Vec<_>>());
    }

    #[test]
    fn an_evaluation_beyond_the_size_limit_is_written_alone() {
        let mut waiting = VecDeque::from([eval(1, 2 * ENTRY_BYTES), eval(2, 1)]);
        assert_eq!(next_entry(&mut waiting).len(), 1);
        assert_eq!(next_entry(&mut waiting).len(), 1);
    }
}
