//! CSI volumes and their attachments, step by step. The scheduler's tests have a simulation with faults.

use orch_model::Nanos;
use orch_model::csi::AttachmentState::{Attached, Attaching, Detaching, Releasing};
use orch_model::csi::CsiAccess::{MultiNodeMultiWriter, MultiNodeSingleWriter, SingleNodeWriter};
use orch_model::csi::calls::CsiFailure;
use orch_model::csi::{Attachment, AttachmentState, CsiAccess, CsiVolume, ExternalKey, VolumeKey};
use orch_model::job::TaskCsiPluginConfig;
use orch_model::plan::Misfit;

use super::*;
use crate::RULES_WITH_CSI;

const FORCE_AFTER: Nanos = Nanos::from_secs(30);

fn data() -> VolumeKey {
    VolumeKey::new(&"default".into(), "data")
}

fn done() -> StepOutcome {
    StepOutcome::Done { publish_context: Some([("device".into(), "sdb".into())].into()) }
}

fn user(id: &str, access: CsiAccess) -> Job {
    let mut job = testing::job(id, 4);
    job.task_groups[0].volumes.insert("data".into(), testing::csi_request("data", access));
    job
}

fn plugin_job(fences: Option<bool>) -> Job {
    let mut job = testing::job("plugin", 1);
    let config = TaskCsiPluginConfig { id: "disks".into(), fences, ..Default::default() };
    job.task_groups[0].tasks[0].csi_plugin_config = Some(config);
    job
}

impl Log {
    /// Two nodes with the plugin, and allocation 11 of `job` on the first.
    fn using(volume: CsiVolume, job: Job) -> Self {
        let mut log = Self::default();
        log.apply(Command::FormCluster(FormCluster {
            cluster_id: orch_model::ids::ClusterId::default(),
            version: RULES,
        }));
        for number in [1, 2] {
            log.apply(register_node(number, testing::node(number).csi_plugin().description()));
        }
        assert_eq!(log.change_volume(ChangeCsiVolume::Put(volume.into())), "");
        log.register(job, 1);
        assert_eq!(refused(&log.place("db", 1, &[(11, 1)])), []);
        log
    }

    fn with_writer() -> Self {
        Self::using(testing::csi_volume("data", SingleNodeWriter), user("db", SingleNodeWriter))
    }

    /// The message of the rejection, if there is one.
    fn change_volume(&mut self, change: ChangeCsiVolume) -> String {
        if let Reply::Rejected(rejection) = self.apply(Command::ChangeCsiVolume(change)).reply {
            rejection.message
        } else {
            String::new()
        }
    }

    pub(super) fn add_namespace(&mut self, name: &str) {
        let namespace = orch_model::namespace::NamespaceSpec { name: name.into(), ..Default::default() };
        self.apply(Command::PutNamespace(PutNamespace { namespace: namespace.into() }));
    }

    fn owner(&self, data: &ExternalKey) -> String {
        self.state.csi_owner(data).map(|owner| owner.namespace.to_string()).unwrap_or_default()
    }

    fn attachment(&self, node: u32) -> Attachment {
        (**self.state.attachment(&data(), node_id(node)).unwrap()).clone()
    }

    /// The states of the attachments on both nodes.
    fn states(&self) -> [Option<AttachmentState>; 2] {
        [1, 2].map(|node| self.state.attachment(&data(), node_id(node)).map(|attachment| attachment.state))
    }

    fn answer(&mut self, asked: &Attachment, outcome: StepOutcome) {
        self.apply(Command::AdvanceAttachment(AdvanceAttachment::new(asked, outcome).into()));
    }

    fn step(&mut self, node: u32) {
        self.answer(&self.attachment(node), done());
    }

    fn replace(&mut self, previous: u128, id: u128, node: u32) {
        let mut plan = self.plan("db", id);
        plan.placements = vec![Placement { previous: Some(alloc_id(previous)), ..placement(id, 0, node) }];
        assert_eq!(refused(&self.commit(plan)), []);
    }

