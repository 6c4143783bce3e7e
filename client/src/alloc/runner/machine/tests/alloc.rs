//! Groups of tasks: the order of starts and stops.

use orch_model::Nanos;
use orch_model::allocation::ClientStatus;
use orch_model::job::{JobType, LifecycleKind};

use super::simulation::Simulation;
use super::{START, timing};
use crate::alloc::runner::machine::{AllocInput, KillReason, StopTiming, TaskInput};

const EVERYTHING: &str = "init:pre side:pre+ app:main ping:post mesh:post+ bye:stop";

#[test]
fn tasks_start_in_lifecycle_order() {
    for (group, script) in [
        ("a:main b:main", "+a +b"),
        ("init:pre a:main", "+init; init=0 +a"),
        ("a:main init:pre second:pre", "+init +second; init=0; second=0 +a"),
        ("side:pre+ a:main", "+side +a"),
        ("init:pre side:pre+ a:main", "+init +side; init=0 +a"),
        ("a:main ping:post", "+a +ping"),
        ("init:pre a:main ping:post", "+init; init=0 +a +ping"),
        ("a:main mesh:post+", "+a +mesh"),
        ("a:main bye:stop", "+a"),
        (EVERYTHING, "+init +side; init=0 +app +ping +mesh; ping=0; app=0 -side -mesh +bye; bye=0"),
        ("a:main b:main bye:stop", "+a +b; a=0; b=0 +bye"),
        ("a:lead b:main side:pre+", "+side +a +b; a=0 -b -side"),
        ("a:main ping:post", "+a +ping; a=0; ping=0"),
        ("a:main side:pre+ ping:post", "+side +a +ping; a=0; ping=0 -side"),
    ] {
        let mut sim = Simulation::new(JobType::Batch, group);
        for (number, step) in script.split("; ").enumerate() {
            let (cause, expected) = match step.split_once('=') {
                None => (None, step),
                Some((name, rest)) => (Some(name), rest.strip_prefix("0").unwrap().trim_start()),
            };
            match cause {
                None => sim.step(AllocInput::Start),
                Some(name) => sim.exit(name, 0),
            }
            assert_eq!(sim.log(), expected, "{group}: step {number} of {script}");
        }
    }
}

#[test]
fn a_failed_task_stops_the_others_and_poststop_tasks_still_run() {
    for (group, fails, expected, after) in [
        ("init:pre a:main bye:stop", "init", "+bye", "bye"),
        ("side:pre+ a:main bye:stop", "side", "-a +bye", "bye"),
        ("a:main b:main side:pre+ bye:stop", "a", "-b -side +bye", "bye"),
        ("a:main ping:post bye:stop", "ping", "-a +bye", "bye"),
        ("a:main mesh:post+ bye:stop", "mesh", "-a +bye", "bye"),
        ("a:lead b:main bye:stop", "b", "-a +bye", "bye"),
    ] {
        let mut sim = Simulation::started(JobType::Service, group);
        sim.log();
        sim.exit(fails, 1);
        assert_eq!(sim.log(), expected, "{group}");
        assert_ne!(sim.status(), ClientStatus::Failed, "{group}: a poststop task still runs");
        sim.exit(after, 0);
        assert_eq!(sim.status(), ClientStatus::Failed, "{group}");
        assert!(sim.alloc.is_done(), "{group}");
    }
}

#[test]
fn main_tasks_are_killed_if_a_prestart_task_fails() {
    let mut sim = Simulation::started(JobType::Service, "init:pre a:main");
    sim.exit("init", 1);
    assert_eq!(sim.events("a"), ["Received", "Sibling Task Failed", "Killed"]);
    assert_eq!(sim.log(), "+init");
    assert_eq!(sim.status(), ClientStatus::Failed);
}

