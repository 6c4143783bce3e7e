//! Why a job is in its present state.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_api::AllocMetric;
use orch_api::why::{ExcludedNodes, GroupReasons, JobReasons, NearMiss, Reason};
use orch_model::allocation::{ClientStatus, StopReason};
use orch_model::deployment::{DeploymentStatus, GroupRollout};
use orch_model::evaluation::{EvalStatus, Unplaced};
use orch_model::job::{JobType, TaskGroup, TaskWindows};
use orch_model::node::{Eligibility, NodeStatus};
use orch_model::{Allocation, Deployment, Job, Timestamp};
use orch_state::{JobRow, State};

use super::{Reasons, Weight, count, excluded, job_name, verb};

/// The reasons of a job; `unplaced` are its groups that lack nodes.
pub(crate) fn explain_job(state: &State, row: &JobRow, unplaced: &[Unplaced], now: Timestamp) -> JobReasons {
    let job = &row.job;
    if let Some(summary) = without_allocs(job, now) {
        return JobReasons { summary, groups: Vec::new() };
    }
    let deployment = state.latest_deployment(&job.key()).filter(|latest| latest.job == job.version_key());
    let has_several = job.task_groups.len() > 1;
    let mut all = Reasons::default();
    if state.evals_of_job(&job.key()).any(|eval| is_due(eval, now)) {
        all.add(Weight::Waiting, "The scheduler has yet to process the latest change".to_owned(), Timestamp::NONE);
    }
    let mut groups = Vec::new();
    for spec in &job.task_groups {
        let unplaced = unplaced.iter().find(|unplaced| unplaced.group == spec.name);
        let group = Group {
            state,
            job,
            spec,
            allocs: allocs_of(state, job, spec),
            deployment: deployment.map(Arc::as_ref),
            unplaced,
            excluded: unplaced
                .map(|unplaced| excluded(&unplaced.explanation, &unavailable_nodes(state, job)))
                .unwrap_or_default(),
            now,
        };
        let reasons = group.reasons().sorted();
        if let Some((weight, Reason { text, until })) = reasons.first().cloned() {
            let text = if has_several { format!("Group {:?}: {text}", spec.name) } else { text };
            all.add(weight, text, until.0);
        }
        groups.push(group.report(reasons.into_iter().map(|(_, reason)| reason).collect()));
    }
    let summary = all.sorted().into_iter().next().map(|(_, reason)| reason).unwrap_or_default();
    JobReasons { summary, groups }
}

/// The only reason of a job that has no allocations of its own.
fn without_allocs(job: &Job, now: Timestamp) -> Option<Reason> {
    let reason = |text: &str, until: Timestamp| Some(Reason { text: text.to_owned(), until: until.into() });
    if job.stop {
        return reason("The job was stopped", Timestamp::NONE);
    }
    if job.is_parameterized() {
        return reason("The job runs when it is dispatched", Timestamp::NONE);
    }
    match job.next_launch(now) {
        Some(next) => reason("The job waits for its next launch", next),
        None if job.is_periodic() => reason("The job has no launch ahead", Timestamp::NONE),
        None => None,
    }
}

fn is_due(eval: &orch_model::Evaluation, now: Timestamp) -> bool {
    eval.status == EvalStatus::Pending && eval.wait_until <= now
}

fn allocs_of<'s>(state: &'s State, job: &Job, spec: &TaskGroup) -> Vec<&'s Arc<Allocation>> {
    let of_group =
        |alloc: &&Arc<Allocation>| alloc.group_name() == spec.name && alloc.job.create_index == job.create_index;
    state.allocs_of_job(&job.key()).filter(of_group).collect()
}

/// A group with everything that explains its state.
struct Group<'s> {
    state: &'s State,
    job: &'s Job,
    spec: &'s TaskGroup,
    allocs: Vec<&'s Arc<Allocation>>,
    /// The latest deployment, if it is one of the current version.
    deployment: Option<&'s Deployment>,
    unplaced: Option<&'s Unplaced>,
    /// The nodes that cannot take the unplaced allocations.
    excluded: Vec<ExcludedNodes>,
    now: Timestamp,
}

