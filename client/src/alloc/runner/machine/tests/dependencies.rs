//! Tasks that wait for other tasks of their group.

use orch_model::allocation::ClientStatus;
use orch_model::job::{Dependency, JobType, RestartPolicy};
use orch_model::{Nanos, Timestamp};

use super::simulation::Simulation;
use super::{policy, timing};
use crate::alloc::runner::machine::health::TaskHealth;
use crate::alloc::runner::machine::{AllocInput, KillReason};

fn on(task: &str, condition: &str) -> Dependency {
    Dependency { task: task.into(), condition: condition.into(), ..Dependency::default() }
}

fn started(job: JobType, group: &str, dependency: Dependency) -> Simulation {
    let mut sim = Simulation::new(job, group).depending("a", dependency);
    sim.step(AllocInput::Start);
    sim
}

fn last_message(sim: &Simulation) -> String {
    sim.alloc.tasks()[0].machine.state().events.last().unwrap().kind.message()
}

#[test]
fn a_task_starts_after_the_one_that_it_depends_on() {
    assert_eq!(started(JobType::Service, "a:main b:main", on("b", "started")).log(), "+b +a");
    let mut sim = started(JobType::Service, "a:pre b:pre c:main", on("b", "completed"));
    assert_eq!((&*sim.log(), &*last_message(&sim)), ("+b", "Waiting for task \"b\" to complete"));
    sim.exit("b", 0);
    sim.exit("a", 0);
    assert_eq!(sim.log(), "+a +c");
}

#[test]
fn a_task_waits_for_the_checks_of_another_also_after_a_restart_of_all() {
    let mut sim = started(JobType::Service, "a:main b:main", on("b", "healthy"));
    for expected in ["+b", "-a -b +b"] {
        sim.step(AllocInput::Unready(vec![1]));
        assert_eq!(sim.log(), expected);
        sim.step(AllocInput::Unready(Vec::new()));
        assert_eq!(sim.log(), "+a");
        sim.step(AllocInput::Unready(vec![1]));
        sim.step(AllocInput::RestartAll { reason: String::new() });
    }
}

#[test]
fn a_restarted_agent_keeps_a_running_task_and_lets_a_waiting_one_wait() {
    let group = "a:main b:main";
    let dependency = || on("b", "healthy");
    let mut sim = started(JobType::Service, group, dependency());
    for expected in ["~b", "~a ~b"] {
        let mut next = Simulation::restore(JobType::Service, group, &sim.stored()).depending("a", dependency());
        next.step(AllocInput::Start);
        assert_eq!(next.log(), expected);
        sim.step(AllocInput::Unready(Vec::new()));
    }
}

#[test]
fn a_task_that_has_not_outlived_its_agent_waits_again() {
    let group = "a:main b:main";
    let mut before = started(JobType::Service, group, on("b", "healthy"));
    before.step(AllocInput::Unready(Vec::new()));
    let mut sim = Simulation::restore(JobType::Service, group, &before.stored()).depending("a", on("b", "healthy"));
    sim.alloc.tasks_mut().iter_mut().for_each(|task| task.machine.update_settings(timing(), policy(1)));
    sim.lost = ["a".to_owned(), "b".to_owned()].into();
    sim.step(AllocInput::Start);
    sim.step(AllocInput::Unready(vec![1]));
    sim.advance(20);
    assert_eq!(sim.log(), "+b");
    sim.step(AllocInput::Unready(Vec::new()));
    assert_eq!(sim.log(), "+a");
}

#[test]
fn a_task_fails_when_its_timeout_has_passed() {
    let dependency = Dependency { timeout: Some(Nanos::from_secs(30)), ..on("b", "completed") };
    let mut sim = started(JobType::Batch, "a:main b:main", dependency);
    assert_eq!(sim.alloc.deadline(), Some(sim.now.plus(Nanos::from_secs(30))));
    sim.advance(30);
    assert_eq!((&*sim.log(), sim.status()), ("+b -b", ClientStatus::Failed));
    assert_eq!(last_message(&sim), "It has waited 30s for task \"b\" to complete");
}

#[test]
fn a_waiting_task_ends_with_its_allocation_or_its_failed_dependency() {
    let mut sim = started(JobType::Batch, "a:main b:main", on("b", "completed"));
    sim.step(AllocInput::Stop(KillReason::Shutdown));
    assert_eq!((&*sim.log(), sim.status()), ("+b -b", ClientStatus::Complete));

    let mut sim = started(JobType::Batch, "a:stop b:stop c:main", on("b", "completed"));
    sim.exit("c", 0);
    sim.exit("b", 1);
    assert_eq!((&*sim.log(), sim.status()), ("+c +b", ClientStatus::Failed));
}

#[test]
fn a_task_of_a_service_that_restarts_on_failure_completes_and_is_healthy() {
    let mut sim = started(JobType::Service, "a:main b:main", on("b", "completed"));
    sim.alloc.tasks_mut()[1].machine.update_settings(timing(), RestartPolicy { on: "failure".into(), ..policy(1) });
    sim.exit("b", 1);
    sim.advance(20);
    sim.exit("b", 0);
    assert_eq!(sim.log(), "+b +b +a");
    assert_eq!(TaskHealth::from_task(&sim.alloc.tasks()[1]), Some(TaskHealth::Complete));
    assert_eq!(sim.alloc.deadline(), None::<Timestamp>);
}
