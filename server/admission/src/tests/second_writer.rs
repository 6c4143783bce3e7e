//! Second writers of host volumes.

use std::sync::Arc;

use orch_model::job::{Constraint, Operator, ParameterizedJobConfig, PeriodicConfig, ScalingPolicy, UpdateStrategy};
use orch_model::node::NodeVolume;
use orch_model::{RaftId, testing};
use orch_state::commands::RegisterNode;

use super::*;
use crate::risks::{Survey, added_by_forced_launch, added_by_revert};

const SHARED: &str = "single-node-writer";
const SINGLE: &str = "single-node-single-writer";

/// A job with `count` instances that write to the volume `data`, after `change`.
fn db(id: &str, count: i64, change: impl FnOnce(&mut Job)) -> Job {
    let mut job = job(id, count);
    let request = VolumeRequest { r#type: "host".into(), source: "data".into(), ..VolumeRequest::default() };
    job.task_groups[0].volumes.insert("data".into(), request);
    change(&mut job);
    job
}

fn volume(job: &mut Job) -> &mut VolumeRequest {
    job.task_groups[0].volumes.get_mut("data").unwrap()
}

fn plain(_: &mut Job) {}

fn mode(mode: &'static str) -> impl Fn(&mut Job) {
    move |job| volume(job).access_mode = mode.into()
}

fn canary(job: &mut Job) {
    job.task_groups[0].update = Some(UpdateStrategy { canary: Some(1), ..UpdateStrategy::default() });
}

fn scaling(job: &mut Job) {
    job.task_groups[0].scaling = Some(ScalingPolicy { max: Some(3), ..ScalingPolicy::default() });
}

fn second_group(job: &mut Job) {
    let further = TaskGroup { name: "other".into(), ..job.task_groups[0].clone() };
    job.task_groups.push(further);
}

fn steps(job: &mut Job) {
    job.r#type = "batch".into();
    for (name, after) in [("second", "web"), ("third", "second")] {
        let depends_on =
            vec![Dependency { group: after.into(), condition: "completed".into(), ..Dependency::default() }];
        let further = TaskGroup { name: name.into(), depends_on, ..job.task_groups[0].clone() };
        job.task_groups.push(further);
    }
}

fn periodic(job: &mut Job, prohibit_overlap: bool) {
    job.r#type = "batch".into();
    job.periodic = Some(PeriodicConfig { spec: "@daily".into(), prohibit_overlap, ..PeriodicConfig::default() });
}

fn distinct_hosts(job: &mut Job) {
    job.constraints.push(Constraint::new("", Operator::DistinctHosts, "true"));
}

fn on_node(name: &str) -> impl Fn(&mut Job) {
    move |job| job.constraints.push(Constraint::new("${node.unique.name}", Operator::Equal, name))
}

fn configure_volume(cluster: &mut Cluster) {
    let mut description = testing::node(1).description();
    description.host_volumes.insert("data".into(), NodeVolume { path: "/srv".into(), read_only: false, id: None });
    let node_id = testing::node(1).build().id;
    let description = Arc::new(description);
    cluster.write(Command::RegisterNode(RegisterNode { node_id, description, server: RaftId(1), seed: 1 }));
}

#[test]
fn each_way_to_a_second_writer_needs_an_access_mode() {
    let parameterized = |job: &mut Job| {
        job.r#type = "batch".into();
        job.parameterized_job = Some(ParameterizedJobConfig::default());
    };
    let own_volumes = |job: &mut Job| {
        volume(job).per_alloc = true;
        second_group(job);
    };
    for (mut job, writers) in [
        (db("db", 2, plain), "2 instances can"),
        (db("db", 2, |job| volume(job).sticky = true), "2 instances can"),
        (db("db", 1, canary), "a canary and"),
        (db("db", 1, scaling), "3 instances (`max` in `scaling`)"),
        (db("db", 1, second_group), "this group and group \"other\""),
        (db("db", 2, own_volumes), "this group and group \"other\""),
        (db("db", 1, |job| periodic(job, false)), "launches that overlap"),
        (db("db", 1, parameterized), "dispatched jobs"),
    ] {
        let cluster = Cluster::new(RULES);
        let errors = cluster.errors(job.clone()).join("\n");
        assert!(errors.contains(writers) && errors.contains("`access_mode = \"single-node-writer\"`"), "{errors}");

        for volume in job.task_groups.iter_mut().flat_map(|group| group.volumes.values_mut()) {
            volume.access_mode = SHARED.into();
        }
        assert_eq!(cluster.errors(job), [""; 0], "{writers}");
    }
}

#[test]
fn allocations_that_cannot_write_to_one_directory_need_none() {
    let read_only_mount = |job: &mut Job| {
        let mount =
            VolumeMount { volume: "data".into(), destination: "/d".into(), read_only: true, ..Default::default() };
        job.task_groups[0].tasks[0].volume_mounts = vec![mount];
    };
    let apart = |job: &mut Job| {
        canary(job);
        second_group(job);
        distinct_hosts(job);
    };
    for (case, job) in [
        ("one instance", db("db", 1, plain)),
        ("per_alloc", db("db", 3, |job| volume(job).per_alloc = true)),
        ("read-only", db("db", 3, |job| volume(job).read_only = true)),
        ("read-only mount", db("db", 3, read_only_mount)),
        ("system job", db("db", 1, |job| job.r#type = "system".into())),
        ("distinct hosts", db("db", 3, apart)),
        ("launches in turn", db("db", 1, |job| periodic(job, true))),
        ("steps of a batch job", db("db", 1, steps)),
    ] {
        assert_eq!(Cluster::new(RULES).errors(job), [""; 0], "{case}");
    }
}

#[test]
fn another_job_is_a_second_writer_if_it_can_get_the_same_directory() {
    let own_volumes = |job: &mut Job| volume(job).per_alloc = true;
    let source = |name: &'static str| move |job: &mut Job| volume(job).source = name.into();
    for (case, stored, new, is_refused) in [
        ("same volume", db("old", 1, plain), db("new", 1, plain), true),
        ("only the old one is stated", db("old", 1, mode(SHARED)), db("new", 1, plain), true),
        ("the new one is stated", db("old", 1, plain), db("new", 1, mode(SHARED)), false),
        ("the old one is exclusive", db("old", 1, mode(SINGLE)), db("new", 1, plain), false),
        ("stopped", db("old", 1, |job| job.stop = true), db("new", 1, plain), false),
        ("no instances", db("old", 0, plain), db("new", 1, plain), false),
        ("another volume", db("old", 1, source("logs")), db("new", 1, plain), false),
        ("an instance's volume", db("old", 2, own_volumes), db("new", 1, source("data[1]")), true),
        ("no instance's volume", db("old", 2, own_volumes), db("new", 1, source("data[2]")), false),
        ("same node", db("old", 1, on_node("a")), db("new", 1, on_node("a")), true),
        ("any node", db("old", 1, plain), db("new", 1, on_node("a")), true),
        ("from any node", db("old", 1, on_node("a")), db("new", 1, plain), true),
        ("another node", db("old", 1, on_node("a")), db("new", 1, on_node("b")), false),
    ] {
        let mut cluster = Cluster::new(RULES);
        cluster.store(stored);
        let errors = cluster.errors(new).join("\n");
        assert_eq!(errors.contains("this job and job \"old\""), is_refused, "{case}: {errors}");
        assert_eq!(errors.is_empty(), !is_refused, "{case}: {errors}");
    }
}

#[test]
fn the_first_writer_needs_no_change_once_the_second_has_asked() {
    let mut cluster = Cluster::new(RULES);
    cluster.store(db("first", 1, plain));
    cluster.store(db("second", 1, mode(SHARED)));
    assert_eq!(Survey::new(&cluster.state).risks(&db("first", 1, plain)), []);

    cluster.store(db("second", 1, plain));
    assert_eq!(Survey::new(&cluster.state).risks(&db("first", 1, plain)).len(), 1);
}

#[test]
fn only_a_configured_volume_has_writers_of_other_namespaces_which_are_not_named() {
    let mut cluster = Cluster::new(RULES);
    cluster.store(db("secret", 1, mode(SINGLE)));
    cluster.store(db("hidden", 1, plain));
    let tenant = db("new", 1, |job| job.namespace = "apps".into());
    assert_eq!(Survey::new(&cluster.state).risks(&tenant), []);

    configure_volume(&mut cluster);
    let risks = Survey::new(&cluster.state).risks(&tenant);
    assert!(risks[0].error.message.starts_with("this job and a job of another namespace can"), "{risks:?}");
}

#[test]
fn a_stored_job_keeps_its_writers_and_gets_no_more() {
    let mut cluster = Cluster::new(RULES);
    cluster.store(db("db", 3, plain));
    cluster.store(db("neighbour", 1, plain));
    for count in [2, 3] {
        assert!(cluster.warnings(db("db", count, plain)).contains("instances can write"));
    }
    for job in [db("db", 4, plain), db("db", 3, canary), db("db", 3, scaling)] {
        assert_eq!(cluster.errors(job).len(), 1);
    }
}

#[test]
fn nodes_are_told_of_a_sole_writer_but_not_of_one_that_keeps_others() {
    let mut cluster = Cluster::new(RULES);
    let is_sole = |cluster: &Cluster, job| cluster.admit_as(&Acl::management(), job).unwrap().job().sole_writer;
    assert!(is_sole(&cluster, db("db", 1, plain)));
    assert!(!is_sole(&Cluster::new(10), db("db", 1, plain)));
    cluster.store(db("db", 2, plain));
    assert!(!is_sole(&cluster, db("db", 2, |job| job.sole_writer = true)));
}

#[test]
fn a_job_returns_beside_the_writers_that_it_has_met_and_no_later_ones() {
    let stopped = |job: &mut Job| job.stop = true;
    let elsewhere = |job: &mut Job| volume(job).source = "other".into();
    for away in [db("a", 1, stopped), db("a", 1, elsewhere), db("a", 0, plain)] {
        for has_met in [true, false] {
            let mut cluster = Cluster::new(RULES);
            cluster.store(db("a", 1, plain));
            cluster.store(db("b", 1, |job| job.stop = !has_met));
            cluster.store(away.clone());
            cluster.store(db("b", 1, |job| job.priority = 60));
            let first = cluster.state.job_versions(&away.key()).next().unwrap();
            assert_eq!(added_by_revert(&cluster.state, first).is_empty(), has_met);
            assert_eq!(cluster.errors(db("a", 1, plain)).is_empty(), has_met && away.stop);
        }
    }
}

#[test]
fn a_job_that_returns_comes_after_a_writer_that_has_asked_while_it_was_away() {
    for has_met in [true, false] {
        let mut cluster = Cluster::new(RULES);
        cluster.store(db("a", 1, plain));
        cluster.store(db("b", i64::from(has_met), mode(SHARED)));
        cluster.store(db("a", 1, |job| job.stop = true));
        cluster.store(db("b", 2, mode(SHARED)));
        assert_eq!(cluster.errors(db("a", 1, plain)).is_empty(), has_met);
    }
}

#[test]
fn a_running_launch_is_a_writer_for_a_forced_one_and_after_the_stop_of_its_parent() {
    let mut cluster = Cluster::new(RULES);
    let parent = db("dump", 1, |job| periodic(job, true));
    cluster.store(parent.clone());
    assert_eq!(added_by_forced_launch(&cluster.state, &parent), None);
    cluster.store(Job { r#type: "batch".into(), parent_id: "dump".into(), ..db("dump/periodic-1", 1, plain) });
    assert!(added_by_forced_launch(&cluster.state, &parent).is_some());

    cluster.store(Job { stop: true, ..parent.clone() });
    assert!(cluster.errors(db("other", 1, plain)).concat().contains("dump/periodic-1"));
    assert_eq!(cluster.errors(parent), [""; 0]);
}

#[test]
fn a_mode_cannot_be_withdrawn_from_two_writers_unless_an_early_release_has_filled_it_in() {
    for (attachment_mode, errors) in [("", 1), ("file-system", 0)] {
        let mut cluster = Cluster::new(RULES);
        let mut stored = db("db", 2, mode(SHARED));
        volume(&mut stored).attachment_mode = attachment_mode.into();
        cluster.store(stored);
        assert_eq!(cluster.errors(db("db", 2, plain)).len(), errors);
        assert_eq!(cluster.errors(db("db", 3, plain)).len(), 1);
    }
}

#[test]
fn a_stated_default_is_stored_once_no_server_would_replace_allocations_for_it() {
    for (rules, expected) in [(10, ""), (11, SHARED)] {
        let mut cluster = Cluster::new(rules);
        cluster.store(db("db", 1, plain));
        let admitted = cluster.admit_as(&Acl::management(), db("db", 2, mode(SHARED))).unwrap();
        assert_eq!(admitted.job().task_groups[0].volumes["data"].access_mode, expected);
    }
}

#[test]
fn among_jobs_that_have_a_node_each_only_those_of_one_node_are_rivals() {
    let mut cluster = Cluster::new(RULES);
    for number in 0..1000 {
        cluster.store(db(&format!("db-{number}"), 1, on_node(&number.to_string())));
    }
    cluster.store(db("late", 1, on_node("999")));
    let survey = Survey::new(&cluster.state);
    let at_risk = cluster.state.jobs().filter(|row| !survey.risks(&row.job).is_empty());
    assert_eq!(at_risk.map(|row| row.job.id.as_str()).collect::<Vec<_>>(), ["db-999", "late"]);
}
