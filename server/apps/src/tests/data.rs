//! What revisions do to data. No allocations run here; the simulation has those.

use orch_model::HostVolume;
use orch_model::apps::{Folder, HOME_ATTRIBUTE, WantedVolume};
use orch_model::ids::RaftId;
use orch_model::job::{Constraint, Operator, TaskGroup, VolumeMount, VolumeRequest};
use orch_model::volume::VolumeState;
use orch_state::commands::{PutHostVolume, RegisterNode};
use serde_json::json;

use super::submissions::{marked, project, up};
use super::*;
use crate::{Submission, preview};

const LOSS: &str = "starts without its data";

/// Each mount is `SOURCE:DESTINATION`, of a path or a host volume.
pub(super) fn service(name: &str, image: &str, mounts: &[&str]) -> TaskGroup {
    let mut group = TaskGroup { name: name.into(), ..testing::job("", 1).task_groups[0].clone() };
    let (paths, volumes): (Vec<&str>, Vec<&str>) = mounts.iter().partition(|mount| mount.starts_with('/'));
    let task = &mut group.tasks[0];
    task.name = name.into();
    task.driver = "docker".into();
    task.config = serde_json::from_value(json!({ "image": image, "volumes": paths })).unwrap();
    for (source, destination) in volumes.iter().filter_map(|mount| mount.split_once(':')) {
        let volume = source.to_owned();
        task.volume_mounts.push(VolumeMount { volume, destination: destination.into(), ..VolumeMount::default() });
        let request = VolumeRequest { r#type: "host".into(), source: source.into(), ..VolumeRequest::default() };
        group.volumes.insert(source.into(), request);
    }
    group
}

pub(super) fn db(mount: &str) -> TaskGroup {
    service("db", "postgres:17", &[mount])
}

pub(super) fn job(id: &str, groups: impl IntoIterator<Item = TaskGroup>) -> Job {
    marked(Job { task_groups: Vec::from_iter(groups).into(), ..testing::job(id, 1) })
}

/// With the volumes `old` and `new`, and a source that prunes.
pub(super) fn leader() -> Leader {
    let mut leader = Leader::new(SourceSettings { prune: true, ..SourceSettings::default() });
    leader.settings.drivers.push("docker");
    let node = RegisterNode {
        node_id: testing::node(1).build().id,
        description: Arc::new(testing::node(1).description()),
        server: RaftId(1),
        seed: 1,
    };
    leader.write(Command::RegisterNode(node));
    for (number, name) in [(1, "old"), (2, "new")] {
        for state in [VolumeState::Pending, VolumeState::Ready] {
            let volume = HostVolume { state, ..testing::host_volume(number, name) };
            leader.write(Command::PutHostVolume(PutHostVolume { volume }.into()));
        }
    }
    leader
}

/// The question of the second of two submissions.
fn question(before: Vec<TaskGroup>, after: Vec<TaskGroup>) -> Option<String> {
    let mut leader = leader();
    leader.submit(&project("app"), &up([job("app", before)])).unwrap();
    leader.check(&project("app"), &up([job("app", after)])).unwrap().data_losses.pop()
}

#[test]
fn a_task_that_would_start_without_its_data_needs_a_confirmation() {
    let backup = || service("backup", "restic", &["/srv/db:/data"]);
    for (case, before, after) in [
        ("renamed volume", vec![db("old:/data")], vec![db("new:/data")]),
        ("moved path", vec![db("/srv/a:/data")], vec![db("/srv/b:/data")]),
        ("path to volume", vec![db("/srv/a:/data")], vec![db("new:/data")]),
        ("moved mount", vec![db("old:/data")], vec![db("old:/other")]),
        ("dropped mount", vec![db("old:/data")], vec![service("db", "postgres:17", &[])]),
        ("renamed without its mount", vec![db("old:/data")], vec![service("pg", "postgres:18", &[])]),
        ("all renamed", vec![db("old:/data")], vec![service("pg", "other", &["new:/pg"])]),
        (
            "only a sidecar keeps it",
            vec![db("/srv/db:/data"), backup()],
            vec![service("db", "postgres:17", &[]), backup()],
        ),
    ] {
        assert!(question(before, after).is_some_and(|text| text.contains(LOSS)), "{case}");
    }
    let in_group = |group: &str, task: &str, mount| TaskGroup { name: group.into(), ..service(task, "pg", &[mount]) };
    let swapped = vec![in_group("b", "db", "new:/data"), in_group("c", "other", "old:/data")];
    assert!(question(vec![in_group("a", "db", "old:/data")], swapped).is_some_and(|text| text.contains(LOSS)));
    let text = question(vec![db("old:/data")], vec![db("new:/data")]).unwrap();
    assert!(text.contains("To keep the data, mount a volume with `name: old` at \"/data\""), "{text}");
}

#[test]
fn a_revision_that_leaves_no_task_without_its_data_needs_none() {
    let web = |mounts| service("web", "nginx", mounts);
    for (case, before, after) in [
        ("new image", vec![db("old:/data")], vec![service("db", "postgres:18", &["old:/data"])]),
        ("renamed service", vec![db("old:/data")], vec![service("pg", "postgres:17", &["old:/data"])]),
        (
            "added service",
            vec![db("old:/data")],
            vec![db("old:/data"), service("second", "postgres:17", &["new:/data"])],
        ),
        ("dropped service", vec![db("old:/data"), web(&[])], vec![web(&[])]),
        ("now read-only", vec![web(&["/srv/conf:/conf"])], vec![web(&["local/conf:/conf:ro", "/x:/conf:ro"])]),
        ("dropped socket", vec![web(&["/var/run/docker.sock:/s"])], vec![web(&[])]),
        ("passed on", vec![web(&["old:/data"])], vec![web(&[]), db("old:/data")]),
    ] {
        assert_eq!(question(before, after), None, "{case}");
    }
}

#[test]
fn a_commit_that_leaves_data_behind_waits_whole_and_its_diff_says_so() {
    let mut leader = leader();
    leader.push([job("shop", [db("old:/data")]), template("other", 1)]);
    assert_eq!(leader.push([job("store", [db("new:/data")]), template("other", 2)]), NOTHING);
    assert_eq!(leader.sync(false), NOTHING);
    let report = leader.report();
    assert!(report.status == SourceStatus::Failed && report.error.contains(LOSS), "{report:?}");
    let previewed = preview(&leader.state, leader.cluster(), &leader.source(SHOP), None).unwrap();
    assert!(previewed.jobs.iter().any(|job| job.notes.iter().any(|note| note.contains(LOSS))), "{previewed:?}");

    assert_eq!(leader.sync(true), ["Commit other", "Commit store"]);
    assert_eq!(leader.report().error, "");
    // The confirmation was for that commit.
    assert_eq!(leader.push([job("store", [db("/srv/db:/data")]), template("other", 2)]), NOTHING);
}

#[test]
fn data_is_remembered_after_its_job_and_its_source_are_gone() {
    let mut leader = leader();
    leader.push([job("shop", [db("old:/data")])]);
    leader.change(SHOP, SourceChange::Delete);
    leader.apply_source("store", SourceSettings::default(), None);
    leader.fetch("store", vec![file(job("store", [db("new:/data")]))]);
    assert_eq!(leader.settle("store"), NOTHING);

    let app = project("app");
    leader.submit(&app, &up([job("app", [db("/srv/a:/data")])])).unwrap();
    leader.submit(&app, &up([])).unwrap();
    assert!(leader.submit(&app, &up([job("app", [db("/srv/b:/data")])])).unwrap_err().contains(LOSS));
    assert_eq!(leader.submit(&app, &up([job("app", [db("/srv/a:/data")])])).unwrap(), ["Commit app"]);
}

#[test]
fn a_task_that_moves_to_another_source_without_its_mount_needs_a_confirmation() {
    let mut leader = leader();
    let web = || service("web", "nginx", &[]);
    leader.push([job("shop", [db("old:/data"), web()])]);
    leader.apply_source("other", SourceSettings::default(), None);
    leader.commits += 1;
    leader.fetch("other", vec![file(job("store", [service("db", "postgres:17", &[])]))]);
    assert_eq!(leader.settle("other"), NOTHING);
    leader.fetch(SHOP, vec![file(job("shop", [web()]))]);
    assert_eq!(leader.settle("other"), NOTHING);
    leader.settle(SHOP);
    leader.take("other", vec![AppStep::Report { commit: leader.commits.to_string(), error: String::new() }]);
    assert_eq!(leader.settle("other"), NOTHING);
    assert!(report(&leader.state, &leader.source("other"), leader.now).error.contains(LOSS));
}

#[test]
fn the_former_writer_stops_before_the_next_is_written() {
    for mount in ["old:/data", "/srv/db:/data"] {
        let mut leader = leader();
        leader.push([job("shop", [db(mount)])]);
        assert_eq!(leader.push([job("store", [db(mount)])]), ["Prune shop", "Commit store"], "{mount}");
        let renamed = job("store", [service("pg", "postgres:17", &[mount])]);
        assert_eq!(leader.push([renamed]), ["Yield store db", "Commit store"], "{mount}");
    }
}

#[test]
fn nothing_stops_for_a_job_that_cannot_start() {
    let mut leader = leader();
    leader.push([job("shop", [db("old:/data")])]);
    let needed_items =
        vec![orch_model::apps::NeededItems { path: "nomad/jobs/store".into(), keys: vec!["key".into()] }];
    assert_eq!(leader.push_files(vec![Rendering { needed_items, ..file(job("store", [db("old:/data")])) }]), NOTHING);
    assert_eq!(leader.push([after("missing", job("store", [db("old:/data")]))]), NOTHING);
}

#[test]
fn without_prune_the_next_writer_waits_for_a_person() {
    let mut leader = leader();
    leader.apply_source(SHOP, SourceSettings::default(), None);
    leader.push([job("shop", [db("/srv/db:/data")])]);
    assert_eq!(leader.push([job("store", [db("/srv/db:/data")])]), NOTHING);
    assert_eq!(leader.status("store"), SourceJobStatus::Conflict);
    leader.stop("shop", false);
    assert_eq!(leader.settle(SHOP), ["Commit store"]);
}

#[test]
fn a_source_that_adopts_a_project_keeps_its_node_and_asks_before_it_drops_a_mount() {
    let mut leader = leader();
    let home = Constraint::new(HOME_ATTRIBUTE, Operator::Equal, "node-1");
    let of_command =
        TaskGroup { constraints: vec![home.clone()], ..service("db", "postgres", &["/srv:/srv", "old:/data"]) };
    leader.submit(&project("shop"), &up([job("shop", [of_command])])).unwrap();
    leader.apply_source(SHOP, SourceSettings { adopt: true, ..SourceSettings::default() }, None);
    assert_eq!(leader.push([job("shop", [service("db", "postgres", &["/srv:/srv"])])]), NOTHING);
    assert_eq!(leader.sync(true), ["Commit shop"]);
    assert!(leader.stored("shop").task_groups[0].constraints.contains(&home));
}

fn from_folder(path: &str, submission: Submission) -> Submission {
    Submission { folder: Some(Folder { id: "1".into(), path: path.into() }), ..submission }
}

#[test]
fn a_project_whose_folder_was_moved_replaces_its_former_self() {
    let mut leader = leader();
    leader.submit(&project("a"), &from_folder("/a", up([job("a", [db("/a/data:/data")])]))).unwrap();
    let moved = from_folder("/b", up([job("b", [db("/b/data:/data")])]));
    assert_eq!(leader.submit(&project("b"), &moved).unwrap(), ["Prune a", "Commit b"]);
    assert!(leader.state.app(&project("a")).is_none());
}

#[test]
fn a_second_project_of_one_folder_neither_shares_data_nor_starts_empty_unasked() {
    let mut leader = leader();
    leader.submit(&project("a"), &from_folder("/a", up([job("a", [db("old:/data")])]))).unwrap();
    let second = |mount| from_folder("/a", up([job("b", [db(mount)])]));
    assert!(leader.submit(&project("b"), &second("old:/data")).unwrap_err().contains("`up -deploy-override`"));
    let question = leader.submit(&project("b"), &second("new:/data")).unwrap_err();
    assert!(question.contains(LOSS) && question.contains("`name: a`"), "{question}");
    assert_eq!(
        leader.check(&project("b"), &Submission { is_copy: true, ..second("new:/data") }).unwrap().data_losses.pop(),
        None
    );
    let replacing = Submission { takes_over: true, ..second("old:/data") };
    assert_eq!(leader.submit(&project("b"), &replacing).unwrap(), ["Prune a", "Commit b"]);
}

#[test]
fn a_volume_whose_name_another_namespace_has_gets_that_of_its_own_too() {
    let mut leader = leader();
    let namespace = orch_model::namespace::NamespaceSpec::named(&"staging".into());
    leader.write(Command::PutNamespace(orch_state::commands::PutNamespace { namespace: namespace.into() }));
    let key = AppKey { namespace: "staging".into(), ..project("shop") };
    for (definition, expected) in [("{}", "old[in-staging]"), (r#"{"HostPath": "/srv"}"#, "old")] {
        let mut submission = up([Job { namespace: "staging".into(), ..job("shop", [db("old:/data")]) }]);
        submission.renderings[0].volumes =
            vec![WantedVolume { name: "old".into(), definition: definition.into(), ..WantedVolume::default() }];
        assert_eq!(leader.check(&key, &submission).unwrap().missing_volumes, [expected]);
    }
}

#[test]
fn a_later_volume_with_the_plain_name_does_not_replace_the_alias() {
    let mut leader = leader();
    let create = |leader: &mut Leader, number, name| {
        for state in [VolumeState::Pending, VolumeState::Ready] {
            let volume = HostVolume { state, ..testing::host_volume(number, name) };
            leader.write(Command::PutHostVolume(PutHostVolume { volume }.into()));
        }
    };
    let source = |leader: &Leader| leader.stored("shop").task_groups[0].volumes["data"].source.clone();
    create(&mut leader, 3, "data[in-default]");
    leader.push([job("shop", [db("data:/data")])]);
    assert_eq!(source(&leader), "data[in-default]");
    create(&mut leader, 4, "data");
    leader.stop("shop", true);
    assert_eq!(leader.sync(false), ["Sync shop"]);
    assert_eq!(source(&leader), "data[in-default]");

    assert_eq!(leader.push([job("shop", [db("new:/data")])]), NOTHING);
    assert!(leader.report().error.contains("`name: data`"), "{:?}", leader.report());
}

pub(super) fn stop(id: &str) -> Submission {
    Submission { stop: vec![job_key(id)], is_partial: true, ..Submission::default() }
}

#[test]
fn a_stopped_project_does_not_start_beside_its_successor() {
    for (mount, folder) in [("/a/data:/data", Some("/a")), ("old:/data", None)] {
        let mut leader = leader();
        let from = |id| {
            let submission = up([job(id, [db(mount)])]);
            folder.map_or(up([job(id, [db(mount)])]), |path| from_folder(path, submission))
        };
        leader.submit(&project("a"), &from("a")).unwrap();
        leader.submit(&project("a"), &stop("a")).unwrap();
        leader.submit(&project("b"), &from("b")).unwrap();
        // As `start` and a revert, it names no folder.
        let refusal = leader.submit(&project("a"), &up([job("a", [db(mount)])])).unwrap_err();
        assert!(refusal.contains("destroys a database"), "{mount}: {refusal}");
    }
}

#[test]
fn a_folder_that_moves_again_replaces_the_project_that_was_not_written_yet() {
    let mut leader = leader();
    let from = |id: &str| from_folder(&format!("/{id}"), up([job(id, [db(&format!("/{id}/data:/data"))])]));
    leader.submit(&project("a"), &from("a")).unwrap();
    let pending = leader.check(&project("b"), &from("b")).unwrap().command.unwrap();
    leader.write(Command::SubmitApp(pending.into()));
    assert_eq!(leader.submit(&project("c"), &from("c")).unwrap(), ["Prune a", "Commit c"]);
    assert!(leader.state.app(&project("b")).is_none());
}

#[test]
fn a_stop_keeps_the_revision_that_was_not_written_yet() {
    let mut leader = leader();
    let app = project("app");
    leader.submit(&app, &up([job("app", [db("old:/data")])])).unwrap();
    let renamed = up([job("app", [service("pg", "postgres:17", &["old:/data"])])]);
    leader.write(Command::SubmitApp(leader.check(&app, &renamed).unwrap().command.unwrap().into()));
    leader.submit(&app, &stop("app")).unwrap();
    let status = crate::status(&leader.state, &app, crate::Detail::Full, leader.now).unwrap();
    assert_eq!(status.jobs[0].unwritten.as_ref().unwrap().task_groups[0].name, "pg");
}

#[test]
fn a_project_returns_to_its_own_data_beside_a_copy() {
    let mut leader = leader();
    let original = || from_folder("/a", up([job("a", [db("old:/data")])]));
    leader.submit(&project("a"), &original()).unwrap();
    let copy = Submission { is_copy: true, ..from_folder("/a", up([job("test", [db("new:/data")])])) };
    leader.submit(&project("test"), &copy).unwrap();
    leader.submit(&project("a"), &up([])).unwrap();
    assert_eq!(leader.submit(&project("a"), &original()).unwrap(), ["Commit a"]);
}

#[test]
fn a_job_that_has_handed_its_path_over_has_a_next_writer() {
    let mut leader = leader();
    leader.push([job("shop", [db("/srv/db:/data")])]);
    leader.push([job("store", [db("/srv/db:/data")])]);
    let started = Job { stop: false, ..leader.stored("shop") };
    assert_eq!(crate::next_writer(&leader.state, &started).map(|(job, _)| job), Some(job_key("store")));
    leader.stop("store", false);
    assert_eq!(crate::next_writer(&leader.state, &started), None);
}