#[test]
fn the_leader_stops_first_then_tasks_then_sidecars_and_poststop_runs_last() {
    let mut sim = Simulation::started(JobType::Service, "side:pre+ a:lead b:main c:main mesh:post+ bye:stop");
    sim.log();
    sim.slow = ["a", "b", "c", "side", "mesh"].map(str::to_owned).into();
    sim.step(AllocInput::Stop(KillReason::Requested));
    assert_eq!(sim.log(), "-a");
    sim.finish_stop("a");
    assert_eq!(sim.log(), "-b -c");
    sim.finish_stop("c");
    assert_eq!(sim.log(), "");
    sim.finish_stop("b");
    assert_eq!(sim.log(), "-side -mesh");
    sim.finish_stop("side");
    assert_eq!(sim.log(), "");
    sim.finish_stop("mesh");
    assert_eq!(sim.log(), "+bye");
    assert_eq!(sim.status(), ClientStatus::Running);
    sim.step(AllocInput::Stop(KillReason::Requested));
    assert_eq!(sim.log(), "", "poststop tasks are not stopped");
    sim.exit("bye", 0);
    assert_eq!(sim.status(), ClientStatus::Complete);
}

#[test]
fn killed_tasks_have_an_event_with_the_reason() {
    let mut sim = Simulation::started(JobType::Batch, "a:lead b:main");
    sim.exit("a", 0);
    assert_eq!(sim.events("b")[3..], ["Leader Task Dead", "Killing", "Terminated", "Killed"]);
    assert_eq!(sim.status(), ClientStatus::Complete);

    let mut sim = Simulation::started(JobType::Batch, "a:main side:pre+");
    sim.exit("a", 0);
    assert_eq!(sim.events("side")[3..], ["Main Tasks Dead", "Killing", "Terminated", "Killed"]);
    assert_eq!(sim.status(), ClientStatus::Complete);

    // A failure takes precedence over the end of the leader.
    let mut sim = Simulation::started(JobType::Batch, "a:lead b:main");
    sim.exit("a", 1);
    assert!(sim.events("b").contains(&"Sibling Task Failed"));
    assert_eq!(sim.status(), ClientStatus::Failed);
}

#[test]
fn a_failed_poststop_task_fails_the_allocation_but_stops_no_other_task() {
    let mut sim = Simulation::started(JobType::Batch, "a:main bye:stop log:stop");
    sim.exit("a", 0);
    sim.log();
    sim.exit("bye", 1);
    assert_eq!((sim.log().as_str(), sim.status()), ("", ClientStatus::Running));
    sim.exit("log", 0);
    assert_eq!(sim.status(), ClientStatus::Failed);
}

#[test]
fn changed_files_restart_all_but_poststop_tasks() {
    let mut sim = Simulation::started(JobType::Service, "a:main bye:stop");
    let reload = |index| AllocInput::Task(index, TaskInput::Reload { reason: "changed".into() });
    sim.log();
    sim.step(reload(0));
    assert_eq!(sim.log(), "-a +a");
    sim.step(AllocInput::Stop(KillReason::Requested));
    assert_eq!(sim.log(), "-a +bye");
    sim.step(reload(1));
    assert_eq!(sim.log(), "");
    sim.exit("bye", 0);
    assert_eq!(sim.status(), ClientStatus::Complete);
}

#[test]
fn stopping_starts_only_poststop_tasks() {
    for (ends, expected) in [(vec![], "-init -side +bye"), (vec!["init"], "-app -ping -side -mesh +bye")] {
        let mut sim = Simulation::started(JobType::Service, EVERYTHING);
        for name in ends {
            sim.exit(name, 0);
        }
        sim.log();
        sim.step(AllocInput::Stop(KillReason::Requested));
        assert_eq!(sim.log(), expected);
        sim.exit("bye", 0);
        assert_eq!(sim.status(), ClientStatus::Complete);
    }
}

