//! Jobs: registration, stopping, purging, evaluation, status and summary.

use orch_model::job::JobStatus;
use orch_model::operator::SchedulerConfig;

use super::*;
use crate::{RULES_WITH_JOB_CHECKS, Scope, Submission, Table};

fn versions(log: &Log, job: &str) -> Vec<u64> {
    log.state.job_versions(&key(job)).map(|job| job.version).collect()
}

#[test]
fn registering_a_job_sets_its_indexes_and_creates_an_evaluation() {
    let mut log = Log::with_nodes(1);
    let applied = log.register(testing::job("web", 2), 1);
    let job = log.state.job(&key("web")).unwrap();
    assert_eq!((job.version, job.create_index, job.job_modify_index), (0, applied.index, applied.index));
    assert_eq!((job.submit_time, log.row("web").status), (log.state.now(), JobStatus::Pending));
    let follows = Reply::Job { eval_id: Some(eval_id(1)), job_modify_index: applied.index };
    assert_eq!(applied.reply, follows);
    let eval = log.eval(eval_id(1));
    assert_eq!(
        (eval.status, eval.trigger, eval.create_index),
        (EvalStatus::Pending, Trigger::JobRegister, applied.index)
    );
    assert_eq!(applied.changes.evals, [Arc::clone(eval)]);
    for scope in [
        Scope::Table(Table::Jobs),
        Scope::Namespace(Table::Jobs, "default".into()),
        Scope::Job(Table::Jobs, key("web")),
        Scope::Job(Table::Evals, key("web")),
        Scope::Eval(eval_id(1)),
    ] {
        assert!(applied.changes.scopes.contains(&scope), "{scope:?} was written");
        assert_eq!(log.state.scope_index(&scope), applied.index, "{scope:?}");
    }
    assert_eq!(
        log.state.scope_index(&Scope::Job(Table::Jobs, key("other"))),
        applied.index,
        "a missing job has the index of its table"
    );
}

#[test]
fn a_purge_is_remembered_also_in_snapshots_once_all_servers_know_of_that() {
    let mut log = Log::default();
    for (eval, id) in (1..).zip(["early", "stopped", "web/dispatch-1"]) {
        log.register(testing::job(id, 1), eval);
    }
    log.apply_under(8, deregister("early", true, 4));
    log.apply(deregister("stopped", false, 5));
    let index = log.apply(deregister("web/dispatch-1", true, 6)).index;
    let mut saved = Vec::new();
    crate::snapshot::write(&log.state, &mut saved).unwrap();
    let state = crate::snapshot::read(&mut &saved[..]).unwrap();
    assert_eq!(["early", "stopped", "web/dispatch-1"].map(|id| state.purge_index(&key(id)).0), [0, 0, index.0]);
    assert_eq!(["we", "web"].map(|id| state.purged_children(&key(id)).count()), [0, 1]);
    assert_eq!(state.last_purge(), index);
}

#[test]
fn a_registration_delivered_twice_gets_the_same_reply_and_changes_nothing() {
    let mut log = Log::default();
    let first = log.register(testing::job("web", 2), 1);
    log.register(testing::job("web", 3), 2);
    let again = log.register(testing::job("web", 2), 1);
    assert_eq!(again.reply, first.reply);
    assert_eq!(log.state.job(&key("web")).unwrap().task_groups[0].count, 3);
    assert_eq!(versions(&log, "web"), [0, 1]);
    assert!(again.changes.evals.is_empty() && again.changes.scopes.is_empty());
}

#[test]
fn registering_an_unchanged_job_creates_an_evaluation_but_no_version() {
    let mut log = Log::default();
    let first = log.register(testing::job("web", 2), 1);
    let placed = log.row("web").placed_index;
    let same = log.register(testing::job("web", 2), 2);
    assert_eq!(same.reply, Reply::Job { eval_id: Some(eval_id(2)), job_modify_index: first.index });
    assert_eq!(versions(&log, "web"), [0]);
    assert_eq!(log.row("web").placed_index, placed, "earlier plans are still valid");
}

