//! The lines of `orch job why` about one group, and its health.
//!
//! A new line is a method `add_…` of [`Group`], in the file of its subject beside this one, and its call in
//! [`Group::add_progress`]. Its [`Weight`] decides where it stands.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_api::AllocMetric;
use orch_api::why::{Cause, ExcludedNodes, GroupReasons, JobHealth, Reason, ReasonCode, VersionCount};
use orch_model::allocation::ClientStatus;
use orch_model::deployment::DeploymentStatus;
use orch_model::evaluation::Unplaced;
use orch_model::job::{JobType, TaskGroup, TaskWindows};
use orch_model::{Allocation, Deployment, Job, JobKey, Timestamp};
use orch_state::State;

use super::dependencies::Standing;
use super::deployment::late_reason;
use super::drain::Drains;
use super::failures::Failure;
use super::gaps::Gap;
use super::placement::near_miss;
use super::tally::Tally;
use crate::alloc_why::cause::ProblemKind;
use crate::audience::Audience;
use crate::command::command;
use crate::reasons::{Reasons, Weight};
use crate::wording::{count, verb};

/// A group with everything that explains its state.
pub(super) struct Group<'s> {
    pub(super) state: &'s State,
    pub(super) job: &'s Job,
    pub(super) spec: &'s TaskGroup,
    pub(super) allocs: Vec<&'s Arc<Allocation>>,
    pub(super) tally: Tally,
    pub(super) drains: &'s Drains,
    /// The latest deployment, if it is one of the current version.
    pub(super) deployment: Option<&'s Deployment>,
    /// Whether that deployment has failed only because its allocations were ready too late.
    pub(super) has_recovered: bool,
    pub(super) unplaced: Option<&'s Unplaced>,
    /// Whether its job is placed all at once, and some group lacks a node.
    pub(super) waits_for_others: bool,
    /// The nodes that cannot take the unplaced allocations.
    pub(super) excluded: Vec<ExcludedNodes>,
    pub(super) standing: Standing,
    pub(super) audience: Audience,
    pub(super) now: Timestamp,
}

/// What a group contributes to the explanation of its job.
pub(super) struct ExplainedGroup {
    pub(super) report: GroupReasons,
    /// The weight of the first reason.
    pub(super) weight: Weight,
    pub(super) health: JobHealth,
    pub(super) cause: Option<Cause>,
    /// The problem in a few words, if its health is one.
    pub(super) title: String,
    pub(super) failing_deployment: Option<Reason>,
}

