//! What a commit writes, and in which order.

use orch_model::apps::{NeededItems, WantedVolume};
use orch_model::job::{Multiregion, MultiregionRegion};
use orch_model::mesh::{Intention, IntentionAction, MeshName};
use orch_state::commands::RestoreState;

use super::*;

#[test]
fn only_a_changed_job_is_written_and_its_version_names_the_commit() {
    let mut leader = Leader::new(SourceSettings::default());
    assert_eq!(leader.push([template("a", 1), template("b", 1)]), ["Commit a", "Commit b"]);
    let renamed = Rendering { file: "new/a.nomad".into(), text: "# a comment".into(), ..file(template("a", 1)) };
    assert_eq!(leader.push_files(vec![renamed, file(template("b", 2))]), ["Commit b"]);
    let submitter = leader.state.submission(&leader.stored("b").version_key()).unwrap().submitter.clone().unwrap();
    assert_eq!(submitter.name, "source shop, b.nomad.hcl at 2");
    let report = leader.report();
    assert_eq!(
        (report.status, &*report.jobs[0].file, &*report.jobs[0].commit),
        (SourceStatus::Synced, "new/a.nomad", "1")
    );
}

#[test]
fn one_bad_job_keeps_the_whole_commit_out_and_the_mending_one_applies_at_once() {
    let mut leader = Leader::new(SourceSettings { prune: true, ..SourceSettings::default() });
    leader.push([template("a", 1), template("b", 1)]);
    let twin = Rendering { file: "copy.nomad".into(), ..file(template("a", 2)) };
    let other_type = file(testing::job("b", 1));
    let cycle = vec![file(after("d", testing::job("c", 1))), file(after("c", testing::job("d", 1)))];
    let invalid = file(Job { priority: 1000, ..template("c", 1) });
    for (files, cause) in
        [(vec![twin], "also in"), (vec![other_type], "type"), (cycle, "cycle"), (vec![invalid], "c.nomad.hcl")]
    {
        assert_eq!(leader.push_files([vec![file(template("a", 2))], files].concat()), NOTHING);
        let report = leader.report();
        assert!(
            report.status == SourceStatus::Failed && report.applied_commit == "1" && report.error.contains(cause),
            "{report:?}"
        );
    }
    assert_eq!(leader.push([template("a", 2), template("b", 1)]), ["Commit a"]);
}

#[test]
fn a_large_commit_takes_effect_with_its_last_part() {
    let mut leader = Leader::new(SourceSettings::default());
    let large = |id| Arc::new(Rendering { text: "#".repeat(400_000), ..file(template(id, 1)) });
    let commit =
        RenderedCommit { id: "1".into(), renderings: ["a", "b", "c"].map(large).into(), ..RenderedCommit::default() };
    let steps = accept(&leader.state, leader.cluster(), &leader.source(SHOP), &commit).unwrap();
    assert_eq!(steps.len(), 3);
    leader.take(SHOP, steps[..1].to_vec());
    assert!(leader.report().jobs.is_empty());
    let incomplete = AdvanceApp::new(&leader.source(SHOP), steps[2].clone());
    assert!(matches!(leader.try_write(Command::AdvanceApp(incomplete.into())), Reply::Rejected(_)));
    // As a new leader, which begins again.
    leader.take(SHOP, steps);
    assert_eq!(leader.settle(SHOP).len(), 3);
}

#[test]
fn a_step_for_an_earlier_commit_or_a_paused_source_is_rejected() {
    let mut leader = Leader::new(SourceSettings::default());
    leader.fetch(SHOP, vec![file(template("a", 1))]);
    let late = leader.steps(SHOP).remove(0);
    leader.commits += 1;
    leader.fetch(SHOP, vec![file(template("a", 2))]);
    let current = leader.steps(SHOP).remove(0);
    assert!(matches!(leader.try_write(Command::AdvanceApp(late.into())), Reply::Rejected(_)));
    leader.change(SHOP, SourceChange::Pause);
    leader.apply_source(SHOP, SourceSettings::default(), None);
    assert!(matches!(leader.try_write(Command::AdvanceApp(current.into())), Reply::Rejected(_)));
    assert_eq!(leader.report().status, SourceStatus::Paused);
}

#[test]
fn a_job_follows_its_targets_and_waits_while_one_cannot_be_written() {
    let mut leader = Leader::new(SourceSettings::default());
    let files = |count| {
        let needed_items = vec![NeededItems { path: "nomad/jobs/db".into(), keys: vec![format!("key-{count}")] }];
        vec![
            file(after("db", testing::job("api", count))),
            Rendering { needed_items, ..file(testing::job("db", count)) },
        ]
    };
    leader.item_names.insert("key-1".into());
    assert_eq!(leader.push_files(files(1)), ["Commit db", "Commit api"]);
    assert_eq!(leader.push_files(files(2)), NOTHING);
    assert!(leader.standing("db").1.contains("orch var put -merge nomad/jobs/db key-2="));
    assert_eq!(leader.status("api"), SourceJobStatus::Waiting);
    leader.item_names.insert("key-2".into());
    assert_eq!(leader.settle(SHOP), ["Commit db", "Commit api"]);
}