impl Group<'_> {
    fn report(self, reasons: Vec<Reason>) -> GroupReasons {
        let running = self.number(ClientStatus::Running);
        let unplaced = self.unplaced.map_or(0, |unplaced| unplaced.count);
        GroupReasons {
            name: self.spec.name.clone(),
            desired: u64::try_from(self.desired()).unwrap_or(u64::MAX),
            running: u64::try_from(running).unwrap_or(u64::MAX),
            unplaced: u64::from(unplaced),
            reasons,
            near_misses: self
                .unplaced
                .map(|group| group.near_misses.iter().map(near_miss).collect())
                .unwrap_or_default(),
            placement: self.latest_placement(),
            excluded: self.excluded,
        }
    }

    /// The outcome of the newest evaluation that placed an allocation of the group.
    fn latest_placement(&self) -> Option<AllocMetric> {
        let newest = self.allocs.iter().max_by_key(|alloc| alloc.create_index)?;
        let outcome = self.state.eval(&newest.placing_eval())?.outcome.as_ref()?;
        outcome.placed.get(&self.spec.name).map(AllocMetric::of)
    }

    /// Number of allocations with this status, of those that should run. Canaries that run beside the others do not
    /// count.
    fn number(&self, status: ClientStatus) -> usize {
        self.number_where(|alloc| alloc.client_status == status)
    }

    /// The same for any condition.
    fn number_where(&self, condition: impl Fn(&Allocation) -> bool) -> usize {
        let runs_beside = |alloc: &Allocation| alloc.canary && !self.runs_on_every_node();
        let counts = |alloc: &&&Arc<Allocation>| !alloc.desired.is_stop() && !runs_beside(alloc) && condition(alloc);
        self.allocs.iter().filter(counts).count()
    }

    fn runs_on_every_node(&self) -> bool {
        matches!(self.job.kind(), Some(JobType::System | JobType::Sysbatch))
    }

    /// Number of allocations that the group should have.
    fn desired(&self) -> usize {
        if self.runs_on_every_node() {
            let unplaced = self.unplaced.map_or(0, |unplaced| unplaced.count as usize);
            return self.allocs.iter().filter(|alloc| !alloc.desired.is_stop()).count() + unplaced;
        }
        usize::try_from(self.spec.count).unwrap_or_default()
    }

    fn reasons(&self) -> Reasons {
        let mut reasons = Reasons::default();
        self.add_unplaced(&mut reasons);
        self.add_evicted(&mut reasons);
        self.add_rollout(&mut reasons);
        self.add_drains(&mut reasons);
        self.add_failures(&mut reasons);
        let unknown = self.number(ClientStatus::Unknown);
        if unknown > 0 {
            let text = format!("{} {} on disconnected nodes", count(unknown, "allocation"), verb(unknown, "is", "are"));
            reasons.add(Weight::Waiting, text, Timestamp::NONE);
        }
        let paused = self.number_where(Allocation::is_paused);
        if paused > 0 {
            self.add_paused(&mut reasons, paused);
        }
        let starting = self.number(ClientStatus::Pending) - paused;
        if starting > 0 {
            let text = format!("{} {} starting", count(starting, "allocation"), verb(starting, "is", "are"));
            reasons.add(Weight::Waiting, text, Timestamp::NONE);
        }
        self.add_normal(&mut reasons);
        reasons
    }

    fn add_unplaced(&self, reasons: &mut Reasons) {
        let Some(unplaced) = self.unplaced else { return };
        let number = unplaced.count as usize;
        if let Some(exceeded) = unplaced.explanation.quota_exhausted.first() {
            let namespace = self.job.namespace.as_str();
            let text = format!(
                "{} {} for the quota of namespace {namespace:?}: {exceeded}",
                count(number, "allocation"),
                verb(number, "waits", "wait")
            );
            return reasons.add(Weight::Stuck, text, Timestamp::NONE);
        }
        let mut text = match number {
            0 => "No node can run the group".to_owned(),
            _ => format!("{} {} no node", count(number, "allocation"), verb(number, "has", "have")),
        };
        match self.excluded.first() {
            Some(most) => {
                let nodes = usize::try_from(most.nodes).unwrap_or(usize::MAX);
                text.push_str(&format!(": {} on {}", most.reason, count(nodes, "node")));
            }
            None => text.push_str(&format!(": there are no nodes in node pool {:?}", self.job.node_pool)),
        }
        if let Some(near_miss) = unplaced.near_misses.first() {
            text.push_str(&format!(
                "; it would fit on {} {}",
                count(near_miss.nodes as usize, "node"),
                near_miss.change
            ));
        }
        reasons.add(Weight::Stuck, text, Timestamp::NONE);
    }

    /// Allocations that were evicted for other jobs and wait for a node.
    fn add_evicted(&self, reasons: &mut Reasons) {
        if self.unplaced.is_none() {
            return;
        }
        let is_waiting =
            |alloc: &&&Arc<Allocation>| alloc.stop_reason == Some(StopReason::Preempted) && alloc.next.is_none();
        let mut evicted: BTreeMap<String, usize> = BTreeMap::new();
        for alloc in self.allocs.iter().filter(is_waiting) {
            *evicted.entry(job_name(self.state, alloc.preempted_by())).or_default() += 1;
        }
        for (job, number) in evicted {
            let text = format!("{} {} evicted for {job}", count(number, "allocation"), verb(number, "was", "were"));
            reasons.add(Weight::Stuck, text, Timestamp::NONE);
        }
    }

    /// Allocations that wait for the hours of their schedule, or for a user.
    fn add_paused(&self, reasons: &mut Reasons, paused: usize) {
        let windows =
            self.spec.tasks.iter().filter_map(|task| TaskWindows::parse(task.schedule.as_ref()?.cron.as_ref()?).ok());
        let next = windows
            .filter(|windows| !windows.is_open(self.now))
            .filter_map(|windows| windows.next_change(self.now))
            .min();
        let by = if next.is_some() { "by its schedule" } else { "by a user" };
        let text = format!("{} {} paused {by}", count(paused, "allocation"), verb(paused, "is", "are"));
        reasons.add(Weight::Normal, text, next.unwrap_or(Timestamp::NONE));
    }

    fn add_rollout(&self, reasons: &mut Reasons) {
        let Some(deployment) = self.deployment else { return };
        let Some(rollout) = deployment.groups.get(&self.spec.name) else { return };
        let id = deployment.id;
        match deployment.status {
            DeploymentStatus::Paused => {
                reasons.add(Weight::Stuck, format!("Deployment {id} is paused until it is resumed"), Timestamp::NONE);
            }
            DeploymentStatus::Failed => {
                reasons.add(Weight::Stuck, format!("Deployment {id}: {}", deployment.description()), Timestamp::NONE);
            }
            DeploymentStatus::Running if !rollout.has_enough_healthy() => {
                reasons.add(Weight::Waiting, health(rollout, deployment.job.version), rollout.require_progress_by);
            }
            DeploymentStatus::Running if rollout.needs_promotion() && !rollout.auto_promote => {
                let text = format!("The canaries are healthy and wait for the promotion of deployment {id}");
                reasons.add(Weight::Stuck, text, Timestamp::NONE);
            }
            DeploymentStatus::Running | DeploymentStatus::Successful | DeploymentStatus::Cancelled => {}
        }
    }

    fn add_drains(&self, reasons: &mut Reasons) {
        let drain_of = |alloc: &&Arc<Allocation>| {
            let node = self.state.node(&alloc.node_id).filter(|_| !alloc.is_client_terminal())?;
            node.drain
        };
        let drains: Vec<_> = self.allocs.iter().copied().filter_map(|alloc| drain_of(&alloc)).collect();
        if drains.is_empty() {
            return;
        }
        let until = drains.iter().filter_map(|drain| drain.force_at).max().unwrap_or(Timestamp::NONE);
        let text = format!(
            "{} {} a node that is drained",
            count(drains.len(), "allocation"),
            verb(drains.len(), "leaves", "leave")
        );
        reasons.add(Weight::Waiting, text, until);
    }

    /// Failed allocations that are replaced later, or never.
    fn add_failures(&self, reasons: &mut Reasons) {
        let is_unreplaced = |alloc: &&&Arc<Allocation>| {
            alloc.client_status == ClientStatus::Failed && alloc.next.is_none() && !alloc.desired.is_stop()
        };
        let due = |alloc: &Allocation| {
            let eval = self.state.eval(&alloc.followup_eval?)?;
            (eval.status == EvalStatus::Pending && eval.wait_until > self.now).then_some(eval.wait_until)
        };
        let (mut delayed, mut abandoned) = (Vec::new(), 0);
        for alloc in self.allocs.iter().filter(is_unreplaced) {
            match due(alloc) {
                Some(due) => delayed.push(due),
                None => abandoned += 1,
            }
        }
        if abandoned > 0 {
            let has_failed = self.deployment.is_some_and(|deployment| deployment.status == DeploymentStatus::Failed);
            let cause = if has_failed {
                "its deployment has failed"
            } else {
                "its reschedule policy allows no further attempt"
            };
            let (failed, verb) = (count(abandoned, "allocation"), verb(abandoned, "is", "are"));
            let text = format!("{failed} failed and {verb} not replaced, because {cause}");
            reasons.add(Weight::Stuck, text, Timestamp::NONE);
        }
        if let Some(first) = delayed.iter().min() {
            let text = format!(
                "{} failed and {} for a replacement",
                count(delayed.len(), "allocation"),
                verb(delayed.len(), "waits", "wait")
            );
            reasons.add(Weight::Waiting, text, *first);
        }
    }

    fn add_normal(&self, reasons: &mut Reasons) {
        let (running, complete) = (self.number(ClientStatus::Running), self.number(ClientStatus::Complete));
        let desired = self.desired();
        let overdue = self.allocs.iter().filter(|alloc| alloc.exceeded_max_run()).count();
        if overdue > 0 {
            let text =
                format!("{} ended by max_run_duration", count(overdue, "allocation") + verb(overdue, " was", " were"));
            reasons.add(Weight::Stuck, text, Timestamp::NONE);
        }
        let text = if desired == 0 && self.allocs.iter().all(|alloc| alloc.is_terminal()) {
            "The group has no allocations, because its count is 0 or no node suits it".to_owned()
        } else if running > 0 {
            format!("{running} of {} {}", count(desired.max(running), "allocation"), verb(running, "runs", "run"))
        } else if complete > 0 {
            format!("{} {} completed", count(complete, "allocation"), verb(complete, "has", "have"))
        } else {
            return;
        };
        reasons.add(Weight::Normal, text, Timestamp::NONE);
    }
}

