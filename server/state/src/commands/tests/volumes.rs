//! Host volumes: creation, use, claims, deletion.

use orch_model::job::VolumeRequest;
use orch_model::node::NodeVolume;
use orch_model::plan::Misfit;
use orch_model::volume::{AccessMode, VolumeCapability, VolumeState};
use orch_model::{HostVolume, HostVolumeId};

use super::*;

fn volume(number: u128, name: &str, node: u32, access: AccessMode) -> HostVolume {
    let capabilities = vec![VolumeCapability { access, ..VolumeCapability::default() }];
    HostVolume { node_id: node_id(node), capabilities, ..testing::host_volume(number, name) }
}

fn put(log: &mut Log, volume: &HostVolume, state: VolumeState) -> Reply {
    let volume = HostVolume { state, ..volume.clone() };
    log.apply(Command::PutHostVolume(Box::new(PutHostVolume { volume }))).reply
}

fn make(log: &mut Log, volume: &HostVolume) {
    for state in [VolumeState::Pending, VolumeState::Ready] {
        assert_eq!(put(log, volume, state), Reply::Done);
    }
}

fn step(log: &mut Log, id: HostVolumeId, step: DeleteStep) -> Reply {
    log.apply(Command::DeleteHostVolume(DeleteHostVolume { id, step })).reply
}

fn kind(reply: &Reply) -> Option<RejectionKind> {
    if let Reply::Rejected(rejection) = reply { Some(rejection.kind) } else { None }
}

fn using(id: &str, source: &str, access: AccessMode, sticky: bool) -> Job {
    let mut job = testing::job(id, 4);
    let request = VolumeRequest {
        name: "v".into(),
        r#type: "host".into(),
        source: source.into(),
        read_only: access.is_read_only(),
        sticky,
        access_mode: access.as_str().into(),
        attachment_mode: "file-system".into(),
        ..VolumeRequest::default()
    };
    job.task_groups[0].volumes.insert("v".into(), request);
    job
}

fn misfits(result: &PlanResult) -> Vec<Misfit> {
    refused(result).into_iter().map(|(_, reason)| reason).collect()
}

#[test]
fn a_single_writer_volume_has_one_writer_even_with_concurrent_plans() {
    let mut log = Log::with_nodes(1);
    make(&mut log, &volume(1, "data", 1, AccessMode::SingleNodeSingleWriter));
    for (job, eval) in [("one", 1), ("two", 2)] {
        log.register(using(job, "data", AccessMode::SingleNodeSingleWriter, false), eval);
    }
    let plans = [("one", 1, 11), ("two", 2, 12)].map(|(job, plan, alloc)| {
        let mut made = log.plan(job, plan);
        made.placements = vec![placement(alloc, 0, 1)];
        made
    });
    let results = log.commit_all(plans.into());
    assert_eq!(results.iter().map(misfits).collect::<Vec<_>>(), [vec![], vec![Misfit::Volume]]);
    log.report(11, ClientStatus::Complete);
    assert_eq!(misfits(&log.place("two", 3, &[(13, 1)])), [], "its writer has ended");
}

#[test]
fn configured_volumes_can_be_shared_but_read_only_ones_not_written() {
    let mut log = Log::default();
    let description = testing::node(1).host_volume("data", false).host_volume("certs", true).description();
    log.apply(register_node(1, description));
    log.register(using("writer", "data", AccessMode::SingleNodeSingleWriter, false), 1);
    log.register(using("vandal", "certs", AccessMode::SingleNodeWriter, false), 2);
    log.register(using("reader", "certs", AccessMode::SingleNodeReaderOnly, false), 3);
    assert_eq!(misfits(&log.place("writer", 1, &[(11, 1), (12, 1)])), []);
    assert_eq!(misfits(&log.place("vandal", 2, &[(13, 1)])), [Misfit::Volume]);
    assert_eq!(misfits(&log.place("reader", 3, &[(14, 1)])), []);
}