    fn lose_first_node(&mut self) {
        self.silence(1, self.state.node(&node_id(1)).unwrap().session.epoch, NodeStatus::Down);
    }

    fn force_detach(&mut self) -> Applied {
        self.apply(Command::ForceDetach(ForceDetach { volume: data(), node_id: node_id(1), seed: 5 }))
    }
}

#[test]
fn a_replacement_gets_the_volume_only_after_each_step_of_the_release() {
    let mut log = Log::with_writer();
    log.step(1);
    log.replace(11, 12, 2);
    assert_eq!(log.states(), [Some(Attached), None]);
    log.report(11, ClientStatus::Failed);
    for expected in [[Some(Releasing), None], [Some(Detaching), None]] {
        assert_eq!(log.states(), expected);
        log.step(1);
    }
    assert_eq!((log.states(), log.attachment(2).external_node_id.as_str()), ([None, Some(Attaching)], "node-2"));
}

#[test]
fn a_replacement_on_the_same_node_takes_the_attachment_over() {
    let mut log = Log::with_writer();
    log.step(1);
    let before = log.attachment(1);
    log.replace(11, 12, 1);
    log.report(11, ClientStatus::Complete);
    assert_eq!(log.attachment(1), before);
}

#[test]
fn a_concurrent_plan_cannot_add_a_second_writer() {
    let mut log = Log::with_writer();
    log.register(user("rival", SingleNodeWriter), 2);
    assert_eq!(refused(&log.place("rival", 2, &[(21, 2)])), [(0, Misfit::Volume)]);

    let mut log = Log::using(testing::csi_volume("data", MultiNodeMultiWriter), user("db", MultiNodeMultiWriter));
    assert_eq!(refused(&log.place("db", 2, &[(12, 2)])), []);
    assert_eq!(log.states(), [Some(Attaching); 2]);
}

#[test]
fn a_node_that_only_reads_on_frees_the_place_of_the_writer() {
    let mut log = Log::using(testing::csi_volume("data", MultiNodeSingleWriter), user("db", MultiNodeSingleWriter));
    let mut reader = user("reader", MultiNodeSingleWriter);
    reader.task_groups[0].volumes.values_mut().for_each(|request| request.read_only = true);
    log.register(reader, 2);
    log.place("reader", 2, &[(21, 1)]);
    log.step(1);
    log.replace(11, 12, 2);
    assert_eq!(log.states(), [Some(Attached), None]);
    log.report(11, ClientStatus::Complete);
    assert_eq!(log.states(), [Some(Attached), Some(Attaching)]);
}

#[test]
fn a_call_without_an_answer_is_repeated_before_its_opposite() {
    let mut log = Log::with_writer();
    log.report(11, ClientStatus::Complete);
    log.answer(&log.attachment(1), StepOutcome::Failed(CsiFailure::undecided("timeout")));
    assert_eq!((log.states()[0], log.attachment(1).failure.as_str()), (Some(Attaching), "timeout"));
    log.answer(&log.attachment(1), StepOutcome::Failed(CsiFailure::refused("no such node")));
    assert_eq!((log.states()[0], log.attachment(1).failure.as_str()), (Some(Detaching), ""));
}

#[test]
fn answers_about_another_epoch_or_step_are_ignored() {
    let mut log = Log::with_writer();
    let first = log.attachment(1);
    log.step(1);
    log.report(11, ClientStatus::Complete);
    log.answer(&first, done());
    assert_eq!(log.states()[0], Some(Releasing));
    (0..2).for_each(|_| log.step(1));
    log.place("db", 2, &[(12, 1)]);
    log.answer(&first, done());
    assert_eq!(log.states()[0], Some(Attaching));
}

