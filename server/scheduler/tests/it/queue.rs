//! The queue: order, shares, reservations, limits, and what a pass costs.

use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::job::{
    Constraint, JobStatus, Operator, ParameterizedJobConfig, QueueConfig, RequestedDevice, ReschedulePolicy, TaskGroup,
    UpdateStrategy,
};
use orch_model::namespace::NamespaceSpec;
use orch_model::node::Eligibility;
use orch_model::queue::NamespaceQueue;
use orch_model::testing::{job, node};
use orch_model::{Allocation, Job, JobKey, Nanos};
use orch_scheduler::queue::Turn;
use orch_state::Command;
use orch_state::commands::{ChangeQueue, DeregisterJob, DispatchJob, PutNamespace, QueueChange, RegisterJob};

use crate::world::{World, node_id};

/// A cluster whose nodes have 1,000 MHz, and a leader that works until nothing is due.
struct Cluster {
    world: World,
    dispatched: u32,
    /// The jobs that have got an allocation, in that order.
    started: Vec<String>,
    /// Runs of the scheduler in passes so far.
    turns: usize,
}

fn sized(id: &str, kind: &str, cpu: i64) -> Job {
    let mut job = Job { r#type: kind.into(), ..job(id, 1) };
    let resources = job.task_groups[0].tasks[0].resources.get_or_insert_default();
    resources.cpu = cpu;
    resources.memory_mb = 10;
    job
}

fn parent(id: &str, cpu: i64) -> Job {
    Job { parameterized_job: Some(ParameterizedJobConfig::default()), ..sized(id, "batch", cpu) }
}

fn rescheduled_after(mut job: Job, secs: i64) -> Job {
    job.task_groups[0].reschedule_policy = Some(ReschedulePolicy {
        delay: Some(Nanos::from_secs(secs)),
        delay_function: "constant".into(),
        unlimited: Some(true),
        ..ReschedulePolicy::default()
    });
    job
}

fn limited_to(mut job: Job, secs: i64) -> Job {
    job.task_groups[0].max_run_duration = Some(Nanos::from_secs(secs));
    job
}

impl Cluster {
    fn new(nodes: u32) -> Self {
        let mut world = World::new();
        for number in 1..=nodes {
            world.register_node(number, node(number).size(1000, 8000).devices("nvidia/gpu/T4", 2, &[]).description());
        }
        Self { world, dispatched: 0, started: Vec::new(), turns: 0 }
    }

    fn run(&mut self, job: Job) {
        self.world.register(job);
        self.work();
    }

    /// Dispatches children that are named `PARENT/NUMBER`. `parent` is its ID, or `ID@NAMESPACE`.
    fn dispatch(&mut self, parent: &str, count: usize) {
        self.submit(parent, count);
        self.work();
    }

    fn submit(&mut self, parent: &str, count: usize) {
        let (id, namespace) = parent.split_once('@').unwrap_or((parent, "default"));
        for _ in 0..count {
            let dispatch = DispatchJob {
                job: JobKey::new(&namespace.into(), &id.into()),
                child_id: format!("{id}/{}", self.dispatched).as_str().into(),
                payload: String::new(),
                meta: Default::default(),
                idempotency_token: String::new(),
                priority: None,
                eval_id: self.world.eval_id(),
            };
            self.dispatched += 1;
            self.world.apply(Command::DispatchJob(Box::new(dispatch)));
        }
    }

    fn steer(&mut self, change: QueueChange) {
        self.world.apply(Command::ChangeQueue(ChangeQueue { namespace: "default".into(), change }));
        self.work();
    }

    /// The queue goes first, as it does in the worst case of a race with the workers.
    fn work(&mut self) {
        for _ in 0..1000 {
            if let Some(pass) = self.world.queue.begin_pass(self.world.now) {
                let World { state, overlay, now, memo, .. } = &mut self.world;
                let (result, command) = pass.run((state, overlay), *now, memo, &mut |turn: Turn<'_>| {
                    let job = turn.request.eval.job_id.to_string();
                    let decision = turn.decide();
                    self.turns += 1;
                    self.started.extend(decision.plan.placements.iter().map(|_| job.clone()));
                    Some(decision)
                });
                let reply = command.map(|command| self.world.apply(command).reply);
                self.world.queue.finish_pass(result, reply.as_ref(), &self.world.state, self.world.now);
            } else if let Some(eval) = self.world.pending().first() {
                let decision = self.world.process(eval);
                self.started.extend(decision.plan.placements.iter().map(|_| eval.job_id.to_string()));
            } else {
                return self.world.clients_obey();
            }
        }
        panic!("the queue does not come to rest");
    }

    /// The live allocations of the jobs whose ID begins so, oldest first.
    fn live(&self, prefix: &str) -> Vec<Arc<Allocation>> {
        let is_wanted = |alloc: &&Arc<Allocation>| !alloc.is_terminal() && alloc.job.id.as_str().starts_with(prefix);
        let mut allocs: Vec<_> = self.world.state.allocs().filter(is_wanted).cloned().collect();
        allocs.sort_by_key(|alloc| (alloc.create_index, alloc.job.create_index));
        allocs
    }

    fn end_oldest(&mut self, prefix: &str, status: ClientStatus) {
        self.world.report(&self.live(prefix)[0], status);
        self.work();
    }

    fn complete(&mut self, prefix: &str, count: usize) {
        (0..count).for_each(|_| self.end_oldest(prefix, ClientStatus::Complete));
    }

    /// Lets the deployment of `web` succeed.
    fn deploy(&mut self) {
        for alloc in self.live("web") {
            self.world.report_health(&alloc, true);
        }
        self.world.watch(&job("web", 1).key());
        self.work();
    }

    fn wait(&mut self, secs: i64) {
        self.world.wait(Nanos::from_secs(secs));
        self.work();
    }
}

