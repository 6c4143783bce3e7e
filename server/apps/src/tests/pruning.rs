//! Jobs whose files are gone.

use super::*;

fn pruning() -> Leader {
    Leader::new(SourceSettings { prune: true, ..SourceSettings::default() })
}

fn numbered(count: usize) -> impl Iterator<Item = Job> {
    (0..count).map(|number| template(&format!("job-{number}"), 1))
}

#[test]
fn without_prune_an_orphan_runs_on_and_so_do_the_jobs_of_a_deleted_source() {
    let mut leader = Leader::new(SourceSettings::default());
    leader.push(numbered(2));
    assert_eq!(leader.push(numbered(1)), NOTHING);
    assert_eq!((leader.sync(true).len(), leader.status("job-1")), (0, SourceJobStatus::Orphaned));
    leader.change(SHOP, SourceChange::Delete);
    assert!(
        leader.state.jobs().filter(|row| !row.job.stop).count() == 2
            && leader.state.ownership(&job_key("job-0")).is_none()
    );
}

#[test]
fn a_prune_stops_without_a_purge_and_the_job_returns_with_its_file() {
    let mut leader = pruning();
    leader.push(numbered(2));
    assert_eq!(leader.push(numbered(1)), ["Prune job-1"]);
    assert!(leader.stored("job-1").stop);
    assert_eq!(leader.push(numbered(2)), ["Commit job-1"]);
}

#[test]
fn all_jobs_or_more_than_five_are_pruned_only_after_a_confirmation() {
    for (before, after, needs_confirmation) in [(1, 0, true), (7, 1, true), (6, 1, false)] {
        let mut leader = pruning();
        leader.push(numbered(before));
        let pruned = leader.push(numbered(after)).len() + leader.sync(false).len();
        assert_eq!(
            (pruned == 0, leader.report().error.contains("sync -confirm")),
            (needs_confirmation, needs_confirmation)
        );
        assert_eq!(pruned + leader.sync(true).len(), before - after);
    }
}

#[test]
fn a_prune_waits_until_the_jobs_of_its_commit_are_healthy() {
    let mut leader = pruning();
    leader.push([template("old", 1)]);
    assert_eq!(leader.push([testing::job("new", 1)]), ["Commit new"]);
    assert_eq!(
        leader.standing("old"),
        (SourceJobStatus::Waiting, "It is stopped once the job \"new\" is healthy".into())
    );
    assert_eq!(leader.sync(true), NOTHING);
}

#[test]
fn nothing_is_pruned_while_the_repository_does_not_answer() {
    let mut leader = pruning();
    leader.push(numbered(2));
    leader.commits += 1;
    leader.fetch(SHOP, numbered(1).map(file).collect());
    let late = leader.steps(SHOP).remove(0);
    leader.take(SHOP, vec![AppStep::Report { commit: "2".into(), error: "timeout".into() }]);
    assert!(matches!(leader.try_write(Command::AdvanceApp(late.into())), Reply::Rejected(_)));
    assert_eq!(leader.sync(true), NOTHING);
}

#[test]
fn a_job_whose_file_moves_to_another_source_is_never_stopped() {
    let mut leader = pruning();
    let other = SourceSettings { path: "other".into(), reference: "main".into(), ..SourceSettings::default() };
    leader.apply_source("other", other, None);
    leader.push(numbered(2));
    assert_eq!(leader.push(numbered(1)), NOTHING);
    leader.fetch("other", numbered(2).skip(1).map(file).collect());
    leader.look_again();
    assert_eq!([SHOP, "other"].map(|name| leader.settle(name)), [NOTHING, NOTHING]);
    assert_eq!(leader.state.ownership(&job_key("job-1")).unwrap().app, key("other"));
    assert_eq!((leader.stored("job-1").version, leader.report().jobs.len()), (0, 1));
}

#[test]
fn a_prune_waits_for_one_look_of_a_source_that_may_follow_another_branch() {
    let mut leader = pruning();
    leader.apply_source("other", SourceSettings { reference: "release".into(), ..SourceSettings::default() }, None);
    leader.fetch("other", vec![file(template("a", 1))]);
    leader.push(numbered(2));
    assert_eq!(leader.push(numbered(1)), NOTHING);
    leader.take("other", vec![AppStep::Report { commit: "0".into(), error: String::new() }]);
    assert_eq!(leader.settle(SHOP), ["Prune job-1"]);
}

#[test]
fn a_service_without_instances_is_pruned_too() {
    let mut leader = pruning();
    leader.push([template("a", 1), testing::job("idle", 0)]);
    leader.schedule("idle");
    assert_eq!(leader.state.job_row(&job_key("idle")).unwrap().status, orch_model::job::JobStatus::Dead);
    assert_eq!(leader.push([template("a", 1)]), ["Prune idle"]);
}

#[test]
fn a_job_that_another_depends_on_is_pruned_only_after_a_confirmation() {
    let mut leader = pruning();
    let web = || after("db", testing::job("web", 1));
    leader.push([web(), testing::job("db", 1)]);
    assert_eq!(leader.push([web()]), NOTHING);
    assert_eq!(leader.sync(true), ["Prune db"]);
}

#[test]
fn a_new_job_with_the_name_of_an_orphan_is_not_pruned() {
    let mut leader = pruning();
    leader.push(numbered(2));
    leader.commits += 1;
    leader.fetch(SHOP, numbered(1).map(file).collect());
    leader.stop("job-1", true);
    leader.run(template("job-1", 2));
    assert_eq!(leader.settle(SHOP), NOTHING);
    assert!(leader.state.ownership(&job_key("job-1")).is_none());
}

#[test]
fn a_prune_waits_for_a_replacement_in_a_source_that_has_read_the_commit_first() {
    let mut leader = pruning();
    leader.apply_source("other", SourceSettings { path: "other".into(), ..SourceSettings::default() }, None);
    leader.push(numbered(2));
    leader.commits += 1;
    leader.fetch("other", vec![file(testing::job("new", 1))]);
    leader.fetch(SHOP, numbered(1).map(file).collect());
    leader.take("other", vec![AppStep::Report { commit: "2".into(), error: String::new() }]);
    assert_eq!([leader.settle("other"), leader.settle(SHOP)].concat(), ["Commit new"]);
    assert!(leader.standing("job-1").1.contains("once the job \"new\" is healthy"));
}