#[test]
fn a_silent_node_is_fenced_by_the_storage_or_by_its_own_promise() {
    let fence = |needs_attaching, fences, stop_after: Option<i64>| {
        let mut job = user("db", SingleNodeWriter);
        job.task_groups[0].disconnect.get_or_insert_default().stop_on_client_after = stop_after.map(Nanos::from_secs);
        let stopped = job.task_groups[0].stopped_after_loss();
        let mut log = Log::using(CsiVolume { needs_attaching, ..testing::csi_volume("data", SingleNodeWriter) }, job);
        log.register(plugin_job(fences), 2);
        log.step(1);
        assert_eq!(log.state.fence_time(&log.attachment(1), FORCE_AFTER), None, "the node responds");
        log.lose_first_node();
        let after = log.state.fence_time(&log.attachment(1), FORCE_AFTER).map(|at| Nanos(at.0 - log.state.now().0));
        (after, stopped)
    };
    assert_eq!(
        [Some(true), Some(false), None].map(|fences| fence(true, fences, None).0),
        [Some(FORCE_AFTER), None, None]
    );
    assert_eq!(fence(false, Some(true), None).0, None);
    let (after, stopped) = fence(true, None, Some(100));
    assert!(after == stopped && after > Some(Nanos::from_secs(100)), "{after:?}");
}

#[test]
fn a_task_of_a_driver_plugin_makes_no_promise_to_stop() {
    let mut job = user("db", SingleNodeWriter);
    job.task_groups[0].disconnect.get_or_insert_default().stop_on_client_after = Some(Nanos::from_secs(100));
    let mark = format!("driver.{}.external", job.task_groups[0].tasks[0].driver);
    let mut log =
        Log::using(CsiVolume { needs_attaching: false, ..testing::csi_volume("data", SingleNodeWriter) }, job);
    let alloc = log.state.users_of_attachment(&log.attachment(1)).next().unwrap().clone();
    assert!(log.state.enforced_stop(&alloc).is_some());
    log.apply(register_node(1, testing::node(1).csi_plugin().attribute(&mark, "true").description()));
    assert_eq!(log.state.enforced_stop(&alloc), None);
}

#[test]
fn a_fence_does_not_hold_against_a_node_that_has_returned() {
    let mut log = Log::with_writer();
    log.step(1);
    log.report(11, ClientStatus::Complete);
    log.lose_first_node();
    let silent = log.attachment(1);
    log.apply(register_node(1, testing::node(1).csi_plugin().description()));
    log.answer(&silent, StepOutcome::Fenced { away_since: silent.away_since });
    assert_eq!(log.states()[0], Some(Releasing));
}

#[test]
fn an_operator_detaches_a_used_volume_only_from_a_silent_node() {
    let mut log = Log::with_writer();
    log.step(1);
    assert_eq!(rejected(&log.force_detach()), Some(RejectionKind::Conflict));
    log.lose_first_node();
    assert_eq!(rejected(&log.force_detach()), None);
    assert_eq!((log.states()[0], log.alloc(11).client_status), (Some(Detaching), ClientStatus::Lost));
}

#[test]
fn a_volume_is_deleted_only_without_users_and_attachments_and_gets_none_then() {
    let mut log = Log::with_writer();
    log.step(1);
    let removals = || [ChangeCsiVolume::BeginDelete(data()), ChangeCsiVolume::Forget { key: data(), force: false }];
    for change in removals().into_iter().chain([ChangeCsiVolume::Forget { key: data(), force: true }]) {
        assert!(log.change_volume(change).starts_with("volume in use: data, by allocation"));
    }
    log.report(11, ClientStatus::Complete);
    for change in removals() {
        assert!(log.change_volume(change).starts_with("volume in use: data, releasing on node"));
    }
    (0..2).for_each(|_| log.step(1));
    assert_eq!(log.change_volume(ChangeCsiVolume::BeginDelete(data())), "");
    assert_eq!(refused(&log.place("db", 2, &[(12, 1)])), [(0, Misfit::Volume)]);
    log.change_volume(ChangeCsiVolume::AbortDelete(data()));
    assert_eq!(refused(&log.place("db", 3, &[(13, 1)])), []);

    log.report(13, ClientStatus::Complete);
    assert_eq!(log.change_volume(ChangeCsiVolume::Forget { key: data(), force: true }), "");
    assert_eq!((log.states(), log.state.csi_volumes().count()), ([None; 2], 0));
}