/// How many allocations of a running deployment are healthy.
fn health(rollout: &GroupRollout, version: u64) -> String {
    let (wanted, what) = if rollout.needs_promotion() {
        (rollout.desired_canaries, "canaries")
    } else {
        (rollout.desired_total, "allocations")
    };
    format!("{} of {wanted} {what} of version {version} are healthy", rollout.healthy)
}

fn near_miss(near_miss: &orch_model::evaluation::NearMiss) -> NearMiss {
    NearMiss { change: near_miss.change.clone(), nodes: u64::from(near_miss.nodes) }
}

/// The nodes in the job's pool that take no allocations, by reason.
fn unavailable_nodes(state: &State, job: &Job) -> BTreeMap<&'static str, u32> {
    let mut unavailable = BTreeMap::new();
    let is_in_pool = |pool: &str| matches!(job.node_pool.as_str(), "" | "all") || job.node_pool == pool;
    for node in state.nodes().filter(|node| !node.is_ready() && is_in_pool(&node.described.node_pool)) {
        let reason = match (node.status, node.eligibility) {
            (NodeStatus::Down, _) => "down",
            (NodeStatus::Disconnected, _) => "disconnected",
            (NodeStatus::Initializing, _) => "initializing",
            (NodeStatus::Ready, Eligibility::Ineligible) if node.drain.is_some() => "being drained",
            (NodeStatus::Ready, Eligibility::Ineligible | Eligibility::Eligible) => "ineligible",
        };
        *unavailable.entry(reason).or_default() += 1;
    }
    unavailable
}
