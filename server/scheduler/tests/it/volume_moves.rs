//! Drains of nodes whose host volumes move.

use orch_model::node::DrainDeadline;
use orch_model::testing::node;
use orch_state::Command;
use orch_state::commands::{DrainRequest, MoveStep, MoveVolumes};

use crate::world::{World, node_id};

#[test]
fn a_drain_past_its_deadline_is_complete_only_when_the_move_of_a_volume_has_ended() {
    let mut world = World::new();
    for number in [1, 2] {
        world.register_node(number, node(number).description());
    }
    world.make_volume("data", 1, &["single-node-writer"]);
    let volumes = world.state.host_volumes().map(|volume| volume.id).collect();
    world.apply(Command::MoveVolumes(MoveVolumes::Begin { volumes, target: node_id(2), is_of_drain: true }));
    let id = world.state.last_index();
    world.drain(1, Some(DrainRequest { deadline: DrainDeadline::Immediate, ignore_system_jobs: false }));
    assert!(world.step_drains().is_empty());
    world.apply(Command::MoveVolumes(MoveVolumes::Advance { id, step: MoveStep::Fail { message: "full".into() } }));
    assert_eq!(world.step_drains(), [1]);
}
