//! Groups and jobs that wait for each other: migrations, graphs of batch jobs, and the order of a stop.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::deployment::DeploymentStatus;
use orch_model::job::{Dependency, JobStatus, ReschedulePolicy, RestartPolicy, TaskGroup, UpdateStrategy};
use orch_model::seed::Seed;
use orch_model::testing::{self, node};
use orch_model::{Allocation, Job, JobKey, Nanos, StateIndex};
use orch_scheduler::dependencies::DependencyStep;
use orch_state::commands::{DeploymentChange, DeploymentFailure, Reap, RegisterJob, RetryJob};
use orch_state::{Command, Reply};
use proptest::prelude::*;

use crate::world::World;

mod homes;
mod sleep;

fn on(group: &str, condition: &str) -> Dependency {
    Dependency { group: group.into(), condition: condition.into(), ..Dependency::default() }
}

fn on_job(job: &str, condition: &str) -> Dependency {
    Dependency { job: job.into(), ..on("", condition) }
}

fn group(name: &str, count: i64, image: &str, depends_on: Vec<Dependency>) -> TaskGroup {
    let mut group = testing::job("any", count).task_groups.remove(0);
    group.tasks[0].config.insert("image".into(), image.into());
    let update = UpdateStrategy { max_parallel: Some(1), ..UpdateStrategy::default() };
    let never = ReschedulePolicy { attempts: Some(0), unlimited: Some(false), ..ReschedulePolicy::default() };
    TaskGroup { name: name.into(), depends_on, update: Some(update), reschedule_policy: Some(never), ..group }
}

