//! A periodic job with `prohibit_overlap` is not launched while an earlier launch runs.

use orch_model::job::JobStatus;
use orch_state::{Command, State};

/// Compares the states before and after a log entry.
pub(crate) fn check(before: &State, after: &State, command: &Command) {
    let Command::LaunchJob(launch) = command else { return };
    let is_new = after.children_of(&launch.job).count() > before.children_of(&launch.job).count();
    let excludes_others =
        before.job(&launch.job).and_then(|job| job.periodic.as_ref()).is_some_and(|periodic| periodic.prohibit_overlap);
    if is_new && excludes_others {
        let running = before.children_of(&launch.job).find(|row| row.status != JobStatus::Dead);
        assert!(
            running.is_none(),
            "{} was launched while {:?} was running",
            launch.job,
            running.map(|row| &row.job.id)
        );
    }
}
