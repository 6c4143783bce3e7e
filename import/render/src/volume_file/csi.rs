//! Decodes the specifications of CSI volumes.

use orch_api::csi::{CsiTopology, CsiTopologyRequest, CsiVolume};
use orch_hcl::BodyReader;
use orch_model::job::CsiMountOptions;

use super::{capabilities, size};

pub(super) fn fields(body: &mut BodyReader<'_>) -> CsiVolume {
    let mut text = |key: &str| body.opt_string(key).unwrap_or_default();
    let mut volume = CsiVolume {
        id: text("id"),
        name: text("name"),
        namespace: text("namespace"),
        plugin_id: text("plugin_id"),
        external_id: text("external_id"),
        snapshot_id: text("snapshot_id"),
        clone_id: text("clone_id"),
        ..CsiVolume::default()
    };
    // Files for Nomad 1.0 have these keys instead of `capability`. Later versions ignore them, too.
    let _outdated = [text("access_mode"), text("attachment_mode")];
    volume.requested_capacity_min = size(body, "capacity_min");
    volume.requested_capacity_max = size(body, "capacity_max");
    volume.requested_capabilities = capabilities(body);
    let mut map = |key: &str| body.opt_string_map_or_block(key).unwrap_or_default();
    (volume.secrets, volume.parameters, volume.context) = (map("secrets"), map("parameters"), map("context"));
    volume.mount_options = within(body, "mount_options", |inside| CsiMountOptions {
        fs_type: inside.opt_string("fs_type").unwrap_or_default(),
        mount_flags: inside.opt_string_list("mount_flags").unwrap_or_default(),
    });
    volume.requested_topologies = within(body, "topology_request", |inside| CsiTopologyRequest {
        required: within(inside, "required", topologies).unwrap_or_default(),
        preferred: within(inside, "preferred", topologies).unwrap_or_default(),
    });
    volume
}

fn within<T>(body: &mut BodyReader<'_>, kind: &str, read: impl FnOnce(&mut BodyReader<'_>) -> T) -> Option<T> {
    let block = body.at_most_one(kind)?;
    let mut inside = block.reader();
    let value = read(&mut inside);
    inside.finish();
    Some(value)
}

fn topologies(body: &mut BodyReader<'_>) -> Vec<CsiTopology> {
    let mut places = Vec::new();
    for block in body.blocks("topology") {
        let mut inside = block.reader();
        places.push(CsiTopology { segments: inside.opt_string_map_or_block("segments").unwrap_or_default() });
        inside.finish();
    }
    places
}