#[test]
fn equal_jobs_start_in_the_order_of_their_submission() {
    let mut cluster = Cluster::new(2);
    cluster.run(parent("ci", 500));
    cluster.dispatch("ci", 12);
    for _ in 0..12 {
        cluster.complete("ci", 1);
        cluster.dispatch("ci", 1);
    }
    assert_eq!(cluster.started, (0..16).map(|number| format!("ci/{number}")).collect::<Vec<_>>());
}

#[test]
fn waiting_children_share_their_large_parts_also_after_a_restart() {
    let mut cluster = Cluster::new(1);
    cluster.run(parent("ci", 2000));
    cluster.dispatch("ci", 3);
    let mut stored = Vec::new();
    orch_state::snapshot::write(&cluster.world.state, &mut stored).unwrap();
    let loaded = orch_state::snapshot::read(&mut stored.as_slice()).unwrap();
    for state in [&cluster.world.state, &loaded] {
        let addresses_of = |id: &str| {
            let key = job(id, 1).key();
            let row = state.job_row(&key).unwrap();
            let outcome = state.evals_of_job(&key).find_map(|eval| eval.outcome.as_ref()).unwrap();
            (row.job.task_groups.as_ptr(), Arc::as_ptr(&row.summary), Arc::as_ptr(outcome))
        };
        assert_eq!(addresses_of("ci/1"), addresses_of("ci/2"));
    }
}

#[test]
fn a_completion_takes_as_many_turns_in_a_long_queue_as_in_a_short_one() {
    let turns_with = |waiting| {
        let mut cluster = Cluster::new(1);
        cluster.run(parent("ci", 500));
        // No freed room suffices for these, or is on a node that suits them.
        for number in 0..waiting / 10 {
            cluster.run(sized(&format!("huge-{number}"), "batch", 2000 + i64::try_from(number).unwrap()));
            cluster.run(Job {
                node_pool: "all".into(),
                datacenters: vec![format!("dc-{number}")],
                ..sized(&format!("far-{number}"), "batch", 100)
            });
        }
        cluster.dispatch("ci", waiting);
        cluster.turns = 0;
        cluster.complete("ci", 3);
        cluster.turns
    };
    assert_eq!(turns_with(10), turns_with(100));
}

#[test]
fn a_higher_priority_goes_first_and_then_a_service() {
    let mut cluster = Cluster::new(1);
    cluster.run(parent("ci", 1000));
    cluster.dispatch("ci", 2);
    cluster.run(Job { priority: 60, ..sized("urgent", "batch", 1000) });
    cluster.run(sized("web", "service", 1000));
    cluster.complete("ci", 1);
    cluster.complete("urgent", 1);
    assert_eq!(cluster.started, ["ci/0", "urgent", "web"]);
}

