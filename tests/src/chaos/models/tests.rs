use std::net::Ipv4Addr;
use std::ops::Range;
use std::time::Duration;

use porcupine_rs::CheckResult;

use super::job::JobInput::{Purge, Register, Stop};
use super::job::JobOutput::{self, Absent, Written};
use super::job::JobVersion;
use super::lock::LockInput::{Acquire, Release, Renew};
use super::lock::LockOutput::{Granted, Holder, Refused};
use super::variable::Revision;
use super::variable::VariableInput::{CheckAndSet, Delete, Put, Read};
use super::variable::VariableOutput::{self, Conflict, Stored};
use super::{Job, Lock, Model, Variable};
use crate::chaos::history::{History, Operation};

/// An operation, with the seconds of its start and end.
type Timed<M> = (Range<u64>, <M as Model>::Input, Option<<M as Model>::Output>);

fn operation<M: Model>((time, input, output): Timed<M>) -> Operation<M> {
    let time = Duration::from_secs(time.start)..Duration::from_secs(time.end);
    Operation { agent: Ipv4Addr::LOCALHOST.into(), time, input, output }
}

fn accepts<M: Model>(operations: &[Timed<M>]) -> bool {
    let verdict = History::<M> { operations: operations.iter().cloned().map(operation).collect() }.check();
    assert_ne!(verdict, CheckResult::Unknown);
    verdict == CheckResult::Ok
}

fn stored(value: u64, index: u64) -> Option<VariableOutput> {
    Some(Stored(Some(Revision { value, index })))
}

fn running(value: u64, version: u64) -> Option<JobOutput> {
    Some(JobOutput::Found(JobVersion { value, version, is_stopped: false }))
}

#[test]
fn a_read_is_stale_once_a_newer_write_was_acknowledged() {
    let read_at = |time| {
        accepts::<Variable>(&[
            (0..1, Put(1), stored(1, 10)),
            (2..5, Put(2), stored(2, 11)),
            (time, Read, stored(1, 10)),
        ])
    };
    assert!(read_at(3..7));
    assert!(!read_at(6..7));
}

#[test]
fn a_write_with_an_unknown_outcome_applies_late_or_never() {
    for last in [stored(1, 12), stored(2, 11)] {
        assert!(accepts::<Variable>(&[
            (0..1, Put(1), None),
            (2..3, Put(2), stored(2, 11)),
            (4..5, Read, stored(2, 11)),
            (6..7, Read, last)
        ]));
    }
}

#[test]
fn a_write_with_an_unknown_outcome_does_not_apply_before_it_is_sent() {
    assert!(!accepts::<Variable>(&[(0..1, Read, stored(1, 10)), (2..3, Put(1), None)]));
}

#[test]
fn a_write_that_is_applied_again_over_a_later_one_is_rejected() {
    let ends_with = |last| {
        accepts::<Variable>(&[
            (0..9, Put(1), None),
            (1..2, Read, stored(1, 10)),
            (3..4, Put(2), stored(2, 11)),
            (5..6, Read, last),
        ])
    };
    assert!(ends_with(stored(2, 11)));
    assert!(!ends_with(stored(1, 12)));
}

#[test]
fn a_write_that_is_applied_twice_in_a_row_is_rejected() {
    let ends_with =
        |last| accepts::<Variable>(&[(0..9, Put(1), None), (1..2, Read, stored(1, 10)), (3..4, Read, last)]);
    assert!(ends_with(stored(1, 10)));
    assert!(!ends_with(stored(1, 11)));
}

#[test]
fn a_delete_that_is_applied_twice_is_rejected() {
    let absent = Some(Stored(None));
    let ends_with = |last| {
        accepts::<Variable>(&[
            (0..1, Put(1), stored(1, 10)),
            (2..7, Delete, absent),
            (3..4, CheckAndSet(None, 2), stored(2, 12)),
            (8..9, Read, last),
        ])
    };
    assert!(ends_with(stored(2, 12)));
    assert!(!ends_with(absent));
}

#[test]
fn exactly_one_check_and_set_of_a_revision_succeeds() {
    let seen = Some(Revision { value: 1, index: 10 });
    let race = |first, second| {
        accepts::<Variable>(&[
            (0..1, Put(1), stored(1, 10)),
            (2..5, CheckAndSet(seen, 2), first),
            (3..4, CheckAndSet(seen, 3), second),
        ])
    };
    assert!(race(Some(Conflict), stored(3, 12)));
    assert!(race(None, stored(3, 12)));
    assert!(race(None, Some(Conflict)));
    assert!(!race(stored(2, 11), stored(3, 12)));
    assert!(!race(Some(Conflict), Some(Conflict)));
}

#[test]
fn a_lock_has_a_second_holder_only_if_the_first_may_have_released_it() {
    let between = |input, output| {
        accepts::<Lock>(&[(0..1, Acquire(1), Some(Granted)), (2..3, input, output), (4..5, Acquire(2), Some(Granted))])
    };
    assert!(between(Release(1), Some(Granted)));
    assert!(between(Release(1), None));
    assert!(!between(Renew(1), Some(Granted)));
    assert!(!between(Release(3), None));
}

#[test]
fn a_released_lock_does_not_return_to_its_holder() {
    let ends_with = |input, output| {
        accepts::<Lock>(&[(0..9, Acquire(1), None), (1..2, Release(1), Some(Granted)), (3..4, input, Some(output))])
    };
    assert!(ends_with(Renew(1), Refused));
    assert!(!ends_with(Renew(1), Granted));
    assert!(!ends_with(Lock::READ, Holder(Some(1))));
    assert!(!ends_with(Acquire(2), Refused));
}

#[test]
fn the_version_of_a_job_shows_a_lost_or_repeated_registration() {
    let ends_at = |version| {
        accepts::<Job>(&[
            (0..3, Register(1), Some(Written)),
            (1..2, Register(2), Some(Written)),
            (4..5, Job::READ, running(1, version)),
        ])
    };
    assert_eq!([0, 1, 2].map(ends_at), [false, true, false]);
}

#[test]
fn a_stopped_or_purged_job_does_not_run_again() {
    let stopped = JobOutput::Found(JobVersion { value: 1, version: 1, is_stopped: true });
    for (end, expected) in [(Stop, stopped), (Purge, Absent)] {
        let ends_with =
            |last| accepts::<Job>(&[(0..9, Register(1), None), (1..2, end, Some(Written)), (3..4, Job::READ, last)]);
        assert!(ends_with(Some(expected)));
        assert!((0..3).all(|version| !ends_with(running(1, version))));
    }
}