impl Group<'_> {
    /// Whether the job that a user has submitted now gives the task more memory than it was killed at.
    fn has_raised_memory(&self, cause: &Cause) -> bool {
        let submitted = self.state.job(&JobKey::new(&self.job.namespace, &self.job.submitted_id().into()));
        let task = submitted.and_then(|job| job.group(&self.spec.name)?.task(&cause.task));
        let is_oversubscribed = self.allocs.iter().any(|alloc| alloc.oversubscribed);
        task.is_some_and(|task| task.memory_limit(is_oversubscribed) > cause.memory_limit_mb)
    }

    pub(super) fn explain(self) -> ExplainedGroup {
        let failures = self.failures();
        let draining = self.draining();
        let failing_deployment = self.failing_deployment();
        // Without a failure, an unhealthy allocation is one that has recovered after its deadline.
        let late = self.unhealthy_in_deployment().filter(|_| failing_deployment.is_some() && failures.is_empty());
        let known = if late.is_some() { JobHealth::Degraded } else { self.health(&failures) };
        // A known fault says more than a gap.
        let gap = if known < JobHealth::Waiting { self.gap() } else { None };
        let health = gap.as_ref().map_or(known, |gap| self.health_with(gap));
        let mut cause = failures.first().and_then(|failure| Some(failure.problem.as_ref()?.cause.clone()));
        if let Some(cause) = cause.as_mut().filter(|cause| self.has_raised_memory(cause)) {
            cause.memory_limit_mb = 0;
        }
        let title = match (&gap, &cause) {
            (Some(gap), _) => gap.title.to_owned(),
            (None, Some(cause)) => cause.title.clone(),
            (None, None) => self.title().to_owned(),
        };
        let mut reasons = Reasons::default();
        let has_quit = gap.as_ref().is_some_and(|gap| gap.has_quit);
        if let Some(gap) = gap {
            reasons.push(Weight::Stuck, gap.reason);
        }
        self.add_volume_notice(&mut reasons);
        self.add_loopback_notice(&mut reasons);
        self.add_mesh_conditions(&mut reasons);
        failures.into_iter().for_each(|failure| reasons.push(Weight::Problem, failure.reason));
        if let Some(late) = late {
            reasons.push(Weight::Stuck, late_reason(late));
        }
        let holds_drain = draining.as_ref().filter(|draining| draining.is_held).map(|draining| draining.reason.clone());
        if let Some(draining) = draining {
            reasons.push(draining.weight, draining.reason);
        }
        // Its dependencies would say that it has done its work.
        if !has_quit {
            self.standing.reasons.iter().for_each(|(weight, reason)| reasons.push(*weight, reason.clone()));
        }
        self.add_progress(&mut reasons);
        self.add_request_limits(&mut reasons);
        if let Some(reason) = &failing_deployment {
            reasons.push(Weight::Waiting, reason.clone());
        }
        let reasons = reasons.sorted();
        let weight = reasons.first().map_or(Weight::Normal, |(weight, _)| *weight);
        let report = self.report(reasons.into_iter().map(|(_, reason)| reason).collect(), holds_drain);
        ExplainedGroup {
            report: GroupReasons { health: Some(health), has_quit, ..report },
            weight,
            health,
            cause,
            title,
            failing_deployment,
        }
    }

    /// The title of a problem that no task has reported.
    fn title(&self) -> &'static str {
        let is_lost =
            |alloc: &&Arc<Allocation>| alloc.client_status == ClientStatus::Lost && self.state.is_latest(alloc);
        if self.tally.unknown > 0 || self.allocs.iter().any(is_lost) {
            "Its node is away"
        } else if self.unplaced.is_some() {
            "No node can run it"
        } else if self.deployment.is_some_and(|deployment| deployment.status == DeploymentStatus::Failed) {
            "Deployment has failed"
        } else if self.tally.overdue > 0 {
            "Ran out of time"
        } else if self.standing.health == Some(JobHealth::Failing) {
            "A dependency has failed"
        } else if self.standing.health.is_some() {
            "Waiting for a dependency"
        } else {
            "Not all allocations are ready"
        }
    }

    const fn health_with(&self, gap: &Gap) -> JobHealth {
        if self.tally.ready > 0 {
            JobHealth::Degraded
        } else if gap.has_quit {
            JobHealth::Failing
        } else {
            JobHealth::Waiting
        }
    }

    /// The health by the faults that nodes and the scheduler have reported.
    fn health(&self, failures: &[Failure]) -> JobHealth {
        let kinds = || failures.iter().map(|failure| failure.problem.as_ref().map(|problem| problem.kind));
        let is_wait = |kind| matches!(kind, Some(ProblemKind::Data | ProblemKind::DownloadWindow));
        let rollout = self.deployment.filter(|deployment| deployment.groups.contains_key(&self.spec.name));
        let has_failed = !kinds().all(is_wait)
            || self.standing.health == Some(JobHealth::Failing)
            || self.has_collected_failures()
            || self.tally.overdue > 0
            || rollout.is_some_and(|deployment| deployment.status == DeploymentStatus::Failed);
        let is_away =
            |alloc: &&Arc<Allocation>| alloc.client_status == ClientStatus::Lost && self.state.is_latest(alloc);
        let are_all_away = self.runs_on_every_node() && self.desired() == 0 && self.allocs.iter().any(is_away);
        let ready = self.tally.ready;
        let desired = self.desired();
        let serves = ready > 0 || self.allocs.iter().any(|alloc| alloc.may_stand_in() && alloc.is_up());
        // The old version runs until the window opens, as the operator has planned.
        let is_planned = |kind| serves && self.job.version > 0 && kind == Some(ProblemKind::DownloadWindow);
        let is_short = !kinds().all(is_planned) || self.unplaced.is_some() || self.tally.unknown > 0 || are_all_away;
        let done = self.tally.complete + self.tally.paused;
        if let Some(health) = self.standing.health.filter(|_| ready == 0 && failures.is_empty()) {
            health
        } else if (has_failed || is_short) && serves {
            JobHealth::Degraded
        } else if has_failed {
            JobHealth::Failing
        } else if is_short {
            JobHealth::Waiting
        } else if desired == 0 {
            JobHealth::ScaledToZero
        } else if rollout.is_some_and(Deployment::is_active) {
            if self.job.version > 0 { JobHealth::Deploying } else { JobHealth::Starting }
        } else if self.tally.complete >= desired {
            JobHealth::Complete
        } else if ready + done >= desired {
            JobHealth::Healthy
        } else if self.tally.critical > 0 {
            JobHealth::Degraded
        } else {
            JobHealth::Starting
        }
    }

    fn report(self, reasons: Vec<Reason>, holds_drain: Option<Reason>) -> GroupReasons {
        let running = self.tally.running;
        let unplaced = self.unplaced.map_or(0, |unplaced| unplaced.count);
        let counts = self.tally.by_version.iter();
        let counts = counts.map(|(&(Reverse(job_version), client_status), &count)| VersionCount {
            job_version,
            client_status,
            count,
        });
        GroupReasons {
            name: self.spec.name.clone(),
            desired: u64::try_from(self.desired()).unwrap_or(u64::MAX),
            running: u64::try_from(running).unwrap_or(u64::MAX),
            unplaced: u64::from(unplaced),
            counts: counts.collect(),
            reasons,
            holds_drain,
            health: None,
            has_quit: false,
            near_misses: self
                .unplaced
                .map(|group| group.near_misses.iter().map(near_miss).collect())
                .unwrap_or_default(),
            placement: self.latest_placement(),
            excluded: self.excluded,
            stage: self.standing.stage.to_owned(),
            depends_on: self.standing.depends_on,
        }
    }

    /// The outcome of the newest evaluation that placed an allocation of the group.
    fn latest_placement(&self) -> Option<AllocMetric> {
        let newest = self.allocs.iter().max_by_key(|alloc| alloc.create_index)?;
        let outcome = self.state.eval(&newest.placing_eval())?.outcome.as_ref()?;
        outcome.placed.get(&self.spec.name).map(AllocMetric::of)
    }

    pub(super) fn runs_on_every_node(&self) -> bool {
        self.job.runs_on_every_node()
    }

    /// Number of allocations that the group should have.
    pub(super) fn desired(&self) -> usize {
        if self.runs_on_every_node() {
            let unplaced = self.unplaced.map_or(0, |unplaced| unplaced.count as usize);
            // An allocation that has ended without a stop shares its node with its replacement.
            let wanted = self.allocs.iter().filter(|alloc| !alloc.desired.is_stop());
            return wanted.map(|alloc| alloc.node_id).collect::<BTreeSet<_>>().len() + unplaced;
        }
        usize::try_from(self.spec.count).unwrap_or_default()
    }

    /// The reasons that need no report of a task: placement, rollout, and the numbers of allocations.
    fn add_progress(&self, reasons: &mut Reasons) {
        if self.has_collected_failures() {
            let text = "The allocations have failed, were not replaced, and are garbage collected".to_owned();
            let command = command("job eval", &self.job.namespace, &[self.job.id.as_str()]);
            reasons.push(Weight::Stuck, Reason { code: ReasonCode::Failed, text, command, ..Reason::default() });
        }
        self.add_lost(reasons);
        self.add_unplaced(reasons);
        self.add_other_groups(reasons);
        self.add_evicted(reasons);
        self.add_stand_ins(reasons);
        self.add_rollout(reasons);
        self.add_serving_version(reasons);
        self.add_disconnected(reasons);
        let paused = self.tally.paused;
        if paused > 0 {
            self.add_paused(reasons, paused);
        }
        let starting = self.tally.pending - paused;
        if starting > 0 {
            let text = format!("{} {} starting", count(starting, "allocation"), verb(starting, "is", "are"));
            reasons.add(Weight::Waiting, ReasonCode::Starting, text, Timestamp::NONE);
        }
        self.add_normal(reasons);
    }

    fn add_stand_ins(&self, reasons: &mut Reasons) {
        let mut by_cause = BTreeMap::<_, usize>::new();
        for alloc in &self.allocs {
            crate::alloc_why::runs_on(self.state, alloc)
                .into_iter()
                .for_each(|cause| *by_cause.entry(cause).or_default() += 1);
        }
        // Each hold may have a reason of its own.
        for (cause, number) in by_cause.into_iter().take(3) {
            let text = format!(
                "{} of an older version {} on {cause}",
                count(number, "allocation"),
                verb(number, "runs", "run")
            );
            reasons.add(Weight::Waiting, ReasonCode::Outdated, text, Timestamp::NONE);
        }
    }

    /// Whether a service should have allocations, but has none and waits for none.
    fn has_collected_failures(&self) -> bool {
        let is_idle = || self.state.job_row(&self.job.key()).is_some_and(|row| row.evaluated && row.live_evals == 0);
        self.allocs.is_empty()
            && self.standing.health.is_none()
            && self.spec.count > 0
            && self.job.kind() == Some(JobType::Service)
            && !self.deployment.is_some_and(Deployment::is_active)
            && is_idle()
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
        reasons.add(Weight::Normal, ReasonCode::Paused, text, next.unwrap_or(Timestamp::NONE));
    }

    fn add_normal(&self, reasons: &mut Reasons) {
        let running = self.tally.running;
        let complete = self.tally.complete;
        let desired = self.desired();
        let overdue = self.tally.overdue;
        if overdue > 0 {
            let text =
                format!("{} ended by max_run_duration", count(overdue, "allocation") + verb(overdue, " was", " were"));
            reasons.add(Weight::Stuck, ReasonCode::Expired, text, Timestamp::NONE);
        }
        let text = if desired == 0 && self.spec.is_autoscaled() {
            "The autoscaler has scaled the group to 0".to_owned()
        } else if desired == 0 && self.standing.health.is_none() && self.allocs.iter().all(|alloc| alloc.is_terminal())
        {
            "The group has no allocations, because its count is 0 or no node suits it".to_owned()
        } else if running > 0 {
            format!("{running} of {} {}", count(desired.max(running), "allocation"), verb(running, "runs", "run"))
        } else if complete > 0 && self.standing.health.is_none() {
            format!("{} {} completed", count(complete, "allocation"), verb(complete, "has", "have"))
        } else {
            return;
        };
        let code = match (running, complete) {
            _ if desired == 0 => ReasonCode::Idle,
            (0, 1..) => ReasonCode::Complete,
            _ => ReasonCode::Running,
        };
        reasons.add(Weight::Normal, code, text, Timestamp::NONE);
    }
}