#[test]
fn namespaces_that_both_wait_approach_their_weighted_shares() {
    let mut cluster = Cluster::new(2);
    let queue = NamespaceQueue { weight: 3, max_waiting: 0 };
    let namespace = NamespaceSpec { queue, ..NamespaceSpec::named(&"lab".into()) };
    cluster.world.apply(Command::PutNamespace(PutNamespace { namespace: namespace.into() }));
    cluster.run(parent("ci", 250));
    cluster.run(Job { namespace: "lab".into(), ..parent("train", 250) });
    cluster.dispatch("ci", 30);
    assert_eq!(cluster.live("ci").len(), 8, "alone, a namespace gets all room");
    cluster.dispatch("train@lab", 30);
    cluster.complete("", 12);
    for _ in 0..8 {
        cluster.complete("", 1);
        assert!((5..=7).contains(&cluster.live("train").len()), "{:?}", cluster.started);
    }
}

#[test]
fn small_jobs_do_not_take_the_room_that_a_large_one_waits_for() {
    let mut cluster = Cluster::new(2);
    cluster.run(parent("small", 250));
    cluster.dispatch("small", 8);
    cluster.run(sized("large", "batch", 1000));
    cluster.dispatch("small", 30);
    cluster.complete("small", 8);
    assert_eq!(cluster.live("large").len(), 1);
    assert_eq!(cluster.live("small").len(), 4, "the other node has gone on");
}

#[test]
fn small_jobs_do_not_take_the_devices_that_a_large_one_waits_for() {
    let with_gpus = |mut job: Job, count| {
        let gpus = RequestedDevice { name: "gpu".into(), count, ..RequestedDevice::default() };
        job.task_groups[0].tasks[0].resources.get_or_insert_default().devices.push(gpus);
        job
    };
    let mut cluster = Cluster::new(1);
    cluster.run(with_gpus(parent("small", 100), 1));
    cluster.dispatch("small", 2);
    cluster.run(with_gpus(sized("large", "batch", 100), 2));
    cluster.dispatch("small", 5);
    cluster.run(sized("plain", "batch", 100));
    cluster.complete("small", 2);
    assert_eq!(cluster.started, ["small/0", "small/1", "plain", "large"]);
}

#[test]
fn small_jobs_do_not_take_the_quota_that_a_large_one_waits_for() {
    let mut cluster = Cluster::new(3);
    cluster.world.limit_cpu(1000);
    cluster.run(parent("small", 250));
    cluster.dispatch("small", 4);
    cluster.run(sized("large", "batch", 750));
    cluster.dispatch("small", 10);
    cluster.complete("small", 3);
    assert_eq!(cluster.started[4..], ["large"]);
}

#[test]
fn a_job_with_all_at_once_reserves_for_all_its_instances() {
    let mut cluster = Cluster::new(2);
    cluster.run(parent("small", 500));
    cluster.dispatch("small", 4);
    let mut gang = Job { all_at_once: true, ..sized("gang", "batch", 1000) };
    gang.task_groups[0].count = 2;
    cluster.run(gang);
    cluster.dispatch("small", 5);
    cluster.complete("small", 4);
    assert_eq!(cluster.started[4..], ["gang", "gang"]);
}

#[test]
fn the_room_of_a_reservation_that_is_given_up_goes_to_the_highest_priority() {
    let mut cluster = Cluster::new(2);
    cluster.run(sized("busy-1", "batch", 600));
    cluster.run(sized("busy-2", "batch", 600));
    let mut gang = Job { all_at_once: true, priority: 90, ..sized("gang", "batch", 1000) };
    gang.task_groups[0].count = 2;
    cluster.run(gang);
    cluster.run(Job { priority: 60, ..sized("waiting", "batch", 400) });
    assert_eq!(cluster.started.len(), 2, "the rest is reserved");

    // One pass sees both: the gang no longer fits, and a job of a lower priority is new.
    cluster.world.set_eligibility(2, Eligibility::Ineligible);
    cluster.run(sized("late", "batch", 400));
    assert_eq!(cluster.started[2..], ["waiting"]);
}

