//! What the scheduler would do if nodes were lost, drained or added, or jobs changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_api::simulation::{AddedNodes, ClusterLoad, SimulatedGroup, SimulationRequest, SimulationResult};
use orch_model::node::{NodeDescription, NodeStatus};
use orch_model::{Job, JobKey, Node, NodeId};
use orch_scheduler::simulation::{GroupEffect, Scenario, typical};
use orch_state::State;

use super::admission;
use crate::Response;
use crate::call::Call;
use crate::control::Consistency;
use crate::error::Error;
use crate::route::{Access, Capability, Level, Route};

/// The most selectors and jobs of one request, together.
const MAX_CHANGES: usize = 100;
const MAX_ADDED_NODES: u64 = 10_000;
const MAX_ALLOCATIONS: u64 = 250_000;
/// Names of nodes that are listed for a group.
const MAX_NAMES: usize = 20;

pub(crate) fn routes() -> Vec<Route> {
    let about = "Show what the scheduler would do if nodes were lost, drained or added, or jobs changed. \
                 Jobs need `submit-job` or `plan-job`. Nothing is written";
    vec![
        Route::put("/v1/orch/simulate", Access::Node(Level::Read), about, simulate)
            .changes_nothing()
            .takes::<SimulationRequest>()
            .answers::<SimulationResult>(),
    ]
}

async fn simulate(mut call: Call) -> Result<Response, Error> {
    let request: SimulationRequest = call.json().await?;
    check_size(&request)?;
    let control = call.agent.control()?;
    let acl = call.acl();
    let mut admitted = Vec::new();
    for job in request.jobs {
        admitted.push(admit(&call, job).await?);
    }
    let before = control.view(Consistency::Linearizable).await?.state;
    admitted.iter_mut().for_each(|job| job.pin_variables(|namespace, path| before.items_index(namespace, path)));
    check_allocations(&before, &admitted, request.add.iter().map(|added| added.count).sum())?;
    let lost = select_all(&before, &request.lose)?;
    let drained = &select_all(&before, &request.drain)? - &lost;
    let added = request.add.iter().map(|added| model_of(&before, added)).collect::<Result<_, _>>()?;
    let lost_nodes = lost.len() as u64;
    let drained_nodes = drained.len() as u64;
    let outcome = control.simulate(Arc::clone(&before), Scenario { lost, drained, added, jobs: admitted }).await?;
    let readable =
        outcome.groups.iter().filter(|((job, _), _)| acl.allows(job.namespace.as_str(), &[Capability::ReadJob]));
    let mut groups: Vec<_> = readable.map(|((job, name), effect)| group(&outcome.state, job, name, effect)).collect();
    groups.sort_by_key(|group| group.no_room == 0);
    call.answer(&SimulationResult {
        lost_nodes,
        drained_nodes,
        added_nodes: outcome.added.len() as u64,
        no_room: outcome.groups.values().map(|effect| u64::from(effect.no_room)).sum(),
        hidden_groups: (outcome.groups.len() - groups.len()) as u64,
        groups,
        before: load(&before),
        after: load(&outcome.state),
        index: before.last_index().0,
    })
}

/// Refuses a simulation that may add too many allocations: for `jobs`, and for system jobs on `added` nodes.
fn check_allocations(state: &State, jobs: &[Job], added: u64) -> Result<(), Error> {
    let instances = |job: &Job| job.task_groups.iter().map(|group| group.count.unsigned_abs()).sum::<u64>();
    let nodes = state.nodes().count() as u64 + added;
    let mut total = 0;
    for job in jobs {
        total += instances(job) * if job.runs_on_every_node() { nodes } else { 1 };
    }
    for row in state.jobs().filter(|row| row.job.runs_on_every_node() && !row.job.stop) {
        total += instances(&row.job) * added;
    }
    if total > MAX_ALLOCATIONS {
        return Err(Error::invalid(format!(
            "the simulation may add {total} allocations; the limit is {MAX_ALLOCATIONS}"
        )));
    }
    Ok(())
}

fn check_size(request: &SimulationRequest) -> Result<(), Error> {
    let changes = request.lose.len() + request.drain.len() + request.add.len() + request.jobs.len();
    let added = request.add.iter().fold(0_u64, |sum, added| sum.saturating_add(added.count));
    if changes == 0 {
        Err(Error::invalid("nothing to simulate: name nodes to lose, drain or add, or a job"))
    } else if changes > MAX_CHANGES {
        Err(Error::invalid(format!("the simulation has {changes} selectors and jobs; the limit is {MAX_CHANGES}")))
    } else if added > MAX_ADDED_NODES {
        Err(Error::invalid(format!("the simulation adds {added} nodes; the limit is {MAX_ADDED_NODES}")))
    } else {
        Ok(())
    }
}

