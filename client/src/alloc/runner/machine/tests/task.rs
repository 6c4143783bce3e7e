use orch_model::Nanos;
use orch_model::allocation::TaskRunState;
use orch_model::job::{JobType, LifecycleKind};

use super::{START, TIMEOUT, events, exit, handle, policy, timing, tracker};
use crate::alloc::hooks::PrepareError;
use crate::alloc::runner::machine::task::TaskMachine;
use crate::alloc::runner::machine::{KillReason, StopTiming, TaskAction, TaskInput};

fn fresh(attempts: i64, kind: JobType) -> TaskMachine {
    TaskMachine::new(timing(), tracker(attempts, kind, LifecycleKind::Main), START)
}

fn running(attempts: i64, kind: JobType) -> TaskMachine {
    let mut task = fresh(attempts, kind);
    for event in [TaskInput::PermitStart, TaskInput::Prepared, TaskInput::Started(handle(0))] {
        task.step(START, event);
    }
    assert_eq!(task.running(), Some(0));
    task
}

#[test]
fn a_started_task_is_saved_and_its_exit_awaited() {
    let mut task = fresh(0, JobType::Service);
    assert_eq!(task.step(START, TaskInput::PermitStart), [TaskAction::Prepare { run: 0 }]);
    assert_eq!(task.step(START, TaskInput::Prepared), [TaskAction::Start { run: 0 }]);
    assert_eq!(task.state().state, TaskRunState::Pending);
    assert_eq!(task.step(START, TaskInput::Started(handle(0))), [TaskAction::Save, TaskAction::Wait { run: 0 }]);
    assert_eq!(task.state().state, TaskRunState::Running);
    assert_eq!(task.stored().handle, Some(handle(0)));
}

#[test]
fn a_failed_task_restarts_after_the_delay() {
    let mut task = running(1, JobType::Service);
    assert_eq!(task.step(START, exit(0, 1)), [TaskAction::Destroy { run: 0 }, TaskAction::Save]);
    assert_eq!((task.state().state, task.state().restarts), (TaskRunState::Pending, 1));
    let deadline = task.deadline().unwrap();
    assert!(deadline >= START.plus(Nanos::from_secs(10)));
    assert_eq!(task.step(START, TaskInput::Timer), []);
    assert_eq!(task.step(deadline, TaskInput::Timer), [TaskAction::Prepare { run: 1 }]);
    task.step(deadline, TaskInput::Prepared);
    task.step(deadline, TaskInput::Started(handle(1)));
    assert_eq!(task.step(deadline, exit(0, 1)), [], "the exit of an earlier run is ignored");
    task.step(deadline, exit(1, 1));
    assert!(task.is_dead() && task.state().failed);
    assert_eq!(events(&task).last(), Some(&"Not Restarting"));
}

#[test]
fn a_successful_batch_task_is_not_restarted() {
    let mut task = running(3, JobType::Batch);
    task.step(START, exit(0, 0));
    assert!(task.is_dead() && task.state().succeeded());
}

#[test]
fn a_killed_task_ends_once_it_exited_and_the_driver_stopped_it_in_either_order() {
    for order in [[exit(0, 0), TaskInput::Stopped { run: 0 }], [TaskInput::Stopped { run: 0 }, exit(0, 0)]] {
        let mut task = running(3, JobType::Service);
        let actions = task.step(START, TaskInput::Kill(KillReason::Requested));
        assert_eq!(actions, [TaskAction::Save, TaskAction::Stop { run: 0, timeout: TIMEOUT }]);
        let [first, second] = order;
        task.step(START, first);
        assert!(!task.is_dead());
        assert_eq!(task.step(START, second), [TaskAction::Destroy { run: 0 }, TaskAction::Save]);
        assert!(task.is_dead() && !task.state().failed);
        assert_eq!(events(&task), ["Received", "Task Setup", "Started", "Killing", "Terminated", "Killed"]);
    }
}

#[test]
fn a_kill_during_the_start_takes_effect_after_it() {
    let mut task = fresh(3, JobType::Service);
    task.step(START, TaskInput::PermitStart);
    task.step(START, TaskInput::Prepared);
    assert_eq!(task.step(START, TaskInput::Kill(KillReason::Requested)), []);
    let actions = task.step(START, TaskInput::Started(handle(0)));
    assert!(actions.contains(&TaskAction::Stop { run: 0, timeout: TIMEOUT }), "{actions:?}");

    let mut task = fresh(3, JobType::Service);
    task.step(START, TaskInput::PermitStart);
    task.step(START, TaskInput::Kill(KillReason::Requested));
    assert_eq!(task.step(START, TaskInput::Prepared), [TaskAction::Save]);
    assert!(task.is_dead());
}