#[test]
fn poststop_tasks_are_skipped_before_the_first_start_and_on_shutdown() {
    let mut sim = Simulation::new(JobType::Service, EVERYTHING);
    sim.step(AllocInput::Stop(KillReason::Requested));
    sim.step(AllocInput::Start);
    assert_eq!(sim.log(), "");
    assert_eq!(sim.status(), ClientStatus::Complete);

    let mut sim = Simulation::started(JobType::Service, "a:main bye:stop");
    sim.step(AllocInput::Stop(KillReason::Shutdown));
    assert_eq!(sim.log(), "+a -a");
    assert!(sim.alloc.is_done());
}

#[test]
fn the_groups_shutdown_delay_passes_once_before_any_task_stops() {
    let mut sim = Simulation::started(JobType::Service, "a:lead b:main");
    sim.alloc.set_shutdown_delay(Nanos::from_secs(10));
    sim.log();
    sim.step(AllocInput::Stop(KillReason::Requested));
    assert_eq!(sim.alloc.deadline(), Some(START.plus(Nanos::from_secs(10))));
    sim.advance(9);
    assert_eq!(sim.log(), "");
    sim.advance(1);
    assert_eq!(sim.log(), "-a -b");
    assert_eq!(sim.alloc.deadline(), None);
}

#[test]
fn the_groups_shutdown_delay_can_be_shortened_and_is_skipped_if_nothing_runs() {
    let mut sim = Simulation::started(JobType::Service, "a:main");
    sim.alloc.set_shutdown_delay(Nanos::from_secs(10));
    sim.step(AllocInput::Stop(KillReason::Requested));
    sim.log();
    sim.alloc.set_shutdown_delay(Nanos::ZERO);
    sim.advance(0);
    assert_eq!(sim.log(), "-a");

    let mut sim = Simulation::new(JobType::Service, "a:main");
    sim.alloc.set_shutdown_delay(Nanos::from_secs(10));
    sim.step(AllocInput::Stop(KillReason::Requested));
    assert!(sim.alloc.is_done());
}

#[test]
fn a_tasks_shutdown_delay_follows_that_of_the_group() {
    let mut sim = Simulation::started(JobType::Service, "a:main");
    sim.alloc.set_shutdown_delay(Nanos::from_secs(10));
    let own = StopTiming { shutdown_delay: Nanos::from_secs(5), ..timing() };
    sim.alloc.tasks_mut()[0].machine.update_settings(own, super::policy(0));
    sim.log();
    sim.step(AllocInput::Stop(KillReason::Requested));
    for (secs, expected) in [(10, ""), (4, ""), (1, "-a")] {
        sim.advance(secs);
        assert_eq!(sim.log(), expected);
    }
}

#[test]
fn restarting_all_begins_with_the_first_stage_once_all_tasks_stopped() {
    let mut sim = Simulation::started(JobType::Service, "init:pre side:pre+ a:main ping:post bye:stop");
    sim.exit("init", 0);
    sim.exit("ping", 0);
    sim.log();
    sim.slow.insert("a".into());
    sim.step(AllocInput::RestartAll { reason: "User requested task to restart".into() });
    assert_eq!(sim.log(), "-side -a");
    assert_eq!(sim.status(), ClientStatus::Running);
    sim.finish_stop("a");
    assert_eq!(sim.log(), "+init +side");
    sim.exit("init", 0);
    assert_eq!(sim.log(), "+a +ping");
    assert!(
        sim.alloc
            .tasks()
            .iter()
            .all(|member| member.kind == LifecycleKind::Poststop || member.machine.state().restarts == 1)
    );
}

#[test]
fn a_stopping_allocation_is_not_restarted() {
    let mut sim = Simulation::started(JobType::Batch, "a:main bye:stop");
    sim.exit("a", 0);
    assert!(sim.alloc.is_stopping());
    sim.log();
    sim.step(AllocInput::RestartAll { reason: "User requested task to restart".into() });
    assert_eq!(sim.log(), "");
}

