//! The controllers of counts, canaries, dependencies, sizes and the pool, with models of traffic and of a cloud.

use orch_autoscaler::sizing::Evidence;
use orch_autoscaler::{Action, Autoscaler};
use orch_model::load::{Load, LoadReport, ProxyKind, ServiceName, ServiceTraffic};
use orch_model::sizing::JobHistory;
use orch_scheduler::dependencies::DependencyStep;
use orch_server::config::PoolLimits;
use orch_server::leader::deployments::CanaryAnalyses;
use orch_server::leader::pools::{PoolAction, PoolController};

use super::*;
use crate::steered_jobs;

const POOL: PoolLimits = PoolLimits {
    min: 3,
    max: 9,
    idle_after: Nanos::from_secs(20),
    join_timeout: Nanos::from_secs(60),
    drain_timeout: Nanos::from_secs(60),
};

/// Requests a second to each service once the faults have ended.
const STEADY_REQUESTS: u64 = 2 * steered_jobs::TARGET;

/// The controllers of one leader.
#[derive(Debug)]
pub(crate) struct Controllers {
    autoscaler: Autoscaler,
    analyses: CanaryAnalyses,
    pool: PoolController,
    /// The index up to which dependencies were checked.
    checked: StateIndex,
}

impl Controllers {
    pub(crate) fn new(term: u64) -> Self {
        Self {
            autoscaler: Autoscaler::new(0, Seed::of(EvalId::default().as_uuid(), u64::MAX - term)),
            analyses: CanaryAnalyses::default(),
            pool: PoolController::new("default".into(), POOL),
            checked: StateIndex::default(),
        }
    }
}

impl Cluster {
    /// Runs each second.
    pub(super) fn run_controllers(&mut self) {
        let report = self.traffic();
        self.autoscale(report.as_ref());
        self.analyse_canaries(report.as_slice());
        self.advance_jobs();
        self.settle_hosts();
        if self.now_ms.is_multiple_of(5000) {
            if self.has(Feature::ScaledPool) {
                self.scale_pool();
            }
            self.recommend_sizes();
        }
    }

    /// Whether a gate is about to open or to be skipped.
    pub(super) fn has_due_gate(&self) -> bool {
        !DependencyStep::next(&self.state, self.now().wall, StateIndex::default(), Seed::new(1)).commands.is_empty()
    }

    /// The report of the only proxy; `None` if it is lost.
    fn traffic(&mut self) -> Option<LoadReport> {
        if !self.injects_faults {
            self.requests = STEADY_REQUESTS;
        } else if self.state.metered_jobs().next().is_some() && self.chance(3) {
            self.requests = self.between(0, 160).saturating_sub(60);
        } else if self.now_ms < self.overloaded_until {
            return None;
        }
        let services = self.state.metered_jobs().filter(|_| self.requests > 0).map(|row| self.traffic_of(&row.job));
        Some(LoadReport { node: NodeId::default(), load: Load::Traffic(ProxyKind::Ingress, services.collect()) })
    }

    fn traffic_of(&self, job: &Job) -> ServiceTraffic {
        let serves = |alloc: &&Arc<orch_model::Allocation>| alloc.group_name() == "web" && alloc.is_ready();
        let instances: Vec<_> = self.state.allocs_of_job(&job.key()).filter(serves).collect();
        let mut traffic = ServiceTraffic {
            service: ServiceName::new(job.namespace.as_str(), job.id.as_str()),
            period: Nanos::from_secs(1),
            requests: self.requests,
            held: u32::from(instances.is_empty()),
            ..ServiceTraffic::default()
        };
        for (alloc, _) in instances.iter().cycle().zip(0..self.requests) {
            let outcomes = if alloc.canary {
                traffic.canaries.entry(alloc.job.version).or_default()
            } else {
                &mut traffic.outcomes
            };
            outcomes.record(Duration::from_millis(5), steered_jobs::answers_errors(&alloc.job));
        }
        traffic
    }

