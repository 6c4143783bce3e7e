//! Launches periodic jobs at their times.

use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt as _;
use orch_model::EvalId;
use orch_scheduler::LaunchCalendar;
use orch_state::commands::LaunchJob;
use orch_state::{Command, Table};
use tracing::warn;
use uuid::Uuid;

use super::{BUSY, IDLE, Task};
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

/// The shortest pause, for schedules with a launch every second.
const MIN_PAUSE: Duration = Duration::from_millis(20);

/// The most launches in flight.
const MAX_IN_FLIGHT: usize = 64;

#[derive(Default)]
pub(super) struct LaunchJobs {
    calendar: LaunchCalendar,
    /// Whether the last run ended with an error, so that the next one has to wait.
    has_failed: bool,
}

#[async_trait]
impl Task for LaunchJobs {
    fn name(&self) -> &'static str {
        "launch_jobs"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        // Even a distant launch is checked often, because the wall clock may be set.
        let next = self.calendar.wakes_at().map(|at| at.since(wall_clock()).to_std().clamp(MIN_PAUSE, BUSY));
        if self.has_failed { BUSY } else { next.unwrap_or(IDLE) }
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        &[Table::Jobs]
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        // Not the replicated clock: after an entry with a wrong stamp, that stands still.
        let due = self.calendar.due(&state, wall_clock());
        let mut commands = Vec::new();
        for (job, at) in due {
            commands.push(self.calendar.command(&state, job, at, EvalId::from_uuid(Uuid::new_v4())));
        }
        drop(state);
        let mut launches =
            futures::stream::iter(commands).map(|command| launch(context, command)).buffer_unordered(MAX_IN_FLIGHT);
        self.has_failed = true;
        // A full queue in one namespace must not hold up the launches of others. The next run makes up for its own.
        let mut failure = None;
        while let Some(result) = launches.next().await {
            failure = failure.or(result.err());
        }
        self.has_failed = failure.is_some();
        failure.map_or(Ok(()), Err)
    }
}

async fn launch(context: &LeaderContext, command: LaunchJob) -> Result<(), ConsensusError> {
    let job = command.job.clone();
    match context.consensus.propose(Command::LaunchJob(command)).await {
        Ok(_) => Ok(()),
        // The job was stopped or deleted in the meantime.
        Err(ConsensusError::Rejected(reason)) if reason.kind != orch_state::RejectionKind::TooMany => {
            warn!(job_id = %job.job_id, %reason, "periodic job not launched");
            Ok(())
        }
        Err(error) => Err(error),
    }
}
