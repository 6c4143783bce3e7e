//! CPU model, cores and capacity.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use orch_model::Mhz;
use orch_model::node::NodeDescription;

use super::host::text;
use crate::config::Config;

/// Assumed speed of a core if the kernel doesn't report it, in MHz.
const UNKNOWN_SPEED: u32 = 1_000;

pub(super) fn describe(config: &Config, node: &mut NodeDescription) {
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let cores = online_cores();
    let count = u32::try_from(cores.len()).unwrap_or(u32::MAX).max(1);
    let speeds = speeds(Path::new("/sys/devices/system/cpu"), &cores, &info);
    let speed = speeds.iter().copied().max().unwrap_or(UNKNOWN_SPEED);
    let total = config.cpu_total_compute.unwrap_or(Mhz(speeds.into_iter().fold(0, u32::saturating_add)));
    node.resources.cpu = total;
    node.resources.total_cores = count;
    let mut set = |key: &str, value: String| node.attributes.insert(key.to_owned(), value);
    set("cpu.arch", architecture().to_owned());
    if let Some(model) = field(&info, "model name") {
        set("cpu.modelname", model.to_owned());
    }
    set("cpu.frequency", speed.to_string());
    set("cpu.numcores", count.to_string());
    let mut reservable = cores;
    reservable.retain(|core| {
        config.reservable_cores.as_ref().is_none_or(|offered| offered.contains(core))
            && !config.reserved_cores.contains(core)
    });
    set("cpu.reservablecores", reservable.len().to_string());
    set("cpu.totalcompute", total.0.to_string());
    set("cpu.usablecompute", total.saturating_sub(node.reserved.cpu).0.to_string());
    let nodes = numa_nodes();
    set("numa.node.count", nodes.len().max(1).to_string());
    for (number, list) in nodes {
        set(&format!("numa.node{number}.cores"), list);
    }
    node.resources.reservable_cores = reservable;
}

/// The speed of each online core in MHz. A configured total is shared evenly.
pub fn core_speeds(config: &Config) -> BTreeMap<u16, u64> {
    let cores = online_cores();
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let speeds = speeds(Path::new("/sys/devices/system/cpu"), &cores, &info);
    let share = config.cpu_total_compute.map(|total| u64::from(total.0) / cores.len().max(1) as u64);
    cores.into_iter().zip(speeds).map(|(core, speed)| (core, share.unwrap_or(speed.into()))).collect()
}

/// The architecture's name in job constraints, which is Go's.
fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        other => other,
    }
}

/// IDs of the online CPU cores.
pub(crate) fn online_cores() -> Vec<u16> {
    online().unwrap_or_else(|| processors(&fs::read_to_string("/proc/cpuinfo").unwrap_or_default()))
}

fn online() -> Option<Vec<u16>> {
    parse_list(&text("/sys/devices/system/cpu/online")?)
}

fn processors(info: &str) -> Vec<u16> {
    let lines = info.lines().filter_map(|line| line.strip_prefix("processor")?.split_once(':'));
    lines.filter_map(|(_, number)| number.trim().parse().ok()).collect()
}

/// Parses a kernel CPU list such as `0-3,8`.
fn parse_list(text: &str) -> Option<Vec<u16>> {
    let mut found = Vec::new();
    for part in text.trim().split(',').filter(|part| !part.is_empty()) {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        found.extend(first.parse::<u16>().ok()?..=last.parse::<u16>().ok()?);
    }
    (!found.is_empty()).then_some(found)
}

/// Speed of each core in MHz. Hybrid processors have performance and efficiency cores.
fn speeds(directory: &Path, cores: &[u16], info: &str) -> Vec<u32> {
    let rated: Vec<Option<u32>> = cores.iter().map(|core| rated_speed(directory, *core)).collect();
    let usual = rated.iter().copied().flatten().next().or_else(|| current_speed(info)).unwrap_or(UNKNOWN_SPEED);
    rated.into_iter().map(|speed| speed.unwrap_or(usual)).collect()
}

fn rated_speed(directory: &Path, core: u16) -> Option<u32> {
    let directory = directory.join(format!("cpu{core}/cpufreq"));
    let read = |file: &str| fs::read_to_string(directory.join(file)).ok()?.trim().parse::<u32>().ok();
    let khz = ["base_frequency", "cpuinfo_max_freq"].into_iter().find_map(read)?;
    Some(khz / 1000).filter(|mhz| *mhz > 0)
}

fn current_speed(info: &str) -> Option<u32> {
    let mhz = field(info, "cpu MHz")?;
    mhz.split('.').next()?.parse().ok().filter(|mhz| *mhz > 0)
}

fn field<'a>(info: &'a str, key: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(key)?.trim_start().strip_prefix(':').map(str::trim))
}

fn numa_nodes() -> Vec<(u16, String)> {
    let online = text("/sys/devices/system/node/online").and_then(|list| parse_list(&list)).unwrap_or_default();
    let cores = |number: u16| Some((number, text(&format!("/sys/devices/system/node/node{number}/cpulist"))?));
    online.into_iter().filter_map(cores).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_lists_and_cpuinfo_are_parsed() {
        assert_eq!(parse_list("0-2,7"), Some(vec![0, 1, 2, 7]));
        assert_eq!(parse_list("x"), None);
        let info = "processor\t: 0\nmodel name\t: Fast 9000\ncpu MHz\t\t: 2794.750\nprocessor\t: 1\n";
        assert_eq!(processors(info), [0, 1]);
        assert_eq!(field(info, "model name"), Some("Fast 9000"));
        assert_eq!(current_speed(info), Some(2794));
    }

    #[test]
    fn cores_of_different_speed_are_counted_separately() {
        let root = tempfile::tempdir().unwrap();
        for (core, file, khz) in [(0, "cpuinfo_max_freq", "1800000\n"), (1, "cpuinfo_max_freq", "2400000\n")] {
            let directory = root.path().join(format!("cpu{core}/cpufreq"));
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join(file), khz).unwrap();
        }
        fs::write(root.path().join("cpu1/cpufreq/base_frequency"), "2000000\n").unwrap();
        assert_eq!(speeds(root.path(), &[0, 1, 2], ""), [1800, 2000, 1800]);
        let info = "cpu MHz\t\t: 2794.750\n";
        assert_eq!(speeds(Path::new("/nowhere"), &[0, 1], info), [2794, 2794]);
        assert_eq!(speeds(Path::new("/nowhere"), &[0], ""), [UNKNOWN_SPEED]);
    }
}
