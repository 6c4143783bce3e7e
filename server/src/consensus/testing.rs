//! A test double of [`Consensus`]: a single server that always leads and has no log.

use std::sync::Arc;

use async_trait::async_trait;
use orch_model::{RaftId, StateIndex, Timestamp};
use orch_state::{Command, Entry, RULES, apply};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Committed, Consensus, ConsensusError, Leadership, Member, MemberStatus, Store};

/// Applies proposals to `store` immediately.
#[derive(Debug)]
pub(crate) struct SoleServer {
    pub(crate) store: Arc<Store>,
    /// Name of a command whose proposals never return.
    pub(crate) stalls: Option<&'static str>,
    /// Empty unless a test adds some.
    pub(crate) members: Mutex<Vec<MemberStatus>>,
    leadership: watch::Sender<Leadership>,
    applied: Mutex<u64>,
}

impl SoleServer {
    pub(crate) fn new(term: u64, stalls: Option<&'static str>) -> Self {
        let leadership = Leadership { term, leader: Some(RaftId(1)), leader_addr: None, is_self: true };
        Self {
            store: Arc::new(Store::new(orch_state::State::default(), 0)),
            stalls,
            members: Mutex::default(),
            leadership: watch::Sender::new(leadership),
            applied: Mutex::new(0),
        }
    }
}

#[async_trait]
impl Consensus for SoleServer {
    async fn propose(&self, command: Command) -> Result<Committed, ConsensusError> {
        if self.stalls == Some(command.name()) {
            std::future::pending::<()>().await;
        }
        let mut index = self.applied.lock();
        *index += 1;
        let mut state = (*self.store.snapshot()).clone();
        let applied = apply(&mut state, *index, &Entry::new(RULES, Timestamp(1), command));
        self.store.publish(state, *index, applied.changes);
        Ok(Committed { index: StateIndex(*index), reply: applied.reply })
    }

    async fn propose_in_term(&self, term: u64, command: Command) -> Result<Committed, ConsensusError> {
        if self.leadership.borrow().term != term {
            return Err(ConsensusError::NoLeader);
        }
        self.propose(command).await
    }

    fn pending_proposals(&self) -> usize {
        0
    }

    async fn read_barrier(&self) -> Result<(), ConsensusError> {
        Ok(())
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    fn has_leader_contact(&self) -> bool {
        true
    }

    fn members(&self) -> Vec<MemberStatus> {
        self.members.lock().clone()
    }

    async fn add_learner(&self, _: RaftId, _: Member) -> Result<(), ConsensusError> {
        Err(ConsensusError::NoLeader)
    }

    async fn promote(&self, ids: Vec<RaftId>) -> Result<(), ConsensusError> {
        self.members.lock().iter_mut().for_each(|status| status.voter |= ids.contains(&status.id));
        Ok(())
    }

    async fn remove(&self, _: RaftId) -> Result<(), ConsensusError> {
        Err(ConsensusError::NoLeader)
    }

    async fn transfer_leadership(&self, _: RaftId) -> Result<(), ConsensusError> {
        Err(ConsensusError::NoLeader)
    }
}
