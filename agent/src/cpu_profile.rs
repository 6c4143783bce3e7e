//! CPU profiles in the format of `pprof`: <https://github.com/google/pprof/blob/main/proto/profile.proto>.
//!
//! A profile has addresses and the files that are mapped there. `pprof` reads the names of functions from those files.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use orch_host::sampler::{PERIOD, Sampler};
use prost::Message;

#[derive(Message)]
struct Profile {
    #[prost(message, repeated, tag = "1")]
    sample_types: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    mappings: Vec<Mapping>,
    #[prost(message, repeated, tag = "4")]
    locations: Vec<Location>,
    /// Other fields hold texts as positions in this table.
    #[prost(string, repeated, tag = "6")]
    strings: Vec<String>,
    #[prost(uint64, tag = "10")]
    duration_nanos: u64,
}

#[derive(Message)]
struct ValueType {
    #[prost(uint64, tag = "1")]
    name: u64,
    #[prost(uint64, tag = "2")]
    unit: u64,
}

#[derive(Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    location_ids: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    values: Vec<u64>,
}

#[derive(Message)]
struct Mapping {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    start: u64,
    #[prost(uint64, tag = "3")]
    limit: u64,
    #[prost(uint64, tag = "4")]
    file_offset: u64,
    #[prost(uint64, tag = "5")]
    file_name: u64,
}

#[derive(Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    mapping_id: u64,
    #[prost(uint64, tag = "3")]
    address: u64,
}

/// Samples this process for `duration`.
pub(super) async fn record(duration: Duration) -> io::Result<Vec<u8>> {
    let sampler = Sampler::start()?;
    tokio::time::sleep(duration).await;
    let addresses = sampler.finish();
    Ok(profile(&addresses, &tokio::fs::read_to_string("/proc/self/maps").await?, duration).encode_to_vec())
}

fn profile(addresses: &[u64], maps: &str, duration: Duration) -> Profile {
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    let mut profile = Profile {
        strings: ["", "cpu", "nanoseconds"].map(str::to_owned).into(),
        sample_types: vec![ValueType { name: 1, unit: 2 }],
        duration_nanos: nanos(duration),
        ..Profile::default()
    };
    for ((mapping, file), id) in maps.lines().filter_map(code_mapping).zip(1..) {
        profile.mappings.push(Mapping { id, file_name: id + 2, ..mapping });
        profile.strings.push(file.to_owned());
    }
    let mut counts = BTreeMap::<u64, u64>::new();
    addresses.iter().for_each(|address| *counts.entry(*address).or_default() += 1);
    for ((address, count), id) in counts.into_iter().zip(1..) {
        let mapping = profile.mappings.iter().find(|mapping| (mapping.start..mapping.limit).contains(&address));
        profile.locations.push(Location { id, mapping_id: mapping.map_or(0, |mapping| mapping.id), address });
        profile.samples.push(Sample { location_ids: vec![id], values: vec![count * nanos(PERIOD)] });
    }
    profile
}

/// Parses a line of `/proc/self/maps`, if it is about executable memory.
fn code_mapping(line: &str) -> Option<(Mapping, &str)> {
    let hex = |text| u64::from_str_radix(text, 16).ok();
    let [range, permissions, offset, _device, _inode, file] = line.splitn(6, ' ').collect::<Vec<_>>()[..] else {
        return None;
    };
    let (start, limit) = range.split_once('-').filter(|_| permissions.contains('x'))?;
    let mapping = Mapping { start: hex(start)?, limit: hex(limit)?, file_offset: hex(offset)?, ..Mapping::default() };
    Some((mapping, file.trim_start()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_summed_by_address_and_name_their_file() {
        let maps =
            "1000-2000 r--p 00000000 fe:00 7     /opt/my orch\n2000-3000 r-xp 00001000 fe:00 7     /opt/my orch\n";
        let profile = profile(&[0x2010, 0x9000, 0x2010], maps, Duration::from_secs(1));
        let [code] = &profile.mappings[..] else { panic!("{profile:?}") };
        assert_eq!((code.start, code.file_offset, code.file_name), (0x2000, 0x1000, 3));
        assert_eq!(profile.strings[3], "/opt/my orch");
        assert_eq!(profile.locations.iter().map(|location| location.mapping_id).collect::<Vec<_>>(), [1, 0]);
        assert_eq!(profile.samples[0].values, [20_000_000]);
    }
}