#[test]
fn a_job_waits_for_the_source_of_its_target_to_read_the_same_commit() {
    let mut leader = Leader::new(SourceSettings::default());
    leader.apply_source("data", SourceSettings { path: "data".into(), ..SourceSettings::default() }, None);
    leader.fetch("data", vec![file(testing::job("db", 1))]);
    leader.settle("data");
    assert_eq!(leader.push([after("db", testing::job("api", 1))]), NOTHING);
    leader.fetch("data", vec![file(testing::job("db", 2))]);
    leader.look_again();
    assert_eq!(leader.settle(SHOP), NOTHING);
    leader.settle("data");
    assert_eq!(leader.settle(SHOP), ["Commit api"]);
}

#[test]
fn a_job_is_written_only_once_its_volume_exists() {
    let mut leader = Leader::new(SourceSettings::default());
    let volumes = vec![WantedVolume { name: "data".into(), definition: "{}".into(), ..WantedVolume::default() }];
    assert_eq!(leader.push_files(vec![Rendering { volumes: volumes.clone(), ..file(template("a", 1)) }]), NOTHING);
    let planned = plan(&leader.state, leader.cluster(), &leader.source(SHOP), &leader, Seed::new(1));
    assert_eq!(planned.missing_volumes, [(job_key("a"), volumes)]);
}

#[test]
fn a_job_of_somebody_else_is_taken_only_if_it_is_equal_or_adopted() {
    let mut leader = Leader::new(SourceSettings::default());
    leader.run(template("equal", 1));
    leader.run(template("other", 0));
    leader.apply_source("rival", SourceSettings::default(), None);
    leader.fetch("rival", vec![file(template("owned", 0))]);
    leader.settle("rival");
    let jobs = || ["equal", "other", "owned"].map(|id| template(id, 1));
    assert_eq!(leader.push(jobs()), ["Commit equal"]);
    assert_eq!((leader.stored("equal").version, leader.status("other")), (0, SourceJobStatus::Conflict));
    leader.apply_source(SHOP, SourceSettings { adopt: true, ..SourceSettings::default() }, None);
    assert_eq!(leader.push(jobs()), ["Commit other"]);
    leader.take("rival", vec![AppStep::Report { commit: "0".into(), error: String::new() }]);
    leader.settle(SHOP);
    assert_eq!(
        leader.standing("owned"),
        (SourceJobStatus::Conflict, "The job belongs to the source default/rival".into())
    );
}

#[test]
fn intentions_come_and_go_with_their_job() {
    let mut leader = Leader::new(SourceSettings::default());
    let with_caller = |caller: &str| {
        let allow =
            Intention::new(IntentionAction::Allow, MeshName::new("default", caller), MeshName::new("default", "db"));
        vec![Rendering { intentions: vec![allow], ..file(template("a", 1)) }]
    };
    let callers =
        |leader: &Leader| Vec::from_iter(leader.state.intentions().map(|intention| intention.source.name.clone()));
    leader.push_files(with_caller("web"));
    leader.push_files(with_caller("api"));
    assert_eq!(callers(&leader), ["api"]);
    leader.push([template("b", 1)]);
    assert_eq!(callers(&leader), ["api"], "an orphan keeps them");
    leader.stop("a", true);
    leader.settle(SHOP);
    assert_eq!(callers(&leader), NOTHING);
}

#[test]
fn a_job_of_another_region_is_skipped() {
    let mut leader = Leader::new(SourceSettings::default());
    assert_eq!(leader.push([template("a", 1), Job { region: "asia".into(), ..template("b", 1) }]), ["Commit a"]);
    assert!(leader.report().warnings[0].contains("another region"));
}

#[test]
fn a_job_that_goes_to_several_regions_keeps_its_first_one() {
    let mut leader = Leader::new(SourceSettings { prune: true, ..SourceSettings::default() });
    leader.push([template("a", 1), template("b", 1)]);
    let regions = ["asia", "global"].map(|name| MultiregionRegion { name: name.into(), ..Default::default() }).into();
    let spread = Job { multiregion: Some(Multiregion { strategy: None, regions }), ..template("b", 1) };
    assert_eq!(leader.push([template("a", 1), spread]), NOTHING);
    assert!(leader.report().error.contains("must stay its first region"));
}

