//! Actions of the deployment watcher, and actions of users on deployments and job versions.

use orch_model::Deployment;
use orch_model::deployment::GroupRollout;
use orch_model::evaluation::{EvalStatus, Evaluation};
use orch_model::job::JobType;
use orch_server::leader::deployments::DeploymentAction;

use super::*;
use crate::scenario::RolloutAction;

/// Maximum number of successive timers of the deployment watcher that expire without an action.
const MAX_IDLE_TIMERS: u32 = 50;

/// Time after which users fail a deployment that has no deadline, or lacks a node.
const USER_PATIENCE: Nanos = Nanos::from_secs(300);
const LONGEST_PATIENCE: Nanos = Nanos::from_secs(1800);

impl Cluster {
    pub(super) fn watch_deployments(&mut self) {
        let actions = self.leader.watch_deployments(&self.state, self.now());
        self.execute(actions);
    }

    pub(super) fn watcher_timer_expired(&mut self) {
        self.watcher_timer = None;
        let actions = self.leader.watch_deployments(&self.state, self.now());
        self.idle_watcher_timers = if actions.is_empty() { self.idle_watcher_timers + 1 } else { 0 };
        assert!(
            self.idle_watcher_timers < MAX_IDLE_TIMERS,
            "the deployment watcher sets timers without doing anything"
        );
        self.execute(actions);
    }

    pub(super) fn watcher_action_done(&mut self, id: DeploymentId, done: bool) {
        let actions = self.leader.action_done(id, done, &self.state, self.now());
        self.execute(actions);
    }

    /// Proposes the commands for actions of the deployment watcher, and sets its timer.
    fn execute(&mut self, actions: Vec<DeploymentAction>) {
        for action in actions {
            let id = action.deployment();
            let command = match action {
                DeploymentAction::Evaluate { job, .. } => self.deployment_eval(id, &job),
                DeploymentAction::Reschedule { allocs, .. } => Command::RescheduleAllocs(RescheduleAllocs {
                    allocs,
                    evals_seed: self.seed.next_u64(),
                    trigger: Trigger::DeploymentWatcher,
                }),
                DeploymentAction::Promote { .. } => {
                    let eval_id = self.eval_id();
                    let change = DeploymentChange::Promote { groups: Vec::new() };
                    Command::ChangeDeployment(ChangeDeployment { id, change, eval_id })
                }
                DeploymentAction::Fail { failure, .. } => {
                    let eval_id = self.eval_id();
                    let change = DeploymentChange::Fail(failure);
                    Command::ChangeDeployment(ChangeDeployment { id, change, eval_id })
                }
            };
            self.propose(command, Proposer::DeploymentWatcher { term: self.leader.term, id });
        }
        let Some(wakes_at) = self.leader.watcher.wakes_at() else { return };
        let at = self.to_ms(wakes_at).max(self.now_ms + 1);
        if self.watcher_timer.is_none_or(|timer| at < timer) {
            self.watcher_timer = Some(at);
            self.after(at - self.now_ms, Event::WatcherTimer { at });
        }
    }

    /// Virtual time of `instant`, rounded up: a timer must not expire early.
    fn to_ms(&self, instant: Instant) -> u64 {
        let elapsed = instant.saturating_duration_since(self.start);
        u64::try_from(elapsed.as_nanos().div_ceil(1_000_000)).unwrap()
    }

    fn deployment_eval(&mut self, id: DeploymentId, key: &JobKey) -> Command {
        let eval_id = self.eval_id();
        let eval = self.state.job(key).map(|job| {
            let priority = u16::try_from(job.priority).unwrap();
            let kind = job.kind().unwrap_or(JobType::Service);
            let mut eval = Evaluation::new(eval_id, key, priority, kind, Trigger::DeploymentWatcher);
            eval.job_modify_index = job.job_modify_index;
            eval.deployment_id = Some(id);
            eval
        });
        Command::PutEvals(PutEvals { evals: eval.into_iter().collect() })
    }

    /// Resumes paused deployments, promotes healthy canaries, and fails deployments without a deadline that make no
    /// progress.
    pub(super) fn finish_deployments(&mut self) {
        let now = self.now().wall;
        let active: Vec<_> = self.state.deployments().filter(|deployment| deployment.is_active()).cloned().collect();
        let lacks_node = |alloc: &&Arc<Allocation>| {
            let is_stranded = alloc.keeps_node() && is_away(&self.state, alloc.node_id);
            (alloc.preempted_by().is_some() || is_stranded) && alloc.next.is_none()
        };
        let waits_for_room = |deployment: &Deployment| {
            let key = deployment.job_key();
            // The group that lacks a node may be one that the deployment only depends on.
            let is_behind_gates = deployment.groups.values().all(|group| !group.gate.is_open());
            let is_blocked = self.state.live_evals_of_job(key).any(|eval| eval.status == EvalStatus::Blocked);
            let is_awaited = |alloc: &&Arc<Allocation>| is_behind_gates || alloc.deployment_id == Some(deployment.id);
            is_behind_gates && is_blocked
                || self.state.allocs_of_job(key).filter(is_awaited).any(|alloc| lacks_node(&alloc))
        };
        let stuck: BTreeSet<_> =
            active.iter().filter(|deployment| waits_for_room(deployment)).map(|deployment| deployment.id).collect();
        for deployment in active {
            let lacks_deadline = |group: &GroupRollout| group.progress_deadline <= Nanos::ZERO;
            let has_no_deadline = deployment.groups.values().any(lacks_deadline)
                && deployment.groups.values().filter(|group| group.gate.is_open()).all(lacks_deadline);
            // An autoscaler keeps changing a deployment that makes no progress.
            let is_overdue = now.since(deployment.modify_time) > USER_PATIENCE
                || now.since(deployment.create_time) > LONGEST_PATIENCE;
            let change = if deployment.status == DeploymentStatus::Paused {
                DeploymentChange::Resume
            } else if deployment.needs_promotion() && deployment.groups.values().all(GroupRollout::has_enough_healthy) {
                DeploymentChange::Promote { groups: Vec::new() }
            } else if (has_no_deadline || stuck.contains(&deployment.id)) && is_overdue {
                DeploymentChange::Fail(DeploymentFailure::ByUser)
            } else {
                continue;
            };
            let eval_id = self.eval_id();
            let command = ChangeDeployment { id: deployment.id, change, eval_id };
            self.propose(Command::ChangeDeployment(command), Proposer::User);
        }
    }

