//! The requests of users about jobs and nodes.

use orch_model::node::{DrainDeadline, Eligibility};
use orch_model::operator::{Algorithm, Preemption, SchedulerConfig};
use orch_state::region_rollout::RegionalChange;

use super::*;
use crate::scenario::UserAction;

pub(super) const fn stop_of(job: JobKey, eval_id: EvalId) -> DeregisterJob {
    DeregisterJob { job, purge: false, eval_id, eval_priority: None, no_shutdown_delay: false, submitter: None }
}

impl Cluster {
    /// A job that a user has written.
    pub(super) fn random_job_key(&mut self) -> Option<JobKey> {
        self.random_job_where(|job| job.parent_id.is_empty())
    }

    fn random_job_where(&mut self, is_fit: fn(&Job) -> bool) -> Option<JobKey> {
        let is_fit = |job: &Job| is_fit(job) && job.id.as_str() != csi::PLUGIN_JOB && !is_of_store(job);
        self.pick(|state| state.jobs().filter(|row| is_fit(&row.job)).map(|row| row.job.key()).collect())
    }

    pub(super) fn random_node(&mut self) -> Option<NodeId> {
        self.pick(|state| state.nodes().map(|node| node.id).collect())
    }

    /// The settings of a drain that ends by itself, or `None` to cancel one.
    fn random_drain(&mut self) -> Option<DrainRequest> {
        let deadline = match self.seed.below(6) {
            0..3 => return None,
            3 => DrainDeadline::Immediate,
            _ => DrainDeadline::After(Nanos::from_secs(i64::try_from(self.between(1, 90)).unwrap())),
        };
        Some(DrainRequest { deadline, ignore_system_jobs: self.chance(30) })
    }

    /// Proposes the command of a user's request, and returns a line for the story.
    pub(super) fn act_as_user(&mut self, action: UserAction) -> Option<String> {
        let eval_id = self.eval_id();
        let (line, command) = match action {
            UserAction::RegisterJob(kind) => {
                let mut job = jobs::random_job(kind, &mut self.seed);
                job.namespace = self.random_tenant();
                if self.has(Feature::Disconnect) {
                    jobs::add_disconnect(&mut job, &mut self.seed);
                }
                if self.has(Feature::Mesh) {
                    self.join_mesh(&mut job);
                }
                if self.has(Feature::Routes) {
                    self.add_route(&mut job);
                }
                let line = format!("job run {}", jobs::describe(&job));
                return Some(line + self.change_job(RegionalChange::Register(RegisterJob::new(job, eval_id).into())));
            }
            UserAction::StartJob => {
                let key = self.random_job_where(|job| job.stop && job.parent_id.is_empty())?;
                let job = Job { stop: false, ..Job::clone(self.state.job(&key)?) };
                (format!("job start {key}"), Command::RegisterJob(RegisterJob::new(job, eval_id).into()))
            }
            UserAction::StopJob | UserAction::PurgeJob => {
                let purge = action == UserAction::PurgeJob;
                let job = self.random_job_where(|_| true)?;
                let line = format!("job stop {}{job}", if purge { "-purge " } else { "" });
                let stop = DeregisterJob { purge, no_shutdown_delay: self.chance(30), ..stop_of(job, eval_id) };
                return Some(line + self.change_job(RegionalChange::Stop(stop)));
            }
            UserAction::EvaluateJob => {
                let job = self.random_job_where(|_| true)?;
                (format!("job eval {job}"), Command::EvaluateJob(EvaluateJob { job, eval_id }))
            }
            UserAction::RetryJob => {
                let key = self.random_job_key()?;
                (format!("job retry {key}"), Command::RetryJob(RetryJob { key, eval_id, submitter: None }))
            }
            UserAction::StopAlloc => {
                let alloc_id = self.pick(|state| state.allocs().map(|alloc| alloc.id).collect())?;
                let stop = StopAlloc { alloc_id, no_shutdown_delay: false, reschedule: false, eval_id };
                (format!("alloc stop {}", self.state.alloc(&alloc_id)?.name()), Command::StopAlloc(stop))
            }
            UserAction::EvaluateNode => {
                let evaluate = EvaluateNode { node_id: self.random_node()?, seed: self.seed.next_u64() };
                (format!("evaluate {}", node_name(evaluate.node_id)), Command::EvaluateNode(evaluate))
            }
            UserAction::SetEligibility => {
                let node_id = self.random_node()?;
                let eligibility = if self.chance(75) { Eligibility::Eligible } else { Eligibility::Ineligible };
                let line = format!("node eligibility {} {eligibility:?}", node_name(node_id));
                (line, Command::SetEligibility(SetEligibility { node_id, eligibility }))
            }
            UserAction::DrainNode => {
                let node_id = self.random_node()?;
                let drain = self.random_drain();
                let mark_eligible = drain.is_none() && self.chance(80);
                let line = format!("node drain {} {:?}", node_name(node_id), drain.map(|drain| drain.deadline));
                (line, Command::SetDrain(SetDrain { node_id, drain, mark_eligible, meta: BTreeMap::new() }))
            }
            UserAction::DispatchJob => {
                let job = self.random_job_where(Job::is_parameterized)?;
                let idempotency_token = if self.chance(30) { "once".to_owned() } else { String::new() };
                let dispatch = DispatchJob { idempotency_token, ..backlogs::dispatch_of(job, eval_id) };
                (format!("job dispatch {}", dispatch.job), Command::DispatchJob(dispatch.into()))
            }
            UserAction::ConfigureScheduler => {
                let algorithm = if self.chance(50) { Algorithm::Spread } else { Algorithm::Binpack };
                let preemption =
                    Preemption { service: self.chance(50), batch: self.chance(50), ..Preemption::default() };
                let line = format!("scheduler set-config {algorithm:?}, {preemption:?}");
                let config = SchedulerConfig { algorithm, preemption, ..SchedulerConfig::default() };
                (line, Command::SetSchedulerConfig(SetSchedulerConfig { config, check_index: None }))
            }
            UserAction::CollectGarbage => {
                self.collect_garbage(gc::Collector::begin(true));
                return Some("system gc".into());
            }
        };
        self.propose(command, Proposer::User);
        Some(line)
    }
}