#[test]
fn a_job_that_never_fits_beside_the_services_holds_up_nothing() {
    let mut cluster = Cluster::new(1);
    cluster.run(sized("web", "service", 500));
    cluster.run(Job { priority: 90, ..sized("large", "batch", 750) });
    cluster.run(parent("small", 250));
    cluster.dispatch("small", 5);
    cluster.complete("small", 2);
    assert_eq!(cluster.started, ["web", "small/0", "small/1", "small/2", "small/3"]);

    cluster.world.deregister(&job("web", 1).key(), false);
    cluster.work();
    cluster.work();
    assert_eq!(cluster.live("small").len(), 2, "now it fits, and reserves");
    cluster.complete("small", 1);
    assert_eq!(cluster.live("large").len(), 1);
}

#[test]
fn reserved_room_is_lent_to_work_that_ends_in_time() {
    let mut cluster = Cluster::new(1);
    cluster.run(limited_to(sized("first", "batch", 500), 600));
    cluster.run(sized("large", "batch", 1000));
    cluster.run(sized("open-ended", "batch", 250));
    cluster.run(limited_to(sized("long", "batch", 250), 900));
    cluster.run(limited_to(sized("short", "batch", 250), 300));
    assert_eq!(cluster.started, ["first", "short"]);
}

#[test]
fn a_higher_priority_takes_the_reservation_over() {
    let mut cluster = Cluster::new(1);
    cluster.run(sized("first", "batch", 500));
    cluster.run(sized("large", "batch", 1000));
    cluster.run(Job { priority: 60, ..sized("urgent", "batch", 1000) });
    cluster.complete("first", 1);
    assert_eq!(cluster.started, ["first", "urgent"]);
}

#[test]
fn a_reservation_of_a_higher_priority_leaves_no_job_unprotected_on_other_nodes() {
    let mut cluster = Cluster::new(2);
    cluster.run(sized("endless", "batch", 600));
    cluster.run(Job { priority: 10, ..parent("small", 500) });
    cluster.dispatch("small", 20);
    let busy = cluster.live("endless")[0].node_id;
    for (id, priority, operand) in [("urgent", 90, Operator::Equal), ("large", 80, Operator::NotEqual)] {
        let constraints = vec![Constraint::new("${node.unique.id}", operand, &busy.to_string())];
        cluster.run(Job { priority, constraints, ..sized(id, "batch", 1000) });
    }
    cluster.complete("small", 2);
    assert_eq!(cluster.live("large").len(), 1);
}

#[test]
fn a_job_for_every_node_reserves_on_each_of_them() {
    for (kind, priority) in [("system", 50), ("sysbatch", 60)] {
        let mut cluster = Cluster::new(2);
        cluster.run(parent("small", 250));
        cluster.dispatch("small", 30);
        cluster.run(Job { priority, ..sized("agent", kind, 500) });
        cluster.complete("small", 8);
        assert_eq!(cluster.live("agent").len(), 2, "{kind}");
    }
}

#[test]
fn a_stalled_reservation_is_lent_to_other_namespaces_until_its_first_blockers_have_ended() {
    let mut cluster = Cluster::new(1);
    let namespace = NamespaceSpec::named(&"lab".into());
    cluster.world.apply(Command::PutNamespace(PutNamespace { namespace: namespace.into() }));
    cluster.run(sized("long", "batch", 100));
    cluster.run(sized("large", "batch", 1000));
    cluster.run(Job { namespace: "lab".into(), ..parent("small", 400) });
    cluster.dispatch("small@lab", 9);
    assert_eq!(cluster.live("small").len(), 0);
    cluster.wait(60);
    cluster.complete("small", 1);
    assert_eq!(cluster.live("small").len(), 2);
    cluster.complete("long", 1);
    cluster.complete("small", 2);
    assert_eq!(cluster.live("large").len(), 1);
}

