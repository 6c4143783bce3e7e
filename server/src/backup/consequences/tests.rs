use orch_model::allocation::{AllocUpdate, ClientStatus};
use orch_model::ids::ClusterId;
use orch_model::job::PeriodicConfig;
use orch_model::mesh::{Intention, IntentionAction, MeshName};
use orch_model::node::NodeStatus;
use orch_model::seed::Seed;
use orch_model::volume::VolumeState;
use orch_model::{EvalId, HostVolume, Job, NodeId, RaftId, Timestamp, testing};
use orch_scheduler::what_if::commit;
use orch_scheduler::{Memo, Overlay, Request, schedule};
use orch_state::commands::{
    ApplyPlans, ChangeIntentions, DeleteHostVolume, DeleteStep, FormCluster, IntentionChange, LaunchJob,
    NodeTransition, NodeTransitions, PutHostVolume, RegisterJob, RegisterNode, UpdateAllocs,
};
use orch_state::{Command, RULES, Reply, State};
use uuid::Uuid;

use crate::backup::preview;

const HOUR: i64 = 3600 * 1_000_000_000;

fn cluster(number: u128) -> State {
    cluster_under(RULES, number)
}

fn cluster_under(version: u16, number: u128) -> State {
    let mut state = State::default();
    let cluster_id = ClusterId::from_uuid(Uuid::from_u128(number));
    commit(&mut state, Command::FormCluster(FormCluster { cluster_id, version }));
    state
}

fn node_id() -> NodeId {
    testing::node(1).build().id
}

fn eval_id() -> EvalId {
    EvalId::from_uuid(Uuid::new_v4())
}

/// The kind and name of each consequence, an hour and a half after the backup.
fn named(current: &State, backup: &State) -> Vec<String> {
    let consequences = preview(current, backup, Timestamp(HOUR * 3 / 2)).unwrap().consequences;
    consequences.iter().map(|consequence| format!("{} {}", consequence.kind, consequence.name)).collect()
}

#[test]
fn a_volume_that_was_deleted_since_is_named_although_another_has_its_name() {
    let put = |state: &mut State, number| {
        for volume_state in [VolumeState::Pending, VolumeState::Ready] {
            let volume = HostVolume { node_id: node_id(), state: volume_state, ..testing::host_volume(number, "data") };
            assert_eq!(commit(state, Command::PutHostVolume(Box::new(PutHostVolume { volume }))), Reply::Done);
        }
    };
    let mut backup = cluster(1);
    let description = testing::node(1).description().into();
    commit(
        &mut backup,
        Command::RegisterNode(RegisterNode { node_id: node_id(), description, server: RaftId(1), seed: 1 }),
    );
    put(&mut backup, 1);
    let mut current = backup.clone();
    assert_eq!(named(&current, &backup), Vec::<String>::new());
    for step in [DeleteStep::Begin { force: false }, DeleteStep::Finish] {
        let id = testing::host_volume(1, "data").id;
        commit(&mut current, Command::DeleteHostVolume(DeleteHostVolume { id, step }));
    }
    put(&mut current, 2);
    assert_eq!(named(&current, &backup), ["volume default/data"]);
}

#[test]
fn a_launch_is_named_only_where_it_would_run_or_is_interrupted() {
    let periodic = PeriodicConfig { specs: vec!["@hourly".into()], ..PeriodicConfig::default() };
    let job = Job { r#type: "batch".into(), periodic: Some(periodic), ..testing::job("report", 1) };
    let key = job.key();
    let mut backup = cluster_under(10, 1);
    commit(&mut backup, Command::RegisterJob(Box::new(RegisterJob::new(job, eval_id()))));
    let mut current = backup.clone();
    let launch = LaunchJob { job: key.clone(), at: Timestamp(HOUR), due: None, force: false, eval_id: eval_id() };
    commit(&mut current, Command::LaunchJob(launch));
    assert_eq!(named(&current, &backup), ["launch report/periodic-3600@default"]);
    assert_eq!(named(&cluster(2), &backup), [format!("launch {key}")]);
}

#[test]
fn a_sticky_disk_is_named_if_it_was_collected_or_its_node_is_old_or_silent() {
    let mut current = cluster_under(10, 1);
    let description = testing::node(1).description().into();
    commit(
        &mut current,
        Command::RegisterNode(RegisterNode { node_id: node_id(), description, server: RaftId(1), seed: 1 }),
    );
    let mut job = testing::job("db", 1);
    job.task_groups[0].ephemeral_disk.get_or_insert_default().sticky = true;
    let mut backup = current.clone();
    commit(&mut backup, Command::RegisterJob(Box::new(RegisterJob::new(job, eval_id()))));
    let eval = backup.evals().next().unwrap();
    let request = Request {
        state: &backup,
        overlay: &Overlay::default(),
        eval,
        now: backup.now(),
        seed: Seed::new(1),
        memo: &mut Memo::new(),
    };
    let plans = vec![schedule(request).plan];
    commit(&mut backup, Command::ApplyPlans(ApplyPlans { plans }));
    assert_eq!(named(&current, &backup), ["disk default/db.web[0]"]);
    assert_eq!(named(&backup, &backup), Vec::<String>::new());

    let mut failed = backup.clone();
    let id = failed.allocs().next().unwrap().id;
    let tasks = [orch_model::allocation::TaskState { started_at: Timestamp(1), ..Default::default() }].into();
    let update = AllocUpdate { id, client_status: ClientStatus::Failed, tasks, health: None, services: None };
    commit(&mut failed, Command::UpdateAllocs(UpdateAllocs { updates: vec![(node_id(), update)], seed: 3 }));
    assert_eq!(named(&failed, &current), ["disk default/db.web[0]"], "an allocation that has ended has data, too");

    let mut running = backup;
    let empty = current;
    let epoch = running.node(&node_id()).unwrap().session.epoch;
    let silence = NodeTransition {
        node_id: node_id(),
        epoch,
        status: NodeStatus::Disconnected,
        description: String::new(),
        left: false,
    };
    commit(&mut running, Command::NodeTransitions(NodeTransitions { transitions: vec![silence], seed: 2 }));
    let found = preview(&running, &empty, Timestamp(HOUR)).unwrap().consequences;
    assert!(found[0].effect.contains("goes to the trash") && found[1].effect.contains("may run twice"), "{found:?}");
}

#[test]
fn a_denial_since_the_backup_is_named() {
    let backup = cluster(1);
    let mut current = backup.clone();
    let [web, db] = ["web", "db"].map(|name| MeshName::new("default", name));
    let change = IntentionChange::Put(Intention::new(IntentionAction::Deny, web, db));
    commit(&mut current, Command::ChangeIntentions(ChangeIntentions { namespace: "default".into(), change }.into()));
    assert_eq!(named(&current, &backup), ["intention default/web => default/db (deny)"]);
}
