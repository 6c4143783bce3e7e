//! Proposals that are repeated.

use orch_model::node::Eligibility;

use super::*;
use crate::snapshot;

impl Log {
    fn new_id(&self, nonce: u64) -> ProposalId {
        ProposalId { after: self.state.last_index(), nonce }
    }

    fn propose(&mut self, id: ProposalId, command: Command) -> Reply {
        self.apply_entry(RULES, Some(id), command).reply
    }

    /// Applies an entry without effect in each of the next `seconds`.
    fn stay_busy(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.apply(Command::Reap(Reap::default()));
        }
    }
}

fn set_eligibility(eligibility: Eligibility) -> Command {
    Command::SetEligibility(SetEligibility { node_id: node_id(1), eligibility })
}

fn cordon() -> Command {
    set_eligibility(Eligibility::Ineligible)
}

/// Cordons node 1, which another user then undoes. Returns the ID of the first write.
fn overtaken_write(log: &mut Log) -> ProposalId {
    let id = log.new_id(1);
    log.propose(id, cordon());
    assert!(!log.state.node(&node_id(1)).unwrap().is_ready());
    log.propose(log.new_id(2), set_eligibility(Eligibility::Eligible));
    id
}

#[test]
fn a_repetition_never_undoes_a_later_write_however_late_it_is() {
    for age in (0..35).step_by(4) {
        for pause in (0..70).step_by(3) {
            let mut log = Log::with_nodes(1);
            log.stay_busy(age);
            let id = overtaken_write(&mut log);
            log.stay_busy(pause);
            let reply = log.propose(id, cordon());
            assert!(log.state.node(&node_id(1)).unwrap().is_ready(), "at {age} s, repeated after {pause} s");
            assert!(reply == Reply::Repeated || reply == Reply::Expired && pause > 25, "{reply:?} after {pause} s");
        }
    }
}

#[test]
fn a_rejected_proposal_is_not_applied_by_its_repetition() {
    let mut log = Log::default();
    let id = log.new_id(1);
    assert!(matches!(log.propose(id, cordon()), Reply::Rejected(_)));
    log.register_node(1);
    assert_eq!(log.propose(id, cordon()), Reply::Repeated);
}

#[test]
fn the_first_write_after_a_long_pause_is_applied_and_remembered() {
    let mut log = Log::with_nodes(1);
    log.now += 3600;
    let id = overtaken_write(&mut log);
    assert_eq!(log.propose(id, cordon()), Reply::Repeated);
}

#[test]
fn ids_are_forgotten_after_twice_their_lifetime_and_after_a_pause() {
    let mut log = Log::with_nodes(1);
    overtaken_write(&mut log);
    assert_eq!(log.state.remembered_proposals(), 2);
    log.stay_busy(60);
    assert_eq!(log.state.remembered_proposals(), 0);
    let id = overtaken_write(&mut log);
    log.now += 30;
    assert_eq!((log.propose(id, cordon()), log.state.remembered_proposals()), (Reply::Expired, 0));
}

#[test]
fn a_server_that_starts_from_a_snapshot_knows_the_ids() {
    let mut log = Log::with_nodes(1);
    let older = overtaken_write(&mut log);
    log.stay_busy(28);
    let newer = overtaken_write(&mut log);
    let mut bytes = Vec::new();
    snapshot::write(&log.state, &mut bytes).unwrap();
    log.state = snapshot::read(&mut &bytes[..]).unwrap();
    assert_eq!([older, newer].map(|id| log.propose(id, cordon())), [Reply::Repeated, Reply::Repeated]);
}

#[test]
fn a_write_from_before_a_restore_is_not_repeated_after_it() {
    let mut log = Log::with_nodes(1);
    let backup = super::restore::backup(&log.state, 5, 1).remove(0);
    let id = overtaken_write(&mut log);
    log.apply(backup);
    assert_eq!(log.propose(id, cordon()), Reply::Repeated);
}
