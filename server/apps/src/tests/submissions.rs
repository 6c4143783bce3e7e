//! The revisions of commands: who owns a job, what is written, and what ends.

use orch_acl::Acl;
use orch_api::apps::AppStatus;
use orch_model::apps::{AppKind, Removal};
use orch_model::marks;
use orch_state::Rejection;
use orch_state::commands::Reap;

use super::*;
use crate::{CheckedSubmission, Detail, Submission, SubmittedBy, status, submit};

pub(super) fn project(name: &str) -> AppKey {
    AppKey::new(&"default".into(), AppKind::Compose, name)
}

pub(super) fn marked(job: Job) -> Job {
    Job { meta: job.meta.clone().into_iter().chain([(marks::PROJECT.into(), job.id.to_string())]).collect(), ..job }
}

pub(super) fn up(jobs: impl IntoIterator<Item = Job>) -> Submission {
    Submission { renderings: jobs.into_iter().map(file).collect(), removal: Removal::Purge, ..Submission::default() }
}

impl Leader {
    pub(super) fn without_source() -> Self {
        let mut leader = Self::new(SourceSettings::default());
        leader.change(SHOP, SourceChange::Delete);
        leader
    }

    pub(super) fn check(&self, key: &AppKey, submission: &Submission) -> Result<CheckedSubmission, Rejection> {
        let by = SubmittedBy { acl: Acl::management(), grant: Grant::default(), author: None, submitter: None };
        submit(&self.state, self.cluster(), key, submission, &by)
    }

    /// Returns the writes, or the reason why the submission is not accepted.
    pub(super) fn submit(&mut self, key: &AppKey, submission: &Submission) -> Result<Vec<String>, String> {
        let checked = self.check(key, submission).map_err(|rejection| rejection.message)?;
        if !checked.data_losses.is_empty() {
            return Err(checked.data_losses.join(" "));
        }
        checked.command.into_iter().for_each(|command| self.write(Command::SubmitApp(command.into())));
        Ok(self.settle_app(key))
    }

    fn app_status(&self, key: &AppKey) -> Option<AppStatus> {
        status(&self.state, key, Detail::Full, self.now).map(|app| app.status)
    }
}

#[test]
fn an_unchanged_submission_writes_nothing() {
    let mut leader = Leader::without_source();
    let shop = project("shop");
    assert_eq!(leader.submit(&shop, &up([template("shop", 1)])).unwrap(), ["Commit shop"]);
    assert!(leader.check(&shop, &up([template("shop", 1)])).unwrap().command.is_none());
    assert!(crate::is_at_rest(&leader.state, leader.state.app(&shop).unwrap()));
    assert_eq!(leader.submit(&shop, &up([template("shop", 2)])).unwrap(), ["Commit shop"]);
    assert_eq!(leader.state.revision_number(&shop), 2);
}

#[test]
fn of_two_submissions_for_one_revision_only_the_first_is_accepted() {
    let mut leader = Leader::without_source();
    let shop = project("shop");
    let expecting = |version| Submission { expected_revision: Some(0), ..up([template("shop", version)]) };
    let [first, second] = [1, 2].map(|version| leader.check(&shop, &expecting(version)).unwrap().command.unwrap());
    leader.write(Command::SubmitApp(first.into()));
    assert!(matches!(leader.try_write(Command::SubmitApp(second.into())), Reply::Rejected(_)));
    assert!(leader.submit(&shop, &expecting(2)).unwrap_err().contains("has changed while this command ran"));
    // The same request again, as after a lost response.
    assert_eq!(leader.submit(&shop, &expecting(1)).unwrap(), ["Commit shop"]);
    assert_eq!(leader.state.revision_number(&shop), 1);
}

#[test]
fn one_refused_job_refuses_all() {
    let mut leader = Leader::without_source();
    let broken = Job { task_groups: Vec::new().into(), ..template("b", 1) };
    assert!(leader.submit(&project("shop"), &up([template("a", 1), broken])).unwrap_err().contains("job \"b\""));
    assert_eq!((leader.state.jobs().count(), leader.state.apps().count()), (0, 0));
}

#[test]
fn a_project_of_an_earlier_release_is_listed_and_adopted_without_a_new_version() {
    let mut leader = Leader::without_source();
    let shop = project("shop");
    leader.run(marked(template("shop", 1)));
    assert_eq!(leader.app_status(&shop), Some(AppStatus::Healthy));
    leader.submit(&shop, &up([marked(template("shop", 1))])).unwrap();
    assert_eq!((leader.stored("shop").version, &leader.state.ownership(&job_key("shop")).unwrap().app), (0, &shop));
}