#[test]
fn a_restarted_agent_continues_in_the_same_stage() {
    for (ends, found, then, expected) in [
        (vec![], "~init ~side", "init", "+app +ping +mesh"),
        (vec!["init"], "~side ~app ~ping ~mesh", "ping", ""),
        (vec!["init", "ping"], "~side ~app ~mesh", "app", "-side -mesh +bye"),
        (vec!["init", "ping", "app"], "~bye", "bye", ""),
    ] {
        let mut before = Simulation::started(JobType::Batch, EVERYTHING);
        for name in &ends {
            before.exit(name, 0);
        }
        let mut sim = Simulation::restore(JobType::Batch, EVERYTHING, &before.stored());
        sim.step(AllocInput::Start);
        assert_eq!(sim.log(), found, "after {ends:?}");
        sim.exit(then, 0);
        assert_eq!(sim.log(), expected, "after {ends:?} and {then}");
    }
}

#[test]
fn tasks_to_stop_after_an_agent_restart_are_recovered_and_stopped_in_order() {
    let group = "side:pre+ a:main bye:stop";
    let before = Simulation::started(JobType::Service, group);
    let mut sim = Simulation::restore(JobType::Service, group, &before.stored());
    sim.step(AllocInput::Stop(KillReason::Requested));
    sim.step(AllocInput::Start);
    assert_eq!(sim.log(), "~a -a ~side -side +bye");
}

#[test]
fn the_groups_shutdown_delay_outlasts_an_agent_restart_unless_its_tasks_are_lost() {
    let restarted = |lost: &[&str]| {
        let before = Simulation::started(JobType::Service, "a:main");
        let mut sim = Simulation::restore(JobType::Service, "a:main", &before.stored());
        sim.lost = lost.iter().map(|name| (*name).to_owned()).collect();
        sim.alloc.set_shutdown_delay(Nanos::from_secs(10));
        sim.step(AllocInput::Stop(KillReason::Requested));
        sim.step(AllocInput::Start);
        sim
    };
    let mut sim = restarted(&[]);
    sim.advance(9);
    assert_eq!(sim.log(), "~a");
    sim.advance(1);
    assert_eq!(sim.log(), "-a");
    assert!(restarted(&["a"]).alloc.is_done());
}

#[test]
fn a_lost_main_task_restarts_only_after_its_sidecar() {
    let group = "side:pre+ a:main";
    let before = Simulation::started(JobType::Service, group);
    let mut sim = Simulation::restore(JobType::Service, group, &before.stored());
    for member in sim.alloc.tasks_mut() {
        member.machine.update_settings(timing(), super::policy(1));
    }
    sim.lost = ["side", "a"].map(str::to_owned).into();
    sim.step(AllocInput::Start);
    assert_eq!(sim.log(), "");
    sim.advance(20);
    assert_eq!(sim.log(), "+side +a");
}

#[test]
fn a_finished_allocation_is_restored_as_finished() {
    let group = "init:pre a:main bye:stop";
    let mut before = Simulation::started(JobType::Batch, group);
    for name in ["init", "a", "bye"] {
        before.exit(name, 0);
    }
    let mut sim = Simulation::restore(JobType::Batch, group, &before.stored());
    sim.step(AllocInput::Start);
    assert_eq!((sim.log().as_str(), sim.status()), ("", ClientStatus::Complete));
}

#[test]
fn an_allocation_is_pending_while_all_tasks_wait_for_a_restart() {
    let mut sim = Simulation::new(JobType::Service, "a:main");
    sim.alloc.tasks_mut()[0].machine.update_settings(timing(), super::policy(1));
    assert_eq!(sim.status(), ClientStatus::Pending);
    sim.step(AllocInput::Start);
    assert_eq!(sim.status(), ClientStatus::Running);
    sim.exit("a", 1);
    assert_eq!(sim.status(), ClientStatus::Pending);
    sim.advance(20);
    assert_eq!(sim.status(), ClientStatus::Running);
    sim.exit("a", 1);
    sim.step(AllocInput::Stop(KillReason::Requested));
    assert!(sim.status().is_terminal());

    let mut sim = Simulation::new(JobType::Service, "a:main b:main");
    sim.alloc.tasks_mut()[0].machine.update_settings(timing(), super::policy(1));
    sim.step(AllocInput::Start);
    sim.exit("a", 1);
    assert_eq!(sim.status(), ClientStatus::Running, "task b runs");
}

