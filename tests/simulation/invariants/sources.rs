//! A source stops only a job that git no longer wants, takes none from another source, and repeats no finished batch job.

use orch_state::Command;
use orch_state::commands::{AppStep, WriteCause};

use super::Change;
use crate::cluster::Repository;

pub(super) fn check(change: &Change<'_>, repository: &Repository) {
    let Change { before, after, .. } = change;
    let Command::AdvanceApp(command) = change.command else { return };
    if !command.key.kind.is_git() {
        return;
    }
    assert!(before.jobs().all(|row| after.job(&row.job.key()).is_some()), "source {} removes a job", command.key);
    let (AppStep::Write { job, cause, .. }, true) = (&command.step, change.is_accepted()) else { return };
    let source = before.app(&command.key).unwrap();
    let managed = before.managed_job(&source.key, job).unwrap();
    let key = &source.key;
    assert!(!source.is_paused, "the paused source {key} writes {job}");

    let folder = repository.folder_of(source.applied_commit(), job);
    if *cause == WriteCause::Prune {
        assert!(source.prunes() && source.is_up_to_date(), "source {key} may not prune {job}");
        assert_ne!(folder, Some(key.name.as_str()), "source {key} prunes {job}, which its commit has");
        assert!(before.app_that_wants(job).is_none(), "source {key} prunes {job}, which another source wants");
        return;
    }
    assert!(!managed.current().is_some_and(|applied| applied.is_completed), "source {key} runs {job} again");
    assert!(*cause != WriteCause::Heal || source.heals(), "source {key} heals {job} unasked");
    let owner = before.ownership(job).filter(|owned| owned.app != *key && owned.is_wanted());
    assert!(owner.is_none(), "source {key} takes {job} from another");
}
