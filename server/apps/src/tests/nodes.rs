//! Data that only one node has, and paths that others write to.

use orch_model::apps::{Folder, HOME_ATTRIBUTE, MAX_DATA_USES};
use orch_model::ids::RaftId;
use orch_model::job::{Constraint, Operator, TaskGroup};
use orch_model::node::DriverInfo;
use orch_scheduler::{Memo, what_if};
use orch_state::commands::{ApplyPlans, RegisterNode};

use super::data::{db, job, leader, service, stop};
use super::submissions::{project, up};
use super::*;
use crate::Submission;

/// With `node-2` and `node-3`, which run containers.
fn cluster() -> Leader {
    let mut leader = leader();
    for number in [2, 3] {
        let mut description = testing::node(number).description();
        description.drivers.insert("docker".into(), DriverInfo { detected: true, healthy: true, ..Default::default() });
        let node_id = testing::node(number).build().id;
        let node = RegisterNode { node_id, description: description.into(), server: RaftId(1), seed: number.into() };
        leader.write(Command::RegisterNode(node));
    }
    leader
}

fn on(node: &str, group: TaskGroup) -> TaskGroup {
    TaskGroup { constraints: vec![Constraint::new(HOME_ATTRIBUTE, Operator::Equal, node)], ..group }
}

impl Leader {
    fn place(&mut self, id: &str) {
        let seed = Seed::new(self.state.last_index().0);
        let decision = what_if::evaluate(&self.state, &job_key(id), seed, &mut Memo::new()).unwrap();
        self.write(Command::ApplyPlans(ApplyPlans { plans: vec![decision.plan] }));
        assert_ne!(self.state.allocs_of_job(&job_key(id)).count(), 0, "{id} has no node");
    }

    fn home(&self, id: &str) -> Option<String> {
        let stored = self.stored(id);
        stored.home_of(&stored.task_groups[0]).map(str::to_owned)
    }
}

#[test]
fn a_task_that_is_bound_to_another_node_than_its_data_needs_a_confirmation() {
    let from = |id: &str, node| Submission {
        folder: Some(Folder { id: "1".into(), path: format!("/{id}") }),
        ..up([job(id, [on(node, db("/srv/db:/data"))])])
    };
    let mut leader = cluster();
    leader.submit(&project("shop"), &from("shop", "node-2")).unwrap();
    leader.place("shop");
    for id in ["shop", "store"] {
        let question = leader.check(&project(id), &from(id, "node-3")).unwrap().data_losses.concat();
        assert!(question.contains("starts without its data") && question.contains("\"node-2\""), "{id}: {question}");
        assert_eq!(leader.check(&project(id), &from(id, "node-2")).unwrap().data_losses.pop(), None);
    }
}

#[test]
fn a_group_whose_data_is_on_two_nodes_stays_with_its_own_and_needs_a_confirmation() {
    let (mut leader, app) = (cluster(), project("app"));
    let files = service("files", "nginx", &["/srv/files:/files"]);
    leader.submit(&app, &up([job("a", [on("node-2", db("/srv/db:/data"))]), job("b", [on("node-3", files)])])).unwrap();
    leader.place("a");
    leader.place("b");
    let merged = up([job("a", [service("db", "postgres:17", &["/srv/db:/data", "/srv/files:/files"])])]);
    let checked = leader.check(&app, &merged).unwrap();
    assert!(checked.data_losses.concat().contains("\"/srv/files\" of the node \"node-3\""), "{checked:?}");
    let written = checked.jobs[0].changed_job.as_ref().unwrap();
    assert_eq!(written.home_of(&written.task_groups[0]), Some("node-2"));
}

#[test]
fn a_home_outlasts_a_stop_and_a_start_without_any_allocation() {
    let (mut leader, app) = (cluster(), project("app"));
    let free = || up([job("app", [db("/srv/db:/data")])]);
    leader.submit(&app, &up([job("app", [on("node-3", db("/srv/db:/data"))])])).unwrap();
    leader.submit(&app, &up([])).unwrap();
    leader.submit(&app, &free()).unwrap();
    assert_eq!(leader.home("app").as_deref(), Some("node-3"));
    leader.submit(&app, &stop("app")).unwrap();
    leader.submit(&app, &up([Job { stop: false, ..leader.stored("app") }])).unwrap();
    leader.submit(&app, &free()).unwrap();
    assert_eq!(leader.home("app").as_deref(), Some("node-3"));
}

#[test]
fn the_same_program_does_not_start_unasked_on_the_path_of_a_running_job() {
    let mut leader = cluster();
    leader.submit(&project("blog"), &up([job("blog", [on("node-3", db("/srv/db:/data"))])])).unwrap();
    assert_eq!(leader.push([job("news", [db("/srv/db:/data")])]), NOTHING);
    assert!(leader.report().error.contains("beside the job \"blog\""), "{:?}", leader.report());
    leader.stop("blog", false);
    assert_eq!(leader.settle(SHOP), ["Commit news"]);
    assert_eq!(leader.home("news").as_deref(), Some("node-3"));

    for other in [service("backup", "restic", &["/srv/db:/data"]), on("node-2", db("/srv/db:/data"))] {
        assert_eq!(leader.check(&project("other"), &up([job("other", [other])])).unwrap().data_losses.pop(), None);
    }
}

#[test]
fn a_handover_ends_although_access_control_has_begun() {
    let mut leader = cluster();
    leader.push([job("shop", [db("/srv/db:/data")])]);
    leader.commits += 1;
    leader.fetch(SHOP, vec![file(job("store", [db("/srv/db:/data")]))]);
    leader.steps(SHOP).into_iter().for_each(|step| leader.write(Command::AdvanceApp(step.into())));
    leader.requires_tokens = true;
    assert_eq!(leader.settle(SHOP), ["Prune shop", "Commit store"]);
}

#[test]
fn the_former_writer_stops_only_for_one_that_fits_in_its_place() {
    let sized = |id, memory| {
        let mut group = on("node-2", db("/srv/db:/data"));
        group.tasks[0].resources.get_or_insert_default().memory_mb = memory;
        job(id, [group])
    };
    let mut leader = cluster();
    leader.push([sized("shop", 6000)]);
    leader.place("shop");
    assert_eq!(leader.push([sized("store", 9000)]), NOTHING);
    assert!(leader.standing("store").1.contains("No node can take"), "{:?}", leader.standing("store"));
    let mut regrouped = sized("shop", 7000);
    regrouped.task_groups[0].name = "renamed".into();
    assert_eq!(leader.push([regrouped]), ["Yield shop db"]);

    let mut leader = cluster();
    leader.push([sized("shop", 6000)]);
    leader.place("shop");
    assert_eq!(leader.push([sized("store", 7000)]), ["Prune shop"]);
}

#[test]
fn too_many_mounts_are_refused() {
    let mounts: Vec<String> = (0..=MAX_DATA_USES).map(|number| format!("/srv/{number}:/{number}")).collect();
    let mounts: Vec<&str> = mounts.iter().map(String::as_str).collect();
    let submission = up([job("app", [service("db", "postgres", &mounts)])]);
    assert!(cluster().submit(&project("app"), &submission).unwrap_err().contains("2000 mounts"));
}
