//! A CSI volume that is attached to a node, and taken from it again.

use orch_model::csi::{Attachment, AttachmentState, CsiAccess, CsiVolume};

use super::*;

/// `first` is the index of the first command.
pub(super) fn commands(first: u64) -> Vec<Command> {
    let volume = CsiVolume { fs_type: "ext4".into(), ..testing::csi_volume("disk", CsiAccess::SingleNodeWriter) };
    let description = Arc::new(recorded(&testing::node(9).csi_plugin()));
    let mut job = testing::job("stores", 1);
    job.task_groups[0].volumes.insert("disk".into(), testing::csi_request("disk", CsiAccess::SingleNodeWriter));
    let version = JobVersionKey { job: key("stores"), created: StateIndex(first + 2), version: 0 };
    let mut plan =
        Plan::new(PlanId::from_uuid(uuid(960)), EvalId::from_uuid(uuid(961)), version, StateIndex(first + 2));
    plan.placements = vec![Placement { index: 0, ..placement(962, 9) }];
    let key = volume.key.clone();
    let node_id = node_id(9);
    let epoch = StateIndex(first + 3);
    let asked =
        Attachment { volume: key.clone(), node_id, epoch, state: AttachmentState::Attaching, ..Attachment::default() };
    let attached = StepOutcome::Done { publish_context: Some([("device".into(), "sdb".into())].into()) };
    let id = AllocId::from_uuid(uuid(962));
    let client_status = ClientStatus::Complete;
    let ended = AllocUpdate { id, client_status, tasks: Arc::default(), health: None, services: None };
    vec![
        Command::RegisterNode(RegisterNode { node_id, description, server: RaftId(1), seed: 963 }),
        Command::ChangeCsiVolume(ChangeCsiVolume::Put(volume.into())),
        register(job, 961),
        Command::ApplyPlans(ApplyPlans { plans: vec![plan] }),
        Command::AdvanceAttachment(AdvanceAttachment::new(&asked, attached).into()),
        Command::UpdateAllocs(UpdateAllocs { updates: vec![(node_id, ended)], seed: 964 }),
        Command::ForceDetach(ForceDetach { volume: key, node_id, seed: 965 }),
        Command::ConfirmMounts(ConfirmMounts { node_id, restore: uuid(966) }),
    ]
}