#[test]
fn a_volume_keeps_the_capability_that_is_in_use() {
    let mut log = Log::with_writer();
    let mut offer = |access| log.change_volume(ChangeCsiVolume::Put(testing::csi_volume("data", access).into()));
    assert!(offer(CsiAccess::MultiNodeReaderOnly).contains("needs the capability single-node-writer"));
    assert_eq!(offer(MultiNodeMultiWriter), "");
}

#[test]
fn a_disk_with_one_writer_has_one_id_for_ever() {
    let mut log = Log::with_writer();
    let mut put = |id, external_id: &str| {
        let volume = CsiVolume { external_id: external_id.into(), ..testing::csi_volume(id, SingleNodeWriter) };
        log.change_volume(ChangeCsiVolume::Put(volume.into()))
    };
    assert!(put("alias", "vol-data").contains("already registered as \"data\""));
    assert!(put("data", "vol-other").contains("cannot change"));
    assert_eq!(put("data", "vol-data"), "");
}

#[test]
fn only_an_operator_skips_a_detach_that_the_controller_refuses() {
    let mut log = Log::with_writer();
    log.step(1);
    log.replace(11, 12, 2);
    log.report(11, ClientStatus::Complete);
    log.step(1);
    log.force_detach();
    log.answer(&log.attachment(1), StepOutcome::Failed(CsiFailure::refused("host not found")));
    assert_eq!(log.states(), [Some(Detaching), None]);
    log.force_detach();
    assert_eq!(log.states(), [None, Some(Attaching)]);
}

/// A volume for many writers on the external volume `vol-media`, which its context does not identify.
fn media(namespace: &str, id: &str) -> Box<CsiVolume> {
    let key = VolumeKey::new(&namespace.into(), id);
    let context = [("array".into(), key.to_string())].into();
    Box::new(CsiVolume { key, context, ..testing::csi_volume("media", MultiNodeMultiWriter) })
}

#[test]
fn an_external_volume_belongs_to_the_first_namespace_until_it_is_deleted_or_handed_over() {
    use ChangeCsiVolume::{BeginDelete, Deleted, Forget, Put, Share};
    let mut log = Log::with_writer();
    log.add_namespace("other");
    let first = media("default", "media");
    let second = media("other", "media");
    let external = first.external_key();
    let forget = |key: &VolumeKey| Forget { key: key.clone(), force: false };
    assert_eq!(log.change_volume(Put(first.clone())), "");
    assert!(log.change_volume(Put(second.clone())).contains("belongs to another namespace"));

    assert_eq!(log.change_volume(Share(second.clone())), "");
    assert_eq!((log.change_volume(Put(second.clone())).as_str(), log.owner(&external).as_str()), ("", "default"));
    assert!(log.change_volume(BeginDelete(second.key.clone())).contains("also registered in another namespace"));

    for volume in [&first, &second] {
        assert_eq!(log.change_volume(forget(&volume.key)), "");
    }
    assert!(log.change_volume(Put(second.clone())).contains("belongs to another namespace"));
    assert_eq!((log.change_volume(Share(second.clone())).as_str(), log.owner(&external).as_str()), ("", "other"));
    assert_eq!((log.change_volume(Deleted(second.key.clone())).as_str(), log.owner(&external).as_str()), ("", ""));
}