#[test]
fn a_completed_job_does_not_run_again_for_a_move_or_a_new_dependent() {
    let mut leader = Leader::new(SourceSettings::default());
    let once = || Job { r#type: "batch".into(), ..testing::job("once", 1) };
    leader.apply_source("first", SourceSettings { path: "first".into(), ..SourceSettings::default() }, None);
    leader.fetch("first", vec![file(once())]);
    leader.settle("first");
    leader.take("first", vec![AppStep::Complete { job: job_key("once") }]);
    leader.stop("once", true);

    assert_eq!(leader.push([once()]), NOTHING);
    assert_eq!(leader.status("once"), SourceJobStatus::Waiting, "its source has yet to read that commit");
    leader.fetch("first", Vec::new());
    leader.look_again();
    assert_eq!((leader.settle(SHOP).len(), leader.status("once")), (0, SourceJobStatus::Healthy));

    assert_eq!(leader.push([once(), after("once", testing::job("web", 1))]), ["Commit web"]);
    assert_eq!(leader.stored("web").dependencies().count(), 0, "nothing would ever meet it");
}

#[test]
fn a_new_intention_does_not_repeat_a_completed_job_and_stays_while_any_source_wants_it() {
    let mut leader = Leader::new(SourceSettings::default());
    let once = || Job { r#type: "batch".into(), ..testing::job("once", 1) };
    let guarded = |job| {
        let deny =
            Intention::new(IntentionAction::Deny, MeshName::new("default", "web"), MeshName::new("default", "db"));
        vec![Rendering { intentions: vec![deny], ..file(job) }]
    };
    leader.push([once()]);
    leader.take(SHOP, vec![AppStep::Complete { job: job_key("once") }]);
    leader.stop("once", true);
    leader.push_files(guarded(once()));
    assert!(leader.state.job(&job_key("once")).is_none() && leader.state.intentions().count() == 1);

    leader.apply_source("other", SourceSettings::default(), None);
    leader.fetch("other", guarded(template("a", 1)));
    leader.look_again();
    leader.push([once()]);
    assert_eq!(leader.state.intentions().count(), 1);
}

#[test]
fn a_completed_job_runs_again_for_its_content_only() {
    let mut leader = Leader::new(SourceSettings::default());
    let batch = |id| Job { r#type: "batch".into(), ..testing::job(id, 1) };
    let second = || after("first", batch("second"));
    leader.push([batch("first"), second()]);
    let job_modify_index = leader.stored("second").job_modify_index;
    for id in ["first", "second"] {
        leader.take(SHOP, vec![AppStep::Complete { job: job_key(id) }]);
        leader.stop(id, true);
    }
    let inspected = || Job { job_modify_index, ..second() };
    leader.push([batch("first"), inspected()]);
    assert!(leader.state.job(&job_key("second")).is_none());
    leader.push([batch("first"), Job { priority: 60, ..inspected() }]);
    assert_eq!(leader.stored("second").priority, 60);
}

#[test]
fn a_restore_remembers_that_a_job_has_completed_in_another_source() {
    let mut leader = Leader::new(SourceSettings::default());
    let once = |priority| Job { r#type: "batch".into(), priority, ..testing::job("once", 1) };
    leader.apply_source("first", SourceSettings { reference: "old".into(), ..SourceSettings::default() }, None);
    leader.fetch("first", vec![file(once(50))]);
    leader.settle("first");
    let mut backup = Vec::new();
    orch_state::snapshot::write(&leader.state, &mut backup).unwrap();
    leader.fetch("first", Vec::new());
    assert_eq!(leader.push([once(60)]), ["Commit once"]);
    leader.take(SHOP, vec![AppStep::Complete { job: job_key("once") }]);

    let id = Seed::new(1).uuid();
    leader.write(Command::RestoreState(RestoreState { id, part: 0, parts: 1, data: backup.as_slice().into() }));
    leader.change(SHOP, SourceChange::Resume);
    assert_eq!((leader.push([once(60)]).len(), leader.status("once")), (0, SourceJobStatus::Healthy));
}

#[test]
fn an_unchanged_job_with_a_risk_is_written_again_and_a_new_one_is_refused() {
    let with_volume = |id: &str, access_mode: &str| {
        let mut job = template(id, 1);
        let (r#type, source, access_mode) = ("host".into(), id.into(), access_mode.into());
        let request = orch_model::job::VolumeRequest { r#type, source, access_mode, ..Default::default() };
        job.task_groups[0].volumes.insert("data".into(), request);
        job
    };
    let mut leader = Leader::new(SourceSettings { heal: true, ..SourceSettings::default() });
    // As an earlier release has stored it.
    leader.run(with_volume("old", ""));
    assert_eq!(leader.push([with_volume("old", "")]), ["Commit old"]);

    leader.stop("old", true);
    assert_eq!(leader.settle(SHOP), ["Heal old"]);

    assert!(leader.push([with_volume("old", ""), with_volume("new", "")]).is_empty());
    assert!(leader.report().error.contains("access_mode"), "{:?}", leader.report());
    assert_eq!(leader.push([with_volume("old", ""), with_volume("new", "single-node-writer")]), ["Commit new"]);
}