#[test]
fn volume_names_are_unique_on_a_node() {
    let mut log = Log::default();
    log.apply(register_node(1, testing::node(1).host_volume("logs", false).description()));
    log.register_node(2);
    let first = volume(1, "data", 1, AccessMode::SingleNodeWriter);
    make(&mut log, &first);
    let taken = put(&mut log, &volume(2, "data", 1, AccessMode::SingleNodeWriter), VolumeState::Pending);
    assert_eq!(kind(&taken), Some(RejectionKind::Conflict));
    let configured = put(&mut log, &volume(2, "logs", 1, AccessMode::SingleNodeWriter), VolumeState::Pending);
    assert_eq!(kind(&configured), Some(RejectionKind::Conflict));
    make(&mut log, &volume(2, "data", 2, AccessMode::SingleNodeWriter));
    let moved = put(&mut log, &HostVolume { node_id: node_id(2), ..first.clone() }, VolumeState::Ready);
    assert_eq!(kind(&moved), Some(RejectionKind::Conflict));
    let nowhere = put(&mut log, &volume(3, "data", 9, AccessMode::SingleNodeWriter), VolumeState::Pending);
    assert_eq!(kind(&nowhere), Some(RejectionKind::NotFound));
    assert_eq!(put(&mut log, &first, VolumeState::Pending), Reply::Done, "delivered again");
    assert_eq!(log.state.host_volume(&first.id).unwrap().state, VolumeState::Ready);
}

#[test]
fn the_state_of_a_volume_follows_its_node() {
    let mut log = Log::with_nodes(1);
    let data = volume(1, "data", 1, AccessMode::SingleNodeWriter);
    make(&mut log, &data);
    let state = |log: &Log| log.state.host_volume(&data.id).unwrap().state;
    let epoch = log.state.node(&node_id(1)).unwrap().session.epoch;
    let describe = |log: &mut Log, id: Option<HostVolumeId>| {
        let mut description = testing::node(1).description();
        if let Some(id) = id {
            let listed = NodeVolume { path: "/v".into(), read_only: false, id: Some(id) };
            description.host_volumes.insert("data".into(), listed);
        }
        let description = Arc::new(description);
        log.apply(Command::DescribeNode(DescribeNode { node_id: node_id(1), epoch, description }))
    };
    describe(&mut log, None);
    assert_eq!(state(&log), VolumeState::Unavailable);
    let other = describe(&mut log, Some(HostVolumeId::default()));
    assert_eq!(state(&log), VolumeState::Unavailable, "the node lists another volume with that name");
    assert!(other.changes.freed.contains_key(&node_id(1)), "the volumes of the node have changed");
    let back = describe(&mut log, Some(data.id));
    assert_eq!(state(&log), VolumeState::Ready);
    assert!(back.changes.scopes.contains(&crate::Scope::HostVolume(data.id)));
    log.silence(1, epoch, NodeStatus::Down);
    assert_eq!(state(&log), VolumeState::Unavailable);
    log.apply(Command::PurgeNode(PurgeNode { node_id: node_id(1), seed: 1 }));
    log.register_node(1);
    assert_eq!(state(&log), VolumeState::Unavailable);
    let row = log.state.usage().row(&node_id(1)).unwrap();
    assert_eq!(row.dynamic_volume("data").map(|volume| volume.id), Some(data.id));
}

#[test]
fn a_used_volume_cannot_be_deleted_and_a_deleting_volume_cannot_be_used() {
    let mut log = Log::with_nodes(1);
    let data = volume(1, "data", 1, AccessMode::SingleNodeWriter);
    make(&mut log, &data);
    log.register(using("db", "data", AccessMode::SingleNodeWriter, true), 1);
    assert_eq!(misfits(&log.place("db", 1, &[(11, 1)])), []);
    let force = DeleteStep::Begin { force: true };
    assert_eq!(kind(&step(&mut log, data.id, force)), Some(RejectionKind::Conflict), "it is in use");
    log.report(11, ClientStatus::Complete);
    let begin = DeleteStep::Begin { force: false };
    assert_eq!(kind(&step(&mut log, data.id, begin)), Some(RejectionKind::Conflict), "it is claimed");
    assert_eq!(kind(&step(&mut log, data.id, DeleteStep::Finish)), Some(RejectionKind::Conflict));
    assert_eq!(step(&mut log, data.id, force), Reply::Done);
    assert_eq!(misfits(&log.place("db", 2, &[(12, 1)])), [Misfit::Volume]);
    assert_eq!(kind(&put(&mut log, &data, VolumeState::Ready)), Some(RejectionKind::Conflict));
    assert_eq!(step(&mut log, data.id, DeleteStep::Abort), Reply::Done);
    assert!(!log.state.host_volume(&data.id).unwrap().deleting);
    assert_eq!(step(&mut log, data.id, force), Reply::Done);
    assert_eq!(step(&mut log, data.id, DeleteStep::Finish), Reply::Done);
    assert_eq!((log.state.host_volumes().count(), log.state.volume_claims().count()), (0, 0));
    assert_eq!(kind(&step(&mut log, data.id, DeleteStep::Finish)), Some(RejectionKind::NotFound));
}