#[test]
fn a_context_tells_only_volumes_of_earlier_rules_apart() {
    let mut log = Log::default();
    let form = FormCluster { cluster_id: orch_model::ids::ClusterId::default(), version: RULES_WITH_CSI };
    log.apply_under(RULES_WITH_CSI, Command::FormCluster(form));
    log.add_namespace("other");
    let single = |namespace, id| {
        let capabilities = testing::csi_volume(id, SingleNodeWriter).capabilities;
        ChangeCsiVolume::Put(CsiVolume { capabilities, ..*media(namespace, id) }.into())
    };
    for namespace in ["other", "default"] {
        assert_eq!(
            rejected(&log.apply_under(RULES_WITH_CSI, Command::ChangeCsiVolume(single(namespace, "old")))),
            None
        );
    }
    assert_eq!(log.change_volume(single("default", "old")), "");
    assert_eq!(log.owner(&media("default", "old").external_key()), "other");
    assert!(log.change_volume(single("other", "new")).contains("could get two writers"));
}

#[test]
fn a_snapshot_belongs_to_the_namespace_that_has_made_it() {
    let mut log = Log::with_writer();
    let key = |namespace: &str| VolumeKey::new(&namespace.into(), "monday");
    let claim = |namespace| ChangeCsiVolume::ClaimSnapshot {
        key: key(namespace),
        plugin_id: "disks".into(),
        topologies: Vec::new(),
    };
    assert_eq!(log.change_volume(claim("default")), "");
    assert!(log.change_volume(claim("other")).contains("belongs to another namespace"));
    log.change_volume(ChangeCsiVolume::ForgetSnapshot { key: key("default"), plugin_id: "disks".into() });
    assert_eq!(log.owner(&ExternalKey::snapshot("disks", "monday")), "");
}

#[test]
fn an_owner_outlasts_a_restore_of_an_earlier_backup() {
    let mut log = Log::with_writer();
    let parts = restore::backup(&log.state, 5, 1);
    let volume = media("default", "media");
    log.change_volume(ChangeCsiVolume::Put(volume.clone()));
    log.change_volume(ChangeCsiVolume::Forget { key: volume.key.clone(), force: false });
    assert_eq!(log.apply(parts[0].clone()).reply, Reply::Done);
    assert_eq!(log.owner(&volume.external_key()), "default");
}

#[test]
fn after_a_restore_only_a_plugin_that_fences_keeps_unknown_writers_away() {
    for fences in [None, Some(true)] {
        let mut log = Log::with_writer();
        log.register(plugin_job(fences), 2);
        log.step(1);
        log.restore_under_rules_10(&log.state.clone());
        let writer = log.state.possible_writer(&log.attachment(1)).map(|node| node.id);
        assert_eq!(writer, fences.is_none().then(|| node_id(2)));
    }
}

#[test]
fn a_restore_brings_back_a_deregistered_volume_but_none_that_was_deleted_or_handed_over() {
    use ChangeCsiVolume::{Deleted, Forget, Put, Share};
    let own = media("default", "media");
    let other = media("other", "media");
    let forget = |volume: &CsiVolume| Forget { key: volume.key.clone(), force: false };
    for (changes, owner) in [
        (vec![forget(&own)], "default"),
        (vec![Deleted(own.key.clone())], ""),
        (vec![forget(&own), Share(other.clone()), forget(&other)], "other"),
    ] {
        let mut log = Log::with_writer();
        log.add_namespace("other");
        log.change_volume(Put(own.clone()));
        let saved = log.state.clone();
        changes.into_iter().for_each(|change| assert_eq!(log.change_volume(change), ""));
        log.restore(&saved);
        assert_eq!(log.owner(&own.external_key()), owner);
        assert_eq!(log.state.csi_volume(&own.key).is_some(), owner == "default");
    }
}

#[test]
fn a_restore_replaces_a_user_whose_attachment_is_being_released() {
    let mut log = Log::with_writer();
    log.step(1);
    let saved = log.state.clone();
    log.report(11, ClientStatus::Lost);
    log.restore_under_rules_10(&saved);
    assert_eq!(log.states(), [Some(Releasing), None]);
    assert!(log.alloc(11).desired.is_stop());
}
