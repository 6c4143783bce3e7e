//! Computed classes: groups of nodes for which a constraint has the same result.

use serde::{Deserialize, Serialize};

use super::NodeDescription;
use crate::hash::Fnv;

/// A hash of the properties of a node that constraints can use and other nodes can share.
///
/// It covers datacenter, class, pool, drivers and their health, host networks, models and number of healthy devices, and
/// the attributes and metadata whose keys do not start with `unique.`. So the scheduler checks a constraint once per class instead of once per node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ComputedClass(pub u64);

impl ComputedClass {
    /// The class of a node with this description.
    pub fn of(node: &NodeDescription) -> Self {
        let mut hash = Fnv::new();
        for part in [&node.datacenter, &node.node_class, &node.node_pool] {
            hash.text(part);
        }
        for (section, map) in [("attr", &node.attributes), ("meta", &node.meta)] {
            hash.text(section);
            for (key, value) in map.iter().filter(|(key, _)| !key.starts_with("unique.")) {
                hash.text(key);
                hash.text(value);
            }
        }
        hash.text("driver");
        for (name, info) in &node.drivers {
            hash.text(name);
            hash.text(if info.detected && info.healthy { "1" } else { "0" });
        }
        hash.text("network");
        for network in &node.resources.networks {
            hash.text(&network.mode);
            for address in &network.addresses {
                hash.text(&address.alias);
            }
        }
        // Nothing is added for a node without devices, so its class is the same under older rules.
        for group in &node.resources.devices {
            hash.text("device");
            for part in [&group.model.vendor, &group.model.r#type, &group.model.name] {
                hash.text(part);
            }
            for (key, value) in group.attributes.iter().filter(|(key, _)| !key.starts_with("unique.")) {
                hash.text(key);
                hash.text(value);
            }
            hash.text(&group.instances.iter().filter(|device| device.healthy).count().to_string());
        }
        // The end of a full disk wakes blocked evaluations and system jobs, as any change of the class does.
        if node.has_full_disk() {
            hash.text("full disk");
        }
        Self(hash.value())
    }
}

impl std::fmt::Display for ComputedClass {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "v1:{:016x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::{DeviceGroup, DeviceInstance};

    fn described(change: impl FnOnce(&mut NodeDescription)) -> ComputedClass {
        let mut node = NodeDescription { datacenter: "dc1".into(), ..NodeDescription::default() };
        node.attributes.insert("kernel.name".into(), "linux".into());
        change(&mut node);
        ComputedClass::of(&node)
    }

    #[test]
    fn unique_attributes_do_not_change_the_class() {
        let class = described(|_| {});
        assert_eq!(class, described(|n| drop(n.attributes.insert("unique.hostname".into(), "a".into()))));
        assert_eq!(class, described(|n| n.name = "other".into()));
        assert_ne!(class, described(|n| n.datacenter = "dc2".into()));
        assert_ne!(class, described(|n| drop(n.meta.insert("rack".into(), "r1".into()))));
    }

    #[test]
    fn devices_belong_to_the_class_by_model_attributes_and_number_but_not_by_id() {
        let with = |id: &str, healthy, memory: &str| {
            described(|node| {
                let instance = DeviceInstance { id: id.into(), healthy, ..DeviceInstance::default() };
                let attributes = [("memory".to_owned(), memory.to_owned())].into();
                let model = "nvidia/gpu/T4".parse().unwrap();
                node.resources.devices = vec![DeviceGroup { model, attributes, instances: vec![instance] }];
            })
        };
        let class = with("a", true, "15 GiB");
        assert_eq!(class, with("b", true, "15 GiB"));
        for other in [described(|_| {}), with("a", false, "15 GiB"), with("a", true, "16 GiB")] {
            assert_ne!(class, other);
        }
    }
}
