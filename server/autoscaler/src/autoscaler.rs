//! Keeps a controller for each policy, feeds it, and turns its decisions into commands.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::job::{JobStatus, JobType, ScalingPolicy, TaskGroup};
use orch_model::load::{Load, LoadReport, ServiceName, fixed_services};
use orch_model::scaling::{AutoscalingStatus, Policy, READING_INTERVAL, ScalingEvent, Source};
use orch_model::seed::Seed;
use orch_model::{EvalId, Job, JobKey, Nanos, StateIndex, Timestamp};
use orch_state::commands::{Autoscale, ReleaseAllocs, ScaleJob};
use orch_state::{Command, JobRow, State, Table};
use serde_json::Value;

use crate::checks::{self, Answers};
use crate::controller::{Controller, Decision};
use crate::finishing::FinishingAllocs;
use crate::group::{GroupKey, GroupStatus, POLICY_ID, count_of};
use crate::readings::{MAX_SILENCE, NodeReports};

/// Input of the autoscaler.
#[derive(Debug, Clone)]
pub enum Event<'a> {
    /// Needed once a second while there are policies, and after changes of jobs.
    Tick,
    Load(&'a LoadReport),
    /// The results of an [`Action::Query`].
    Answers(GroupKey, Answers),
    /// The end of an [`Action::Propose`], with the reason if it has failed.
    Proposed(GroupKey, Option<String>),
}

/// Output of the autoscaler. A group has at most one query and one proposal in flight.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    Query(GroupKey, Vec<ExternalQuery>),
    Propose(GroupKey, Command),
    /// Propose this release. It needs no event, and is repeated with each tick until it has taken effect.
    Release(ReleaseAllocs),
    /// A check lacks data, for this reason; with `None`, all checks have data again.
    Report(GroupKey, Option<String>),
}

/// The query of a check for a source outside the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalQuery {
    /// Position of the check.
    pub check: usize,
    /// Name of an `apm` block.
    pub source: String,
    pub query: String,
    /// `None` for an instant query.
    pub start: Option<Timestamp>,
    pub end: Timestamp,
}

/// The autoscaler of one term of a leader.
#[derive(Debug)]
pub struct Autoscaler {
    /// The most allocations of a job; 0 for no limit.
    job_limit: i64,
    seed: Seed,
    groups: BTreeMap<GroupKey, ManagedGroup>,
    /// The groups that read the traffic of each service.
    readers: BTreeMap<ServiceName, BTreeSet<GroupKey>>,
    /// The version of each job from which its policies were read.
    versions: BTreeMap<JobKey, StateIndex>,
    /// Index of the table of jobs at that time.
    synced: StateIndex,
    reports: NodeReports,
    finishing: FinishingAllocs,
    /// Index of the table of allocations when `finishing` was last completed.
    searched: StateIndex,
    ticked: Timestamp,
    next_expiry: Timestamp,
}

#[derive(Debug)]
struct ManagedGroup {
    scaling: ScalingPolicy,
    services: Vec<ServiceName>,
    controller: Controller,
    next_sample: Timestamp,
    next_evaluation: Timestamp,
    /// Set while a query is in flight; `false` once its policy has changed.
    query_is_current: Option<bool>,
    is_proposing: bool,
    has_problem: bool,
    /// The count of the last event of a dry run.
    dry_run_count: Option<u32>,
}

fn find<'s>(state: &'s State, key: &GroupKey) -> Option<(&'s Arc<JobRow>, &'s TaskGroup)> {
    let row = state.job_row(&key.job).filter(|row| !row.job.stop)?;
    // More instances would run a finished job again.
    let has_finished = row.job.kind() != Some(JobType::Service) && row.status == JobStatus::Dead;
    let group = row.job.group(&key.group)?;
    (!has_finished || group.count == 0).then_some((row, group))
}

impl Autoscaler {
    /// The IDs of evaluations follow from `seed`.
    pub fn new(job_limit: i64, seed: Seed) -> Self {
        Self {
            job_limit,
            seed,
            groups: BTreeMap::new(),
            readers: BTreeMap::new(),
            versions: BTreeMap::new(),
            synced: StateIndex::default(),
            reports: NodeReports::default(),
            finishing: FinishingAllocs::default(),
            searched: StateIndex::default(),
            ticked: Timestamp::NONE,
            next_expiry: Timestamp::NONE,
        }
    }

