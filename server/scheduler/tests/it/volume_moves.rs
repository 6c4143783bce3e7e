//! Moves of host volumes: the jobs that they must respect, and drains.

use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::job::{PeriodicConfig, ReschedulePolicy, VolumeRequest};
use orch_model::node::{DrainDeadline, NodeDescription};
use orch_model::seed::Seed;
use orch_model::testing::{self, node};
use orch_model::{HostVolume, Job};
use orch_scheduler::volume_moves::{companions, plan_move};
use orch_state::commands::{DrainRequest, MoveStep, MoveVolumes};
use orch_state::{Command, Reply};

use crate::transcript::processed;
use crate::world::{World, node_id};

/// Node 1 with the volumes `pg` and `dumps`, and node 2 in the datacenter `dc2`.
fn two_datacenters() -> World {
    let mut world = World::new();
    world.register_node(1, node(1).description());
    world.register_node(2, NodeDescription { datacenter: "dc2".into(), ..node(2).description() });
    for name in ["pg", "dumps"] {
        world.make_volume(name, 1, &["single-node-writer"]);
    }
    world
}

fn batch_job(volumes: &[&str], datacenter: &str) -> Job {
    let mut job = Job { r#type: "batch".into(), datacenters: vec![datacenter.into()], ..testing::job("dump", 1) };
    for name in volumes {
        let request = VolumeRequest { r#type: "host".into(), source: (*name).into(), ..VolumeRequest::default() };
        job.task_groups[0].volumes.insert((*name).into(), request);
    }
    job
}

fn volume(world: &World, name: &str) -> Arc<HostVolume> {
    Arc::clone(world.state.host_volumes().find(|volume| volume.name == name).unwrap())
}

#[test]
fn a_move_leaves_a_node_to_a_periodic_job_between_its_launches() {
    for (datacenter, expected) in [("dc1", None), ("*", Some(node_id(2)))] {
        let mut world = two_datacenters();
        let periodic = PeriodicConfig { enabled: true, specs: vec!["@daily".into()], ..PeriodicConfig::default() };
        world.register(Job { periodic: Some(periodic), ..batch_job(&["pg", "dumps"], datacenter) });
        let volumes = companions(&world.state, &volume(&world, "pg"));
        assert_eq!(volumes.iter().map(|volume| volume.name.as_str()).collect::<Vec<_>>(), ["pg", "dumps"]);
        let planned = plan_move(&world.state, &volumes, None, Seed::new(1)).map(|planned| planned.target);
        assert_eq!(planned.as_ref().ok(), expected.as_ref(), "{planned:?}");
        assert!(planned.err().is_none_or(|why| why.contains("job \"dump\" would have no room")));
    }
}

#[test]
fn a_move_stops_no_batch_work_that_must_not_run_twice() {
    let mut world = two_datacenters();
    let mut job = batch_job(&["pg"], "*");
    job.task_groups[0].reschedule_policy = Some(ReschedulePolicy { attempts: Some(0), ..ReschedulePolicy::default() });
    world.register(job);
    let eval = world.pending().remove(0);
    processed(&mut world, &eval);
    let volumes = vec![volume(&world, "pg").id];
    world.apply(Command::MoveVolumes(MoveVolumes::Begin { volumes, target: node_id(2), is_of_drain: false }));
    let stop =
        Command::MoveVolumes(MoveVolumes::Advance { id: world.state.last_index(), step: MoveStep::Stop { seed: 1 } });
    assert!(matches!(world.apply(stop.clone()).reply, Reply::Rejected(_)));
    let work = Arc::clone(world.state.allocs().next().unwrap());
    assert!(!work.is_terminal());
    world.report(&work, ClientStatus::Complete);
    assert_eq!(world.apply(stop).reply, Reply::Done);
}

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
