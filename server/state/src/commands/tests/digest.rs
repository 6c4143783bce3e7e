//! The digest, and its comparison at checkpoints.

use super::*;
use crate::CHECKPOINT_EVERY;

fn history() -> Log {
    let mut log = Log::with_nodes(2);
    log.register(testing::job("web", 2), 1);
    log.place("web", 1, &[(1, 1), (2, 2)]);
    log.report(1, ClientStatus::Running);
    log
}

#[test]
fn replaying_a_log_gives_the_same_digest_even_from_a_snapshot() {
    let log = history();
    assert_ne!(log.state.meta().digest, 0);
    assert_eq!(history().state.meta().digest, log.state.meta().digest);
    let mut bytes = Vec::new();
    crate::snapshot::write(&log.state, &mut bytes).unwrap();
    let mut resumed = Log { state: crate::snapshot::read(&mut &bytes[..]).unwrap(), index: log.index, now: log.now };
    let mut log = log;
    for log in [&mut log, &mut resumed] {
        log.report(2, ClientStatus::Failed);
    }
    assert_eq!(resumed.state.meta().digest, log.state.meta().digest);
}

#[test]
fn digests_differ_after_writing_a_record_that_differs() {
    let mut right = history();
    let mut wrong = history();
    // A different result of `apply`, as after a defect.
    let mut alloc = (**wrong.alloc(1)).clone();
    alloc.client_status = ClientStatus::Pending;
    let key = alloc.job_key();
    let alloc = Arc::new(alloc);
    wrong.state.allocs.insert(alloc_id(1), Arc::clone(&alloc));
    wrong.state.allocs_by_job.get_mut(&key).unwrap().insert(alloc_id(1), alloc);
    let stop = Command::StopAlloc(StopAlloc {
        alloc_id: alloc_id(1),
        no_shutdown_delay: false,
        reschedule: false,
        eval_id: eval_id(5),
    });
    for log in [&mut right, &mut wrong] {
        log.apply(stop.clone());
    }
    assert_ne!(right.state.meta().digest, wrong.state.meta().digest);
}

#[test]
fn a_server_detects_at_a_checkpoint_that_its_state_differs_from_the_leaders() {
    let mut log = history();
    log.index = CHECKPOINT_EVERY - 2;
    let nothing = || Command::PutEvals(PutEvals { evals: Vec::new() });
    assert_eq!(log.apply(nothing()).changes.checkpoint, None);
    // The log entry at the multiple itself was not for the state machine: a membership change, for example.
    log.index += 1;
    let taken = log.apply(nothing()).changes.checkpoint.unwrap();
    assert_eq!((taken.0, Some(taken)), (StateIndex(CHECKPOINT_EVERY + 1), log.state.meta().checkpoint));
    assert_eq!(log.apply(nothing()).changes.checkpoint, None);
    let check = |at: StateIndex, digest| Command::CheckDigest(CheckDigest { at, digest });
    assert_eq!(log.apply(check(taken.0, taken.1)).changes.diverged, None);
    assert_eq!(log.apply(check(StateIndex(7), 5)).changes.diverged, None, "that was not the last checkpoint");
    let mut other = Log { state: log.state.clone(), index: log.index, now: log.now };
    let applied = log.apply(check(taken.0, taken.1 ^ 1));
    assert_eq!(applied.changes.diverged, Some(taken.0));
    other.apply(check(taken.0, taken.1 ^ 1));
    assert_eq!(other.state.meta(), log.state.meta(), "the check does not change the state");
}
