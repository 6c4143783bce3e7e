//! The health of a periodic job: a launch is expected to succeed in each period.

use orch_api::why::{JobHealth, JobReasons, Reason, ReasonCode};
use orch_model::evaluation::EvalStatus;
use orch_model::job::JobStatus;
use orch_model::{Job, Nanos, Timestamp};
use orch_state::JobRow;

use super::{Explainer, without_node};
use crate::command::command;
use crate::wording::time;

/// Running launches of a periodic job that count for its health.
const MAX_RUNNING_LAUNCHES: usize = 10;

/// Time for the leader to launch a job that is due.
const LAUNCH: Nanos = Nanos::from_secs(45);

impl<'s> Explainer<'s> {
    /// `None` if its launches are as expected.
    pub(super) fn launch_problem(&self, row: &'s JobRow) -> Option<JobReasons> {
        self.failed_launch(&row.job).or_else(|| self.skipped_launch(row)).or_else(|| self.missed_launch(row))
    }

    /// The health and cause of a running launch that is in trouble, or else of the newest ended launch, if that has failed.
    fn failed_launch(&self, job: &Job) -> Option<JobReasons> {
        let state = self.state;
        let key = job.key();
        let launches = state.children_of(&key).filter(|child| child.job.create_index > job.create_index);
        let launches = launches.filter(|child| !child.job.stop || child.has_expired);
        let (ended, mut running): (Vec<_>, Vec<_>) = launches.partition(|child| child.status == JobStatus::Dead);
        // An older launch may still be retried after a newer one has shown that the job is mended.
        let last = ended.into_iter().max_by_key(|child| child.job.create_index);
        running.retain(|child| last.is_none_or(|last| last.job.create_index < child.job.create_index));
        let of_running = running.into_iter().rev().take(MAX_RUNNING_LAUNCHES).filter_map(|launch| {
            if state.live_evals_of_job(&launch.job.key()).any(|eval| eval.status == EvalStatus::Blocked) {
                return Some(without_node(&launch.job));
            }
            self.inherited(launch, "Running launch is in trouble", "A running launch is in trouble")
        });
        of_running
            .max_by_key(|reasons| reasons.health)
            .or_else(|| self.inherited(last?, "Last launch has failed", "The last launch has failed"))
    }

    fn inherited(&self, launch: &JobRow, title: &str, lead: &str) -> Option<JobReasons> {
        let JobReasons { summary, health, cause, .. } = self.job(launch, &[]);
        if health < Some(JobHealth::Waiting) {
            return None;
        }
        let summary = Reason { text: format!("{lead}: {}", summary.text), ..summary };
        Some(JobReasons { summary, health, cause, title: title.to_owned(), ..JobReasons::default() })
    }

    /// `prohibit_overlap` drops each launch that is due while an earlier one has not ended.
    fn skipped_launch(&self, row: &JobRow) -> Option<JobReasons> {
        let job = &row.job;
        if row.is_held || !job.periodic.as_ref()?.prohibit_overlap {
            return None;
        }
        let key = job.key();
        let running = self.state.children_of(&key).filter(|child| child.status != JobStatus::Dead && !child.job.stop);
        let blocker = &running.max_by_key(|child| child.job.create_index)?.job;
        let first = job.next_launch(blocker.submit_time).filter(|first| *first <= row.last_launch)?;
        let text = format!(
            "The launch of {} still runs, so prohibit_overlap has skipped each launch since {}. max_run_duration would end it",
            time(blocker.submit_time),
            time(first)
        );
        Some(degraded("Launches are skipped", text, command("job stop", &job.namespace, &[blocker.id.as_str()])))
    }

    fn missed_launch(&self, row: &JobRow) -> Option<JobReasons> {
        let job = &row.job;
        let due: Timestamp = job.next_launch(row.last_launch.max(job.submit_time))?;
        if row.is_held || self.now.since(due) < LAUNCH {
            return None;
        }
        let text = format!("The launch that was due at {} has not taken place", time(due));
        Some(degraded("A launch is overdue", text, command("job periodic force", &job.namespace, &[job.id.as_str()])))
    }
}

fn degraded(title: &str, text: String, command: String) -> JobReasons {
    let summary = Reason { code: ReasonCode::MissedLaunch, text, command, ..Reason::default() };
    JobReasons { summary, health: Some(JobHealth::Degraded), title: title.to_owned(), ..JobReasons::default() }
}
