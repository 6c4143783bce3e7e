//! Keeps the recommendations for tasks with a `scaling` block up to date.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use orch_autoscaler::sizing::{Effort, Inquiry};
use orch_model::scaling::SizingPolicy;
use orch_model::seed::Seed;
use orch_model::sizing::{RETENTION, Resource};
use orch_model::{Job, JobKey, StateIndex};
use orch_node_api::calls::{NodeTransport, usage_history};
use orch_state::{Command, Table};

use super::{BUSY, IDLE, Task};
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

/// Jobs in one run. It bounds the size of a node's answer.
const MAX_JOBS: usize = 200;

/// The pause after a run grows with the nodes that it has asked, so that the leader asks at most 20 a second.
const PAUSE_PER_NODE: Duration = Duration::from_millis(50);

pub(super) struct RecommendSizes {
    nodes: Arc<dyn NodeTransport>,
    /// The version of each job that was evaluated last, and when the job is due again.
    evaluated: BTreeMap<JobKey, (StateIndex, Instant)>,
    /// Pause until the next run; `None` while no job has a policy.
    pause: Option<Duration>,
}

impl RecommendSizes {
    pub(super) fn new(nodes: Arc<dyn NodeTransport>) -> Self {
        Self { nodes, evaluated: BTreeMap::new(), pause: None }
    }

    /// Takes the jobs that are due, the longest waiting first. A new version is due at once.
    fn take_due<'s>(&mut self, jobs: impl Iterator<Item = &'s Job>, now: Instant) -> Vec<&'s Job> {
        let known = std::mem::take(&mut self.evaluated);
        let mut due = Vec::new();
        for job in jobs {
            let entry = known.get(&job.key()).filter(|(version, _)| *version == job.job_modify_index);
            let next = entry.map_or(now, |(_, next)| *next);
            self.evaluated.insert(job.key(), (job.job_modify_index, next));
            due.extend((next <= now).then_some((next, job)));
        }
        due.sort_by_key(|(next, _)| *next);
        due.truncate(MAX_JOBS);
        self.evaluated.extend(due.iter().map(|(_, job)| (job.key(), (job.job_modify_index, now + interval_of(job)))));
        due.into_iter().map(|(_, job)| job).collect()
    }
}

/// The shortest `evaluation_interval` of a job's policies: its nodes report all tasks at once.
fn interval_of(job: &Job) -> Duration {
    let tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    let policies = tasks.flat_map(|task| {
        Resource::ALL.map(|resource| {
            SizingPolicy::parse(resource.policy_of(task).filter(|policy| policy.enabled)?, resource).ok()
        })
    });
    policies.flatten().map(|policy| policy.evaluation_interval).fold(RETENTION, Ord::min).to_std()
}

#[async_trait]
impl Task for RecommendSizes {
    fn name(&self) -> &'static str {
        "recommend_sizes"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        self.pause.unwrap_or(IDLE)
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        if self.pause.is_none() { &[Table::Jobs] } else { &[] }
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        if context.config.autoscaler.is_off {
            return Ok(());
        }
        let state = context.store.snapshot();
        let due = self.take_due(state.sized_jobs().map(Arc::as_ref), Instant::now());
        let mut inquiry = Inquiry::new(&state, &due, wall_clock(), Effort::THOROUGH);
        let questions = inquiry.questions();
        let asked = questions.len();
        let timeout = Effort::THOROUGH.timeout;
        usage_history::collect(&*self.nodes, questions, timeout, &mut |node, answer| inquiry.add(node, answer)).await;
        let pause = BUSY.max(PAUSE_PER_NODE * u32::try_from(asked).unwrap_or(u32::MAX));
        self.pause = (!self.evaluated.is_empty()).then_some(pause);
        let mut seed = Seed::new(rand::random());
        let changes: Vec<_> = inquiry.assessments().filter_map(|assessment| assessment.change(&mut seed)).collect();
        for change in changes {
            match context.consensus.propose(Command::ChangeRecommendations(change)).await {
                // The job or its recommendation has changed meanwhile.
                Ok(_) | Err(ConsensusError::Rejected(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