#[test]
fn a_failed_stop_is_retried_with_backoff_until_the_task_is_abandoned() {
    let mut task = running(0, JobType::Service);
    task.step(START, TaskInput::Kill(KillReason::Requested));
    let mut now = START;
    for seconds in [5, 20, 80, 120] {
        task.step(now, TaskInput::StopFailed { run: 0, message: "no".into() });
        let next = task.deadline().unwrap();
        assert_eq!(next.since(now), Nanos::from_secs(seconds));
        now = next;
        let again = TaskAction::Stop { run: 0, timeout: timing().kill_timeout };
        assert_eq!(task.step(now, TaskInput::Timer), [again], "the signal is sent again");
    }
    task.step(now, TaskInput::StopFailed { run: 0, message: "no".into() });
    assert!(task.is_dead() && task.state().failed);
}

#[test]
fn a_kill_cancels_the_start() {
    let mut task = fresh(3, JobType::Service);
    task.step(START, TaskInput::PermitStart);
    task.step(START, TaskInput::Prepared);
    assert!(!task.is_cancelled());
    task.step(START, TaskInput::Kill(KillReason::Requested));
    assert!(task.is_cancelled());
    task.step(START, TaskInput::Cancelled);
    assert!(task.is_dead() && !task.state().failed);
}

#[test]
fn a_manual_restart_does_not_count_against_the_policy() {
    let mut task = running(0, JobType::Service);
    task.step(START, TaskInput::Restart { reason: "User requested task to restart".into() });
    task.step(START, TaskInput::Stopped { run: 0 });
    let actions = task.step(START, exit(0, 0));
    assert_eq!(actions, [TaskAction::Destroy { run: 0 }, TaskAction::Prepare { run: 1 }, TaskAction::Save]);
    assert_eq!(task.state().restarts, 1);
}

#[test]
fn setup_errors_are_retried_but_invalid_tasks_fail_immediately() {
    let mut invalid = fresh(3, JobType::Service);
    invalid.step(START, TaskInput::PermitStart);
    invalid.step(START, TaskInput::PrepareFailed(PrepareError::Invalid("no".into())));
    assert!(invalid.is_dead() && invalid.state().failed);
    let mut setup = fresh(3, JobType::Service);
    setup.step(START, TaskInput::PermitStart);
    setup.step(START, TaskInput::PrepareFailed(PrepareError::Setup("disk".into())));
    assert!(setup.deadline().is_some());
}

/// A task that was running when the agent restarted.
fn restored(attempts: i64, rebooted: bool) -> TaskMachine {
    let stored = running(1, JobType::Service).stored();
    let mut task =
        TaskMachine::restore(timing(), tracker(attempts, JobType::Service, LifecycleKind::Main), stored, rebooted);
    assert!(task.is_recovering());
    assert_eq!(task.step(START, TaskInput::Restore), [TaskAction::Recover(handle(0))]);
    task
}

#[test]
fn a_recovered_task_has_no_new_events() {
    let mut task = restored(1, false);
    assert_eq!(task.step(START, TaskInput::Recovered), [TaskAction::Save, TaskAction::Wait { run: 0 }]);
    assert!(!task.is_recovering());
    assert_eq!(events(&task), ["Received", "Task Setup", "Started"]);
}

#[test]
fn a_lost_task_restarts_by_policy_or_always_after_a_reboot() {
    let gone = || TaskInput::RecoverFailed { gone: true, message: "gone".into() };
    let mut task = restored(0, false);
    task.step(START, gone());
    assert!(task.is_dead() && task.state().failed);
    assert_eq!(events(&task), ["Received", "Task Setup", "Started", "Failed Restoring Task", "Not Restarting"]);

    let mut task = restored(0, true);
    task.step(START, gone());
    assert_eq!(task.step(START, TaskInput::PermitStart), [TaskAction::Prepare { run: 1 }]);
}

#[test]
fn a_task_that_its_driver_reports_as_killed_by_the_reboot_restarts_at_once() {
    let mut task = restored(0, true);
    task.step(START, TaskInput::Recovered);
    let status = orch_driver::ExitStatus { code: Some(255), ..Default::default() };
    task.step(START, TaskInput::Exited { run: 0, status });
    assert_eq!(task.step(START, TaskInput::PermitStart), [TaskAction::Prepare { run: 1 }]);
}

#[test]
fn an_interrupted_task_has_not_succeeded_even_if_the_agent_has_restarted_twice_since_the_boot() {
    for runs_once in [false, true] {
        let batch = || tracker(0, JobType::Batch, LifecycleKind::Main);
        let stored = TaskMachine::restore(timing(), batch(), running(0, JobType::Batch).stored(), true).stored();
        let mut task = TaskMachine::restore(timing(), batch(), stored, false);
        if runs_once {
            task.run_only_once();
        }
        for input in [TaskInput::Restore, TaskInput::Recovered, exit(0, 0)] {
            task.step(START, input);
        }
        let next = task.step(START, TaskInput::PermitStart);
        assert_eq!((next == [TaskAction::Prepare { run: 1 }], task.state().failed), (!runs_once, runs_once));
    }
}