#[test]
fn an_instance_keeps_its_claimed_volume_until_the_claim_or_the_job_is_deleted() {
    let mut log = Log::with_nodes(2);
    for node in [1, 2] {
        make(&mut log, &volume(u128::from(node), "data", node, AccessMode::SingleNodeWriter));
    }
    log.register(using("db", "data", AccessMode::SingleNodeWriter, true), 1);
    assert_eq!(misfits(&log.place("db", 1, &[(11, 1)])), []);
    log.report(11, ClientStatus::Failed);
    assert_eq!(misfits(&log.place("db", 2, &[(12, 2)])), [Misfit::Volume], "not on the other node");
    assert_eq!(misfits(&log.place("db", 3, &[(13, 1)])), []);
    let claim = |log: &Log| log.state.volume_claims().next().cloned();
    let known = claim(&log).unwrap();
    assert_eq!(known.alloc_id, alloc_id(13), "the claim moves to the replacement");
    log.report(13, ClientStatus::Failed);
    assert_eq!(log.apply(Command::DeleteVolumeClaim(DeleteVolumeClaim { id: known.id })).reply, Reply::Done);
    assert_eq!(misfits(&log.place("db", 4, &[(14, 2)])), []);
    assert_eq!(claim(&log).unwrap().volume_id, HostVolumeId::from_uuid(Uuid::from_u128(2)));
    log.apply(deregister("db", true, 5));
    assert_eq!(claim(&log), None);
}

#[test]
fn a_claim_outlasts_the_collection_of_its_job_unless_that_was_dispatched() {
    for (parent_id, refused) in [("", vec![Misfit::Volume]), ("parent", Vec::new())] {
        let mut log = Log::with_nodes(2);
        for node in [1, 2] {
            make(&mut log, &volume(u128::from(node), "data", node, AccessMode::SingleNodeWriter));
        }
        let job = Job { parent_id: parent_id.into(), ..using("db", "data", AccessMode::SingleNodeWriter, true) };
        log.register(job.clone(), 1);
        log.place("db", 1, &[(11, 1)]);
        log.report(11, ClientStatus::Complete);
        let done = |eval: &Arc<Evaluation>| Evaluation { status: EvalStatus::Complete, ..(**eval).clone() };
        let evals = log.state.evals().map(done).collect();
        log.apply(Command::PutEvals(PutEvals { evals }));
        log.apply(Command::Reap(Reap { jobs: vec![job.key()], ..Reap::default() }));
        assert!(log.state.job(&job.key()).is_none());
        log.register(job, 2);
        assert_eq!(misfits(&log.place("db", 2, &[(12, 2)])), refused, "{parent_id:?}");
    }
}

/// Allocation 11 on node 1 with a sticky volume, which has begun to move to node 2.
fn moving() -> (Log, HostVolumeId, StateIndex) {
    let mut log = Log::with_nodes(2);
    let data = volume(1, "data", 1, AccessMode::SingleNodeWriter);
    make(&mut log, &data);
    log.register(using("db", "data", AccessMode::SingleNodeWriter, true), 1);
    log.place("db", 1, &[(11, 1)]);
    let begin = MoveVolumes::Begin { volumes: vec![data.id], target: node_id(2), is_of_drain: false };
    assert_eq!(log.apply(Command::MoveVolumes(begin.clone())).reply, Reply::Done);
    let id = log.state.last_index();
    assert_eq!(kind(&log.apply(Command::MoveVolumes(begin)).reply), Some(RejectionKind::Conflict));
    (log, data.id, id)
}

