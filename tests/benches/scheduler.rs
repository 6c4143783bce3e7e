//! CPU time of the scheduler alone, on one thread.
//!
//! `cargo bench --bench scheduler -- single` runs only the measurements with `single` in their name.

#![allow(clippy::unwrap_used, reason = "a benchmark may panic")]

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeVal;
use orch_model::allocation::{AllocUpdate, ClientStatus, TaskState};
use orch_model::csi::CsiAccess;
use orch_model::evaluation::{EvalStatus, Evaluation};
use orch_model::ids::{ClusterId, RaftId};
use orch_model::job::{Affinity, Constraint, NetworkResource, Operator, Port, Spread, VolumeRequest};
use orch_model::plan::PlanResult;
use orch_model::seed::Seed;
use orch_model::testing::{NodeBuilder, csi_request, csi_volume, host_volume, job, node};
use orch_model::volume::VolumeState;
use orch_model::{EvalId, HostVolume, Job, JobKey, NodeId, Timestamp};
use orch_scheduler::simulation::{Scenario, simulate};
use orch_scheduler::{Decision, Memo, Overlay, Request, schedule, unplaced};
use orch_state::commands::{
    ApplyPlans, ChangeCsiVolume, FormCluster, PutHostVolume, RegisterJob, RegisterNode, UpdateAllocs,
};
use orch_state::{Command, Entry, RULES, Reply, State, apply};
use orch_tests::report::{self, is_selected};

/// Least CPU time of each measurement.
const MIN_DURATION: Duration = Duration::from_millis(400);

fn main() -> Result<()> {
    for nodes in [1000, 5000, 10_000] {
        for (what, target, make) in JOB_KINDS.iter().filter(|(what, ..)| is_selected(what)) {
            placements(nodes, what, *target, *make)?;
        }
        if is_selected("first") {
            first(nodes)?;
        }
        if is_selected("single") {
            single(nodes);
        }
    }
    if is_selected("changes") {
        changes()?;
    }
    if is_selected("versions") {
        after_many_versions()?;
    }
    if is_selected("system") {
        every_node()?;
    }
    if is_selected("volumes") {
        with_volumes()?;
    }
    if is_selected("why") {
        why()?;
    }
    if is_selected("simulate") {
        lost_datacenter()?;
    }
    Ok(())
}