#[test]
fn recovery_is_retried_if_the_driver_fails() {
    let mut task = restored(1, false);
    task.step(START, TaskInput::RecoverFailed { gone: false, message: "busy".into() });
    assert_eq!(task.step(task.deadline().unwrap(), TaskInput::Timer), [TaskAction::Recover(handle(0))]);
}

#[test]
fn every_start_needs_the_permission_of_the_lifecycle() {
    let mut task = restored(1, false);
    task.step(START, TaskInput::Recovered);
    task.step(START, exit(0, 1));
    let deadline = task.deadline().unwrap();
    assert_eq!(task.step(deadline, TaskInput::Timer), [], "not permitted yet");
    assert_eq!(task.deadline(), None);
    assert_eq!(task.step(deadline, TaskInput::PermitStart), [TaskAction::Prepare { run: 1 }]);
    assert_eq!(task.step(deadline, TaskInput::PermitStart), [], "already preparing");
}

#[test]
fn the_kill_signal_follows_the_shutdown_delay() {
    let mut task = running(3, JobType::Service);
    let delay = Nanos::from_secs(20);
    task.update_settings(StopTiming { shutdown_delay: delay, ..timing() }, policy(3));
    assert_eq!(task.step(START, TaskInput::Kill(KillReason::Requested)), [TaskAction::Save]);
    assert_eq!(task.running(), Some(0), "the task runs until the delay is over");
    assert_eq!(task.deadline(), Some(START.plus(delay)));
    assert_eq!(task.step(START.plus(Nanos::from_secs(19)), TaskInput::Timer), []);
    // The delay is cancelled.
    task.update_settings(StopTiming { shutdown_delay: delay, no_delay: true, ..timing() }, policy(3));
    let later = START.plus(Nanos::from_secs(19));
    assert_eq!(task.step(later, TaskInput::Timer), [TaskAction::Save, TaskAction::Stop { run: 0, timeout: TIMEOUT }]);
    let waited = ["Killing", "Waiting for shutdown delay", "Skipping shutdown delay"];
    assert_eq!(events(&task), [["Received", "Task Setup", "Started"], waited].concat());
}

#[test]
fn a_task_that_exits_during_the_shutdown_delay_counts_as_killed() {
    let mut task = running(3, JobType::Service);
    task.update_settings(StopTiming { shutdown_delay: Nanos::from_secs(20), ..timing() }, policy(3));
    task.step(START, TaskInput::Kill(KillReason::Requested));
    task.step(START, exit(0, 1));
    assert!(task.is_dead() && !task.state().failed);
}

#[test]
fn a_shutdown_skips_the_shutdown_delay() {
    let mut task = running(3, JobType::Service);
    task.update_settings(StopTiming { shutdown_delay: Nanos::from_secs(20), ..timing() }, policy(3));
    let actions = task.step(START, TaskInput::Kill(KillReason::Shutdown));
    assert_eq!(actions, [TaskAction::Save, TaskAction::Stop { run: 0, timeout: TIMEOUT }]);
}

#[test]
fn restart_all_revives_dead_tasks_and_waits_for_permission() {
    let all = || TaskInput::RestartAll { reason: "User requested task to restart".into() };
    let mut dead = running(0, JobType::Batch);
    dead.step(START, exit(0, 0));
    assert_eq!(dead.step(START, all()), [TaskAction::Save]);
    assert!(!dead.is_dead());
    assert_eq!(dead.step(START, TaskInput::PermitStart), [TaskAction::Prepare { run: 1 }]);

    let mut runs = running(0, JobType::Service);
    runs.step(START, all());
    runs.step(START, TaskInput::Stopped { run: 0 });
    assert_eq!(runs.step(START, exit(0, 0)), [TaskAction::Destroy { run: 0 }, TaskAction::Save]);
    assert_eq!(runs.step(START, TaskInput::PermitStart), [TaskAction::Prepare { run: 1 }]);
    assert_eq!(events(&runs)[3..], ["Restart Signaled", "Terminated", "Restarting"]);

    let mut preparing = fresh(0, JobType::Service);
    preparing.step(START, TaskInput::PermitStart);
    preparing.step(START, all());
    assert_eq!(preparing.step(START, TaskInput::Prepared), [], "it waits for a new permission");
    assert_eq!(preparing.step(START, TaskInput::PermitStart), [TaskAction::Prepare { run: 0 }]);
}
