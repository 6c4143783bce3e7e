//! Users who dispatch more batch work than there is room for, and who hold and cancel it.

use orch_model::job::{JobStatus, ParameterizedJobConfig, QueueConfig};
use orch_model::namespace::NamespaceSpec;
use orch_model::queue::NamespaceQueue;

use super::*;
use crate::scenario::BacklogAction;

/// The parents that each tenant has, with the MHz of a child. Small children could overtake large ones for ever.
pub(crate) const BACKLOG_JOBS: [(&str, i64); 2] = [("Small", 600), ("Large", 2400)];

/// Below services, and above most other jobs.
const PRIORITY: i64 = 67;

impl Cluster {
    pub(super) fn act_on_backlog(&mut self, action: BacklogAction) -> Option<String> {
        let namespace = self.random_tenant();
        let (id, cpu) = BACKLOG_JOBS[usize::from(self.chance(25))];
        let parent = JobKey::new(&namespace, &id.into());
        let change = match action {
            BacklogAction::Dispatch => return Some(self.dispatch_many(parent, cpu)),
            BacklogAction::Weigh => {
                let queue = NamespaceQueue { weight: u32::try_from(self.between(1, 3)).unwrap(), max_waiting: 0 };
                let spec = NamespaceSpec { queue, ..NamespaceSpec::clone(self.state.namespace(&namespace)?) };
                self.propose(Command::PutNamespace(PutNamespace { namespace: spec.into() }), Proposer::User);
                return Some(format!("namespace {namespace} has weight {}", queue.weight));
            }
            BacklogAction::Hold => QueueChange::Hold(parent.job_id.clone()),
            BacklogAction::Resume => QueueChange::Resume(parent.job_id.clone()),
            BacklogAction::Cancel => {
                let waiting = self.state.children_of(&parent).filter(|row| row.status == JobStatus::Pending);
                QueueChange::Cancel(waiting.map(|row| row.job.id.clone()).collect())
            }
        };
        self.propose(Command::ChangeQueue(ChangeQueue { namespace, change }), Proposer::User);
        Some(format!("job queue {action:?} {parent}"))
    }

    fn dispatch_many(&mut self, parent: JobKey, cpu: i64) -> String {
        if self.state.job(&parent).is_none_or(|job| job.stop) {
            let mut job = testing::job(parent.job_id.as_str(), 1);
            job.namespace = parent.namespace.clone();
            job.r#type = "batch".into();
            job.priority = PRIORITY;
            job.parameterized_job = Some(ParameterizedJobConfig::default());
            job.queue = match self.seed.below(5) {
                0 => Some(QueueConfig { max_running: Some(2), max_wait: None }),
                1 => Some(QueueConfig { max_running: None, max_wait: Some(Nanos::from_secs(45)) }),
                _ => None,
            };
            job.task_groups[0].tasks[0].kill_timeout = jobs::KILL_TIMEOUT;
            job.task_groups[0].tasks[0].resources.get_or_insert_default().cpu = cpu;
            let register = RegisterJob::new(job, self.eval_id());
            self.propose(Command::RegisterJob(register.into()), Proposer::User);
            return format!("job run {parent}");
        }
        let count = self.between(1, 8);
        for _ in 0..count {
            let dispatch = dispatch_of(parent.clone(), self.eval_id());
            self.propose(Command::DispatchJob(dispatch.into()), Proposer::User);
        }
        format!("job dispatch {parent}, {count} times")
    }

    /// Resumes the parents that are held.
    pub(super) fn finish_backlogs(&mut self) {
        for key in self.state.jobs().filter(|row| row.is_held).map(|row| row.job.key()).collect::<Vec<_>>() {
            let resume = ChangeQueue { namespace: key.namespace, change: QueueChange::Resume(key.job_id) };
            self.propose(Command::ChangeQueue(resume), Proposer::User);
        }
    }
}

pub(super) fn dispatch_of(job: JobKey, eval_id: EvalId) -> DispatchJob {
    DispatchJob {
        child_id: format!("{}/dispatch-{}", job.job_id, eval_id.short()).as_str().into(),
        job,
        payload: String::new(),
        meta: BTreeMap::new(),
        idempotency_token: String::new(),
        priority: None,
        eval_id,
    }
}