/// Name, target in placements per CPU second, and constructor of a job with the given count.
type JobKind = (&'static str, u32, fn(i64) -> Job);

const JOB_KINDS: &[JobKind] = &[
    ("bin-pack", 500_000, |count| sized(count)),
    ("spread over 25 racks", 200_000, |count| {
        let mut job = sized(count);
        job.spreads.push(Spread { attribute: "${meta.rack}".into(), weight: 50, spread_target: Vec::new() });
        job
    }),
    ("an affinity", 200_000, |count| {
        let mut job = sized(count);
        job.affinities.push(Affinity {
            l_target: "${meta.rack}".into(),
            r_target: "r7".into(),
            operand: "=".into(),
            weight: 50,
        });
        job
    }),
    ("four constraints", 200_000, |count| {
        let mut job = sized(count);
        let constraints = &mut job.task_groups[0].constraints;
        constraints.push(Constraint::new("${attr.kernel.name}", Operator::Equal, "linux"));
        constraints.push(Constraint::new("${attr.os.version}", Operator::Version, ">= 20.04, < 24"));
        constraints.push(Constraint::new("${meta.rack}", Operator::Regexp, "^r[0-9]+$"));
        constraints.push(Constraint::new("${node.unique.name}", Operator::NotEqual, "node-3"));
        job
    }),
    ("two dynamic ports", 200_000, |count| {
        let mut job = sized(count);
        let port = |label: &str| Port { label: label.into(), ..Port::default() };
        let dynamic_ports = vec![port("http"), port("admin")];
        job.task_groups[0].networks.push(NetworkResource { dynamic_ports, ..NetworkResource::default() });
        job
    }),
    ("at most 500 per rack", 200_000, |count| {
        let mut job = sized(count);
        job.constraints.push(Constraint::new("${meta.rack}", Operator::DistinctProperty, "500"));
        job
    }),
];

/// Places a group with one allocation per node.
fn placements(nodes: u32, what: &str, target: u32, make: fn(i64) -> Job) -> Result<()> {
    let mut cluster = Cluster::of(nodes);
    let eval = cluster.register(make(i64::from(nodes)));
    let mut placed = 0;
    let elapsed = repeat(|| {
        let decision = cluster.decide(&eval, &mut Memo::new());
        placed = decision.plan.placements.len();
    })?;
    anyhow::ensure!(placed == nodes as usize, "{what}: placed {placed} of {nodes}");
    report::figure(
        &format!("{nodes} nodes, group of {nodes}, {what}"),
        &format!("{:.0} placements/s, {} in all", f64::from(nodes) / elapsed.as_secs_f64(), report::ms(elapsed)),
        &format!("≥ {target} /s"),
    );
    let decision = cluster.decide(&eval, &mut Memo::new());
    let start = Instant::now();
    cluster.commit(decision);
    report::line(format!("  its commit took {}", report::ms(start.elapsed())));
    Ok(())
}

/// Places the first allocation, with empty caches.
fn first(nodes: u32) -> Result<()> {
    let mut cluster = Cluster::of(nodes);
    let eval = cluster.register(sized(1));
    let elapsed = repeat(|| drop(cluster.decide(&eval, &mut Memo::new())))?;
    report::figure(&format!("{nodes} nodes, the first placement"), &report::ms(elapsed), "≤ 20 ms");
    Ok(())
}

/// Processes evaluations of different jobs with one allocation, and commits each before the next.
fn single(nodes: u32) {
    const JOBS: u32 = 2000;
    let mut cluster = Cluster::of(nodes);
    let mut memo = Memo::new();
    let mut scheduling = Duration::ZERO;
    let mut committing = Duration::ZERO;
    for _ in 0..JOBS {
        let eval = cluster.register(sized(1));
        let start = Instant::now();
        let decision = cluster.decide(&eval, &mut memo);
        let decided = Instant::now();
        cluster.commit(decision);
        scheduling += decided.duration_since(start);
        committing += decided.elapsed();
    }
    report::figure(
        &format!("{nodes} nodes, evaluations of count-1 jobs"),
        &format!("{:.0} /s", f64::from(JOBS) / scheduling.as_secs_f64()),
        "≥ 3000 /s",
    );
    report::line(format!("  the commit of each took {:.1} µs", (committing / JOBS).as_secs_f64() * 1e6));
}

/// Evaluates a job without changes, and plans the update of another one.
fn changes() -> Result<()> {
    let mut cluster = Cluster::of(10_000);
    let mut big = sized(10_000);
    cluster.run(big.clone());
    rename(&mut big, &cluster.newest());
    let eval = cluster.register(big);
    let mut memo = Memo::new();
    let mut is_empty = false;
    let elapsed = repeat(|| is_empty = cluster.decide(&eval, &mut memo).plan.is_empty())?;
    anyhow::ensure!(is_empty, "an unchanged job must not be changed");
    report::figure("no-op evaluation of a job of 10000", &report::ms(elapsed), "≤ 2 ms");

    let mut cluster = Cluster::of(10_000);
    let planned = sized(1000);
    cluster.run(planned.clone());
    let mut changed = planned;
    changed.task_groups[0].tasks[0].env.insert("VERSION".into(), "2".into());
    let mut replaced = 0;
    let elapsed = repeat(|| replaced = cluster.plan(&changed))?;
    anyhow::ensure!(replaced == 1000, "the plan replaces {replaced} of 1000");
    report::figure("plan of a change to a job of 1000", &report::ms(elapsed), "≤ 10 ms");
    Ok(())
}

/// Evaluates a job without changes that still has the stopped allocations of its earlier versions.
fn after_many_versions() -> Result<()> {
    const VERSIONS: usize = 100;
    let mut cluster = Cluster::of(1000);
    let mut job = sized(1);
    rename(&mut job, "often");
    for version in 0..VERSIONS {
        job.task_groups[0].tasks[0].env.insert("VERSION".into(), version.to_string());
        cluster.run(job.clone());
    }
    let allocs = cluster.state.allocs_of_job(&job.key()).count();
    anyhow::ensure!(allocs == VERSIONS, "{VERSIONS} versions have left {allocs} allocations");
    let eval = cluster.register(job);
    let mut memo = Memo::new();
    let mut is_empty = false;
    let elapsed = repeat(|| is_empty = cluster.decide(&eval, &mut memo).plan.is_empty())?;
    anyhow::ensure!(is_empty, "an unchanged job must not be changed");
    report::figure(&format!("no-op evaluation of a job after {VERSIONS} versions"), &report::ms(elapsed), "≤ 2 ms");
    Ok(())
}

/// Places groups on 10,000 nodes: without volumes, and with one of 10,000 volumes for each instance.
fn with_volumes() -> Result<()> {
    const COUNT: u32 = 10_000;
    for kind in ["no", "csi", "host"] {
        let mut cluster = Cluster::with(COUNT, NodeBuilder::csi_plugin);
        // Volumes need their namespace.
        cluster.apply(Command::FormCluster(FormCluster { cluster_id: ClusterId::default(), version: RULES }));
        let nodes: Vec<_> = cluster.state.nodes().cloned().collect();
        for (index, node) in (0..).zip(nodes).filter(|_| kind != "no") {
            let name = format!("data[{index}]");
            if kind == "csi" {
                let volume = csi_volume(&name, CsiAccess::SingleNodeWriter);
                cluster.apply(Command::ChangeCsiVolume(ChangeCsiVolume::Put(volume.into())));
            } else {
                for state in [VolumeState::Pending, VolumeState::Ready] {
                    let volume = HostVolume { node_id: node.id, state, ..host_volume(index + 1, &name) };
                    cluster.apply(Command::PutHostVolume(Box::new(PutHostVolume { volume })));
                }
            }
        }
        for count in [1, 100, COUNT] {
            let mut job = sized(count.into());
            let request = csi_request("data", CsiAccess::SingleNodeWriter);
            let request = VolumeRequest { r#type: kind.into(), per_alloc: true, ..request };
            job.task_groups[0].volumes.extend((kind != "no").then(|| ("data".into(), request)));
            let eval = cluster.register(job);
            let mut placed = 0;
            let elapsed = repeat(|| placed = cluster.decide(&eval, &mut Memo::new()).plan.placements.len())?;
            anyhow::ensure!(placed == count as usize, "{kind} volumes: placed {placed} of {count}");
            let target = if kind == "no" { "none" } else { "≤ 2 × without" };
            report::figure(&format!("{COUNT} nodes, group of {count}, {kind} volumes"), &report::ms(elapsed), target);
        }
    }
    Ok(())
}

/// Explains why a job finds no room on 10,000 nodes.
fn why() -> Result<()> {
    let mut cluster = Cluster::of(10_000);
    let mut job = sized(3);
    job.task_groups[0].tasks[0].resources.get_or_insert_default().memory_mb = 1 << 20;
    cluster.run(job);
    let key = JobKey::new(&"default".into(), &cluster.newest().as_str().into());
    let mut found = Vec::new();
    let elapsed = repeat(|| found = unplaced(&cluster.state, &key, Timestamp(1), Seed::new(1), &mut Memo::new()))?;
    anyhow::ensure!(found[0].near_misses[0].nodes > 0, "{found:?}");
    report::figure("why a job has no room on 10000 nodes", &report::ms(elapsed), "≤ 50 ms");
    Ok(())
}

/// Simulates the loss of a fifth of 10,000 nodes, on which 500 jobs have a fifth of their 30,000 allocations.
fn lost_datacenter() -> Result<()> {
    let mut cluster = Cluster::of(10_000);
    for _ in 0..500 {
        let mut job = sized(60);
        job.spreads.push(Spread { attribute: "${meta.rack}".into(), weight: 100, spread_target: Vec::new() });
        cluster.run(job);
    }
    let is_lost = |rack: &str| ["r0", "r1", "r2", "r3", "r4"].contains(&rack);
    let lost = cluster.state.nodes().filter(|node| is_lost(&node.described.meta["rack"])).map(|node| node.id);
    let scenario = Scenario { lost: lost.collect(), ..Scenario::default() };
    let mut moved = 0;
    let elapsed = repeat(|| {
        let groups = simulate(&cluster.state, scenario.clone(), Seed::new(1)).unwrap().groups;
        moved = groups.values().map(|group| group.moved).sum();
    })?;
    anyhow::ensure!(moved > 5000, "only {moved} allocations have moved");
    report::figure(&format!("simulate 2000 of 10000 nodes lost, {moved} moves"), &report::ms(elapsed), "≤ 1000 ms");
    Ok(())
}

/// Evaluates a job that runs on each of 10,000 nodes: when it is new, and when nothing is to be done.
fn every_node() -> Result<()> {
    const NODES: usize = 10_000;
    let mut cluster = Cluster::of(10_000);
    let mut agent = sized(1);
    agent.r#type = "system".into();
    agent.task_groups[0].reschedule_policy = None;
    let eval = cluster.register(agent.clone());
    let mut placed = 0;
    let took = repeat(|| placed = cluster.decide(&eval, &mut Memo::new()).plan.placements.len())?;
    anyhow::ensure!(placed == NODES, "{placed} of {NODES} nodes got an instance");
    report::figure("first evaluation of a system job on 10000 nodes", &report::ms(took), "≤ 50 ms");
    cluster.run(agent.clone());
    rename(&mut agent, &cluster.newest());
    let eval = cluster.register(agent);
    let mut memo = Memo::new();
    let mut is_empty = false;
    let took = repeat(|| is_empty = cluster.decide(&eval, &mut memo).plan.is_empty())?;
    anyhow::ensure!(is_empty, "an unchanged job is left alone");
    report::figure("no-op evaluation of a system job on 10000 nodes", &report::ms(took), "≤ 50 ms");
    Ok(())
}

/// A service with `count` allocations.
fn sized(count: i64) -> Job {
    let mut job = job("bench", count);
    job.task_groups[0].ephemeral_disk = Some(orch_model::job::EphemeralDisk { size_mb: 100, ..Default::default() });
    job.task_groups[0].update = None;
    job
}

fn rename(job: &mut Job, name: &str) {
    job.id = name.into();
    name.clone_into(&mut job.name);
}

/// CPU time of one call, without the first one.
fn repeat(mut call: impl FnMut()) -> Result<Duration> {
    call();
    let start = cpu()?;
    for calls in 1.. {
        call();
        let elapsed = cpu()?.saturating_sub(start);
        if elapsed >= MIN_DURATION {
            return Ok(elapsed / calls);
        }
    }
    unreachable!("the loop has no end")
}

/// CPU time of this thread so far. It advances in ticks of up to 10 ms, so shorter steps are timed by `Instant`.
fn cpu() -> Result<Duration> {
    let usage = getrusage(UsageWho::RUSAGE_THREAD)?;
    let of = |time: TimeVal| {
        Duration::new(u64::try_from(time.tv_sec()).unwrap_or(0), 0)
            + Duration::from_micros(u64::try_from(time.tv_usec()).unwrap_or(0))
    };
    Ok(of(usage.user_time()) + of(usage.system_time()))
}

/// The state of a cluster.
struct Cluster {
    state: State,
    ids: Seed,
    log: u64,
    jobs: u32,
}

impl Cluster {
    /// Nodes of three sizes in 25 racks. Every tenth node has an allocation.
    fn of(nodes: u32) -> Self {
        Self::with(nodes, |node| node)
    }

    fn with(nodes: u32, equip: fn(NodeBuilder) -> NodeBuilder) -> Self {
        let mut cluster = Self { state: State::default(), ids: Seed::new(1), log: 0, jobs: 0 };
        for number in 0..nodes {
            let size = 1 + number % 3;
            let mut described = equip(node(number))
                .size(4000 * size, 8192 * u64::from(size))
                .attribute("os.version", "22.04")
                .meta("rack", &format!("r{}", number % 25))
                .description();
            described.resources.disk.0 *= 10;
            let id = NodeId::from_uuid(cluster.ids.uuid());
            let seed = cluster.ids.next_u64();
            cluster.apply(Command::RegisterNode(RegisterNode {
                node_id: id,
                description: Arc::new(described),
                server: RaftId(1),
                seed,
            }));
        }
        cluster.run(sized(i64::from(nodes / 10)));
        cluster
    }

    fn apply(&mut self, command: Command) -> Reply {
        self.log += 1;
        apply(&mut self.state, self.log, &Entry::new(RULES, Timestamp(1_000_000_000), command)).reply
    }

    /// Registers a job, with a new name if it still has the default one. Returns its evaluation.
    fn register(&mut self, mut job: Job) -> Arc<Evaluation> {
        if job.name == "bench" {
            self.jobs += 1;
            rename(&mut job, &self.newest());
        }
        let eval_id = EvalId::from_uuid(self.ids.uuid());
        self.apply(Command::RegisterJob(Box::new(RegisterJob::new(job, eval_id))));
        Arc::clone(self.state.eval(&eval_id).unwrap())
    }

    /// The name of the newest job.
    fn newest(&self) -> String {
        format!("bench-{}", self.jobs)
    }

    fn decide(&self, eval: &Evaluation, memo: &mut Memo) -> Decision {
        let overlay = Overlay::default();
        let now = self.state.now();
        let seed = Seed::of(eval.id.as_uuid(), 0);
        schedule(Request { state: &self.state, overlay: &overlay, eval, now, seed, memo })
    }

    fn commit(&mut self, decision: Decision) {
        let reply = self.apply(Command::ApplyPlans(ApplyPlans { plans: vec![decision.plan] }));
        let Reply::Plans(results) = reply else { panic!("{reply:?}") };
        let whole = results.iter().all(|result| match result {
            PlanResult::Committed { refused, .. } => refused.is_empty(),
            PlanResult::Stale { .. } => false,
        });
        assert!(whole, "{results:?}");
    }

    /// Registers a job, places it, and marks its allocations as running.
    fn run(&mut self, job: Job) {
        let eval = self.register(job);
        let decision = self.decide(&eval, &mut Memo::new());
        assert_eq!(decision.eval.status, EvalStatus::Complete);
        self.commit(decision);
        let task = TaskState { started_at: self.state.now(), ..TaskState::default() };
        let running = |alloc: &Arc<orch_model::Allocation>| {
            let update = AllocUpdate {
                id: alloc.id,
                client_status: ClientStatus::Running,
                tasks: Arc::from([task.clone()]),
                health: None,
                services: None,
            };
            (alloc.node_id, update)
        };
        let updates = self.state.allocs_of_job(&eval.job_key()).map(running).collect();
        let seed = self.ids.next_u64();
        self.apply(Command::UpdateAllocs(UpdateAllocs { updates, seed }));
    }

    /// Number of allocations that the update to `changed` would replace.
    fn plan(&self, changed: &Job) -> u32 {
        let mut copy = Self { state: self.state.clone(), ids: Seed::new(7), log: self.log, jobs: self.jobs };
        let mut changed = changed.clone();
        rename(&mut changed, &self.newest());
        let diff = orch_model::diff::diff(self.state.job(&changed.key()).map(|job| &**job), &changed);
        std::hint::black_box(diff);
        let eval = copy.register(changed);
        let outcome = copy.decide(&eval, &mut Memo::new()).eval.outcome.unwrap();
        outcome.updates.values().map(|updates| updates.destructive).sum()
    }
}
