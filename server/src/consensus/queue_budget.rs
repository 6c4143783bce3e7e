//! Refuses new batch work while too much of it is stored, so that a backlog cannot take the server's memory.
//!
//! The proposing server checks this, not `apply`: servers differ in their memory, and stored work must always load.

use orch_model::job::JobStatus;
use orch_model::{Job, JobKey, Namespace};
use orch_state::{Command, Rejection, RejectionKind, State};

/// Batch jobs may take this part of the server's memory.
const MEMORY_PART: u64 = 3;

/// The last tenth of the budget is for namespaces that have less than this part of it, so that none locks the others out.
const SMALL_PART: u64 = 100;

/// A batch job that a command stores.
struct NewWork<'c> {
    namespace: &'c Namespace,
    /// Whether one more job will wait.
    is_further_job: bool,
}

/// Fails if `command` adds batch work to a queue that is full, on a server with `memory` bytes.
pub(super) fn check(state: &State, command: &Command, memory: u64) -> Result<(), Rejection> {
    let Some(NewWork { namespace, is_further_job }) = new_work(state, command) else { return Ok(()) };
    let own = state.backlog_of(namespace);
    let max_waiting = state.namespace_queue(namespace).max_waiting();
    if is_further_job && own.waiting >= u64::from(max_waiting) {
        let cause = format!("namespace {namespace:?} has its limit of {max_waiting} waiting jobs");
        return Err(too_many(&cause, "`orch job queue -cancel`"));
    }
    let budget = memory / MEMORY_PART;
    let is_small = |bytes: &u64| *bytes < budget / SMALL_PART;
    let sizes = state.backlogs().map(|backlog| backlog.bytes);
    // Others may be far beyond their part: a job can be large, and stopping one stores another version.
    let is_full = if is_small(&own.bytes) {
        sizes.filter(is_small).sum::<u64>() >= budget / 10
    } else {
        sizes.sum::<u64>() >= budget / 10 * 9
    };
    if is_full {
        let cause = format!("waiting and ended batch jobs have a third of the server's {} MiB of memory", memory >> 20);
        return Err(too_many(&cause, "`orch job queue -cancel` and then `orch system gc`"));
    }
    Ok(())
}

fn too_many(cause: &str, remedy: &str) -> Rejection {
    let message = format!("the queue is full: {cause}; retry later, or make room with {remedy}");
    Rejection::new(RejectionKind::TooMany, message)
}

fn new_work<'c>(state: &State, command: &'c Command) -> Option<NewWork<'c>> {
    let child_in = |namespace| Some(NewWork { namespace, is_further_job: true });
    let version_of = |job: &Job, namespace| {
        let has_ended = state.job_row(&job.key()).is_none_or(|row| row.status == JobStatus::Dead);
        (job.is_batch() && !job.is_template()).then_some(NewWork { namespace, is_further_job: has_ended })
    };
    let rerun_of = |key: &'c JobKey| version_of(state.job(key)?, &key.namespace);
    match command {
        Command::DispatchJob(dispatch) => match state.child_with_token(&dispatch.job, &dispatch.idempotency_token) {
            // A repeated dispatch only learns the ID of its child.
            Some(_) => None,
            None => child_in(&dispatch.job.namespace),
        },
        Command::LaunchJob(launch) => child_in(&launch.job.namespace),
        Command::RegisterJob(register) if register.job.stop || register.job.is_template() => {
            // Users must be able to stop a job, and to change the limits of a parent.
            let is_new = register.job.is_batch() && state.job(&register.job.key()).is_none();
            is_new.then_some(NewWork { namespace: &register.job.namespace, is_further_job: false })
        }
        Command::RegisterJob(register) => version_of(&register.job, &register.job.namespace),
        Command::RevertJob(revert) => rerun_of(&revert.key),
        Command::RetryJob(retry) => rerun_of(&retry.key),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use orch_model::namespace::NamespaceSpec;
    use orch_model::queue::NamespaceQueue;
    use orch_model::{EvalId, Job, testing};
    use orch_scheduler::what_if::commit;
    use orch_state::commands::{ChangeQueue, FormCluster, PutNamespace, QueueChange, RegisterJob};
    use uuid::Uuid;

    use super::*;

    fn cluster(max_waiting: u32) -> State {
        let mut state = State::default();
        let form = FormCluster { cluster_id: orch_model::ids::ClusterId::default(), version: orch_state::RULES };
        commit(&mut state, Command::FormCluster(form));
        for name in ["ci", "lab"] {
            let queue = NamespaceQueue { weight: 0, max_waiting };
            let namespace = NamespaceSpec { queue, ..NamespaceSpec::named(&name.into()) };
            commit(&mut state, Command::PutNamespace(PutNamespace { namespace: namespace.into() }));
        }
        state
    }

    fn run(namespace: &str, kind: &str, number: u64) -> Command {
        let job = Job { namespace: namespace.into(), r#type: kind.into(), ..testing::job(&format!("job-{number}"), 1) };
        Command::RegisterJob(Box::new(RegisterJob::new(job, EvalId::from_uuid(Uuid::from_u128(number.into())))))
    }

    /// Submits batch jobs to the namespace `ci` until one is refused. Returns their number and the reason.
    fn fill(state: &mut State, memory: u64) -> (u64, String) {
        for number in 0..1000 {
            let command = run("ci", "batch", number);
            if let Err(rejection) = check(state, &command, memory) {
                assert_eq!(rejection.kind, RejectionKind::TooMany);
                return (number, rejection.message);
            }
            commit(state, command);
        }
        panic!("no job is refused");
    }

    #[test]
    fn a_full_namespace_takes_services_and_updates_but_no_new_batch_job() {
        let mut state = cluster(3);
        let (accepted, reason) = fill(&mut state, u64::MAX);
        assert!(accepted == 3 && reason.contains("namespace \"ci\" has its limit of 3 waiting jobs"), "{reason}");
        for allowed in [run("ci", "service", 9), run("ci", "batch", 0), run("lab", "batch", 9)] {
            assert_eq!(check(&state, &allowed, u64::MAX), Ok(()));
        }
    }

    #[test]
    fn cancelled_jobs_count_until_they_are_collected() {
        let mut state = cluster(0);
        let memory = 3 << 20;
        fill(&mut state, memory);
        let change = QueueChange::Cancel(state.jobs().map(|row| row.job.id.clone()).collect());
        commit(&mut state, Command::ChangeQueue(ChangeQueue { namespace: "ci".into(), change }));
        assert_eq!(state.backlog_of(&"ci".into()).waiting, 0);
        assert!(check(&state, &run("ci", "batch", 5000), memory).is_err());
        assert_eq!(check(&state, &run("lab", "batch", 0), memory), Ok(()));
    }

    #[test]
    fn one_namespace_does_not_get_all_of_the_memory_budget() {
        let mut state = cluster(0);
        let memory = 6 << 20;
        let (accepted, reason) = fill(&mut state, memory);
        assert!(accepted >= 100 && reason.contains("6 MiB"), "{accepted}: {reason}");
        assert!(check(&state, &run("ci", "batch", 0), memory).is_err(), "an update may be larger");
        assert_eq!(check(&state, &run("lab", "batch", 0), memory), Ok(()));
    }
}