fn advance(log: &mut Log, id: StateIndex, step: MoveStep) -> Option<RejectionKind> {
    kind(&log.apply(Command::MoveVolumes(MoveVolumes::Advance { id, step })).reply)
}

#[test]
fn a_volume_changes_its_node_only_without_users_and_is_used_there_once_that_node_lists_it() {
    let (mut log, data, id) = moving();
    let switch = MoveStep::Switch { paths: [(data, "/new".into())].into() };
    assert_eq!(kind(&step(&mut log, data, DeleteStep::Begin { force: true })), Some(RejectionKind::Conflict));
    advance(&mut log, id, MoveStep::Stop { seed: 1 });
    assert!(log.alloc(11).desired.is_stop());
    assert_eq!(advance(&mut log, id, switch.clone()), Some(RejectionKind::Conflict), "its user has not ended");
    log.report(11, ClientStatus::Complete);
    assert_eq!(misfits(&log.place("db", 2, &[(12, 1)])), [Misfit::Volume], "it is closed");
    assert_eq!(advance(&mut log, id, switch), None);
    assert_eq!(misfits(&log.place("db", 3, &[(13, 1), (14, 2)])), [Misfit::Volume; 2]);

    let mut description = testing::node(2).description();
    description
        .host_volumes
        .insert("data".into(), NodeVolume { path: "/new".into(), read_only: false, id: Some(data) });
    log.apply(register_node(2, description));
    assert_eq!(misfits(&log.place("db", 4, &[(15, 2)])), [], "the claim has moved with it");
    assert_eq!(log.state.host_volume(&data).unwrap().mobility.leftovers, [node_id(1)].into());
}

#[test]
fn a_failed_move_opens_the_volume_where_it_was_and_ignores_late_steps() {
    let (mut log, data, id) = moving();
    advance(&mut log, id, MoveStep::Stop { seed: 1 });
    log.report(11, ClientStatus::Complete);
    let before = log.state.last_index();
    advance(&mut log, id, MoveStep::Fail { message: "full".into() });
    let late = MoveStep::Switch { paths: [(data, "/new".into())].into() };
    assert_eq!(advance(&mut log, id, late), Some(RejectionKind::Conflict));
    assert_eq!(misfits(&log.place("db", 2, &[(12, 1)])), []);
    for (seen, left) in [(before, 1), (log.state.last_index(), 0)] {
        log.apply(Command::MoveVolumes(MoveVolumes::Cleared { volume: data, node: node_id(2), seen }));
        assert_eq!(log.state.host_volume(&data).unwrap().mobility.leftovers.len(), left);
    }
}

#[test]
fn a_restore_cancels_a_move_and_remembers_its_copy() {
    let (mut log, data, _) = moving();
    log.apply(Command::RaiseVersion(RaiseVersion { version: RULES }));
    log.restore_under_rules_10(&log.state.clone());
    let mobility = &log.state.host_volume(&data).unwrap().mobility;
    assert_eq!((mobility.moving, &mobility.leftovers), (None, &[node_id(2)].into()));
}

#[test]
fn a_move_fails_if_its_target_has_got_a_volume_of_that_name() {
    let (mut log, data, id) = moving();
    advance(&mut log, id, MoveStep::Stop { seed: 1 });
    log.report(11, ClientStatus::Complete);
    make(&mut log, &volume(2, "data", 2, AccessMode::SingleNodeWriter));
    advance(&mut log, id, MoveStep::Switch { paths: [(data, "/new".into())].into() });
    let stored = log.state.host_volume(&data).unwrap();
    assert_eq!((stored.node_id, stored.mobility.moving), (node_id(1), None));
    assert!(stored.mobility.failure.as_ref().unwrap().message.contains("has another volume named data"));
}

/// Lets node 1 register with this volume, or with none.
fn report(log: &mut Log, volume: Option<&HostVolume>) {
    let mut description = testing::node(1).description();
    let listed =
        |volume: &HostVolume| (volume.name.clone(), NodeVolume { id: Some(volume.id), ..NodeVolume::default() });
    description.host_volumes.extend(volume.map(listed));
    log.apply(register_node(1, description));
}

fn adopt(log: &mut Log, volume: &HostVolume) -> Option<RejectionKind> {
    kind(&log.apply(Command::MoveVolumes(MoveVolumes::Adopt { volume: volume.clone().into() })).reply)
}