#[test]
fn the_job_of_another_owner_is_taken_only_on_request() {
    let mut leader = Leader::new(SourceSettings { adopt: true, heal: true, ..SourceSettings::default() });
    leader.push([marked(template("shop", 1))]);
    leader.run(template("plain", 1));
    let shop = project("shop");
    let stop = Submission { stop: vec![job_key("shop")], is_partial: true, ..Submission::default() };
    for submission in [up([marked(template("shop", 2))]), stop] {
        assert!(leader.submit(&shop, &submission).unwrap_err().contains("belongs to the source \"shop\""));
    }
    assert!(leader.submit(&project("plain"), &up([template("plain", 2)])).unwrap_err().contains("is no part of"));

    let taking = Submission { takes_over: true, ..up([marked(template("shop", 2))]) };
    assert_eq!(leader.submit(&shop, &taking).unwrap(), ["Commit shop"]);
    assert_eq!((leader.sync(false).len(), leader.status("shop")), (0, SourceJobStatus::Conflict));

    leader.apply_source(SHOP, SourceSettings { adopt: true, heal: true, ..SourceSettings::default() }, None);
    leader.look_again();
    assert_eq!(leader.settle(SHOP), ["Commit shop"]);
    assert!(leader.state.app(&shop).is_none());
}

#[test]
fn a_change_by_hand_is_drift_until_the_next_submission() {
    let mut leader = Leader::without_source();
    let shop = project("shop");
    leader.submit(&shop, &up([template("shop", 1)])).unwrap();
    leader.run(template("shop", 2));
    assert_eq!((leader.settle_app(&shop).len(), leader.app_status(&shop)), (0, Some(AppStatus::Drifted)));
    assert_eq!(leader.submit(&shop, &up([template("shop", 1)])).unwrap(), ["Commit shop"]);
    assert_eq!(leader.app_status(&shop), Some(AppStatus::Healthy));
}

#[test]
fn a_stopped_application_outlasts_garbage_collection() {
    let mut leader = Leader::without_source();
    let shop = project("shop");
    leader.run(template("plain", 1));
    leader.stop("plain", false);
    leader.submit(&shop, &up([template("shop", 1)])).unwrap();
    leader.submit(&shop, &Submission { stop: vec![job_key("shop")], ..Submission::default() }).unwrap();
    ["plain", "shop"].into_iter().for_each(|id| leader.schedule(id));
    leader.write(Command::Reap(Reap { jobs: vec![job_key("plain"), job_key("shop")], ..Reap::default() }));
    assert!(leader.state.job(&job_key("plain")).is_none());
    assert_eq!(leader.app_status(&shop), Some(AppStatus::Stopped));
}

#[test]
fn a_dropped_job_waits_for_the_rollout_unless_it_is_to_go_at_once() {
    for (removal, writes) in
        [(Removal::AfterRollout, &["Commit new"][..]), (Removal::Stop, &["Prune old", "Commit new"])]
    {
        let mut leader = Leader::without_source();
        leader.submit(&project("shop"), &up([template("old", 1)])).unwrap();
        let next = Submission { removal, ..up([testing::job("new", 1)]) };
        assert_eq!(leader.submit(&project("shop"), &next).unwrap(), writes);
    }
}

#[test]
fn an_application_ends_with_its_last_job_and_takes_its_revisions_along() {
    let shop = project("shop");
    for is_by_hand in [false, true] {
        let mut leader = Leader::without_source();
        leader.submit(&shop, &up([template("shop", 1)])).unwrap();
        if is_by_hand {
            leader.stop("shop", true);
        }
        leader.submit(&shop, &Submission { is_partial: is_by_hand, ..up([]) }).unwrap();
        assert_eq!((leader.app_status(&shop), leader.state.revisions(&shop).count()), (None, 0));
        assert!(leader.state.job(&job_key("shop")).is_none());
    }
}

#[test]
fn ten_revisions_are_kept() {
    let mut leader = Leader::without_source();
    (1..=12).for_each(|version| drop(leader.submit(&project("shop"), &up([template("shop", version)])).unwrap()));
    let numbers: Vec<_> = crate::history(&leader.state, &project("shop")).iter().map(|it| it.number).collect();
    assert_eq!(numbers, Vec::from_iter((3..=12).rev()));
}
