//! A host volume whose first move fails, and whose second succeeds.

use orch_model::HostVolume;
use orch_model::volume::{Mobility, VolumeState};

use super::*;

/// `first` is the index of the first command.
pub(super) fn commands(first: u64) -> Vec<Command> {
    let source = node_id(9);
    let target = node_id(10);
    let mobility = Mobility { migrate: true, ..Mobility::default() };
    let volume = HostVolume { node_id: source, mobility, ..testing::host_volume(970, "moves") };
    let put =
        |state| Command::PutHostVolume(Box::new(PutHostVolume { volume: HostVolume { state, ..volume.clone() } }));
    let description = Arc::new(recorded(&testing::node(10)));
    let begin = MoveVolumes::Begin { volumes: vec![volume.id], target, is_of_drain: true };
    let advance = |offset, step| MoveVolumes::Advance { id: StateIndex(first + offset), step };
    let moves = [
        MoveVolumes::Refuse { volumes: vec![volume.id], message: "no room".into() },
        begin.clone(),
        advance(4, MoveStep::Fail { message: "the disk is full".into() }),
        begin,
        advance(6, MoveStep::Stop { seed: 971 }),
        advance(6, MoveStep::Switch { paths: [(volume.id, "/moved".into())].into() }),
        MoveVolumes::Cleared { volume: volume.id, node: source, seen: StateIndex(first + 8) },
        MoveVolumes::Found { volume: volume.id, node: source },
    ];
    let register = Command::RegisterNode(RegisterNode { node_id: target, description, server: RaftId(1), seed: 972 });
    [register, put(VolumeState::Pending), put(VolumeState::Ready)]
        .into_iter()
        .chain(moves.map(Command::MoveVolumes))
        .collect()
}