fn job(id: &str, kind: &str, task_groups: Vec<TaskGroup>) -> Job {
    Job { r#type: kind.into(), task_groups: task_groups.into(), ..testing::job(id, 1) }
}

/// A service whose two instances wait for a migration.
fn app(migration: &str, web: &str) -> Job {
    let mut migrate = group("migrate", 1, migration, Vec::new());
    migrate.tasks[0].restart_policy = Some(RestartPolicy { on: "failure".into(), ..RestartPolicy::default() });
    job("app", "service", vec![migrate, group("web", 2, web, vec![on("migrate", "completed")])])
}

fn key(id: &str) -> JobKey {
    JobKey::new(&"default".into(), &id.into())
}

impl World {
    fn with_nodes() -> Self {
        let mut world = Self::new();
        (1..=3).for_each(|number| world.register_node(number, node(number).description()));
        world
    }

    /// Runs the scheduler and the leader's task until neither has anything to do. Returns the new allocations.
    fn advance(&mut self) -> Vec<String> {
        let before = self.state.last_index();
        for _ in 0..100 {
            self.settle();
            let seed = Seed::new(self.state.last_index().0);
            let commands = DependencyStep::next(&self.state, self.now, StateIndex::default(), seed).commands;
            if commands.is_empty() {
                return labels(self.state.allocs().filter(|alloc| alloc.create_index > before));
            }
            commands.into_iter().for_each(|command| drop(self.apply(Command::AdvanceJob(Box::new(command)))));
        }
        panic!("the gates do not come to rest");
    }

    fn run(&mut self, job: Job) -> Vec<String> {
        self.register(job);
        self.advance()
    }

    fn alive(&self) -> Vec<Arc<Allocation>> {
        self.state.allocs().filter(|alloc| !alloc.is_terminal()).cloned().collect()
    }

    fn end(&mut self, group: &str, status: ClientStatus) -> Vec<String> {
        self.alive().iter().filter(|alloc| alloc.group_name() == group).for_each(|alloc| self.report(alloc, status));
        self.advance()
    }

    /// Lets all allocations become healthy until no new ones follow. Returns those.
    fn roll_out(&mut self) -> Vec<String> {
        let mut placed = Vec::new();
        loop {
            self.clients_obey();
            for alloc in self.alive() {
                self.report_health(&alloc, true);
                self.watch(&alloc.job_key());
            }
            match self.advance() {
                none if none.is_empty() => return placed,
                more => placed.extend(more),
            }
        }
    }

    fn with_deployed(job: Job) -> Self {
        let mut world = Self::with_nodes();
        assert_eq!(world.run(job), ["migrate:a"]);
        assert_eq!(world.end("migrate", ClientStatus::Complete), ["web:1", "web:1"]);
        world.roll_out();
        assert_eq!(world.deployment("app").0, DeploymentStatus::Successful);
        world
    }

    fn deployment(&self, job: &str) -> (DeploymentStatus, String) {
        let latest = self.state.latest_deployment(&key(job)).unwrap();
        (latest.status, latest.description())
    }

    /// Collects all that may be collected, and continues from a snapshot as a new leader would.
    fn collect_garbage(&mut self) {
        let is_over = |row: &&Arc<orch_state::JobRow>| row.job.is_batch() && row.status == JobStatus::Dead;
        let reap = Reap {
            allocs: self.state.allocs().map(|alloc| alloc.id).collect(),
            deployments: self.state.deployments().map(|deployment| deployment.id).collect(),
            jobs: self.state.jobs().filter(is_over).map(|row| row.job.key()).collect(),
            ..Reap::default()
        };
        self.apply(Command::Reap(reap));
        let mut snapshot = Vec::new();
        orch_state::snapshot::write(&self.state, &mut snapshot).unwrap();
        self.state = orch_state::snapshot::read(&mut snapshot.as_slice()).unwrap();
        self.memo = orch_scheduler::Memo::new();
        self.state.jobs().map(|row| row.job.key()).collect::<Vec<_>>().iter().for_each(|job| self.watch(job));
    }

    fn scale(&mut self, job: &str, group: &str, count: u32) -> Vec<String> {
        self.set_count(key(job), group, count);
        self.advance()
    }

    fn retry(&mut self, job: &str) -> Result<Vec<String>, String> {
        let eval_id = self.eval_id();
        match self.apply(Command::RetryJob(RetryJob { key: key(job), eval_id, submitter: None })).reply {
            Reply::Rejected(rejection) => Err(rejection.message),
            _ => Ok(self.advance()),
        }
    }
}

/// `group:image` of each allocation, sorted.
fn labels<'a>(allocs: impl IntoIterator<Item = &'a Arc<Allocation>>) -> Vec<String> {
    let image = |alloc: &Allocation| alloc.task_group().unwrap().tasks[0].config["image"].as_str().unwrap().to_owned();
    let mut labels: Vec<_> =
        allocs.into_iter().map(|alloc| format!("{}:{}", alloc.group_name(), image(alloc))).collect();
    labels.sort();
    labels
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_migration_runs_once_for_each_change_of_its_group_before_the_rollout() {
    let mut world = World::with_deployed(app("a", "1"));
    world.collect_garbage();
    assert_eq!((world.advance(), world.state.alloc_count()), (vec![], 2));
    assert_eq!(world.run(app("a", "2")), ["web:2"]);
    assert_eq!(world.roll_out(), ["web:2"]);

    assert_eq!(world.run(app("b", "3")), ["migrate:b"]);
    assert_eq!(world.roll_out(), NOTHING, "a migration that runs is not complete");
    let rollout = &world.state.active_deployment(&key("app")).unwrap().groups["migrate"];
    assert_eq!(rollout.healthy, 0, "nor is it progress");
    assert_eq!(world.end("migrate", ClientStatus::Complete), ["web:3"]);
    assert_eq!(world.roll_out(), ["web:3"]);
    assert_eq!(world.deployment("app").0, DeploymentStatus::Successful);
    assert_eq!(world.run(app("a", "3")), ["migrate:a"], "a return to an earlier migration is a change");
}

#[test]
fn neither_scaling_nor_a_stop_and_start_run_a_migration() {
    let mut world = World::with_deployed(app("a", "1"));
    assert_eq!(world.scale("app", "web", 3), ["web:1"]);
    assert_eq!(world.scale("app", "migrate", 2), NOTHING);
    world.deregister(&key("app"), false);
    world.advance();
    world.clients_obey();
    world.collect_garbage();
    assert_eq!(world.run(app("a", "1")), ["web:1", "web:1"]);
}

#[test]
fn a_failed_migration_leaves_the_old_version_serving_until_a_retry_succeeds() {
    let mut world = World::with_deployed(app("a", "1"));
    world.run(app("b", "2"));
    assert_eq!(world.end("migrate", ClientStatus::Failed), NOTHING);
    let reason = "Failed due to a dependency: group \"web\" was skipped, because group \"migrate\" has failed";
    assert_eq!(world.deployment("app"), (DeploymentStatus::Failed, reason.into()));

    world.stop_alloc(&world.alive()[0]);
    assert_eq!(world.advance(), ["web:1"]);
    assert_eq!(world.scale("app", "web", 3), ["web:1"]);
    world.roll_out();
    world.collect_garbage();
    assert_eq!(world.advance(), NOTHING);
    world.scale("app", "web", 0);
    world.clients_obey();
    world.collect_garbage();
    assert_eq!(world.scale("app", "web", 3), ["web:1"; 3]);
    world.roll_out();

    assert_eq!(world.retry("app").unwrap(), ["migrate:b"]);
    assert_eq!(world.end("migrate", ClientStatus::Complete), ["web:2"]);
    world.roll_out();
    assert_eq!(labels(&world.alive()), ["web:2"; 3]);
    assert_eq!(world.retry("app").unwrap_err(), "job \"app\" has no failed or skipped group");
}

#[test]
fn the_next_submission_makes_its_own_attempt_at_a_failed_migration() {
    let mut world = World::with_deployed(app("a", "1"));
    world.run(app("b", "2"));
    world.end("migrate", ClientStatus::Failed);
    assert_eq!(world.run(app("b", "2")), ["migrate:b"]);
    world.end("migrate", ClientStatus::Failed);
    assert_eq!(world.run(app("b", "3")), ["migrate:b"]);
    assert_eq!(world.end("migrate", ClientStatus::Complete), ["web:3"]);
}

#[test]
fn an_automatic_revert_does_not_run_the_old_migration() {
    let reverting = |mut job: Job| {
        job.task_groups[1].update.as_mut().unwrap().auto_revert = Some(true);
        job
    };
    let mut world = World::with_deployed(reverting(app("a", "1")));
    world.collect_garbage();
    world.run(reverting(app("b", "2")));
    assert_eq!(world.end("migrate", ClientStatus::Failed), NOTHING);
    assert_eq!(world.roll_out(), NOTHING);
    assert!(world.state.job(&key("app")).is_some_and(|job| job.version == 2 && job.stable));

    assert_eq!(world.run(reverting(app("c", "3"))), ["migrate:c"]);
    assert_eq!(world.end("migrate", ClientStatus::Complete), ["web:3"]);
    world.change_deployment(&key("app"), DeploymentChange::Fail(DeploymentFailure::ByUser));
    assert_eq!(world.advance(), ["web:1"]);
    world.roll_out();
    assert_eq!(world.run(reverting(app("c", "4"))), ["web:4"], "the revert has not undone the migration");
}

#[test]
fn canaries_start_after_the_migration_and_a_lost_instance_is_replaced_in_its_old_version_meanwhile() {
    let mut world = World::with_deployed(app("a", "1"));
    let mut next = app("b", "2");
    next.task_groups.iter_mut().for_each(|group| group.update.as_mut().unwrap().canary = Some(1));
    assert_eq!(world.run(next), ["migrate:b"]);
    world.stop_alloc(world.alive().iter().find(|alloc| alloc.group_name() == "web").unwrap());
    assert_eq!(world.advance(), ["web:1"]);
    assert_eq!(world.end("migrate", ClientStatus::Complete), ["web:2"]);
    assert_eq!(world.roll_out(), NOTHING, "the canary waits for its promotion");
    world.change_deployment(&key("app"), DeploymentChange::Promote { groups: Vec::new() });
    world.roll_out();
    assert_eq!(labels(&world.alive()), ["web:2", "web:2"]);
}

#[test]
fn a_migration_has_no_canary_beside_the_one_that_it_replaces() {
    let mut world = World::with_deployed(app("a", "1"));
    world.run(app("b", "1"));
    world.clients_obey();
    let mut next = app("c", "1");
    next.task_groups[0].update.as_mut().unwrap().canary = Some(1);
    world.run(next);
    assert_eq!(labels(&world.alive()), ["migrate:c", "web:1", "web:1"]);
}

#[test]
fn a_missing_job_is_waited_for_until_the_timeout_and_an_open_gate_stays_open() {
    let awaited = Dependency { timeout: Some(Nanos::from_secs(60)), ..on_job("auth", "healthy") };
    let mut world = World::with_nodes();
    assert_eq!(
        world.run(Job { depends_on: vec![awaited], ..job("web", "service", vec![group("w", 1, "1", vec![])]) }),
        NOTHING
    );
    let step = DependencyStep::next(&world.state, world.now, world.state.last_index(), Seed::new(1));
    assert_eq!(step.next_timeout, Some(world.now.plus(Nanos::from_secs(60))));
    world.wait(Nanos::from_secs(60));
    world.advance();
    assert!(world.deployment("web").1.ends_with("it has waited 1m0s for job \"auth\" to become healthy"));

    assert_eq!(world.retry("web").unwrap(), NOTHING);
    assert_eq!(world.run(job("auth", "service", vec![group("auth", 1, "1", vec![])])), ["auth:1"]);
    world.clients_obey();
    assert_eq!(world.advance(), NOTHING, "running is not healthy");
    assert_eq!(world.roll_out(), ["w:1"]);

    world.deregister(&key("auth"), true);
    world.advance();
    world.stop_alloc(&world.alive()[0]);
    assert_eq!(world.advance(), ["w:1"]);
    assert_eq!(world.scale("web", "w", 2), ["w:1"]);
}

#[test]
fn a_completed_job_is_kept_while_another_depends_on_it() {
    let mut world = World::with_nodes();
    world.run(job("seed", "batch", vec![group("seed", 1, "1", vec![])]));
    let web = |image| job("web", "service", vec![group("w", 1, image, vec![on_job("seed", "completed")])]);
    assert_eq!(world.run(web("1")), NOTHING);
    assert_eq!(world.end("seed", ClientStatus::Complete), ["w:1"]);
    world.roll_out();
    world.collect_garbage();
    assert_eq!(world.run(web("2")), ["w:2"]);
}

#[test]
fn a_cycle_between_jobs_is_refused_with_its_path() {
    let mut world = World::with_nodes();
    world.run(job("a", "service", vec![group("x", 1, "1", vec![on_job("b", "healthy")])]));
    let eval_id = world.eval_id();
    let closing = job("b", "service", vec![group("y", 1, "1", vec![on_job("a", "started")])]);
    let reply = world.apply(Command::RegisterJob(Box::new(RegisterJob::new(closing, eval_id)))).reply;
    assert!(matches!(&reply, Reply::Rejected(it) if it.message.ends_with("cycle: b.y -> a.x -> b.y")), "{reply:?}");
}

#[test]
fn a_stop_ends_dependent_groups_first() {
    for purge in [false, true] {
        let mut stack = app("a", "1");
        stack.task_groups[0].depends_on = vec![on("db", "started")];
        stack.task_groups.push(group("db", 1, "1", vec![]));
        let mut world = World::with_nodes();
        assert_eq!(world.run(stack), ["db:1"]);
        world.clients_obey();
        assert_eq!(world.advance(), ["migrate:a"]);
        world.end("migrate", ClientStatus::Complete);
        world.roll_out();
        world.deregister(&key("app"), purge);
        world.advance();
        assert_eq!(labels(&world.alive()), ["db:1"]);
        world.clients_obey();
        world.advance();
        assert_eq!(labels(&world.alive()), NOTHING);
    }
}

fn pipeline() -> Job {
    job(
        "etl",
        "batch",
        vec![
            group("extract", 2, "1", vec![]),
            group("load", 1, "1", vec![on("extract", "completed")]),
            group("alert", 1, "1", vec![on("load", "failed")]),
            group("clean", 1, "1", vec![on("load", "finished")]),
        ],
    )
}

#[test]
fn a_graph_runs_step_by_step_and_skips_the_handler_of_a_failure_that_does_not_happen() {
    let mut world = World::with_nodes();
    assert_eq!(world.run(pipeline()), ["extract:1", "extract:1"]);
    assert_eq!(world.end("extract", ClientStatus::Complete), ["load:1"]);
    assert_eq!(world.end("load", ClientStatus::Complete), ["clean:1"]);
    assert_eq!(world.end("clean", ClientStatus::Complete), NOTHING);
    assert_eq!(world.state.job_row(&key("etl")).unwrap().status, JobStatus::Dead);
    assert!(world.retry("etl").is_err());
}

#[test]
fn a_retry_runs_only_the_failed_instances_and_the_skipped_groups() {
    let mut world = World::with_nodes();
    world.run(pipeline());
    world.report(&world.alive()[0], ClientStatus::Failed);
    assert_eq!(world.advance(), NOTHING, "the other instance still runs");
    assert_eq!(world.end("extract", ClientStatus::Complete), ["alert:1", "clean:1"]);
    world.end("alert", ClientStatus::Complete);
    world.end("clean", ClientStatus::Complete);
    assert_eq!(world.retry("etl").unwrap(), ["extract:1"]);
    assert_eq!(world.end("extract", ClientStatus::Complete), ["load:1"]);
    assert_eq!(world.end("load", ClientStatus::Complete), NOTHING);
}

/// Groups `0`, `1`, …, each depending on the completion of the groups whose bits are set.
fn graph(edges: &[u8]) -> Job {
    let targets = |bits: u8| (0..edges.len()).filter(move |bit| bits & (1 << bit) != 0);
    let dependencies = |bits| targets(bits).map(|target| on(&target.to_string(), "completed")).collect();
    let groups = edges.iter().enumerate().map(|(name, bits)| group(&name.to_string(), 2, "1", dependencies(*bits)));
    job("graph", "batch", groups.collect())
}

proptest! {
    #[test]
    fn no_cycle_is_accepted_and_no_other_graph_refused(edges in prop::collection::vec((any::<u8>(), any::<u8>()), 1..6)) {
        let edges: Vec<u8> = edges.iter().map(|(a, b)| a & b & ((1 << edges.len()) - 1)).collect();
        // Without a cycle, removing the groups that wait for nothing removes all in the end.
        let done = (0..edges.len()).fold(0_u8, |done, _| {
            edges.iter().enumerate().filter(|(_, bits)| *bits & !done == 0).fold(done, |done, (at, _)| done | (1 << at))
        });
        let mut world = World::new();
        world.register(graph(&edges));
        prop_assert_eq!(world.state.jobs().count() == 1, done.count_ones() as usize == edges.len());
    }

    #[test]
    fn no_step_runs_twice_or_early_whatever_fails_and_is_collected(
        edges in prop::collection::vec(any::<u8>(), 2..6),
        events in prop::collection::vec((0..8_u8, any::<prop::sample::Index>()), 0..25),
    ) {
        let edges: Vec<u8> = edges.iter().enumerate().map(|(at, bits)| bits & ((1 << at) - 1)).collect();
        let mut world = World::with_nodes();
        world.run(graph(&edges));
        let mut completed = std::collections::BTreeSet::new();
        let mut events = events.into_iter();
        while completed.len() < 2 * edges.len() {
            let alive = world.alive();
            for alloc in &alive {
                prop_assert!(!completed.contains(&(alloc.group, alloc.index)), "{} runs twice", alloc.name());
                for target in (0..5).filter(|bit| edges[usize::from(alloc.group)] & (1 << bit) != 0) {
                    prop_assert!((0..2).all(|index| completed.contains(&(target, index))), "{} is early", alloc.name());
                }
            }
            let (event, which) = events.next().map_or((7, 0), |(event, at)| (event, at.index(alive.len().max(1))));
            match (event, alive.get(which)) {
                (_, None) => prop_assert!(!world.retry("graph").unwrap().is_empty()),
                (0, Some(alloc)) => world.report(alloc, ClientStatus::Failed),
                (1, Some(alloc)) => world.stop_alloc(alloc),
                (2, _) => drop(world.retry("graph")),
                (3, _) => world.collect_garbage(),
                (_, Some(alloc)) => {
                    world.report(alloc, ClientStatus::Complete);
                    completed.insert((alloc.group, alloc.index));
                }
            }
            world.advance();
        }
        prop_assert_eq!(labels(&world.alive()), NOTHING);
    }
}
