//! Describes decisions and the state of the cluster, as scenario files print them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use orch_model::allocation::StopReason;
use orch_model::evaluation::{EvalOutcome, Evaluation, Unplaced};
use orch_model::job::JobType;
use orch_model::seed::Seed;
use orch_model::volume::VolumeClaim;
use orch_model::{Allocation, Job, JobKey, NodeId};
use orch_scheduler::Decision;

use crate::world::{World, number_of};

fn name_of(alloc: &Allocation) -> String {
    label(&alloc.job, alloc.group_name(), alloc.index, &alloc.node_id)
}

/// `web[2]`, or `agent@2` for jobs that run on every node.
pub(crate) fn label(job: &Job, group: &str, index: u32, node: &NodeId) -> String {
    match job.kind() {
        Some(JobType::System | JobType::Sysbatch) => format!("{group}@{}", number_of(node)),
        Some(JobType::Service | JobType::Batch) | None => format!("{group}[{index}]"),
    }
}

/// The status of the job's latest deployment.
pub(crate) fn deployment(world: &World, job: &JobKey) -> Vec<String> {
    let Some(deployment) = world.state.latest_deployment(job) else { return vec!["no deployment".into()] };
    let mut lines = vec![format!("version {} is {}: {}", deployment.job.version, deployment.status, deployment.reason)];
    for (name, group) in &deployment.groups {
        lines.push(format!(
            "  {name}: {} wanted, {} placed, {} healthy, {} unhealthy",
            group.desired_total, group.placed, group.healthy, group.unhealthy
        ));
    }
    lines
}

/// The reschedule history of an allocation.
pub(crate) fn failures(world: &World, alloc: &Allocation) -> Vec<String> {
    let failure = |event: &orch_model::allocation::RescheduleEvent| {
        let of = world.state.alloc(&event.alloc).map_or("one forgotten".into(), |alloc| name_of(alloc));
        format!("{of} was replaced after {}", event.delay)
    };
    let lines: Vec<_> = alloc.reschedules.iter().map(failure).collect();
    if lines.is_empty() { vec!["no failures".into()] } else { lines }
}

/// The claims of instances on host volumes.
pub(crate) fn claims(world: &World) -> Vec<String> {
    let claim = |claim: &VolumeClaim| {
        let volume = world.state.host_volume(&claim.volume_id).unwrap();
        let alloc = world.state.alloc(&claim.alloc_id).unwrap();
        let is_there = alloc.node_id == volume.node_id;
        let place = if is_there { "where it is" } else { "elsewhere" };
        format!("{}[{}] claims {:?}, {place}", claim.group, claim.index, claim.volume_name)
    };
    let lines: Vec<_> = world.state.volume_claims().map(|known| claim(known)).collect();
    if lines.is_empty() { vec!["no claims".into()] } else { lines }
}

/// The devices of each allocation that holds some.
pub(crate) fn devices(world: &World) -> Vec<String> {
    let holders = world.state.allocs().filter(|alloc| alloc.holds_resources() && !alloc.devices.is_empty());
    let line = |alloc: &Arc<Allocation>| {
        let devices: Vec<_> = alloc.devices.iter().map(|device| format!("{} {}", device.model, device.id)).collect();
        format!("{} on node {} has {}", name_of(alloc), number_of(&alloc.node_id), devices.join(", "))
    };
    let mut lines: Vec<_> = holders.map(line).collect();
    lines.sort();
    lines
}

/// The groups of a job that lack nodes, with the changes that would help.
pub(crate) fn unplaced(world: &World, job: &JobKey) -> Vec<String> {
    let mut lines = Vec::new();
    for Unplaced { group, count, explanation, near_misses, examples } in
        orch_scheduler::unplaced(&world.state, job, world.now, Seed::new(1), &mut orch_scheduler::Memo::new())
    {
        for (reason, nodes) in &examples {
            let counted = explanation.constraint_filtered.get(reason).or(explanation.dimension_exhausted.get(reason));
            let counted = counted.map(|nodes| Unplaced::MAX_EXAMPLES.min(*nodes as usize));
            assert!(counted.is_none_or(|counted| counted == nodes.len()), "{reason}: {nodes:?} in {explanation:?}");
        }
        let reasons = explanation.constraint_filtered.keys().chain(explanation.dimension_exhausted.keys());
        let unnamed: Vec<_> =
            reasons.filter(|reason| !examples.contains_key(*reason) && !reason.contains("dynamic port")).collect();
        assert!(unnamed.is_empty(), "no node is named for {unnamed:?}: {examples:?}");
        lines.push(format!("{group} is short of {count}; it would fit"));
        lines.extend(near_misses.iter().map(|near_miss| format!("  on {} {}", near_miss.nodes, near_miss.change)));
    }
    if lines.is_empty() { vec!["nothing is missing".into()] } else { lines }
}

