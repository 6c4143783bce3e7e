//! Measures the node's conditions again and again: its disks, its clock, its networks, and the limits that its host cannot enforce.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orch_driver::Fingerprint;
use orch_host::disk::{DiskRoom, Shortage};
use orch_model::Nanos;
use orch_model::node::{ConditionKind, NodeCondition, NodeDescription};
use orch_model::units::MebiBytes;
use tracing::{info, warn};

use super::DescriptionSender;
use super::read_only_disks::ReadOnlyDisks;
use crate::clock::Clock;
use crate::config::Config;
use crate::networks::Networks;

const INTERVAL: Duration = Duration::from_secs(3);

/// The time of the servers may have been this long on its way.
const MAX_SKEW: Nanos = Nanos::from_secs(60);

/// What the last measurement has found. A condition ends later than it begins, so that it does not flap.
#[derive(Debug)]
pub(crate) struct Conditions {
    /// The directories of allocations, of the agent's state, and of volumes.
    dirs: [PathBuf; 3],
    /// Whether the room for allocations is measured, and not configured.
    measures_capacity: bool,
    clock: Clock,
    /// By device.
    shortages: BTreeMap<u64, Shortage>,
    read_only: ReadOnlyDisks,
    is_clock_wrong: bool,
}

impl Conditions {
    pub(crate) fn new(config: &Config, clock: Clock) -> Self {
        Self {
            dirs: [&config.alloc_dir, &config.state_dir, &config.host_volumes_dir].map(PathBuf::clone),
            measures_capacity: config.disk_free.is_none() && config.disk_total.is_none(),
            clock,
            shortages: BTreeMap::new(),
            read_only: ReadOnlyDisks::default(),
            is_clock_wrong: false,
        }
    }

    /// Keeps the description current. Never returns.
    pub(crate) async fn watch(mut self, description: DescriptionSender, networks: Arc<Networks>) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let node = Arc::clone(&description.borrow());
            let networks = Arc::clone(&networks);
            // A file system may be slow to answer.
            let measured =
                tokio::task::spawn_blocking(move || (self.measure(&node, networks.conditions(&node)), self)).await;
            let Ok((found, same)) = measured else { return };
            self = same;
            description.send_if_modified(|node| {
                let has_changed = (&node.conditions, node.resources.disk) != (&found.0, found.1);
                if has_changed {
                    Self::put(Arc::make_mut(node), found);
                }
                has_changed
            });
        }
    }

    /// The first measurement. Blocks.
    pub(crate) fn describe(&mut self, node: &mut NodeDescription) {
        let found = self.measure(node, Vec::new());
        Self::put(node, found);
    }

    fn put(node: &mut NodeDescription, (conditions, disk): (Vec<NodeCondition>, MebiBytes)) {
        for ended in node.conditions.iter().filter(|old| !conditions.contains(old)) {
            info!(condition = ended.kind.as_str(), detail = ended.text, "node condition ended");
        }
        for begun in conditions.iter().filter(|new| !node.conditions.contains(new)) {
            warn!(condition = begun.kind.as_str(), detail = begun.text, "node condition began");
        }
        node.conditions = conditions;
        node.resources.disk = disk;
    }

    /// Adds to the `conditions` of the networks. Also returns the room for allocations. Blocks.
    fn measure(
        &mut self,
        node: &NodeDescription,
        mut conditions: Vec<NodeCondition>,
    ) -> (Vec<NodeCondition>, MebiBytes) {
        conditions.extend(self.disks(node));
        conditions.extend(self.read_only.measure(&self.dirs, node));
        conditions.extend(self.wrong_clock());
        for (driver, info) in node.drivers.iter().filter(|(_, info)| info.healthy) {
            if let Some(limits) = info.attributes.get(&Fingerprint::unenforced_attribute(driver)) {
                conditions.push(unenforced(driver, limits));
            }
        }
        conditions.sort();
        if self.measures_capacity
            && let Some(room) = DiskRoom::of(&self.dirs[0])
        {
            return (conditions, grown(node.resources.disk, MebiBytes(room.free >> 20)));
        }
        (conditions, node.resources.disk)
    }

    fn disks(&mut self, node: &NodeDescription) -> Vec<NodeCondition> {
        let of_drivers = node
            .drivers
            .iter()
            .filter_map(|(driver, info)| info.attributes.get(&Fingerprint::data_dir_attribute(driver)).map(Path::new));
        let before = std::mem::take(&mut self.shortages);
        let mut conditions = Vec::new();
        let own = self.dirs.iter().map(PathBuf::as_path).chain(of_drivers).map(|dir| (dir, false));
        let writable = node.host_volumes.values().filter(|volume| !volume.read_only);
        for (dir, is_of_volume) in own.chain(writable.map(|volume| (Path::new(&volume.path), true))) {
            let Some(room) = DiskRoom::of(dir).filter(|room| !self.shortages.contains_key(&room.device)) else {
                continue;
            };
            let Some(shortage) = room.shortage(before.get(&room.device).copied()) else { continue };
            self.shortages.insert(room.device, shortage);
            // A volume on a disk of its own keeps no other work from the node.
            let kind =
                if shortage.is_full() && !is_of_volume { ConditionKind::DiskFull } else { ConditionKind::DiskLow };
            let text = format!("The disk of {} {}", dir.display(), shortage.predicate());
            conditions.push(NodeCondition { kind, text });
        }
        conditions
    }

    fn wrong_clock(&mut self) -> Option<NodeCondition> {
        let skew = self.clock.skew()?;
        let limit = if self.is_clock_wrong { MAX_SKEW.0 / 2 } else { MAX_SKEW.0 };
        self.is_clock_wrong = skew.0.saturating_abs() > limit;
        // Seconds would change with each measurement.
        let difference = match skew {
            _ if skew.0.saturating_abs() > 2 * MAX_SKEW.0 => skew.as_skew(),
            _ if skew < Nanos::ZERO => "about a minute behind".to_owned(),
            _ => "about a minute ahead of".to_owned(),
        };
        let text = format!("Its clock is {difference} the cluster's time");
        self.is_clock_wrong.then_some(NodeCondition { kind: ConditionKind::WrongClock, text })
    }
}