    /// Number of policies that it follows.
    pub fn policies(&self) -> usize {
        self.groups.len()
    }

    /// The groups of which a check has had no reading at the last evaluation, with the reason.
    pub fn problems(&self) -> Vec<(GroupKey, String)> {
        self.groups.iter().filter_map(|(key, managed)| Some((key.clone(), managed.controller.problem()?))).collect()
    }

    /// Processes an event, and returns what to do.
    pub fn step(&mut self, state: &State, now: Timestamp, event: Event<'_>) -> Vec<Action> {
        let mut actions = Vec::new();
        match event {
            Event::Tick => self.tick(state, now, &mut actions),
            Event::Load(report) => self.record(state, now, report, &mut actions),
            Event::Answers(key, answers) => {
                if self.groups.get_mut(&key).and_then(|group| group.query_is_current.take()) == Some(true) {
                    self.evaluate(state, now, &key, &answers, &mut actions);
                }
            }
            Event::Proposed(key, failure) => {
                if let Some(group) = self.groups.get_mut(&key) {
                    group.is_proposing = false;
                    failure.inspect(|reason| group.controller.record_refusal(reason));
                }
            }
        }
        actions
    }

    /// The state of the policies of a job.
    pub fn status(&self, state: &State, job: &JobKey) -> Vec<AutoscalingStatus> {
        let first = GroupKey { job: job.clone(), group: String::new() };
        let groups = self.groups.range(first..).take_while(|(key, _)| key.job == *job);
        let status = |(key, managed): (&GroupKey, &ManagedGroup)| {
            let (row, group) = find(state, key)?;
            Some(managed.controller.status(&key.group, &GroupStatus::of(state, row, group, self.job_limit)))
        };
        let unusable = state.job(job).into_iter().flat_map(|job| &job.task_groups).filter_map(|group| {
            let scaling = group.scaling.as_ref().filter(|scaling| scaling.is_automatic())?;
            let error = Policy::parse(scaling).err().filter(|error| !error.is_foreign)?;
            let GroupStatus { count, ready, .. } = GroupStatus::of(state, state.job_row(job)?, group, self.job_limit);
            let [min, max] =
                [scaling.min, scaling.max].map(|bound| bound.and_then(|value| value.try_into().ok()).unwrap_or(0));
            let summary = format!("Stays at {count}, because its policy is invalid: {error}");
            Some(AutoscalingStatus { group: group.name.clone(), count, ready, min, max, summary, ..Default::default() })
        });
        groups.filter_map(status).chain(unusable).collect()
    }

    /// Reads the policies of the jobs that have changed.
    pub fn sync(&mut self, state: &State, now: Timestamp) {
        if std::mem::replace(&mut self.synced, state.table_index(Table::Jobs)) == self.synced {
            return;
        }
        let versions: BTreeMap<_, _> =
            state.metered_jobs().map(|row| (row.job.key(), row.job.job_modify_index)).collect();
        let known = std::mem::replace(&mut self.versions, versions);
        if known == self.versions {
            return;
        }
        let is_outdated = |key: &JobKey| known.get(key) != self.versions.get(key);
        for job in known.keys().filter(|job| is_outdated(job)) {
            self.finishing.find(state, job, now);
        }
        let mut former: BTreeMap<_, _> = self.groups.extract_if(.., |key, _| is_outdated(&key.job)).collect();
        for row in state.metered_jobs().filter(|row| is_outdated(&row.job.key())) {
            for group in row.job.task_groups.iter().filter(|group| group.is_autoscaled()) {
                let key = GroupKey { job: row.job.key(), group: group.name.clone() };
                let managed = ManagedGroup::of(&row.job, group, former.remove(&key), now, &mut self.seed);
                self.groups.extend(managed.map(|managed| (key, managed)));
            }
        }
        self.readers.clear();
        for (key, group) in &self.groups {
            for service in &group.services {
                self.readers.entry(service.clone()).or_default().insert(key.clone());
            }
        }
    }

