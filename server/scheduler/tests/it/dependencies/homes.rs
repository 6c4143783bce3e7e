//! Instances that stay on the node that has their module, although another has a better score.

use orch_model::NodeId;
use orch_model::job::{Affinity, ScalingPolicy, TaskArtifact};
use orch_model::node::{DrainDeadline, NodeStatus};
use orch_state::commands::{DeploymentFailure, DrainRequest};

use super::*;
use crate::world::node_id;

fn function(module: &str) -> Job {
    let mut group = group("web", 1, module, Vec::new());
    group.tasks[0].driver = "wasm".into();
    group.tasks[0].artifacts.push(TaskArtifact::default());
    let policy = [("check".to_owned(), "any".into())].into();
    group.scaling = Some(ScalingPolicy { min: Some(0), policy, ..ScalingPolicy::default() });
    group.reschedule_policy = Some(ReschedulePolicy { unlimited: Some(true), ..ReschedulePolicy::default() });
    job("app", "service", vec![group])
}

impl World {
    /// `app` runs on node 1, and bin-packing prefers node 2.
    fn with_function() -> Self {
        let description = |number| {
            let mut description = node(number).description();
            let driver = description.drivers.values().next().unwrap().clone();
            description.drivers.insert("wasm".into(), driver);
            description
        };
        let mut world = Self::new();
        world.register_node(2, description(2));
        world.run(job("other", "service", vec![group("other", 3, "x", Vec::new())]));
        world.register_node(1, description(1));
        world.set_eligibility(2, orch_model::node::Eligibility::Ineligible);
        world.run(function("1"));
        world.roll_out();
        world.set_eligibility(2, orch_model::node::Eligibility::Eligible);
        assert_eq!(world.node_of_function(), node_id(1));
        world
    }

    fn function(&self) -> Arc<Allocation> {
        self.alive().into_iter().find(|alloc| alloc.group_name() == "web").unwrap()
    }

    fn node_of_function(&self) -> NodeId {
        self.function().node_id
    }
}

#[test]
fn a_refused_module_is_tried_again_where_the_old_version_still_runs() {
    let mut world = World::with_function();
    assert_eq!(world.run(function("2")), ["web:2"]);
    assert_eq!(world.node_of_function(), node_id(1));
    let refused = world.function();
    world.report_failed_setup(&refused);
    world.mark_for_reschedule(vec![refused.id]);
    assert_eq!(world.advance(), ["web:2"]);
    assert_eq!(world.node_of_function(), node_id(1));
}

#[test]
fn the_old_version_returns_at_once_if_it_is_displaced_while_it_stands_in() {
    let drain: fn(&mut World, &Allocation) = |world, _| {
        world.drain(1, Some(DrainRequest { deadline: DrainDeadline::Never, ignore_system_jobs: false }));
        world.step_drains();
    };
    let displacements = [drain, |world, _| world.silence_node(1, NodeStatus::Down), World::stop_alloc];
    for (number, displace) in displacements.into_iter().enumerate() {
        for has_deployment_failed in [false, true] {
            let mut world = World::with_function();
            let old = world.function();
            world.run(function("2"));
            world.report_failed_setup(&world.function());
            if has_deployment_failed {
                world.change_deployment(&key("app"), DeploymentChange::Fail(DeploymentFailure::ProgressDeadline));
            }
            assert_eq!(world.advance(), NOTHING);
            displace(&mut world, &old);
            assert_eq!(world.advance(), ["web:1"], "displacement {number}, {has_deployment_failed}");
        }
    }
}

#[test]
fn after_a_failed_wake_the_old_version_returns_to_the_node_that_has_its_artifact() {
    let mut world = World::with_function();
    world.scale("app", "web", 0);
    world.clients_obey();
    world.advance();
    assert_eq!(world.run(function("2")), ["web:2"]);
    world.report_failed_setup(&world.function());
    world.change_deployment(&key("app"), DeploymentChange::Fail(DeploymentFailure::UnhealthyAllocs));
    assert_eq!((world.advance(), world.node_of_function()), (vec!["web:1".to_owned()], node_id(1)));
}

#[test]
fn a_new_affinity_can_move_a_module() {
    let mut world = World::with_function();
    let affinity = Affinity {
        l_target: "${node.unique.id}".into(),
        operand: "=".into(),
        r_target: node_id(2).to_string(),
        weight: 100,
    };
    world.run(Job { affinities: vec![affinity], ..function("2") });
    assert_eq!(world.node_of_function(), node_id(2));
}

#[test]
fn a_group_wakes_on_the_node_that_has_its_artifact_also_after_garbage_collection() {
    let mut world = World::with_function();
    world.scale("app", "web", 0);
    world.clients_obey();
    world.collect_garbage();
    assert_eq!(world.scale("app", "web", 1), ["web:1"]);
    assert_eq!(world.node_of_function(), node_id(1));
}
