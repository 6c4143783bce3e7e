//! Copies the leader's settings of the mesh into the state, and frees the addresses of services that have ended.

use std::time::Duration;

use async_trait::async_trait;
use orch_model::mesh::MeshSettings;
use orch_state::{Command, Table, commands};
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
        let range = config.range.unwrap_or(stored.range);
        let must_wait = range != stored.range && state.is_mesh_range_in_use();
        if !std::mem::replace(&mut self.is_range_waiting, must_wait) && must_wait {
            warn!(configured = %range, in_use = %stored.range, "server.mesh_cidr applies once all jobs in the mesh are stopped");
        }
        let settings = MeshSettings {
            range: if must_wait { stored.range } else { range },
            isolates_namespaces: context.config.access_mode(&state) == orch_node_api::AccessMode::Secured,
            closes_sidecar_ports: config.opens_sidecar_ports.map_or(stored.closes_sidecar_ports, |opens| !opens),
        };
        if settings != stored || state.has_expired_mesh_addresses(wall_clock()) {
            context.consensus.propose(Command::MaintainMesh(commands::MaintainMesh { settings })).await?;
        }
        Ok(())
    }
}