    fn tick(&mut self, state: &State, now: Timestamp, actions: &mut Vec<Action>) {
        // The clock was set, or this process was paused.
        if !(Nanos::ZERO..=MAX_SILENCE).contains(&now.since(std::mem::replace(&mut self.ticked, now))) {
            (self.reports, self.next_expiry) = (NodeReports::default(), now);
            self.groups.values_mut().for_each(|group| group.restart(now, &mut self.seed));
            self.finishing.restart(state, now);
        }
        self.sync(state, now);
        actions.extend(self.release(state, now));
        if now >= self.next_expiry {
            self.reports.expire(now);
            self.next_expiry = now.plus(MAX_SILENCE);
        }
        let mut due = Vec::new();
        for (key, managed) in &mut self.groups {
            if is_due(&mut managed.next_sample, now, READING_INTERVAL)
                && let Some((row, group)) = find(state, key)
            {
                managed.controller.sample(
                    state,
                    now,
                    &GroupStatus::of(state, row, group, self.job_limit),
                    &self.reports,
                );
            }
            let interval = managed.controller.policy.evaluation_interval;
            if is_due(&mut managed.next_evaluation, now, interval) && managed.query_is_current.is_none() {
                let queries = external_queries(&managed.controller.policy, now);
                if queries.is_empty() {
                    due.push(key.clone());
                } else {
                    managed.query_is_current = Some(true);
                    actions.push(Action::Query(key.clone(), queries));
                }
            }
        }
        due.iter().for_each(|key| self.evaluate(state, now, key, &Answers::new(), actions));
    }

    fn release(&mut self, state: &State, now: Timestamp) -> Option<Action> {
        if std::mem::replace(&mut self.searched, state.table_index(Table::Allocs)) != self.searched {
            self.versions.keys().for_each(|job| self.finishing.find(state, job, now));
        }
        let allocs = self.finishing.due(state, now);
        (!allocs.is_empty()).then_some(Action::Release(ReleaseAllocs { allocs }))
    }

    fn evaluate(
        &mut self,
        state: &State,
        now: Timestamp,
        key: &GroupKey,
        answers: &Answers,
        actions: &mut Vec<Action>,
    ) {
        let managed = self.groups.get_mut(key).filter(|managed| !managed.is_proposing);
        let Some((managed, (row, group))) = managed.zip(find(state, key)) else { return };
        let decision = managed.controller.evaluate(now, &GroupStatus::of(state, row, group, self.job_limit), answers);
        let problem = managed.controller.problem();
        if std::mem::replace(&mut managed.has_problem, problem.is_some()) != problem.is_some() {
            actions.push(Action::Report(key.clone(), problem));
        }
        actions.extend(decision.and_then(|decision| managed.propose(key, &row.job, decision, &mut self.seed)));
    }

    fn record(&mut self, state: &State, now: Timestamp, report: &LoadReport, actions: &mut Vec<Action>) {
        let (kind, services) = match &report.load {
            Load::Usage(allocs) => {
                let own = allocs
                    .iter()
                    .filter(|usage| state.alloc(&usage.id).is_some_and(|alloc| alloc.node_id == report.node));
                return self.reports.usage.extend(own.map(|usage| (usage.id, (now, *usage))));
            }
            Load::Traffic(kind, services) => (*kind, services),
        };
        if report.load.is_urgent() {
            self.sync(state, now);
        }
        self.reports.proxies.insert((report.node, kind), now);
        self.reports.any_proxy = now;
        self.finishing.record(now, (report.node, kind), services);
        for traffic in services {
            let finishing = self.finishing.requests_in(traffic);
            let readers = self.readers.get(&traffic.service).into_iter().flatten();
            for key in readers.filter(|key| traffic.counts_for(key.job.job_id.as_str(), &key.group)) {
                let Some((managed, (row, group))) = self.groups.get_mut(key).zip(find(state, key)) else { continue };
                managed.controller.traffic.record(now, (report.node, kind), traffic, finishing);
                let need = managed.controller.urgent_need(now, count_of(group)).filter(|_| !managed.is_proposing);
                let Some(need) = need else { continue };
                let decision = managed.controller.react(now, &GroupStatus::of(state, row, group, self.job_limit), need);
                actions.extend(decision.and_then(|decision| managed.propose(key, &row.job, decision, &mut self.seed)));
            }
        }
    }
}

/// Whether `next` has come. If so, `next` advances by `interval`, without drifting.
fn is_due(next: &mut Timestamp, now: Timestamp, interval: Nanos) -> bool {
    let is_due = *next <= now;
    if is_due {
        *next = next.plus(interval).max(now);
    }
    is_due
}

