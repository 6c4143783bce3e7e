//! `orch volume init`.

use std::path::PathBuf;

use super::VolumeKind;
use crate::commands::spec_file;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

/// Works with a development agent.
const EXAMPLE: &str = r#"# A host volume: a directory on one node that jobs request by name.
# Create it with `orch volume create volume.hcl`.
name = "example"
type = "host"

# The plugin that creates the directory.
plugin_id = "mkdir"

# The node. By default, any node that meets the constraints.
# node_id = "5f0c7a1e-9b3d-4c55-8f0a-2d7b1c6e4a90"

# The node pool.
# node_pool = "default"

# The ways to use the volume. Jobs must request exactly one of these combinations.
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}

# Requirements for the node.
constraint {
  attribute = "${attr.kernel.name}"
  value     = "linux"
}

# Parameters of the plugin.
parameters {
  mode = "0755"
}
"#;

const JSON: &str = r#"{
  "name": "example",
  "type": "host",
  "plugin_id": "mkdir",
  "capability": [{ "access_mode": "single-node-writer", "attachment_mode": "file-system" }]
}
"#;

const CSI_EXAMPLE: &str = r#"# A volume of a CSI plugin. Create it with `orch volume create volume.hcl`.
type = "csi"

# The `source` in jobs.
id = "example"

# The name under which the plugin creates it.
name = "example"

# The `id` in the plugin's `csi_plugin` block; see `orch plugin status`.
plugin_id = "example"

# For `orch volume register`: the ID of an existing volume in the storage.
# external_id = "vol-1234"

# A larger value expands the volume.
capacity_min = "1GiB"

# The most that jobs may ask for.
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}

# The plugin's documentation names its keys.
# parameters { type = "ssd" }
# secrets { password = "..." }
"#;

const CSI_JSON: &str = r#"{
  "type": "csi",
  "id": "example",
  "name": "example",
  "plugin_id": "example",
  "capacity_min": "1GiB",
  "capability": [{ "access_mode": "single-node-writer", "attachment_mode": "file-system" }]
}
"#;

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeInitArgs {
    /// File to write; it must not exist
    #[arg(default_value = "volume.hcl", default_value_if("json", "true", "volume.json"))]
    path: PathBuf,
    /// Write JSON, by default to volume.json
    #[arg(long)]
    json: bool,
    /// Volume type
    #[arg(long = "type", value_name = "type", default_value = "host")]
    kind: VolumeKind,
}

pub(super) fn run(args: &VolumeInitArgs) -> CommandResult {
    let (hcl, json) = match args.kind {
        VolumeKind::Host => (EXAMPLE, JSON),
        VolumeKind::Csi => (CSI_EXAMPLE, CSI_JSON),
    };
    spec_file::write_example(&args.path, if args.json { json } else { hcl })?;
    terminal::line(format!("Example volume specification written to {}", args.path.display()));
    Ok(SUCCESS)
}

#[cfg(test)]
mod tests {
    use orch_hcl::Source;
    use orch_render::volume_file::{VolumeSpec, decode};

    use super::*;

    #[test]
    fn the_examples_are_valid_volumes() {
        let read = |name: &str, text: &str| decode(Source::new(name, text)).unwrap();
        assert_eq!(read("volume.hcl", CSI_EXAMPLE), read("volume.json", CSI_JSON));
        let VolumeSpec::Host(volume) = read("volume.hcl", EXAMPLE) else { panic!("it is a CSI volume") };
        assert_eq!((volume.name.as_str(), volume.plugin_id.as_str()), ("example", "mkdir"));
        assert_eq!(volume.requested_capabilities[0].access_mode, "single-node-writer");
        assert_eq!(volume.constraints[0].l_target, "${attr.kernel.name}");
        assert_eq!(volume.parameters["mode"], "0755");
    }
}
