//! Migrations and deployments of a service that is scaled to 0.

use orch_model::job::ScalingPolicy;
use orch_state::commands::Autoscale;

use super::*;

fn sleepy(migration: &str, web: &str) -> Job {
    let mut job = app(migration, web);
    let group = &mut job.task_groups[1];
    let policy = [("check".to_owned(), "any".into())].into();
    group.scaling = Some(ScalingPolicy { min: Some(0), policy, keep_count: true, ..ScalingPolicy::default() });
    group.update.as_mut().unwrap().canary = Some(1);
    job
}

impl World {
    /// Version 1 has served, and has slept for so long that garbage was collected.
    fn asleep() -> Self {
        let mut world = Self::with_deployed(sleepy("a", "1"));
        world.autoscale(0);
        world.clients_obey();
        world.collect_garbage();
        assert_eq!((world.advance(), world.state.alloc_count()), (vec![], 1));
        world
    }

    fn autoscale(&mut self, to: u32) -> Vec<String> {
        let job = self.state.job(&key("app")).unwrap();
        let from = job.task_groups[1].count.try_into().unwrap();
        let job = job.version_key();
        let group = "web".into();
        let command =
            Autoscale { job, group, from, to, message: String::new(), meta: BTreeMap::new(), eval_id: self.eval_id() };
        assert!(matches!(self.apply(Command::Autoscale(Box::new(command))).reply, Reply::Job { .. }));
        self.advance()
    }

    fn complete_migration(&mut self) -> Vec<String> {
        self.roll_out();
        self.end("migrate", ClientStatus::Complete)
    }

    fn is_halted(&self) -> bool {
        let row = self.state.job_row(&key("app")).unwrap();
        row.is_halted_by(self.state.latest_deployment(&key("app")).unwrap(), &row.job.task_groups[1])
    }
}

#[test]
fn a_proven_version_wakes_without_a_deployment() {
    let mut world = World::asleep();
    assert_eq!(world.autoscale(1), ["web:1"]);
    assert!(world.state.active_deployment(&key("app")).is_none());
}

#[test]
fn a_group_that_wakes_during_its_migration_runs_the_old_version_and_joins_the_deployment_with_a_canary() {
    let mut world = World::asleep();
    assert_eq!(world.run(sleepy("b", "2")), ["migrate:b"]);
    assert_eq!([world.autoscale(1), world.autoscale(2)], [["web:1"], ["web:1"]]);
    assert_eq!(world.complete_migration(), ["web:2"]);
    assert_eq!(world.roll_out(), NOTHING);
    assert_eq!(labels(&world.alive()), ["web:1", "web:1", "web:2"]);
    world.change_deployment(&key("app"), DeploymentChange::Promote { groups: Vec::new() });
    world.roll_out();
    assert_eq!(labels(&world.alive()), ["web:2"; 2]);
    assert_eq!(world.deployment("app").0, DeploymentStatus::Successful);
}

#[test]
fn a_group_that_wakes_while_it_waits_for_another_job_gets_a_canary_too() {
    let mut world = World::asleep();
    let mut waiting = sleepy("a", "2");
    waiting.task_groups[1].depends_on.push(on_job("database", "started"));
    assert_eq!(world.run(waiting), NOTHING);
    assert_eq!(world.autoscale(1), ["web:1"]);
    assert!(world.state.active_deployment(&key("app")).unwrap().needs_promotion());
}

#[test]
fn a_version_is_stable_only_after_its_first_wake() {
    let mut world = World::asleep();
    world.run(sleepy("b", "2"));
    assert_eq!(world.complete_migration(), NOTHING);
    let is_stable = |world: &World| world.state.job(&key("app")).unwrap().stable;
    assert_eq!((world.deployment("app").0, is_stable(&world)), (DeploymentStatus::Successful, false));
    assert_eq!(world.autoscale(1), ["web:2"]);
    world.roll_out();
    assert!(is_stable(&world));
}

#[test]
fn the_old_version_wakes_after_a_failed_migration() {
    let mut world = World::asleep();
    world.run(sleepy("b", "2"));
    world.end("migrate", ClientStatus::Failed);
    assert!(!world.is_halted());
    assert_eq!(world.autoscale(1), ["web:1"]);
    assert_eq!(world.roll_out(), NOTHING);
}

#[test]
fn after_a_failed_deployment_at_a_wake_the_group_grows_in_its_serving_version() {
    for failure in [DeploymentFailure::UnhealthyAllocs, DeploymentFailure::ByUser] {
        let mut world = World::asleep();
        world.run(sleepy("a", "2"));
        assert_eq!(world.autoscale(1), ["web:2"]);
        world.report_health(&world.alive()[0], false);
        world.change_deployment(&key("app"), DeploymentChange::Fail(failure));
        assert_eq!(world.deployment("app").0, DeploymentStatus::Failed);
        assert!(!world.is_halted());
        assert_eq!(world.autoscale(2), ["web:1"]);
    }
}