#[test]
fn a_volume_that_only_its_node_knows_is_listed_again_once() {
    let mut log = Log::of_cluster(1, crate::RULES);
    let data = volume(1, "data", 1, AccessMode::SingleNodeWriter);
    assert_eq!(adopt(&mut log, &data), Some(RejectionKind::Conflict), "the node does not list it");
    report(&mut log, Some(&data));
    assert_eq!(
        adopt(&mut log, &HostVolume { namespace: "gone".into(), ..data.clone() }),
        Some(RejectionKind::Conflict)
    );
    assert_eq!(adopt(&mut log, &data), None);
    assert_eq!(adopt(&mut log, &data), Some(RejectionKind::Conflict));
    log.register(using("db", "data", AccessMode::SingleNodeWriter, false), 1);
    assert_eq!(misfits(&log.place("db", 1, &[(11, 1)])), []);
}

#[test]
fn a_volume_that_was_deleted_without_its_node_is_not_listed_again_also_after_a_restore() {
    let mut log = Log::of_cluster(1, crate::RULES);
    let data = volume(1, "data", 1, AccessMode::SingleNodeWriter);
    make(&mut log, &data);
    report(&mut log, Some(&data));
    let saved = log.state.clone();
    step(&mut log, data.id, DeleteStep::Begin { force: true });
    assert_eq!(step(&mut log, data.id, DeleteStep::Abandon), Reply::Done);
    log.restore(&saved);
    assert!(log.state.host_volume(&data.id).is_none());
    report(&mut log, Some(&data));
    assert_eq!(adopt(&mut log, &data), Some(RejectionKind::Conflict));
    log.apply(Command::PurgeNode(PurgeNode { node_id: node_id(1), seed: 1 }));
    log.register_node(1);
    assert!(log.state.is_volume_abandoned(&data.id));
    make(&mut log, &data);
    assert!(!log.state.is_volume_abandoned(&data.id), "it was restored from the trash");
}

#[test]
fn the_outdated_record_of_one_namespace_does_not_hide_the_volume_of_another() {
    for (namespace, expected) in [("default", Some(RejectionKind::Conflict)), ("other", None)] {
        let mut log = Log::of_cluster(1, crate::RULES);
        let other = orch_model::namespace::NamespaceSpec::named(&"other".into());
        log.apply(Command::PutNamespace(PutNamespace { namespace: other.into() }));
        let old = volume(1, "data", 1, AccessMode::SingleNodeWriter);
        make(&mut log, &old);
        report(&mut log, Some(&old));
        let new = HostVolume { namespace: namespace.into(), ..volume(2, "data", 1, AccessMode::SingleNodeWriter) };
        report(&mut log, Some(&new));
        assert_eq!(adopt(&mut log, &new), expected);
        assert_eq!(log.state.host_volumes().count(), 1);
    }
}

#[test]
fn a_move_stops_a_failed_user_that_its_node_would_run_again() {
    let (mut log, _, id) = moving();
    let mut job = using("retried", "data", AccessMode::SingleNodeWriter, false);
    job.task_groups[0].reschedule_policy.get_or_insert_default().unlimited = Some(true);
    log.register(job, 2);
    log.place("retried", 2, &[(12, 1)]);
    log.report(12, ClientStatus::Failed);
    advance(&mut log, id, MoveStep::Stop { seed: 1 });
    assert!(log.alloc(12).desired.is_stop());
}

#[test]
fn a_node_is_not_collected_while_it_has_the_copy_of_a_move() {
    let (mut log, data, id) = moving();
    log.apply(Command::RaiseVersion(RaiseVersion { version: RULES }));
    advance(&mut log, id, MoveStep::Fail { message: "full".into() });
    log.silence(2, 1, NodeStatus::Down);
    let reap = Command::Reap(Reap { nodes: vec![node_id(2)], ..Reap::default() });
    log.apply(reap.clone());
    assert_eq!(log.state.node_count(), 2);
    let seen = log.state.last_index();
    log.apply(Command::MoveVolumes(MoveVolumes::Cleared { volume: data, node: node_id(2), seen }));
    log.apply(reap);
    assert_eq!(log.state.node_count(), 1);
}
