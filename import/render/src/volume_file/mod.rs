//! Decodes volume specifications.

mod csi;

use anyhow::bail;
use orch_api::HostVolume;
use orch_api::csi::CsiVolume;
use orch_api::volume::HostVolumeCapability;
use orch_hcl::{BodyReader, Source};
use orch_model::job::Constraint;

use crate::hcl1::decode_hcl;

/// The contents of a volume's file.
#[derive(Debug, PartialEq)]
pub enum VolumeSpec {
    Host(Box<HostVolume>),
    Csi(Box<CsiVolume>),
}

/// Decodes a volume specification.
pub fn decode(source: Source) -> anyhow::Result<VolumeSpec> {
    let name = source.name().to_owned();
    decode_hcl(source, |body| match body.opt_string("type").unwrap_or_default().to_lowercase().as_str() {
        "host" => Ok(VolumeSpec::Host(Box::new(fields(body)))),
        "csi" => Ok(VolumeSpec::Csi(Box::new(csi::fields(body)))),
        // Before any error about the keys of one type.
        "" => bail!("{name}: a volume file needs `type = \"host\"` or `type = \"csi\"`"),
        other => bail!("{name}: unknown volume type {other:?}; use \"host\" or \"csi\""),
    })
}

impl VolumeSpec {
    /// The volume of a translation.
    pub fn of(volume: &orch_import::Volume) -> anyhow::Result<Self> {
        decode(Source::new(format!("{}.volume.hcl", volume.name), &volume.text))
    }
}

fn fields(body: &mut BodyReader<'_>) -> HostVolume {
    let mut text = |key: &str| body.opt_string(key).unwrap_or_default();
    let mut volume = HostVolume {
        id: text("id"),
        name: text("name"),
        namespace: text("namespace"),
        plugin_id: text("plugin_id"),
        node_id: text("node_id"),
        node_pool: text("node_pool"),
        host_path: text("host_path"),
        ..HostVolume::default()
    };
    volume.requested_capacity_min_bytes = size(body, "capacity_min");
    volume.requested_capacity_max_bytes = size(body, "capacity_max");
    volume.capacity_bytes = size(body, "capacity");
    volume.migrate = body.opt_bool("migrate").unwrap_or(false);
    volume.parameters = body.opt_string_map_or_block("parameters").unwrap_or_default();
    volume.requested_capabilities = capabilities(body);
    for block in body.blocks("constraint") {
        let mut inside = block.reader();
        let mut text = |key: &str| inside.opt_string(key).unwrap_or_default();
        let l_target = text("attribute");
        let operand = text("operator");
        let r_target = text("value");
        volume.constraints.push(Constraint { l_target, r_target, operand });
        inside.finish();
    }
    volume
}

fn capabilities(body: &mut BodyReader<'_>) -> Vec<HostVolumeCapability> {
    let mut all = Vec::new();
    for block in body.blocks("capability") {
        let mut inside = block.reader();
        let access_mode = inside.require_string("access_mode").unwrap_or_default();
        let attachment_mode = inside.require_string("attachment_mode").unwrap_or_default();
        all.push(HostVolumeCapability { attachment_mode, access_mode });
        inside.finish();
    }
    all
}

/// Reads a size: a number of bytes, or one with a unit such as `10GiB`. 0 if the key is missing.
fn size(body: &mut BodyReader<'_>, key: &str) -> u64 {
    let Some(text) = body.opt_string(key) else { return 0 };
    orch_hcl::size::parse(&text).unwrap_or_else(|| {
        body.error(body.place_of(key), format!("{text:?} is not a size: use a number of bytes, or a unit as in 10GiB"));
        0
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(source: Source) -> anyhow::Result<HostVolume> {
        let VolumeSpec::Host(volume) = super::decode(source)? else { bail!("it is a CSI volume") };
        Ok(*volume)
    }

    fn csi(name: &str, text: &str) -> CsiVolume {
        let VolumeSpec::Csi(volume) = super::decode(Source::new(name, text)).unwrap() else { panic!("{text}") };
        *volume
    }

    #[test]
    fn a_csi_volume_has_its_own_keys() {
        let text = r#"type = "csi"
            mount_options { fs_type = "ext4", mount_flags = ["noatime"] }
            secrets { password = "a" }
            context = { server = "nas" }
            topology_request { required { topology { segments { "example.com/zone" = "a" } } } }"#;
        let volume = csi("volume.hcl", text);
        assert_eq!(volume.mount_options.unwrap().mount_flags, ["noatime"]);
        assert_eq!((volume.secrets["password"].as_str(), volume.context["server"].as_str()), ("a", "nas"));
        assert_eq!(volume.requested_topologies.unwrap().required[0].segments["example.com/zone"], "a");
    }

    #[test]
    fn keys_may_be_quoted_and_commas_are_optional_as_in_hcl_1() {
        let text = "type = \"host\"\nname = \"x\"\nparameters { \"a.b\" = 1 }\ncapability { access_mode = \"a\", \
                    attachment_mode = \"b\" }\ncapability { access_mode = \"c\" attachment_mode = \"d\" }";
        let volume = decode(Source::new("volume.hcl", text)).unwrap();
        assert_eq!(volume.parameters["a.b"], "1");
        let modes: Vec<&str> =
            volume.requested_capabilities.iter().map(|capability| capability.access_mode.as_str()).collect();
        assert_eq!(modes, ["a", "c"]);
    }

    #[test]
    fn errors_name_the_wrong_key() {
        for (text, key) in [
            ("name = \"x\"", "type"),
            ("type = \"csi\"\nhost_path = \"/\"", "host_path"),
            ("type = \"host\"\nnam = \"x\"", "nam"),
            ("type = \"host\"\ncapacity_min = \"many\"", "capacity_min"),
            ("type = \"host\"\ncapability {}", "access_mode"),
        ] {
            let error = decode(Source::new("volume.hcl", text)).unwrap_err().to_string();
            assert!(error.contains(key), "{text}: {error}");
        }
    }

    #[test]
    fn capacities_have_decimal_or_binary_units() {
        let text = "type = \"host\"\nname = \"x\"\ncapacity_min = \"10 GB\"\ncapacity_max = \"20GiB\"";
        let volume = decode(Source::new("volume.hcl", text)).unwrap();
        let capacity = (volume.requested_capacity_min_bytes, volume.requested_capacity_max_bytes);
        assert_eq!(capacity, (10_000_000_000, 20 << 30));
        let error = decode(Source::new("volume.hcl", text.replace("20GiB", "1.5G"))).unwrap_err().to_string();
        assert!(error.contains("\"1.5G\" is not a size"), "{error}");
    }
}
