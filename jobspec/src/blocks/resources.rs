//! The `resources` block.

use orch_model::job::{Numa, RequestedDevice, Resources};

use super::{Label, Labelled, Or, block};

block!(Resources {
    cpu: "cpu",
    cores: "cores",
    memory_mb: Or("memory", 300),
    memory_max_mb: "memory_max",
    secrets_mb: "secrets",
    disk_mb: "disk",
    iops: "iops",
    numa: "numa",
    devices: Labelled("device", "name"),
    networks: "network"
});

block!(RequestedDevice { name: Label, count: Or("count", 1), constraints: "constraint", affinities: "affinity" });

block!(Numa { affinity: "affinity", devices: "devices" });
