use bollard::models::{ContainerBlkioStatEntry, ContainerStatsResponse};
use orch_driver::TaskStats;

/// Converts the engine's statistics. Names of memory figures differ between cgroup v1 and v2.
pub(crate) fn convert(stats: ContainerStatsResponse) -> TaskStats {
    let cpu = stats.cpu_stats.unwrap_or_default();
    let usage = cpu.cpu_usage.unwrap_or_default();
    let throttled = cpu.throttling_data.unwrap_or_default();
    let memory = stats.memory_stats.unwrap_or_default();
    let detail = memory.stats.unwrap_or_default();
    let memory_stat = |names: [&str; 2]| names.iter().find_map(|name| detail.get(*name)).copied().unwrap_or(0);
    let io = stats.blkio_stats.and_then(|io| io.io_service_bytes_recursive).unwrap_or_default();
    let memory_usage = memory.usage.unwrap_or(0);
    let networks = stats.networks.unwrap_or_default();
    TaskStats {
        cpu_nanos: usage.total_usage.unwrap_or(0),
        cpu_user_nanos: usage.usage_in_usermode.unwrap_or(0),
        cpu_system_nanos: usage.usage_in_kernelmode.unwrap_or(0),
        throttled_periods: throttled.throttled_periods.unwrap_or(0),
        throttled_nanos: throttled.throttled_time.unwrap_or(0),
        // Podman reports no details.
        memory_rss: if detail.is_empty() { memory_usage } else { memory_stat(["total_rss", "anon"]) },
        memory_cache: memory_stat(["total_cache", "file"]),
        memory_mapped_file: memory_stat(["total_mapped_file", "file_mapped"]),
        memory_swap: memory_stat(["total_swap", "swap"]),
        memory_usage,
        memory_max_usage: memory.max_usage.unwrap_or(memory_usage),
        memory_kernel_usage: memory_stat(["kernel", "kernel_stack"]),
        memory_kernel_max_usage: 0,
        io_read_bytes: bytes(&io, "read"),
        io_write_bytes: bytes(&io, "write"),
        network_received_bytes: networks.values().filter_map(|network| network.rx_bytes).sum(),
        network_sent_bytes: networks.values().filter_map(|network| network.tx_bytes).sum(),
        // Only known after the exit, see `exit_status`.
        oom_kills: 0,
        log_bytes_dropped: 0,
        requests: None,
        processes: u32::try_from(stats.pids_stats.and_then(|pids| pids.current).unwrap_or(0)).unwrap_or(u32::MAX),
    }
}

fn bytes(entries: &[ContainerBlkioStatEntry], operation: &str) -> u64 {
    let matching =
        entries.iter().filter(|entry| entry.op.as_deref().is_some_and(|op| op.eq_ignore_ascii_case(operation)));
    matching.filter_map(|entry| entry.value).sum()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn converted(stats: serde_json::Value) -> TaskStats {
        convert(serde_json::from_value(stats).unwrap())
    }

    #[test]
    fn statistics_of_both_cgroup_versions_are_converted() {
        let v1 = converted(json!({
            "cpu_stats": {"cpu_usage": {"total_usage": 9, "usage_in_usermode": 5, "usage_in_kernelmode": 4},
                "throttling_data": {"throttled_periods": 2, "throttled_time": 70}},
            "memory_stats": {"usage": 100, "max_usage": 150, "stats": {"total_rss": 40, "total_cache": 60}},
            "blkio_stats": {"io_service_bytes_recursive": [
                {"op": "Read", "value": 1}, {"op": "Write", "value": 2}, {"op": "Read", "value": 10}]},
            "pids_stats": {"current": 3},
            "networks": {"eth0": {"rx_bytes": 5, "tx_bytes": 6}, "eth1": {"rx_bytes": 10}},
        }));
        assert_eq!((v1.cpu_nanos, v1.cpu_user_nanos, v1.throttled_nanos), (9, 5, 70));
        assert_eq!((v1.memory_rss, v1.memory_cache, v1.memory_max_usage), (40, 60, 150));
        assert_eq!((v1.io_read_bytes, v1.io_write_bytes, v1.processes), (11, 2, 3));
        assert_eq!((v1.network_received_bytes, v1.network_sent_bytes), (15, 6));
        let v2 = converted(json!({"memory_stats": {"usage": 100, "stats": {"anon": 40, "file": 60, "file_mapped": 7}},
            "blkio_stats": {"io_service_bytes_recursive": null}}));
        assert_eq!((v2.memory_rss, v2.memory_mapped_file, v2.memory_max_usage), (40, 7, 100));
        assert_eq!(converted(json!({})), TaskStats::default());
    }
}
