//! CSI volumes in scenario files.

use orch_model::csi::{CsiAccess, CsiVolume, PluginReport, Topology};
use orch_model::job::VolumeRequest;
use orch_model::testing::{csi_plugin, csi_request, csi_volume};
use orch_state::commands::{AdvanceAttachment, ChangeCsiVolume, StepOutcome};
use orch_state::{Command, Reply};

use crate::world::{World, number_of};

/// The access mode whose name ends in one of the words; by default, one writer on one node.
fn access(words: &[&str]) -> CsiAccess {
    let is_named = |mode: &CsiAccess| words.iter().any(|word| mode.as_str().ends_with(word));
    CsiAccess::ALL.into_iter().find(is_named).unwrap_or_default()
}

fn value<'a>(words: &[&'a str], key: &str) -> Option<&'a str> {
    words.iter().find_map(|word| word.strip_prefix(key)?.strip_prefix(':'))
}

fn zone(words: &[&str]) -> Option<Topology> {
    value(words, "zone").map(|zone| [("zone".into(), zone.into())].into())
}

/// The plugin that `zone:a+max:2+sick` describes.
pub(crate) fn plugin(text: &str) -> PluginReport {
    let words = text.split('+').collect::<Vec<_>>();
    let mut report = csi_plugin("external");
    report.healthy = !words.contains(&"sick");
    report.node.topology = zone(&words).unwrap_or_default();
    report.node.max_volumes = value(&words, "max").map_or(0, |max| max.parse().unwrap());
    report
}

/// The request that `data+multi-writer+per_alloc+ro` describes.
pub(crate) fn request(text: &str) -> VolumeRequest {
    let words: Vec<_> = text.split('+').collect();
    let per_alloc = words.contains(&"per_alloc");
    let read_only = words.contains(&"ro");
    VolumeRequest { per_alloc, read_only, ..csi_request(words[0], access(&words[1..])) }
}

impl World {
    pub(crate) fn put_csi_volume(&mut self, volume: CsiVolume) {
        assert_eq!(self.apply(Command::ChangeCsiVolume(ChangeCsiVolume::Put(volume.into()))).reply, Reply::Done);
    }

    pub(crate) fn make_csi_volume(&mut self, id: &str, words: &[&str]) {
        self.put_csi_volume(CsiVolume {
            topologies: zone(words).into_iter().collect(),
            ..csi_volume(id, access(words))
        });
    }

    /// Lets all calls about attachments succeed. Returns a line for each.
    pub(crate) fn plugins_obey(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        let next = |world: &Self| world.state.moving_attachments().next().cloned();
        while let Some(it) = next(self) {
            lines.push(format!("{} {} on node {}", it.state.as_str(), it.volume.id, number_of(&it.node_id)));
            let done = StepOutcome::Done { publish_context: Some([].into()) };
            self.apply(Command::AdvanceAttachment(AdvanceAttachment::new(&it, done).into()));
        }
        lines
    }
}
