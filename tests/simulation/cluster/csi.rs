//! A storage system behind a CSI plugin, and the leader's calls to it.

use orch_model::csi::calls::CsiFailure;
use orch_model::csi::{Attachment, CsiAccess, VolumeKey};
use orch_model::job::TaskCsiPluginConfig;
use orch_state::csi_duties::Duty;

use super::*;
use crate::scenario::CsiAction;

pub(super) const PLUGIN_JOB: &str = "plugin";

/// The servers' `force_detach`.
const FORCE_AFTER: Nanos = Nanos::from_secs(10);

/// It attaches a disk to any number of nodes, as the specification allows. So only orch prevents a second writer.
#[derive(Debug, Default)]
pub(crate) struct Storage {
    /// The external IDs of the disks, by their names. A second request for a name returns the same disk.
    disks: BTreeMap<String, String>,
    /// External IDs with the nodes that they are attached to.
    attached: BTreeSet<(String, NodeId)>,
}

impl Storage {
    pub(crate) fn is_attached(&self, disk: &str, node: NodeId) -> bool {
        self.attached.contains(&(disk.to_owned(), node))
    }
}

impl Cluster {
    /// The job only declares the plugin: each node reports it as healthy.
    pub(super) fn register_plugin(&mut self) {
        let mut job = testing::job(PLUGIN_JOB, 0);
        let fences = self.has(Feature::FencingPlugin).then_some(true);
        let config = TaskCsiPluginConfig { id: "disks".into(), fences, ..Default::default() };
        job.task_groups[0].tasks[0].csi_plugin_config = Some(config);
        let register = RegisterJob::new(job, self.eval_id());
        self.apply(Command::RegisterJob(register.into()));
    }

    pub(super) fn act_on_csi_volume(&mut self, action: CsiAction) -> Option<String> {
        let key = VolumeKey::new(&self.random_tenant(), self.random_item(&jobs::VOLUMES)?);
        let mut line = format!("CSI volume {action:?} {key}");
        let change = match action {
            CsiAction::Create => {
                let mut volume = testing::csi_volume(&key.id, CsiAccess::SingleNodeWriter);
                volume.key = key;
                volume.name = self.random_item(&["a", "b", "c", "d"])?.into();
                let new_id = format!("vol-{}-{}", volume.name, self.now_ms);
                volume.external_id.clone_from(self.storage.disks.entry(volume.name.clone()).or_insert(new_id));
                line = format!("{line} as {}", volume.external_id);
                ChangeCsiVolume::Put(volume.into())
            }
            CsiAction::Deregister => ChangeCsiVolume::Forget { key, force: false },
            CsiAction::Delete => ChangeCsiVolume::BeginDelete(key),
        };
        self.propose(Command::ChangeCsiVolume(change), Proposer::User);
        Some(line)
    }

    /// A call can be refused, or time out before or after its effect.
    fn call_plugin(&mut self, effect: impl FnOnce(&mut Storage)) -> Result<(), CsiFailure> {
        if self.strikes(Feature::FailingPlugin, 30) {
            return Err(CsiFailure { message: "no effect".into(), is_final: self.chance(50) });
        }
        effect(&mut self.storage);
        if self.strikes(Feature::FailingPlugin, 30) { Err(CsiFailure::undecided("timeout")) } else { Ok(()) }
    }

    /// Follows the command that has closed a volume for its deletion.
    pub(super) fn delete_disk(&mut self, key: &VolumeKey) {
        let Some(volume) = self.state.csi_volume(key).filter(|volume| volume.deleting).cloned() else { return };
        invariants::disk_is_deleted(self, &volume);
        let change = match self.call_plugin(|storage| storage.disks.retain(|_, id| *id != volume.external_id)) {
            Ok(()) => ChangeCsiVolume::Deleted(key.clone()),
            Err(failure) if failure.is_final => ChangeCsiVolume::AbortDelete(key.clone()),
            Err(_) => return,
        };
        self.propose(Command::ChangeCsiVolume(change), Proposer::User);
    }

    pub(super) fn advance_attachments(&mut self) {
        // The real loop confirms its leadership before each call.
        if self.has_no_quorum() {
            return;
        }
        for attachment in self.state.moving_attachments().cloned().collect::<Vec<_>>() {
            if let Some(outcome) = self.carry_out_duty(&attachment) {
                let advance = AdvanceAttachment::new(&attachment, outcome);
                self.propose_for(LeaderTask::Attachments, Command::AdvanceAttachment(advance.into()));
            }
        }
    }

    fn carry_out_duty(&mut self, attachment: &Attachment) -> Option<StepOutcome> {
        let link = (self.state.csi_volume(&attachment.volume)?.external_id.clone(), attachment.node_id);
        let result = match self.state.duty(attachment, self.now().wall, FORCE_AFTER)? {
            Duty::Attach => self.call_plugin(|storage| storage.attached.extend([link])),
            Duty::Detach => self.call_plugin(|storage| storage.attached.retain(|other| *other != link)),
            Duty::Release if self.csi_mounts(attachment.node_id)?.contains_key(&attachment.volume) => return None,
            Duty::Release => self.call_plugin(|_| {}),
            Duty::Fence => {
                self.coverage.add("fenced node", 1);
                return Some(StepOutcome::Fenced { away_since: attachment.away_since });
            }
        };
        Some(result.map_or_else(StepOutcome::Failed, |()| StepOutcome::Done { publish_context: Some(BTreeMap::new()) }))
    }

    /// The volumes that a node has mounted, with their epochs; `None` if it does not answer.
    fn csi_mounts(&self, node: NodeId) -> Option<BTreeMap<&VolumeKey, StateIndex>> {
        let mounts = self.clients[self.connected(node)?].runs.values().flat_map(|run| &run.mounts);
        let volumes = mounts.filter_map(|mount| match mount {
            Mount::Csi { key, epoch, .. } => Some((key, *epoch)),
            Mount::Host(_) => None,
        });
        Some(volumes.collect())
    }

    pub(super) fn confirm_mounts(&mut self) {
        let Some(restore) = self.state.meta().restored.as_ref().map(|restored| restored.id) else { return };
        for node_id in self.state.unconfirmed_nodes().map(|node| node.id).collect::<Vec<_>>() {
            let is_known =
                |(key, epoch)| self.state.attachment(key, node_id).is_some_and(|attachment| attachment.epoch == epoch);
            if self.csi_mounts(node_id).is_some_and(|mounts| mounts.into_iter().all(is_known)) {
                let confirm = ConfirmMounts { node_id, restore };
                self.propose_for(LeaderTask::RestoredMounts, Command::ConfirmMounts(confirm));
            }
        }
    }

    /// The operator vouches for the machines that are off for good.
    pub(super) fn free_volumes_of_lost_nodes(&mut self) {
        let lost = self.clients.iter().filter(|client| client.is_lost && is_away(&self.state, client.node_id));
        let mut commands = Vec::new();
        for node_id in lost.map(|client| client.node_id) {
            for volume in self.state.attachments_on(node_id).map(|attachment| attachment.volume.clone()) {
                commands.push(Command::ForceDetach(ForceDetach { volume, node_id, seed: self.seed.next_u64() }));
            }
            if self.state.unconfirmed_nodes().any(|node| node.id == node_id) {
                commands.push(Command::PurgeNode(PurgeNode { node_id, seed: self.seed.next_u64() }));
            }
        }
        commands.into_iter().for_each(|command| self.propose(command, Proposer::User));
    }
}
