//! Keeps the log's reserve on a full disk for the writes that make room, such as the stop of a job.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use orch_model::RaftId;
use orch_state::Command;
use parking_lot::Mutex;

use super::{Consensus as _, ConsensusError, RaftNode};

/// Room on the disk that belongs to the log before it is written, so that tasks cannot take it.
pub(super) const RESERVE_BYTES: u64 = 8 << 20;

/// Followers report every second. One that has failed must not stop the others.
const REPORT_LIFETIME: Duration = Duration::from_secs(5);

/// What is left of the reserves of the followers whose disks are full, and when they have said so.
#[derive(Debug, Default)]
pub(crate) struct FollowerReserves(Mutex<BTreeMap<RaftId, (u64, Instant)>>);

impl FollowerReserves {
    /// `left` is `None` if its disk has room.
    pub(crate) fn put(&self, follower: RaftId, left: Option<u64>) {
        match left {
            Some(left) => self.0.lock().insert(follower, (left, Instant::now())),
            None => self.0.lock().remove(&follower),
        };
    }

    /// Takes `bytes` from each reserve, since much can be written between two reports. Fails with a follower that has too few.
    fn take(&self, bytes: u64) -> Result<(), RaftId> {
        let mut reserves = self.0.lock();
        reserves.retain(|_, (_, reported)| reported.elapsed() < REPORT_LIFETIME);
        if let Some((follower, _)) = reserves.iter().find(|(_, (left, _))| !has_room(*left, bytes)) {
            return Err(*follower);
        }
        reserves.values_mut().for_each(|(left, _)| *left -= bytes);
        Ok(())
    }
}

const fn has_room(left: u64, bytes: u64) -> bool {
    left >= RESERVE_BYTES / 2 + bytes
}

impl RaftNode {
    /// While this server's disk is full, how many bytes its log can still write.
    pub(crate) fn reserve_left(&self) -> Option<u64> {
        self.log()?.reserve_left()
    }

    /// Refuses a command that adds work, if with its `bytes` a server's log would have less than half of its reserve.
    pub(super) fn check_reserve(&self, command: &Command, bytes: usize) -> Result<(), ConsensusError> {
        if !command.adds_work(bytes) {
            return Ok(());
        }
        let server = if self.reserve_left().is_some_and(|left| !has_room(left, bytes as u64)) {
            "the leader".to_owned()
        } else {
            let Err(follower) = self.follower_reserves.take(bytes as u64) else { return Ok(()) };
            let member = self.members().into_iter().find(|status| status.id == follower);
            format!("server {}", member.map_or_else(|| follower.to_string(), |status| status.member.name))
        };
        Err(ConsensusError::Busy(format!(
            "the disk is full on {server}, so the cluster takes no new jobs or variables: stop a job, or free some room there"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_keeps_half_of_its_reserve_also_between_its_reports() {
        let reserves = FollowerReserves::default();
        reserves.put(RaftId(2), Some(RESERVE_BYTES));
        assert_eq!([3 << 20, 2 << 20, 1 << 20].map(|bytes| reserves.take(bytes)), [Ok(()), Err(RaftId(2)), Ok(())]);
        reserves.put(RaftId(2), None);
        assert_eq!(reserves.take(RESERVE_BYTES), Ok(()));
    }
}
