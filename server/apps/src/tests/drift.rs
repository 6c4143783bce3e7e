//! Changes by others: which are drift, and when they are undone.

use orch_model::job::{PeriodicConfig, ScalingPolicy};
use orch_model::sizing::{Recommendation, Resource};
use orch_state::commands::{ChangeRecommendations, LaunchJob, ScaleJob};

use super::*;
use crate::preview;

fn healing() -> Leader {
    Leader::new(SourceSettings { heal: true, ..SourceSettings::default() })
}

fn scale(leader: &mut Leader, id: &str, count: u32) {
    let (message, meta) = Default::default();
    let eval_id = leader.eval_id();
    let group = "web".to_owned();
    let command = ScaleJob {
        key: job_key(id),
        group,
        count: Some(count),
        message,
        error: false,
        meta,
        eval_id,
        enforce_index: None,
        submitter: None,
    };
    leader.write(Command::ScaleJob(command));
}

#[test]
fn a_job_that_is_read_back_and_run_again_has_not_drifted() {
    let mut leader = healing();
    leader.push([template("a", 1)]);
    leader.run(template("a", 2));
    leader.run(orch_model::admission::read_back(Job { meta: template("a", 1).meta, ..leader.stored("a") }));
    assert_eq!((leader.stored("a").version, leader.status("a")), (2, SourceJobStatus::Healthy));
    assert_eq!(leader.settle(SHOP), NOTHING);
}

#[test]
fn an_emergency_fix_is_shown_and_stays_until_a_sync_or_a_commit_that_changes_the_job() {
    let mut leader = Leader::new(SourceSettings::default());
    let jobs = |version| [template("changed", version), template("purged", 1), template("stopped", 1)];
    leader.push(jobs(1));
    leader.run(template("changed", 9));
    leader.stop("purged", true);
    leader.stop("stopped", false);
    assert_eq!(leader.push(jobs(1)), NOTHING);
    let report = leader.report();
    assert!(
        report.status == SourceStatus::Drifted && report.jobs.iter().all(|job| job.reason.contains(&job.id)),
        "{report:?}"
    );
    assert_eq!(preview(&leader.state, leader.cluster(), &leader.source(SHOP), None).unwrap().jobs.len(), 3);

    assert_eq!(leader.push(jobs(2)), ["Commit changed"]);
    assert_eq!(leader.sync(false), ["Sync purged", "Sync stopped"]);
    leader.stop("stopped", false);
    assert_eq!(leader.settle(SHOP), NOTHING, "the sync is over");
}

#[test]
fn healing_pauses_after_three_times_in_ten_minutes() {
    let mut leader = healing();
    leader.push([template("a", 1)]);
    let heals = [1, 2, 3, 4].map(|_| {
        leader.wait(100);
        leader.run(template("a", 9));
        leader.settle(SHOP).len()
    });
    assert_eq!(heals, [1, 1, 1, 0]);
    assert!(leader.standing("a").1.contains("Healing pauses"));
    leader.wait(300);
    assert_eq!(leader.settle(SHOP), ["Heal a"]);
}

#[test]
fn the_count_of_a_scaled_group_is_neither_drift_nor_reset() {
    let mut leader = healing();
    let scaled = |version: u32| {
        let mut job = Job { meta: template("", version).meta, ..testing::job("scaled", 1) };
        job.task_groups[0].scaling = Some(ScalingPolicy { max: Some(9), enabled: true, ..ScalingPolicy::default() });
        job
    };
    leader.push([scaled(1), testing::job("fixed", 1)]);
    scale(&mut leader, "scaled", 5);
    scale(&mut leader, "fixed", 5);
    assert_eq!(leader.settle(SHOP), ["Heal fixed"]);
    assert_eq!(leader.push([scaled(2), testing::job("fixed", 1)]), ["Commit scaled"]);
    assert_eq!(["scaled", "fixed"].map(|id| leader.stored(id).task_groups[0].count), [5, 1]);
}

#[test]
fn an_applied_recommendation_stays_until_a_commit_changes_that_value() {
    let mut leader = healing();
    let with_memory = |mut job: Job, memory| {
        Resource::Memory.reserve(&mut job.task_groups[0].tasks[0], memory);
        job
    };
    let memory = |leader: &Leader| Resource::Memory.reserved_by(&leader.stored("a").task_groups[0].tasks[0]).unwrap();
    leader.push([template("a", 1)]);
    let recommendation = Recommendation {
        namespace: "default".into(),
        job_id: "a".into(),
        group: "web".into(),
        task: "app".into(),
        resource: Resource::Memory,
        value: 300,
        ..Recommendation::default()
    };
    leader.write(Command::ChangeRecommendations(ChangeRecommendations::Put(recommendation.into())));
    leader.run(with_memory(leader.stored("a"), 300));
    assert_eq!((leader.settle(SHOP).len(), leader.status("a")), (0, SourceJobStatus::Healthy));
    let previewed = preview(&leader.state, leader.cluster(), &leader.source(SHOP), None).unwrap().jobs.remove(0);
    assert!(!previewed.differs && previewed.notes[0].contains("memory = 300"), "{previewed:?}");

    leader.push([template("a", 2)]);
    assert_eq!(memory(&leader), 300);
    leader.push([with_memory(template("a", 2), 150)]);
    assert_eq!(memory(&leader), 150);
}

#[test]
fn garbage_collection_leaves_a_job_until_its_source_has_seen_its_end() {
    let mut leader = healing();
    leader.push([Job { r#type: "batch".into(), ..testing::job("once", 1) }]);
    leader.schedule("once");
    let may_collect =
        |leader: &Leader| leader.state.may_collect(orch_state::Garbage::Job(&job_key("once")), Default::default());
    assert!(!may_collect(&leader));
    leader.take(SHOP, vec![AppStep::Complete { job: job_key("once") }]);
    assert!(may_collect(&leader));
}

#[test]
fn a_skipped_launch_fails_its_application_until_a_new_version() {
    let periodic =
        PeriodicConfig { spec: "@hourly".into(), enabled: true, prohibit_overlap: true, ..Default::default() };
    let dump = |version| Job { periodic: Some(periodic.clone()), parameterized_job: None, ..template("dump", version) };
    let mut leader = healing();
    leader.push([dump(1)]);
    for expected in [SourceJobStatus::Healthy, SourceJobStatus::Failed] {
        leader.wait(3600);
        let launch =
            LaunchJob { job: job_key("dump"), at: leader.now, due: None, force: false, eval_id: leader.eval_id() };
        leader.write(Command::LaunchJob(launch));
        assert_eq!(leader.status("dump"), expected);
    }
    assert_eq!(leader.settle(SHOP), NOTHING);
    leader.wait(1);
    leader.push([dump(2)]);
    assert_eq!(leader.status("dump"), SourceJobStatus::Healthy);
}