async fn admit(call: &Call, job: Arc<Job>) -> Result<Job, Error> {
    let mut job = Arc::unwrap_or_clone(job);
    if job.namespace.is_empty() {
        job.namespace = call.params.namespace();
    }
    call.require(job.namespace.as_str(), &[Capability::SubmitJob, Capability::PlanJob])?;
    admission::dry_run(call, &mut job).await?;
    if job.is_template() {
        let remedy = "simulate it without its `periodic` or `parameterized` block";
        return Err(Error::invalid(format!("job {:?} never runs itself: {remedy}", job.id.as_str())));
    }
    Ok(job)
}

/// The selected nodes that are not down already.
fn select_all(state: &State, selectors: &[String]) -> Result<BTreeSet<NodeId>, Error> {
    let mut ids = BTreeSet::new();
    for selector in selectors {
        ids.extend(select(state, selector)?.iter().filter(|node| node.status != NodeStatus::Down).map(|node| node.id));
    }
    Ok(ids)
}

fn model_of(state: &State, added: &AddedNodes) -> Result<(Arc<NodeDescription>, u32), Error> {
    let model = typical(select(state, &added.like)?.into_iter()).unwrap_or_default();
    Ok((model, u32::try_from(added.count).unwrap_or(u32::MAX)))
}

/// The nodes that a selector names: at least one.
fn select<'s>(state: &'s State, selector: &str) -> Result<Vec<&'s Arc<Node>>, Error> {
    let all = |is_named: &dyn Fn(&Node) -> bool| state.nodes().filter(|node| is_named(node)).collect::<Vec<_>>();
    let found = match selector.split_once('=') {
        Some((key, "")) => return Err(Error::invalid(format!("the selector {key:?} lacks its value"))),
        Some(("datacenter" | "dc", name)) => all(&|node| node.described.datacenter == name),
        Some(("pool", name)) => all(&|node| node.described.node_pool == name),
        Some(("class", name)) => all(&|node| node.described.node_class == name),
        Some((key, value)) if let Some(key) = key.strip_prefix("meta.") => {
            all(&|node| node.described.meta.get(key).is_some_and(|actual| actual == value))
        }
        Some((key, _)) => {
            return Err(Error::invalid(format!("{key:?} selects no nodes: use datacenter, pool, class or meta.KEY")));
        }
        None => {
            let mut found = all(&|node| node.described.name == selector);
            if found.is_empty() && selector.len() > 1 {
                found = all(&|node| node.id.to_string().starts_with(selector));
            }
            // A machine that was set up anew has left its former node behind.
            if found.iter().any(|node| node.status != NodeStatus::Down) {
                found.retain(|node| node.status != NodeStatus::Down);
            }
            if found.len() > 1 {
                return Err(Error::invalid(format!("{selector:?} names {} nodes: give more of the ID", found.len())));
            }
            found
        }
    };
    if found.is_empty() { Err(Error::invalid(format!("no node matches {selector:?}"))) } else { Ok(found) }
}

fn group(state: &State, key: &JobKey, name: &str, effect: &GroupEffect) -> SimulatedGroup {
    let failure = state.job(key).zip(effect.explanation.as_ref());
    let nodes = effect.nodes.iter().filter_map(|id| state.node(id));
    let names: BTreeSet<_> = nodes.map(|node| node.described.name.as_str()).collect();
    SimulatedGroup {
        namespace: key.namespace.to_string(),
        job_id: key.job_id.to_string(),
        group: name.to_owned(),
        moved: effect.moved.into(),
        updated: effect.updated.into(),
        started: effect.started.into(),
        stopped: effect.stopped.into(),
        evicted: effect.evicted.into(),
        stranded: effect.stranded.into(),
        no_room: effect.no_room.into(),
        no_room_before: effect.no_room_before.into(),
        excluded: failure.map(|(job, why)| orch_explain::excluded_nodes(state, job, why)).unwrap_or_default(),
        node_count: effect.nodes.len() as u64,
        nodes: names.into_iter().take(MAX_NAMES).map(str::to_owned).collect(),
    }
}

fn load(state: &State) -> ClusterLoad {
    let mut load = ClusterLoad::default();
    for (_, row) in state.usage().rows().filter(|(_, row)| row.ready) {
        load.nodes += 1;
        load.cpu += u64::from(row.capacity.cpu.0);
        load.reserved_cpu += u64::from(row.used.cpu.0);
        load.memory_mb += row.capacity.memory.0;
        load.reserved_memory_mb += row.used.memory.0;
    }
    load
}