/// Processes an evaluation and describes the decision.
pub(crate) fn processed(world: &mut World, eval: &Arc<Evaluation>) -> Vec<String> {
    let before = world.state.clone();
    let decision = world.process(eval);
    let mut lines = vec![format!("{} of {}: {}", eval.trigger, eval.job_id, decision.eval.status)];
    let mut stops: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for stop in &decision.plan.stops {
        let alloc = before.alloc(&stop.alloc_id).unwrap();
        let lost = if stop.client_status.is_some() && stop.reason != StopReason::Lost { ", client lost" } else { "" };
        stops.entry(format!("{}{lost}", stop.reason.description())).or_default().push(name_of(alloc));
    }
    for (reason, mut names) in stops {
        names.sort();
        lines.push(format!("  stop {}: {reason}", names.join(" ")));
    }
    let current = before.job(&eval.job_key()).cloned();
    let mut placed: Vec<String> = Vec::new();
    let mut canaries: Vec<String> = Vec::new();
    let mut preempted: Vec<String> = Vec::new();
    for placement in &decision.plan.placements {
        let job = before.placed_version(current.as_ref().unwrap(), placement).unwrap();
        let group = &job.task_groups[usize::from(placement.group)].name;
        let mut name = label(job, group, placement.index, &placement.node_id);
        if !placement.has_current_version() {
            write!(name, " by version {}", job.version).unwrap();
        }
        let elsewhere = placement
            .previous
            .and_then(|id| before.alloc(&id))
            .map(|old| if old.node_id == placement.node_id { "on its node" } else { "on another node" });
        match elsewhere {
            Some(elsewhere) if placement.canary => lines.push(format!("  replace {name} {elsewhere}, as a canary")),
            Some(elsewhere) => lines.push(format!("  replace {name} {elsewhere}")),
            None if placement.canary => canaries.push(name),
            None => placed.push(name),
        }
        let victims = placement.preempts.iter().filter_map(|id| before.alloc(id));
        preempted.extend(victims.map(|alloc| format!("{}.{}", alloc.job.id, name_of(alloc))));
    }
    if !placed.is_empty() {
        lines.push(format!("  place {}", placed.join(" ")));
    }
    if !canaries.is_empty() {
        lines.push(format!("  place canaries {}", canaries.join(" ")));
    }
    if !preempted.is_empty() {
        preempted.sort();
        lines.push(format!("  preempt {}", preempted.join(" ")));
    }
    if !decision.plan.in_place.is_empty() {
        lines.push(format!("  update {} of them in place", decision.plan.in_place.len()));
    }
    if let Some(started) = &decision.plan.deployment {
        let canaries = |count: u32| if count > 0 { format!(" with {count} canaries") } else { String::new() };
        let groups = started.groups.iter();
        let groups =
            groups.map(|(name, group)| format!("{name} {}{}", group.desired_total, canaries(group.desired_canaries)));
        let groups: Vec<_> = groups.collect();
        lines.push(format!("  start a deployment of version {}: {}", started.job.version, groups.join(", ")));
    }
    for update in &decision.plan.deployment_updates {
        lines.push(format!("  the deployment is {}: {}", update.status, update.reason));
    }
    outcome(&decision, &mut lines);
    follow(world, eval, &decision, &mut lines);
    lines
}

fn outcome(decision: &Decision, lines: &mut Vec<String>) {
    let empty = Arc::new(EvalOutcome::default());
    let outcome = decision.eval.outcome.as_ref().unwrap_or(&empty);
    for (group, updates) in &outcome.updates {
        let counts = [
            ("ignore", updates.ignore),
            ("place", updates.place),
            ("migrate", updates.migrate),
            ("stop", updates.stop),
            ("in-place", updates.in_place),
            ("destructive", updates.destructive),
            ("canary", updates.canary),
            ("preemptions", updates.preemptions),
        ];
        let counts: Vec<_> =
            counts.iter().filter(|(_, count)| *count > 0).map(|(what, count)| format!("{what} {count}")).collect();
        lines.push(format!("  {group}: {}", if counts.is_empty() { "nothing".into() } else { counts.join(", ") }));
    }
    for (group, why) in &outcome.failed {
        let queued = outcome.queued.get(group).copied().unwrap_or_default();
        let mut text = format!("  {group} is short of {queued}: {} nodes looked at", why.nodes_evaluated);
        let reasons = why.constraint_filtered.iter().map(|(reason, count)| format!("{count} filtered by {reason:?}"));
        let quotas = why.quota_exhausted.iter().map(|exceeded| format!("quota: {exceeded}"));
        let dimensions = why.dimension_exhausted.iter().map(|(what, count)| format!("{count} exhausted of {what}"));
        for reason in reasons.chain(dimensions).chain(quotas) {
            write!(text, ", {reason}").unwrap();
        }
        write!(text, "; {} more failed alike", why.coalesced_failures).unwrap();
        lines.push(text);
    }
}

fn follow(world: &World, eval: &Evaluation, decision: &Decision, lines: &mut Vec<String>) {
    if let Some(blocked) = &decision.blocked {
        let which = if blocked.id == eval.id { "blocked again" } else { "blocked evaluation" };
        lines.push(format!("  {which}: {}", blocked.status_description));
    }
    for follow_up in &decision.follow_ups {
        let wait = follow_up.wait_until.since(world.now);
        let waits = decision.plan.follow_ups.iter().filter(|waits| waits.eval_id == follow_up.id);
        let mut names: Vec<_> = waits.map(|waits| name_of(world.state.alloc(&waits.alloc_id).unwrap())).collect();
        names.sort();
        lines.push(format!("  follow-up {} in {wait} for {}", follow_up.trigger, names.join(" ")));
    }
    for canceled in &decision.canceled {
        lines.push(format!("  cancel a blocked {}", canceled.trigger));
    }
}
