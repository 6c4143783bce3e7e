//! Variables that job versions name, and versions for changed ones.

use orch_model::RootKeyId;
use orch_model::job::Template;
use orch_model::keyring::{RootKeyState, Sealed};

use super::*;

fn sealed(byte: u8) -> Sealed {
    Sealed { key_id: RootKeyId::default(), bytes: [byte].into() }
}

fn put(log: &mut Log, byte: u8) {
    let change =
        VariableChange::Put { items: sealed(byte), check_index: None, lock: None, same_since: None, readers: None };
    let command = ChangeVariable { namespace: "default".into(), path: "db".into(), change };
    assert_eq!(log.apply(Command::ChangeVariable(Box::new(command))).reply, Reply::Done);
}

/// A job whose template renders the variable `db`.
fn job() -> Job {
    let mut job = testing::job("web", 1);
    let variable_indexes = [("db@default".to_owned(), 0)].into();
    job.task_groups[0].tasks[0].templates = vec![Template { variable_indexes, ..Template::default() }];
    job
}

/// The variable exists, and version 0 of the job names it.
fn log() -> Log {
    let mut log = Log::default();
    log.apply(Command::RaiseVersion(RaiseVersion { version: RULES }));
    let key = testing::root_key(RootKeyId::default(), RootKeyState::Active);
    let former = FormerKey { id: None, rekey: false };
    log.apply(Command::ChangeRootKeys(ChangeRootKeys::Add { key, former }));
    put(&mut log, 1);
    log.register(job(), 1);
    log
}

fn pinned(log: &Log) -> StateIndex {
    log.state.job(&key("web")).unwrap().pinned_variables().next().unwrap().index
}

fn roll_out(log: &mut Log, version: u64) {
    let command = RollOutVariables { key: key("web"), version, eval_id: eval_id(100 + u128::from(version)) };
    assert_eq!(log.apply(Command::RollOutVariables(command)).reply, Reply::Done);
}

fn former(log: &Log, index: StateIndex) -> Option<&Sealed> {
    log.state.former_items(&"default".into(), "db", index)
}

#[test]
fn a_job_version_keeps_the_items_that_it_names() {
    let mut log = log();
    let first = pinned(&log);
    assert_eq!((first, former(&log, first)), (log.state.items_index(&"default".into(), "db"), None));
    put(&mut log, 2);
    assert_eq!((pinned(&log), former(&log, first)), (first, Some(&sealed(1))));
    roll_out(&mut log, 0);
    let job = log.state.job(&key("web")).unwrap();
    assert_eq!((job.version, pinned(&log)), (1, log.state.items_index(&"default".into(), "db")));
    assert_eq!(log.eval(eval_id(100)).trigger, Trigger::JobRegister);
    assert_eq!(former(&log, first), Some(&sealed(1)), "version 0 is in the history");
    log.apply(Command::RevertJob(RevertJob {
        key: key("web"),
        to_version: 0,
        enforce_prior: None,
        eval_id: eval_id(3),
        submitter: None,
    }));
    assert_eq!(pinned(&log), first, "the earlier version comes with its variables");
    log.apply(deregister("web", true, 4));
    assert_eq!(log.state.named_items().count(), 0);
}

#[test]
fn the_same_job_file_is_a_new_version_only_if_the_variable_has_changed() {
    let mut log = log();
    log.register(job(), 2);
    assert_eq!(log.state.job(&key("web")).unwrap().version, 0);
    roll_out(&mut log, 0);
    assert_eq!(log.state.job(&key("web")).unwrap().version, 0);
    put(&mut log, 2);
    log.register(job(), 3);
    assert_eq!(log.state.job(&key("web")).unwrap().version, 1);
}
