//! Jobs in two regions: orders, the polls that pass them on, and changes in one region alone.

use orch_model::region::{OnFailure, OrderedRequest, RegionDescription, RolloutId, RolloutOrder};
use orch_state::region_rollout::{RegionRollout, RegionalChange};

use super::*;

pub(crate) const REGIONS: [&str; 2] = ["west", "east"];

/// Time without an answer after which the other region counts as away.
const ABSENCE_MS: u64 = 30_000;

impl Cluster {
    const fn other_region(&self) -> &'static str {
        REGIONS[1 - self.region]
    }

    pub(super) fn join_other_region(&mut self) {
        if self.has(Feature::Regions) {
            let name = self.other_region();
            let description = RegionDescription { name: name.into(), cluster_id: name.into(), ..Default::default() };
            self.apply(Command::ChangeRegion(ChangeRegion::Join { description, token: None }.into()));
        }
    }

    /// Registers or stops a job, here or in both regions. Returns the end of a line for the story.
    pub(super) fn change_job(&mut self, change: RegionalChange) -> &'static str {
        let is_global = self.has(Feature::Regions) && self.chance(60);
        let (job, request, max_parallel) = match change {
            RegionalChange::Register(register) if is_global => {
                let body = serde_json::to_string(&register.job).unwrap();
                (register.job.key(), OrderedRequest::Register { body }, usize::from(self.chance(50)))
            }
            RegionalChange::Stop(stop) if is_global && self.state.region_rollout(&stop.job).is_some() => {
                (stop.job, OrderedRequest::Stop { purge: stop.purge, no_shutdown_delay: false }, 0)
            }
            RegionalChange::Register(register) => {
                self.change_job_here(register.job.key(), Command::RegisterJob(Arc::unwrap_or_clone(register).into()));
                return "";
            }
            RegionalChange::Stop(stop) => {
                self.change_job_here(stop.job.clone(), Command::DeregisterJob(stop));
                return "";
            }
        };
        let id = RolloutId { stamp: self.now().wall, unique: self.seed.uuid() };
        let on_failure = self.random_item(&[OnFailure::FailAll, OnFailure::FailLater, OnFailure::FailLocal]).unwrap();
        let regions = REGIONS.map(String::from).into();
        self.begin_rollout(RolloutOrder { job, id, regions, max_parallel, on_failure, author: None, request });
        " in both regions"
    }

    pub(super) fn change_job_here(&mut self, job: JobKey, command: Command) {
        if self.state.region_rollout(&job).is_some() {
            self.apply(Command::ChangeRollout(ChangeRollout::Withdraw { job }));
        }
        // Without a delay, so that each order of the other region is clearly earlier or later.
        if self.has(Feature::Regions) {
            self.apply(command);
        } else {
            self.propose(command, Proposer::User);
        }
    }

    fn begin_rollout(&mut self, order: RolloutOrder) {
        let eval_id = self.eval_id();
        let change = match &order.request {
            OrderedRequest::Register { body } => {
                RegionalChange::Register(RegisterJob::new(serde_json::from_str(body).unwrap(), eval_id).into())
            }
            OrderedRequest::Stop { purge, .. } => {
                RegionalChange::Stop(DeregisterJob { purge: *purge, ..operator::stop_of(order.job.clone(), eval_id) })
            }
        };
        let rollout = RegionRollout::new(order, REGIONS[self.region].into(), change).into();
        let begin = ChangeRollout::Begin { rollout, enforce_index: None };
        self.propose(Command::ChangeRollout(begin), Proposer::Controller);
    }

    /// Learns the other region's phases, and offers it the rollouts that it lacks.
    pub(crate) fn poll(&mut self, other: &mut Self) {
        if self.leader.waiting_tasks.contains(&LeaderTask::Rollouts) {
            return;
        }
        let name = self.other_region();
        let is_cut = self.now_ms < self.cut_off_until.max(other.cut_off_until);
        if !is_cut {
            self.polled_at = self.now_ms;
        }
        let absence = (self.now_ms - self.polled_at > ABSENCE_MS).then(|| "no answer".to_owned());
        if self.state.region(name).unwrap().absence != absence {
            let change = ChangeRegion::SetAbsence { name: name.into(), absence };
            self.propose_for(LeaderTask::Rollouts, Command::ChangeRegion(change.into()));
        }
        for rollout in self.state.region_rollouts().filter(|_| !is_cut).cloned().collect::<Vec<_>>() {
            let job = rollout.order.job.clone();
            let theirs =
                other.state.region_rollout(&job).map(|rollout| (rollout.order.id, rollout.own_phase().clone()));
            match rollout.phase_from(theirs) {
                Some(phase) if phase != *rollout.phase_of(name) => {
                    let report = ChangeRollout::Report { job, id: rollout.order.id, region: name.into(), phase };
                    self.propose_for(LeaderTask::Rollouts, Command::ChangeRollout(report));
                }
                None if rollout.needs_offer(name, true, self.now().wall) => {
                    self.coverage.add("order from another region", 1);
                    other.begin_rollout(RolloutOrder::clone(&rollout.order));
                }
                Some(_) | None => {}
            }
        }
    }

    pub(super) fn advance_rollouts(&mut self) {
        let due = self.state.region_rollouts().filter(|rollout| rollout.next_step(&self.state).is_some());
        for job in due.map(|rollout| rollout.order.job.clone()).collect::<Vec<_>>() {
            let advance = ChangeRollout::Advance { job, eval_id: self.eval_id() };
            self.propose_for(LeaderTask::Rollouts, Command::ChangeRollout(advance));
        }
    }
}