#[test]
fn a_reservation_does_not_block_an_older_job_whose_plan_was_refused() {
    let mut cluster = Cluster::new(1);
    cluster.run(parent("ci", 300));
    cluster.submit("ci", 5);
    // The pass places three, and the fourth reserves. But a service has taken the room of two before it is committed.
    let World { queue, state, overlay, now, memo, .. } = &mut cluster.world;
    let pass = queue.begin_pass(*now).unwrap();
    let (result, command) = pass.run((state, overlay), *now, memo, &mut |turn: Turn<'_>| Some(turn.decide()));
    cluster.world.register(sized("web", "service", 650));
    let eval = cluster.world.pending().into_iter().find(|eval| eval.job_id.as_str() == "web").unwrap();
    cluster.world.process(&eval);
    let reply = cluster.world.apply(command.unwrap()).reply;
    cluster.world.queue.finish_pass(result, Some(&reply), &cluster.world.state, cluster.world.now);
    cluster.work();
    cluster.complete("ci", 1);
    assert_eq!(cluster.started, ["ci/1"]);
}

#[test]
fn a_smaller_version_on_trial_leaves_batch_work_none_of_its_room_or_quota() {
    let web = |group: &str, count, cpu| {
        let mut job = sized("web", "service", cpu);
        let update = Some(UpdateStrategy { max_parallel: Some(2), ..UpdateStrategy::default() });
        job.task_groups[0] = TaskGroup { name: group.into(), count, update, ..job.task_groups[0].clone() };
        job
    };
    for (nodes, updates) in [
        (1, vec![web("web", 2, 250)]),
        (1, vec![web("web", 2, 300), web("web", 2, 250)]),
        (1, vec![web("app", 2, 250)]),
        (1, vec![web("web", 1, 499)]),
        (3, vec![web("web", 2, 250)]),
    ] {
        let mut cluster = Cluster::new(nodes);
        if nodes > 1 {
            cluster.world.limit_cpu(1000);
        }
        cluster.run(web("web", 2, 500));
        cluster.deploy();
        cluster.run(parent("ci", 200));
        cluster.dispatch("ci", 4);
        for update in updates.clone() {
            cluster.run(update);
            cluster.work();
        }
        assert_eq!(cluster.live("ci").len(), 0, "{updates:?}");
        cluster.deploy();
        assert_eq!(cluster.live("ci").len(), 2, "{updates:?}");
    }
}

#[test]
fn children_try_another_node_when_their_first_keeps_failing() {
    let mut cluster = Cluster::new(2);
    let mut job = Job { queue: Some(QueueConfig { max_running: Some(1), max_wait: None }), ..parent("ci", 100) };
    job.task_groups[0].reschedule_policy =
        Some(ReschedulePolicy { attempts: Some(0), unlimited: Some(false), ..ReschedulePolicy::default() });
    // Bin packing prefers the node of this service.
    cluster.run(sized("web", "service", 500));
    cluster.run(job);
    cluster.dispatch("ci", 5);
    (0..3).for_each(|_| cluster.end_oldest("ci", ClientStatus::Failed));
    assert_ne!(cluster.live("ci")[0].node_id, cluster.live("web")[0].node_id);
}

#[test]
fn a_hold_binds_a_child_that_is_run_again_and_outlasts_its_parent() {
    let mut cluster = Cluster::new(1);
    cluster.run(parent("ci", 100));
    cluster.dispatch("ci", 1);
    cluster.complete("ci", 1);
    cluster.steer(QueueChange::Hold("ci".into()));
    let key = JobKey::new(&"default".into(), &"ci/0".into());
    let mut again = Job::clone(cluster.world.state.job(&key).unwrap());
    again.task_groups[0].tasks[0].env.insert("RUN".into(), "2".into());
    let register = RegisterJob::new(again, cluster.world.eval_id());
    cluster.world.apply(Command::RegisterJob(Box::new(register)));
    cluster.work();
    assert_eq!(cluster.started, ["ci/0"]);

    let (job, eval_id) = (job("ci", 1).key(), cluster.world.eval_id());
    let purge =
        DeregisterJob { job, purge: true, eval_id, eval_priority: None, no_shutdown_delay: false, submitter: None };
    let reply = cluster.world.apply(Command::DeregisterJob(purge)).reply;
    assert!(format!("{reply:?}").contains("holds children"), "{reply:?}");
}

#[test]
fn a_crashed_service_keeps_its_room_through_a_short_delay_only() {
    for (delay, keeps_room) in [(300, true), (301, false)] {
        let mut cluster = Cluster::new(1);
        cluster.run(rescheduled_after(Job { priority: 10, ..sized("web", "service", 500) }, delay));
        cluster.run(Job { priority: 90, ..parent("ci", 250) });
        cluster.dispatch("ci", 10);
        cluster.end_oldest("web", ClientStatus::Failed);
        cluster.complete("ci", 1);
        cluster.wait(delay);
        let expected = if keeps_room { (1, 2) } else { (0, 4) };
        assert_eq!((cluster.live("web").len(), cluster.live("ci").len()), expected, "{delay}");
    }
}

#[test]
fn a_crashed_service_keeps_its_quota() {
    let mut cluster = Cluster::new(2);
    cluster.world.limit_cpu(1000);
    cluster.run(rescheduled_after(sized("web", "service", 500), 30));
    cluster.run(Job { priority: 90, ..parent("ci", 250) });
    cluster.dispatch("ci", 10);
    cluster.end_oldest("web", ClientStatus::Failed);
    cluster.wait(30);
    assert_eq!((cluster.live("web").len(), cluster.live("ci").len()), (1, 2));
}

#[test]
fn kept_room_is_free_when_no_replacement_has_come() {
    let mut cluster = Cluster::new(1);
    let web = rescheduled_after(sized("web", "service", 1000), 30);
    cluster.run(web.clone());
    cluster.run(sized("ci", "batch", 1000));
    cluster.end_oldest("web", ClientStatus::Failed);
    cluster.run(Job { datacenters: vec!["elsewhere".into()], ..web });
    assert_eq!(cluster.live("ci").len(), 0);
    cluster.wait(90);
    assert_eq!(cluster.live("ci").len(), 1);
}

#[test]
fn a_service_is_updated_in_its_own_room_on_a_reserved_node() {
    let mut cluster = Cluster::new(1);
    let mut web = Job { priority: 10, ..sized("web", "service", 250) };
    cluster.run(web.clone());
    cluster.run(Job { priority: 90, ..parent("ci", 750) });
    cluster.dispatch("ci", 3);
    web.task_groups[0].tasks[0].env.insert("VERSION".into(), "2".into());
    cluster.run(web);
    assert_eq!(cluster.live("web")[0].job.version, 1);
}

#[test]
fn children_avoid_a_node_on_which_only_they_fail() {
    let mut cluster = Cluster::new(2);
    cluster.run(rescheduled_after(parent("ci", 1000), 0));
    cluster.dispatch("ci", 20);
    let on_broken_node = |cluster: &Cluster| cluster.live("ci").into_iter().find(|alloc| alloc.node_id == node_id(2));
    let mut failures = 0;
    while let Some(alloc) = on_broken_node(&cluster) {
        cluster.world.report(&alloc, ClientStatus::Failed);
        cluster.work();
        failures += 1;
    }
    assert_eq!(failures, 3);
    cluster.wait(60);
    let probe = on_broken_node(&cluster).expect("a new job tries the node again");
    assert!(probe.previous.is_none(), "a job that has failed before does not");
}

#[test]
fn a_parent_limits_holds_and_cancels_its_children() {
    let mut cluster = Cluster::new(1);
    cluster.run(Job { queue: Some(QueueConfig { max_running: Some(2), max_wait: None }), ..parent("ci", 100) });
    cluster.dispatch("ci", 6);
    cluster.complete("ci", 1);
    assert_eq!(cluster.started, ["ci/0", "ci/1", "ci/2"]);

    cluster.steer(QueueChange::Hold("ci".into()));
    cluster.complete("ci", 1);
    assert_eq!(cluster.started.len(), 3);
    cluster.steer(QueueChange::Cancel(vec!["ci/2".into(), "ci/3".into()]));
    cluster.steer(QueueChange::Resume("ci".into()));
    let live: Vec<_> = cluster.live("ci").iter().map(|alloc| alloc.job.id.to_string()).collect();
    assert_eq!(live, ["ci/2", "ci/4"], "a cancellation leaves a running job alone");
}

#[test]
fn a_job_that_has_waited_for_its_max_wait_is_given_up() {
    let mut cluster = Cluster::new(1);
    let queue = QueueConfig { max_running: None, max_wait: Some(Nanos::from_secs(60)) };
    cluster.run(Job { queue: Some(queue), ..parent("ci", 1000) });
    cluster.dispatch("ci", 2);
    cluster.wait(30);
    cluster.dispatch("ci", 1);
    cluster.wait(30);
    let key = job("ci", 1).key();
    let children: Vec<_> = cluster.world.state.children_of(&key).map(|row| (row.status, row.has_expired)).collect();
    assert_eq!(children, [(JobStatus::Running, false), (JobStatus::Dead, true), (JobStatus::Pending, false)]);
}