#[test]
fn a_registration_can_enforce_the_index_of_the_stored_job() {
    let mut log = Log::default();
    let enforced = |job: Job, eval: u128, index: u64| {
        let Command::RegisterJob(mut command) = register(job, eval) else { panic!("not a registration") };
        command.enforce_index = Some(StateIndex(index));
        Command::RegisterJob(command)
    };
    let missing = log.apply(enforced(testing::job("web", 1), 1, 9));
    assert_eq!(rejected(&missing), Some(RejectionKind::Conflict));
    assert!(log.state.job(&key("web")).is_none() && log.state.eval(&eval_id(1)).is_none());
    let new = log.apply(enforced(testing::job("web", 1), 2, 0));
    assert_eq!(rejected(&new), None);
    for (eval, wanted, conflict) in [(3, 0, true), (4, new.index.0 + 1, true), (5, new.index.0, false)] {
        let applied = log.apply(enforced(testing::job("web", 2), eval, wanted));
        assert_eq!(rejected(&applied).is_some(), conflict, "index {wanted}");
    }
    assert_eq!(versions(&log, "web"), [0, 1]);
}

#[test]
fn the_type_of_a_stored_job_cannot_change() {
    let mut log = Log::default();
    let batch = Job { r#type: "batch".into(), ..testing::job("web", 2) };
    log.register(testing::job("web", 2), 1);
    let applied = log.apply_under(RULES_WITH_JOB_CHECKS, register(batch.clone(), 2));
    let Reply::Rejected(refusal) = applied.reply else { panic!("it was accepted") };
    assert_eq!(refusal.kind, RejectionKind::Conflict);
    let reason = "type: the type of a job cannot change from \"service\" to \"batch\"";
    assert!(refusal.message.contains(reason), "{refusal}");
    assert_eq!(log.state.job(&key("web")).unwrap().r#type, "service");
    // Entries of older rules are applied as before.
    let mut log = Log::default();
    log.register(testing::job("web", 2), 1);
    log.apply_under(RULES_WITH_JOB_CHECKS - 1, register(batch, 2));
    assert_eq!(log.state.job(&key("web")).unwrap().r#type, "batch");
}

#[test]
fn a_registration_can_preserve_the_counts_and_resources_of_the_stored_job() {
    let mut log = Log::default();
    log.register(testing::job("web", 2), 1);
    let scaled = testing::job("web", 7);
    log.register(scaled.clone(), 2);
    let mut wanted = testing::job("web", 3);
    wanted.task_groups[0].tasks[0].env.insert("VERSION".into(), "2".into());
    wanted.task_groups[0].tasks[0].resources = None;
    let register = |counts, resources, eval| {
        let plain = RegisterJob::new(wanted.clone(), eval_id(eval));
        Command::RegisterJob(Box::new(RegisterJob { preserve_counts: counts, preserve_resources: resources, ..plain }))
    };
    log.apply(register(true, true, 3));
    let group = &log.state.job(&key("web")).unwrap().task_groups[0];
    assert_eq!((group.count, group.tasks[0].env["VERSION"].as_str()), (7, "2"));
    assert_eq!(group.tasks[0].resources, scaled.task_groups[0].tasks[0].resources);
    log.apply(register(false, false, 4));
    let group = &log.state.job(&key("web")).unwrap().task_groups[0];
    assert_eq!((group.count, &group.tasks[0].resources), (3, &None));
}

#[test]
fn old_versions_are_removed_with_their_source_but_allocations_keep_theirs() {
    let mut log = Log::with_nodes(1);
    let submit = |count: i64| {
        let Command::RegisterJob(mut command) = register(testing::job("web", count), u128::try_from(count).unwrap())
        else {
            panic!("not a registration")
        };
        command.submission = Some(Submission { source: format!("count = {count}"), ..Submission::default() });
        Command::RegisterJob(command)
    };
    log.apply(submit(1));
    let first = log.state.job(&key("web")).unwrap().version_key();
    log.place("web", 1, &[(1, 1)]);
    for count in 2..=8 {
        log.apply(submit(count));
    }
    assert_eq!(versions(&log, "web"), [2, 3, 4, 5, 6, 7]);
    assert!(log.state.submission(&first).is_none() && log.state.job_version(&first).is_none());
    let newest = log.state.job(&key("web")).unwrap().version_key();
    assert_eq!(log.state.submission(&newest).unwrap().source, "count = 8");
    assert_eq!(log.alloc(1).job.task_groups[0].count, 1);
}

#[test]
fn registration_can_be_disabled() {
    let mut log = Log::default();
    let set = |config, check_index| Command::SetSchedulerConfig(SetSchedulerConfig { config, check_index });
    let closed = SchedulerConfig { reject_job_registration: true, ..SchedulerConfig::default() };
    let written = log.apply(set(closed.clone(), None));
    assert_eq!(rejected(&log.register(testing::job("web", 1), 1)), Some(RejectionKind::Forbidden));
    assert!(log.state.job(&key("web")).is_none());
    let old = log.apply(set(SchedulerConfig::default(), Some(StateIndex(0))));
    assert_eq!(rejected(&old), Some(RejectionKind::Conflict));
    log.apply(set(SchedulerConfig::default(), Some(written.index)));
    assert_eq!(rejected(&log.register(testing::job("web", 1), 1)), None);
    assert_eq!(log.state.meta().scheduler.create_index, written.index);
}

#[test]
fn stopping_a_job_creates_a_version_and_stopping_it_again_only_an_evaluation() {
    let mut log = Log::default();
    assert_eq!(rejected(&log.apply(deregister("web", false, 9))), Some(RejectionKind::NotFound));
    log.register(testing::job("web", 1), 1);
    let before = log.row("web").placed_index;
    let stopped = log.apply(deregister("web", false, 2));
    assert!(log.row("web").job.stop && log.row("web").placed_index > before);
    assert_eq!(log.row("web").job.version, 1);
    let again = log.apply(deregister("web", false, 3));
    assert_eq!(again.reply, Reply::Job { eval_id: Some(eval_id(3)), job_modify_index: stopped.index });
    assert_eq!(log.apply(deregister("web", false, 2)).reply, stopped.reply);
    assert_eq!(versions(&log, "web"), [0, 1]);
    log.register(testing::job("web", 1), 4);
    assert!(!log.row("web").job.stop, "registering it again starts it");
    assert_eq!(log.row("web").job.version, 2);
}

#[test]
fn a_job_registered_after_a_purge_counts_the_remaining_allocations_and_evaluations() {
    let mut log = Log::with_nodes(1);
    log.register(testing::job("web", 1), 1);
    log.place("web", 1, &[(1, 1)]);
    let purged = log.apply(deregister("web", true, 2));
    assert!(log.state.job(&key("web")).is_none() && versions(&log, "web").is_empty());
    assert!(purged.changes.scopes.contains(&Scope::Job(Table::Jobs, key("web"))));
    assert_eq!(log.eval(eval_id(2)).trigger, Trigger::JobDeregister);
    assert_eq!(log.alloc(1).desired, orch_model::allocation::DesiredStatus::Run, "the evaluation stops it");
    assert_eq!(log.apply(deregister("web", true, 2)).reply, purged.reply);
    let again = log.register(testing::job("web", 1), 3);
    let row = log.row("web");
    assert_eq!((row.job.create_index, row.job.version, row.live_allocs, row.live_evals), (again.index, 0, 1, 3));
}

#[test]
fn a_forced_evaluation_delivered_twice_is_created_once() {
    let mut log = Log::default();
    let evaluate = || Command::EvaluateJob(EvaluateJob { job: key("web"), eval_id: eval_id(2) });
    assert_eq!(rejected(&log.apply(evaluate())), Some(RejectionKind::NotFound));
    log.register(testing::job("web", 1), 1);
    let first = log.apply(evaluate());
    log.complete(eval_id(2));
    log.register(testing::job("web", 5), 3);
    assert_eq!(log.apply(evaluate()).reply, first.reply);
    log.apply(deregister("web", true, 4));
    assert_eq!(log.apply(evaluate()).reply, first.reply);
    assert_eq!(log.eval(eval_id(2)).status, EvalStatus::Complete);
}

#[test]
fn a_job_is_pending_until_it_is_placed_and_dead_once_all_has_ended() {
    let mut log = Log::with_nodes(1);
    let status = |log: &Log| log.row("web").status;
    log.register(testing::job("web", 1), 1);
    assert_eq!(status(&log), JobStatus::Pending);
    log.place("web", 1, &[(1, 1)]);
    assert_eq!(status(&log), JobStatus::Running);
    log.complete(eval_id(1));
    assert_eq!(status(&log), JobStatus::Running);
    let follow_up = log.report(1, ClientStatus::Failed);
    assert_eq!(status(&log), JobStatus::Pending, "an evaluation of the failure is pending");
    log.complete(follow_up[0]);
    assert_eq!(status(&log), JobStatus::Dead);
    log.register(testing::job("web", 1), 2);
    assert_eq!(status(&log), JobStatus::Pending);
}

#[test]
fn the_summary_counts_allocations_by_status_and_queued_instances() {
    let mut log = Log::with_nodes(1);
    log.register(testing::job("web", 4), 1);
    log.place("web", 1, &[(1, 1), (2, 1), (3, 1)]);
    let counts = |log: &Log| log.row("web").summary["web"];
    assert_eq!((counts(&log).starting, counts(&log).running), (3, 0));
    log.report(1, ClientStatus::Running);
    log.report(2, ClientStatus::Running);
    log.report(2, ClientStatus::Failed);
    log.report(3, ClientStatus::Complete);
    assert_eq!((counts(&log).starting, counts(&log).running), (0, 1));
    assert_eq!((counts(&log).failed, counts(&log).complete), (1, 1));
    let mut done = (**log.eval(eval_id(1))).clone();
    done.status = EvalStatus::Complete;
    let mut outcome = orch_model::evaluation::EvalOutcome::default();
    outcome.queued.insert("web".into(), 1);
    done.outcome = Some(Arc::new(outcome));
    let before = log.row("web").summary_index;
    log.apply(Command::PutEvals(PutEvals { evals: vec![done] }));
    assert_eq!(counts(&log).queued, 1);
    assert!(log.row("web").summary_index > before);
    let follow_up = log.report(1, ClientStatus::Failed);
    let mut canceled = (**log.eval(follow_up[0])).clone();
    canceled.status = EvalStatus::Canceled;
    canceled.outcome = Some(Arc::default());
    log.apply(Command::PutEvals(PutEvals { evals: vec![canceled] }));
    assert_eq!(counts(&log).queued, 1, "the outcome of a cancelled evaluation is outdated");
}

#[test]
fn an_evaluation_never_changes_after_its_end_and_never_moves_to_another_job() {
    let mut log = Log::default();
    log.register(testing::job("web", 1), 1);
    log.register(testing::job("api", 1), 2);
    log.apply(Command::PutEvals(PutEvals { evals: vec![pending_eval(1, "api")] }));
    assert_eq!(log.eval(eval_id(1)).job_id.as_str(), "web");
    let created = log.eval(eval_id(1)).create_index;
    log.complete(eval_id(1));
    log.apply(Command::PutEvals(PutEvals { evals: vec![pending_eval(1, "web")] }));
    let eval = log.eval(eval_id(1));
    assert_eq!((eval.status, eval.create_index), (EvalStatus::Complete, created));
    assert_eq!(log.row("web").live_evals, 0);
}
