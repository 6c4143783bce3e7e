//! What the scheduler would do if nodes were lost, drained or added, or jobs changed: it runs on a copy of the state.
//!
//! The result is the state in the end. Rollouts and drains take one step here, and stopped tasks end at once.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::diff::same_spec;
use orch_model::evaluation::EvalStatus;
use orch_model::ids::RaftId;
use orch_model::node::{DrainDeadline, DrainRecord, NodeDescription, NodeStatus};
use orch_model::queue::Level;
use orch_model::seed::Seed;
use orch_model::{AllocId, EvalId, Job, JobKey, Node, NodeId, StateIndex};
use orch_state::commands::{
    ApplyPlans, DrainRequest, MigrateAllocs, NodeTransition, NodeTransitions, RegisterJob, RegisterNode, SetDrain,
    UpdateAllocs,
};
use orch_state::{Command, Rejection, Reply, State};

use crate::memo::Memo;
use crate::what_if::{commit, completion, evaluate, open_gates};

mod effects;

pub use effects::GroupEffect;

use effects::Effects;

/// The most passes over the jobs. Each eviction or freed room may cause another.
const MAX_ROUNDS: usize = 16;

/// Changes that happen together.
#[derive(Debug, Clone, Default)]
pub struct Scenario {
    pub lost: BTreeSet<NodeId>,
    pub drained: BTreeSet<NodeId>,
    /// Nodes to copy, each with the number of copies.
    pub added: Vec<(Arc<NodeDescription>, u32)>,
    /// New jobs and new versions, which admission has accepted.
    pub jobs: Vec<Job>,
}

/// The outcome of a scenario.
#[derive(Debug, Clone)]
pub struct Simulation {
    /// The copy of the state, in the end.
    pub state: State,
    /// The groups that are affected, by job and name.
    pub groups: BTreeMap<(JobKey, String), GroupEffect>,
    pub added: Vec<NodeId>,
}

/// Simulates a scenario. Fails if the state rejects one of its jobs or nodes.
pub fn simulate(state: &State, scenario: Scenario, seed: Seed) -> Result<Simulation, Rejection> {
    play(state, scenario, &BTreeMap::new(), seed)
}

/// Simulates the drains of a shrinking pool, whose replacements need room and quota beside their predecessors.
pub(crate) fn simulate_shrinking(
    state: &State,
    drained: BTreeSet<NodeId>,
    seed: Seed,
) -> Result<Simulation, Rejection> {
    play(state, Scenario { drained, ..Scenario::default() }, &DrainRecord::autoscaler_meta(), seed)
}

fn play(
    state: &State,
    scenario: Scenario,
    drain_meta: &BTreeMap<String, String>,
    seed: Seed,
) -> Result<Simulation, Rejection> {
    let mut run = SimulationRun { state: state.clone(), seed, memo: Memo::new(), effects: Effects::new(state) };
    let added = run.add(&scenario.added)?;
    run.lose(&scenario.lost);
    run.drain(&scenario.drained, drain_meta);
    scenario.jobs.into_iter().try_for_each(|job| run.register(job))?;
    run.settle(state.last_index(), !scenario.added.is_empty());
    let groups = run.effects.finish(&run.state, scenario.lost.iter().chain(&scenario.drained));
    Ok(Simulation { state: run.state, groups, added })
}

/// The jobs with allocations that have found no node.
pub fn waiting_jobs(state: &State) -> impl Iterator<Item = &Arc<Job>> {
    let waiting = state.jobs().filter(|row| row.live_evals > 0 && row.summary.values().any(|group| group.queued > 0));
    waiting.map(|row| &row.job)
}

struct SimulationRun<'s> {
    state: State,
    seed: Seed,
    memo: Memo,
    effects: Effects<'s>,
}