fn external_queries(policy: &Policy, now: Timestamp) -> Vec<ExternalQuery> {
    let applying = policy.checks.iter().enumerate().filter(|(_, check)| checks::applies(check, now));
    let queries = applying.filter_map(|(position, check)| {
        let Source::External { name, query } = &check.source else { return None };
        let end = now.plus(Nanos(-check.offset.0));
        let start = check.window.map(|window| end.plus(Nanos(-window.0)));
        Some(ExternalQuery { check: position, source: name.clone(), query: query.clone(), start, end })
    });
    queries.collect()
}

impl ManagedGroup {
    /// Keeps `former` if the policy is the same. `None` for a policy that is left to a separate autoscaler.
    fn of(job: &Job, group: &TaskGroup, former: Option<Self>, now: Timestamp, seed: &mut Seed) -> Option<Self> {
        let scaling = group.scaling.as_ref()?;
        let is_same =
            |old: &ScalingPolicy| (&old.policy, old.min, old.max) == (&scaling.policy, scaling.min, scaling.max);
        let mut managed = match former {
            Some(former) if is_same(&former.scaling) => former,
            former => {
                let mut new = Self {
                    scaling: scaling.clone(),
                    services: Vec::new(),
                    controller: Controller::new(Policy::parse(scaling).ok()??, now),
                    next_sample: now,
                    next_evaluation: now,
                    query_is_current: former.as_ref().and_then(|former| former.query_is_current).map(|_| false),
                    is_proposing: former.is_some_and(|former| former.is_proposing),
                    has_problem: false,
                    dry_run_count: None,
                };
                new.restart(now, seed);
                new
            }
        };
        let services = if managed.controller.policy.reads_traffic() { fixed_services(job, group) } else { Vec::new() };
        managed.services = services.iter().map(|(name, _)| ServiceName::new(job.namespace.as_str(), name)).collect();
        Some(managed)
    }

    /// Spreads the work of many policies over the ticks. Each evaluation follows a reading.
    fn restart(&mut self, now: Timestamp, seed: &mut Seed) {
        self.controller.restart(now);
        let delay = Nanos::from_secs(1 + i64::try_from(seed.below(5)).unwrap_or_default());
        (self.next_sample, self.next_evaluation) = (now.plus(delay), now.plus(delay));
    }

    fn propose(&mut self, key: &GroupKey, job: &Job, decision: Decision, seed: &mut Seed) -> Option<Action> {
        let Decision { count, unbounded, cause, reason } = decision;
        let is_dry_run = self.controller.policy.is_dry_run;
        if is_dry_run && self.dry_run_count.replace(count) == Some(count) {
            return None;
        }
        let from = count_of(job.group(&key.group)?);
        let message = format!("scaling {} because {reason}", if count > from { "up" } else { "down" });
        let mut meta = BTreeMap::from([
            (POLICY_ID.to_owned(), Value::from(ScalingPolicy::id_of(&key.job, &key.group))),
            (ScalingEvent::CAUSE.to_owned(), cause.into()),
        ]);
        if !(self.controller.policy.min..=self.controller.policy.max).contains(&unbounded) {
            meta.insert("nomad_autoscaler.count.capped".to_owned(), true.into());
            meta.insert("nomad_autoscaler.count.original".to_owned(), unbounded.into());
        }
        let group = key.group.clone();
        let eval_id = EvalId::from_uuid(seed.uuid());
        let command = if is_dry_run {
            meta.insert("nomad_autoscaler.dry_run".to_owned(), true.into());
            meta.insert("nomad_autoscaler.dry_run.count".to_owned(), count.into());
            Command::ScaleJob(ScaleJob {
                key: key.job.clone(),
                group,
                count: None,
                message: format!("dry run, would have {count}: {message}"),
                error: false,
                meta,
                eval_id,
                enforce_index: None,
                submitter: None,
            })
        } else {
            Command::Autoscale(Box::new(Autoscale {
                job: job.version_key(),
                group,
                from,
                to: count,
                message,
                meta,
                eval_id,
            }))
        };
        self.is_proposing = true;
        Some(Action::Propose(key.clone(), command))
    }
}