    /// The autoscaler learns at once that a proposal has ended, as after a timeout, so it decides on outdated counts.
    fn autoscale(&mut self, report: Option<&LoadReport>) {
        use orch_autoscaler::Event::{Load, Proposed, Tick};
        let now = self.now().wall;
        for event in report.map(Load).into_iter().chain([Tick]) {
            for action in self.leader.controllers.autoscaler.step(&self.state, now, event) {
                match action {
                    Action::Propose(group, command) => {
                        self.propose(command, Proposer::Controller);
                        self.leader.controllers.autoscaler.step(&self.state, now, Proposed(group, None));
                    }
                    Action::Release(allocs) => {
                        self.propose(Command::ReleaseAllocs(allocs), Proposer::Controller);
                    }
                    Action::Query(..) | Action::Report(..) => {}
                }
            }
        }
    }

    fn analyse_canaries(&mut self, reports: &[LoadReport]) {
        let now = self.now().wall;
        let analyses = &mut self.leader.controllers.analyses;
        analyses.sync(&self.state);
        analyses.record(reports);
        for (id, change) in analyses.verdicts(&self.state, now) {
            self.coverage.add("passed analysis", matches!(change, DeploymentChange::Promote { .. }).into());
            self.coverage.add("failed analysis", matches!(change, DeploymentChange::FailAnalysis { .. }).into());
            let eval_id = self.eval_id();
            self.propose(Command::ChangeDeployment(ChangeDeployment { id, change, eval_id }), Proposer::Controller);
        }
    }

    fn advance_jobs(&mut self) {
        let checked = std::mem::replace(&mut self.leader.controllers.checked, self.state.last_index());
        for command in
            DependencyStep::next(&self.state, self.now().wall, checked, Seed::of(uuid::Uuid::max(), self.now_ms))
                .commands
        {
            self.coverage.add("completed migration", command.completed.len());
            self.coverage.add("skipped group", command.gates.values().filter(|gate| !gate.is_open()).count());
            self.propose(Command::AdvanceJob(Box::new(command)), Proposer::Leader { term: self.leader.term });
        }
    }

    /// The controller waits for its commands before its next step, so they are committed or lost at once.
    fn scale_pool(&mut self) {
        let now = self.now().wall;
        let seed = Seed::new(self.seed.next_u64());
        let Some(action) = self.leader.controllers.pool.step(&self.state, now, seed) else { return };
        action.commands(seed).into_iter().for_each(|command| self.commit(None, command, Proposer::Controller));
        let PoolAction::Request(request) = action else { return };
        self.note(format!("{request:?}"));
        if self.injects_faults && self.chance(20) {
            return self.leader.controllers.pool.answered(&request, Err("timeout".into()), now);
        }
        self.leader.controllers.pool.answered(&request, Ok(()), now);
        for client in self
            .clients
            .iter_mut()
            .filter(|client| request.remove.iter().any(|node| node.id == client.node_id.to_string()))
        {
            assert!(
                self.state.allocs_of_node(&client.node_id).all(|alloc| alloc.is_terminal()),
                "a node with work is given up"
            );
            client.crash();
            client.is_lost = true;
            self.coverage.add("released node", 1);
        }
        for _ in self.clients.iter().filter(|client| !client.is_lost).count() as u64..request.size {
            assert!(
                request.size <= POOL.max.into() || request.size <= request.keep.len() as u64,
                "the pool grows beyond its maximum"
            );
            self.add_client();
            self.coverage.add("requested node", 1);
        }
    }

    /// Tasks use as many MiB as their service has requests.
    fn recommend_sizes(&mut self) {
        let state = self.state.clone();
        let hour = Nanos::from_secs(3600);
        for job in state.sized_jobs() {
            let mut history = JobHistory { create_index: job.create_index, ..JobHistory::default() };
            let task = history.task_mut("web", "app");
            task.memory.record(self.requests.try_into().unwrap(), hour);
            task.observed = hour;
            let mut evidence = Evidence::new(&state, job, self.now().wall, usize::MAX, Nanos::ZERO);
            self.clients
                .iter()
                .filter(|client| client.is_reachable())
                .for_each(|client| evidence.add(client.node_id, Some(&history)));
            for assessment in evidence.assessments() {
                let Some(change) = assessment.change(&mut self.seed) else { continue };
                self.coverage.add("recommendation", 1);
                self.propose(Command::ChangeRecommendations(change), Proposer::Controller);
            }
        }
    }
}
