//! Gauges of the process, under the names that Nomad has for the gauges of Go's runtime.

use metrics::Unit;
use orch_telemetry::{Labels, Readings};

const GAUGES: [(&str, Unit, &str); 3] = [
    ("nomad.runtime.alloc_bytes", Unit::Bytes, "Resident memory of the agent's heap and stacks"),
    ("nomad.runtime.sys_bytes", Unit::Bytes, "Resident memory of the agent, with its code"),
    ("nomad.runtime.num_goroutines", Unit::Count, "Asynchronous tasks of the agent"),
];

pub(super) fn read(readings: &mut Readings) {
    readings.describe(&GAUGES);
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    for (name, field) in [("nomad.runtime.alloc_bytes", "RssAnon:"), ("nomad.runtime.sys_bytes", "VmRSS:")] {
        let kib =
            status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB")?.trim().parse::<f64>().ok());
        if let Some(kib) = kib {
            readings.add(name, &Labels::default(), kib * 1024.0);
        }
    }
    let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
    readings.add("nomad.runtime.num_goroutines", &Labels::default(), u32::try_from(tasks).unwrap_or(u32::MAX).into());
}