#[test]
fn a_failed_sidecar_restarts_without_affecting_other_tasks() {
    let mut sim = Simulation::new(JobType::Batch, "side:pre+ a:main");
    sim.alloc.tasks_mut()[0].machine.update_settings(timing(), super::policy(3));
    sim.step(AllocInput::Start);
    sim.log();
    for code in [1, 0] {
        sim.exit("side", code);
        assert_eq!(sim.log(), "");
        sim.advance(20);
        assert_eq!(sim.log(), "+side", "after exit code {code}");
    }
}

#[test]
fn max_run_duration_counts_from_the_first_start_and_ends_poststop_tasks_too() {
    let limited = |sim: &mut Simulation| sim.alloc.set_max_run(Some(Nanos::from_secs(60)));
    let deadline = Some(START.plus(Nanos::from_secs(60)));
    let group = "init:pre a:main bye:stop";
    let mut sim = Simulation::new(JobType::Batch, group);
    limited(&mut sim);
    assert_eq!(sim.alloc.deadline(), None, "nothing has started");
    sim.step(AllocInput::Start);
    sim.advance(20);
    sim.exit("init", 0);
    assert_eq!(sim.alloc.deadline(), deadline);

    let now = sim.now;
    let stored = sim.stored();
    let mut sim = Simulation { now, ..Simulation::restore(JobType::Batch, group, &stored) };
    limited(&mut sim);
    sim.step(AllocInput::Start);
    sim.step(AllocInput::RestartAll { reason: "User requested task to restart".into() });
    sim.exit("init", 0);
    assert_eq!(sim.alloc.deadline(), deadline, "restarts of the agent and of tasks do not prolong it");
    sim.exit("a", 0);
    sim.log();
    sim.advance(39);
    assert_eq!(sim.log(), "");
    sim.advance(1);
    assert_eq!(sim.log(), "-bye");
    assert_eq!((sim.status(), sim.alloc.deadline()), (ClientStatus::Complete, None));
}

#[test]
fn an_allocation_that_exceeds_max_run_duration_is_complete_without_its_poststop_tasks() {
    let mut sim = Simulation::new(JobType::Batch, "side:pre+ a:lead b:main bye:stop");
    sim.alloc.set_max_run(Some(Nanos::from_secs(60)));
    sim.step(AllocInput::Start);
    sim.log();
    sim.advance(60);
    assert_eq!(sim.log(), "-a -b -side");
    assert_eq!((sim.status(), sim.alloc.is_done()), (ClientStatus::Complete, true));
}

#[test]
fn an_allocation_that_was_stopped_offline_is_lost_unless_it_had_completed() {
    let group = "init:pre a:main bye:stop";
    let mut sim = Simulation::started(JobType::Batch, group);
    sim.exit("init", 0);
    sim.step(AllocInput::Stop(KillReason::Disconnected));
    sim.exit("bye", 0);
    assert_eq!(sim.status(), ClientStatus::Lost);
    let restarted = Simulation::restore(JobType::Batch, group, &sim.stored());
    assert_eq!(restarted.status(), ClientStatus::Lost);

    let mut sim = Simulation::started(JobType::Batch, group);
    for name in ["init", "a"] {
        sim.exit(name, 0);
    }
    sim.step(AllocInput::Stop(KillReason::Disconnected));
    sim.exit("bye", 0);
    assert_eq!(sim.status(), ClientStatus::Complete);
}
