//! Rules 10: a host volume that only its node knows, and the owners of external volumes and snapshots.

use orch_model::csi::{CsiAccess, CsiVolume, VolumeKey};
use orch_state::commands::ReleaseAllocs;

use super::*;

pub(super) fn commands() -> Vec<Command> {
    let found = HostVolume { node_id: node_id(11), ..testing::host_volume(980, "found") };
    let mut description = recorded(&testing::node(11));
    description.host_volumes.insert(found.name.clone(), NodeVolume { id: Some(found.id), ..NodeVolume::default() });
    let register =
        RegisterNode { node_id: found.node_id, description: description.into(), server: RaftId(1), seed: 981 };
    let delete = |step| Command::DeleteHostVolume(DeleteHostVolume { id: found.id, step });
    let shared = testing::csi_volume("shared", CsiAccess::MultiNodeMultiWriter);
    let shared = CsiVolume { is_known_by_external_id: true, needs_growing: true, ..shared };
    let plugin_id = || shared.plugin_id.clone();
    let snapshot = |id| VolumeKey::new(&"default".into(), id);
    let claim =
        |id| ChangeCsiVolume::ClaimSnapshot { key: snapshot(id), plugin_id: plugin_id(), topologies: Vec::new() };
    let external = [
        ChangeCsiVolume::Share(shared.clone().into()),
        ChangeCsiVolume::Deleted(shared.key.clone()),
        claim("kept"),
        claim("deleted"),
        ChangeCsiVolume::ForgetSnapshot { key: snapshot("deleted"), plugin_id: plugin_id() },
    ];
    let stop = StopAlloc {
        alloc_id: AllocId::from_uuid(uuid(962)),
        no_shutdown_delay: false,
        reschedule: true,
        eval_id: EvalId::from_uuid(uuid(982)),
    };
    let mut commands = vec![
        Command::RaiseVersion(RaiseVersion { version: 10 }),
        Command::RegisterNode(register),
        Command::MoveVolumes(MoveVolumes::Adopt { volume: found.clone().into() }),
        delete(DeleteStep::Begin { force: true }),
        delete(DeleteStep::Abandon),
        Command::StopAlloc(stop),
        Command::ReleaseAllocs(ReleaseAllocs { allocs: vec![AllocId::from_uuid(uuid(962))] }),
    ];
    commands.extend(external.map(Command::ChangeCsiVolume));
    commands
}
