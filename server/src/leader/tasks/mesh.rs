//! Copies the leader's settings of the mesh into the state, and frees the addresses of services that have ended.

use std::net::Ipv4Addr;
use std::time::Duration;

use async_trait::async_trait;
use orch_model::mesh::{Ipv4Net, MeshSettings};
use orch_state::{Command, RULES_WITH_STANDALONE_SERVICES, Table, commands};
use tracing::warn;

use super::{IDLE, Task};
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

#[derive(Default)]
pub(super) struct MaintainMesh {
    /// Whether the configured range waits until the stored one is not in use.
    is_range_waiting: bool,
}

#[async_trait]
impl Task for MaintainMesh {
    fn name(&self) -> &'static str {
        "maintain_mesh"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        IDLE
    }

    /// `operator secure` replaces the root key.
    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        if self.is_range_waiting { &[Table::RootKeys, Table::MeshAllocs] } else { &[Table::RootKeys] }
    }

    fn min_pause(&self) -> Duration {
        Duration::from_millis(50)
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        let config = context.config.mesh;
        let stored = state.mesh_settings();
        let mut range = config.range.unwrap_or(stored.range);
        if config.range.is_none() && range == MeshSettings::default().range && !state.is_mesh_range_in_use() {
            range = free_range(&orch_host::routes::networks());
        }
        let must_wait = range != stored.range && state.is_mesh_range_in_use();
        if !std::mem::replace(&mut self.is_range_waiting, must_wait) && must_wait {
            warn!(configured = %range, in_use = %stored.range, "server.mesh_cidr applies once all jobs in the mesh are stopped");
        }
        let settings = MeshSettings {
            range: if must_wait { stored.range } else { range },
            isolates_namespaces: context.config.access_mode(&state) == orch_node_api::AccessMode::Secured,
            closes_sidecar_ports: config.opens_sidecar_ports.map_or(stored.closes_sidecar_ports, |opens| !opens),
            // Older servers could not read it.
            node_ports: if state.rules() >= RULES_WITH_STANDALONE_SERVICES { config.node_ports } else { None },
        };
        if settings != stored || state.has_expired_mesh_addresses(wall_clock()) {
            context.consensus.propose(Command::MaintainMesh(commands::MaintainMesh { settings })).await?;
        }
        Ok(())
    }
}

/// The first of some rarely used ranges that overlaps none of `routed`. The last is reserved for benchmarks, by RFC 2544.
fn free_range(routed: &[Ipv4Net]) -> Ipv4Net {
    let default = MeshSettings::default().range;
    let others = [([10, 208], 12), ([10, 176], 12), ([198, 18], 15)];
    let others = others.map(|([a, b], prefix)| Ipv4Net::new_assert(Ipv4Addr::new(a, b, 0, 0), prefix));
    let mut candidates = std::iter::once(default).chain(others);
    candidates.find(|range| orch_host::routes::overlap(routed, *range).is_none()).unwrap_or(default)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_avoids_the_networks_of_the_machine() {
        for (routed, range) in
            [("10.0.0.0/24", "10.112.0.0/12"), ("10.114.0.0/20", "10.208.0.0/12"), ("10.0.0.0/8", "198.18.0.0/15")]
        {
            assert_eq!(free_range(&[routed.parse().unwrap()]).to_string(), range, "{routed}");
        }
    }
}