fn unenforced(driver: &str, limits: &str) -> NodeCondition {
    let mut text = format!("The host cannot enforce the {} limits of {driver} tasks", limits.replace(',', " and "));
    if limits.contains("memory") {
        text.push_str(": on a Raspberry Pi, add cgroup_enable=memory to the kernel's command line");
    }
    NodeCondition { kind: ConditionKind::Unenforced, text }
}

/// The room for allocations rises with the free space, in large steps. It never falls: allocations fill what they have reserved.
fn grown(capacity: MebiBytes, free: MebiBytes) -> MebiBytes {
    if free.0 > capacity.0 + (capacity.0 / 10).max(64) { free } else { capacity }
}

#[cfg(test)]
mod tests {
    use orch_model::node::DriverInfo;

    use super::*;
    use crate::clock::wall_clock;

    #[test]
    fn the_room_for_allocations_follows_a_disk_that_was_cleared_but_not_each_file() {
        let after = |capacity, free| grown(MebiBytes(capacity), MebiBytes(free)).0;
        assert_eq!([after(100, 2000), after(2000, 2100), after(2000, 100)], [2000, 2000, 2000]);
    }

    #[tokio::test]
    async fn a_wrong_clock_and_a_limit_that_is_not_enforced_are_named_while_they_last() {
        let clock = Clock::start();
        let (dirs, read_only) = Default::default();
        let shortages = BTreeMap::new();
        let mut conditions = Conditions {
            dirs,
            measures_capacity: false,
            clock: clock.clone(),
            shortages,
            read_only,
            is_clock_wrong: false,
        };
        let mut node = NodeDescription::default();
        let attributes = [(Fingerprint::unenforced_attribute("docker"), "memory".to_owned())].into();
        node.drivers.insert("docker".into(), DriverInfo { attributes, healthy: true, ..DriverInfo::default() });
        clock.compare(wall_clock().plus(Nanos::from_secs(5 * 3600)));
        conditions.describe(&mut node);
        assert_eq!(node.conditions[0].text, "Its clock is 5 hours behind the cluster's time");
        assert!(node.conditions[1].text.contains("memory limits of docker tasks"), "{:?}", node.conditions);

        node.drivers.clear();
        clock.compare(wall_clock());
        conditions.describe(&mut node);
        assert_eq!(node.conditions, []);
    }
}