impl SimulationRun<'_> {
    fn commit(&mut self, command: Command) -> Result<(), Rejection> {
        if let Reply::Rejected(rejection) = commit(&mut self.state, command) { Err(rejection) } else { Ok(()) }
    }

    fn add(&mut self, models: &[(Arc<NodeDescription>, u32)]) -> Result<Vec<NodeId>, Rejection> {
        let mut added = Vec::new();
        for (model, _) in models.iter().flat_map(|entry| std::iter::repeat_n(entry, entry.1 as usize)) {
            let node_id = NodeId::from_uuid(self.seed.uuid());
            let description = Arc::new(like(model, &format!("new-{}", added.len() + 1)));
            let seed = self.seed.next_u64();
            self.commit(Command::RegisterNode(RegisterNode { node_id, description, server: RaftId(0), seed }))?;
            added.push(node_id);
        }
        Ok(added)
    }

    fn lose(&mut self, nodes: &BTreeSet<NodeId>) {
        let transitions = nodes.iter().filter_map(|id| self.state.node(id)).map(|node| NodeTransition {
            node_id: node.id,
            epoch: node.session.epoch,
            status: NodeStatus::Down,
            description: String::new(),
            left: false,
        });
        let command = NodeTransitions { transitions: transitions.collect(), seed: self.seed.next_u64() };
        commit(&mut self.state, Command::NodeTransitions(command));
    }

    fn drain(&mut self, nodes: &BTreeSet<NodeId>, meta: &BTreeMap<String, String>) {
        let drain = Some(DrainRequest { deadline: DrainDeadline::Never, ignore_system_jobs: false });
        let mut migrate = Vec::new();
        for &node_id in nodes {
            let set = SetDrain { node_id, drain, mark_eligible: false, meta: meta.clone() };
            commit(&mut self.state, Command::SetDrain(set));
            // A drain lets batch work finish.
            let allocs = self.state.allocs_of_node(&node_id).filter(|alloc| !alloc.job.is_batch());
            migrate.extend(allocs.map(|alloc| alloc.id));
        }
        let command = MigrateAllocs { migrate, stop: Vec::new(), seed: self.seed.next_u64() };
        commit(&mut self.state, Command::MigrateAllocs(command));
    }

    fn register(&mut self, mut job: Job) -> Result<(), Rejection> {
        let key = job.key();
        if self.state.job(&key).is_none_or(|stored| !same_spec(stored, &job)) {
            for update in job.task_groups.iter_mut().filter_map(|group| group.update.as_mut()) {
                update.max_parallel = Some(0);
            }
        }
        let eval_id = EvalId::from_uuid(self.seed.uuid());
        self.commit(Command::RegisterJob(Box::new(RegisterJob::new(job, eval_id))))?;
        open_gates(&mut self.state, &key, EvalId::from_uuid(self.seed.uuid()));
        Ok(())
    }

    /// Schedules the jobs that were given an evaluation after `seen`, and blocked jobs if there is more room.
    fn settle(&mut self, mut seen: StateIndex, mut has_more_room: bool) {
        for _ in 0..MAX_ROUNDS {
            let created = self.state.evals_by_creation((StateIndex(seen.0 + 1), EvalId::default())..);
            let due = created.filter(|eval| eval.status == EvalStatus::Pending && eval.wait_until.is_none());
            let evaluated = due.filter_map(|eval| self.state.job(&eval.job_key()));
            let waiting = has_more_room.then(|| waiting_jobs(&self.state)).into_iter().flatten();
            // On a new node, system jobs are placed first.
            let order =
                |job: &Arc<Job>| (!job.runs_on_every_node(), Reverse(Level::of(job)), job.job_modify_index, job.key());
            let jobs: BTreeSet<_> = evaluated.chain(waiting).map(order).collect();
            if jobs.is_empty() {
                return;
            }
            seen = self.state.last_index();
            let stopped: Vec<_> = jobs.iter().flat_map(|(.., key)| self.schedule(key)).collect();
            has_more_room = self.end(&stopped);
        }
    }

    /// Schedules a job and commits the plan. Returns the allocations that it stops.
    fn schedule(&mut self, key: &JobKey) -> Vec<AllocId> {
        let seed = Seed::new(self.seed.next_u64());
        let Some(decision) = evaluate(&self.state, key, seed, &mut self.memo) else { return Vec::new() };
        let stopped = self.effects.record(&self.state, &decision);
        commit(&mut self.state, Command::ApplyPlans(ApplyPlans { plans: vec![decision.plan] }));
        stopped
    }

    /// Ends stopped allocations as their clients would. Returns whether that leaves room on a node that takes work.
    fn end(&mut self, stopped: &[AllocId]) -> bool {
        let allocs = stopped.iter().filter_map(|id| self.state.alloc(id)).filter(|alloc| alloc.holds_resources());
        let reachable = allocs.filter(|alloc| self.state.node(&alloc.node_id).is_some_and(|node| node.is_ready()));
        let updates = reachable.map(|alloc| completion(alloc));
        let command = UpdateAllocs { updates: updates.collect(), seed: self.seed.next_u64() };
        let has_freed = !command.updates.is_empty();
        commit(&mut self.state, Command::UpdateAllocs(command));
        has_freed
    }
}

/// A new machine with the hardware and configuration of `model`, but without its identity and dynamic volumes.
fn like(model: &NodeDescription, name: &str) -> NodeDescription {
    let mut node = NodeDescription { name: name.to_owned(), default_ineligible: false, ..model.clone() };
    node.host_volumes.retain(|_, volume| volume.id.is_none());
    for (key, value) in node.attributes.iter_mut().chain(&mut node.meta) {
        if key.starts_with("unique.") && !key.starts_with("unique.storage.") {
            name.clone_into(value);
        }
    }
    node
}

/// The description of the newest node of the most common class.
pub fn typical<'n>(nodes: impl Iterator<Item = &'n Arc<Node>>) -> Option<Arc<NodeDescription>> {
    let mut classes: BTreeMap<_, (usize, &Node)> = BTreeMap::new();
    for node in nodes {
        let (count, newest) = classes.entry(node.computed_class).or_insert((0, node));
        *count += 1;
        if node.create_index > newest.create_index {
            *newest = node;
        }
    }
    let most = classes.into_values().max_by_key(|(count, newest)| (*count, newest.create_index));
    most.map(|(_, node)| Arc::clone(&node.described))
}