    pub(super) fn act_on_rollout(&mut self, action: RolloutAction) -> Option<String> {
        let command = self.rollout_command(action)?;
        let job_of = |id| self.state.deployment(id).unwrap().job_key();
        let line = match &command {
            Command::RevertJob(revert) => format!("job revert {} {}", revert.key, revert.to_version),
            Command::ScaleJob(scale) => format!("job scale {} {}", scale.key, scale.count?),
            Command::ChangeDeployment(ChangeDeployment { id, .. })
            | Command::SetAllocHealth(SetAllocHealth { deployment: id, .. }) => format!("{action:?} of {}", job_of(id)),
            _ => format!("{action:?}"),
        };
        self.propose(command, Proposer::User);
        Some(line)
    }

    fn rollout_command(&mut self, action: RolloutAction) -> Option<Command> {
        let eval_id = self.eval_id();
        let change = |id, change| Command::ChangeDeployment(ChangeDeployment { id, change, eval_id });
        Some(match action {
            RolloutAction::PauseDeployment => change(self.random_deployment()?, DeploymentChange::Pause),
            RolloutAction::ResumeDeployment => change(self.random_deployment()?, DeploymentChange::Resume),
            RolloutAction::PromoteDeployment => {
                change(self.random_deployment()?, DeploymentChange::Promote { groups: Vec::new() })
            }
            RolloutAction::FailDeployment => {
                change(self.random_deployment()?, DeploymentChange::Fail(DeploymentFailure::ByUser))
            }
            RolloutAction::SetAllocHealth => {
                let deployment = self.random_deployment()?;
                let allocs: Vec<_> = self.state.allocs_of_deployment(&deployment).map(|alloc| alloc.id).collect();
                let mut healthy = Vec::new();
                let mut unhealthy = Vec::new();
                for alloc in allocs {
                    match self.seed.below(8) {
                        0 => unhealthy.push(alloc),
                        1..4 => healthy.push(alloc),
                        _ => {}
                    }
                }
                Command::SetAllocHealth(SetAllocHealth { deployment, healthy, unhealthy, eval_id })
            }
            RolloutAction::RevertJob => {
                let (key, to_version) = self.random_job_version()?;
                Command::RevertJob(RevertJob { key, to_version, enforce_prior: None, eval_id, submitter: None })
            }
            RolloutAction::SetJobStability => {
                let (key, version) = self.random_job_version()?;
                let stable = self.chance(80);
                Command::SetJobStability(SetJobStability { key, version, stable })
            }
            RolloutAction::ScaleJob => {
                let key = self.random_job_key()?;
                let count = Some(u32::try_from(self.seed.below(9)).unwrap());
                Command::ScaleJob(ScaleJob {
                    key,
                    group: "web".into(),
                    count,
                    message: "scaled".into(),
                    error: false,
                    meta: BTreeMap::new(),
                    eval_id,
                    enforce_index: None,
                    submitter: None,
                })
            }
            RolloutAction::RescheduleAllocs => {
                let key = self.random_job_key()?;
                let is_failed = |alloc: &&Arc<Allocation>| alloc.client_status == ClientStatus::Failed;
                let allocs = self.state.allocs_of_job(&key).filter(is_failed).map(|alloc| alloc.id).collect();
                let evals_seed = self.seed.next_u64();
                let trigger = Trigger::JobRegister;
                Command::RescheduleAllocs(RescheduleAllocs { allocs, evals_seed, trigger })
            }
        })
    }

    fn random_job_version(&mut self) -> Option<(JobKey, u64)> {
        let key = self.random_job_key()?;
        let versions: Vec<_> = self.state.job_versions(&key).map(|job| job.version).collect();
        let version = self.random_item(&versions)?;
        Some((key, version))
    }

    fn random_deployment(&mut self) -> Option<DeploymentId> {
        let active = self.state.deployments().filter(|deployment| deployment.is_active());
        let ids: Vec<_> = active.map(|deployment| deployment.id).collect();
        self.random_item(&ids)
    }
}
