use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::files::{self, KeyValueFile};
use super::task::{Role, TaskCgroup};
use crate::process;

/// The resource usage of a group. Values that the host does not measure are `None`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CgroupStats {
    /// Nanoseconds of CPU time since the group was created.
    pub cpu_ns: Option<u64>,
    /// The part of it in user mode.
    pub cpu_user_ns: Option<u64>,
    /// The part of it in the kernel.
    pub cpu_system_ns: Option<u64>,
    /// Periods in which the group was throttled because it had used up its quota.
    pub throttled_periods: Option<u64>,
    /// Nanoseconds for which it was throttled.
    pub throttled_ns: Option<u64>,
    /// Bytes of memory charged to the group, including page cache.
    pub memory: Option<u64>,
    /// The highest `memory` so far.
    pub memory_peak: Option<u64>,
    /// Bytes of anonymous memory.
    pub memory_anonymous: Option<u64>,
    /// Bytes of page cache.
    pub memory_cache: Option<u64>,
    /// Bytes of mapped files; part of the page cache.
    pub memory_mapped: Option<u64>,
    /// Bytes of swap.
    pub memory_swap: Option<u64>,
    /// Bytes of kernel memory.
    pub memory_kernel: Option<u64>,
    /// The highest `memory_kernel` so far.
    pub memory_kernel_peak: Option<u64>,
    /// Bytes read from block devices. If no group counts them, only by processes that are still running.
    pub io_read_bytes: Option<u64>,
    /// Bytes written to block devices.
    pub io_write_bytes: Option<u64>,
    /// Running processes.
    pub processes: Option<u64>,
    /// Processes that the kernel killed for lack of memory.
    pub oom_kills: u64,
}

impl TaskCgroup {
    /// The present resource usage.
    pub fn stats(&self) -> CgroupStats {
        let mut stats = CgroupStats { oom_kills: self.oom_kills(), ..CgroupStats::default() };
        // Version 2 accounts CPU time in every group, even without the CPU controller.
        if let Some(directory) = self.v2() {
            stats.count_cpu_v2(directory);
        }
        if let Some(directory) = self.directory(Role::Unified) {
            stats.count_memory_v2(directory);
            let io = KeyValueFile::read(&directory.join("io.stat"));
            (stats.io_read_bytes, stats.io_write_bytes) = (io.sum("rbytes"), io.sum("wbytes"));
        }
        if let Some(directory) = self.directory(Role::CpuAccounting) {
            stats.count_cpu_v1(directory);
        }
        if let Some(directory) = self.directory(Role::Cpu) {
            let cpu = KeyValueFile::read(&directory.join("cpu.stat"));
            (stats.throttled_periods, stats.throttled_ns) = (cpu.get("nr_throttled"), cpu.get("throttled_time"));
        }
        if let Some(directory) = self.directory(Role::Memory) {
            stats.count_memory_v1(directory);
        }
        let processes = self.processes().unwrap_or_default();
        if stats.io_read_bytes.is_none() {
            stats.count_io(&processes);
        }
        stats.processes = u64::try_from(processes.len()).ok();
        stats
    }

    /// The resource usage of `pid` and its descendants, for tasks without a group.
    pub fn stats_of_tree(pid: i32) -> io::Result<CgroupStats> {
        let processes = process::all()?;
        let own = processes.iter().find(|stat| stat.pid == pid).copied();
        let members: Vec<_> = process::descendants_in(&processes, pid).into_iter().chain(own).collect();
        let sum = |part: fn(&process::Stat) -> u64| members.iter().map(part).fold(0, u64::saturating_add);
        let nanos = |ticks: u64| Some(ticks.saturating_mul(1_000_000_000 / process::ticks_per_second()));
        let mut stats = CgroupStats {
            cpu_ns: nanos(sum(process::Stat::cpu_ticks)),
            cpu_user_ns: nanos(sum(|stat| stat.user_ticks)),
            cpu_system_ns: nanos(sum(|stat| stat.system_ticks)),
            memory: Some(sum(|stat| stat.rss_pages).saturating_mul(process::page_size())),
            processes: u64::try_from(members.iter().filter(|stat| !stat.is_dead()).count()).ok(),
            ..CgroupStats::default()
        };
        stats.count_io(&members.iter().map(|stat| stat.pid).collect::<Vec<_>>());
        Ok(stats)
    }
}

impl CgroupStats {
    fn count_cpu_v2(&mut self, directory: &Path) {
        let cpu = KeyValueFile::read(&directory.join("cpu.stat"));
        let nanos = |key: &str| cpu.get(key).map(|micros| micros.saturating_mul(1000));
        self.cpu_ns = nanos("usage_usec");
        self.cpu_user_ns = nanos("user_usec");
        self.cpu_system_ns = nanos("system_usec");
        self.throttled_periods = cpu.get("nr_throttled");
        self.throttled_ns = nanos("throttled_usec");
    }

    fn count_cpu_v1(&mut self, directory: &Path) {
        self.cpu_ns = files::number(&directory.join("cpuacct.usage"));
        self.cpu_user_ns = files::number(&directory.join("cpuacct.usage_user"));
        self.cpu_system_ns = files::number(&directory.join("cpuacct.usage_sys"));
    }

    /// Sums the I/O of these processes. The I/O of ended processes is lost.
    fn count_io(&mut self, processes: &[i32]) {
        let mut sums = (0, 0);
        for pid in processes {
            let io = std::fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
            let number = |key: &str| io.lines().find_map(|line| line.strip_prefix(key)?.trim().parse::<u64>().ok());
            sums.0 += number("read_bytes:").unwrap_or(0);
            sums.1 += number("write_bytes:").unwrap_or(0);
        }
        (self.io_read_bytes, self.io_write_bytes) = (Some(sums.0), Some(sums.1));
    }

    fn count_memory_v2(&mut self, directory: &Path) {
        self.memory = files::number(&directory.join("memory.current"));
        self.memory_peak = files::number(&directory.join("memory.peak"));
        self.memory_swap = files::number(&directory.join("memory.swap.current"));
        let parts = KeyValueFile::read(&directory.join("memory.stat"));
        self.memory_anonymous = parts.get("anon");
        self.memory_cache = parts.get("file");
        self.memory_mapped = parts.get("file_mapped");
        self.memory_kernel = parts.get("kernel");
    }

    fn count_memory_v1(&mut self, directory: &Path) {
        self.memory = files::number(&directory.join("memory.usage_in_bytes"));
        self.memory_peak = files::number(&directory.join("memory.max_usage_in_bytes"));
        self.memory_kernel = files::number(&directory.join("memory.kmem.usage_in_bytes"));
        self.memory_kernel_peak = files::number(&directory.join("memory.kmem.max_usage_in_bytes"));
        let parts = KeyValueFile::read(&directory.join("memory.stat"));
        self.memory_anonymous = parts.get("total_rss");
        self.memory_cache = parts.get("total_cache");
        self.memory_mapped = parts.get("total_mapped_file");
        self.memory_swap = parts.get("total_swap");
    }
}
