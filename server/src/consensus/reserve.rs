//! Keeps the log's reserve on a full disk for the writes that make room, such as the stop of a job.

use orch_state::Command;

use super::{ConsensusError, RaftNode};

/// Room on the disk that belongs to the log before it is written, so that tasks cannot take it.
pub(super) const RESERVE_BYTES: u64 = 8 << 20;

impl RaftNode {
    /// Refuses a command that adds work, if with its `bytes` the log would have less than half of its reserve.
    pub(super) fn check_reserve(&self, command: &Command, bytes: usize) -> Result<(), ConsensusError> {
        let Some(left) = self.log().and_then(|log| log.reserve_left()) else { return Ok(()) };
        if left >= RESERVE_BYTES / 2 + bytes as u64 || !command.adds_work() {
            return Ok(());
        }
        Err(ConsensusError::Busy(
            "the leader's disk is full, so it takes no new jobs or variables: stop a job, or free some room there"
                .into(),
        ))
    }
}
