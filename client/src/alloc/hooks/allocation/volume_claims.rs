//! Claims on host and CSI volumes, which make a second writer of a single-writer volume wait.

use std::sync::Arc;

use async_trait::async_trait;
use orch_client_rules::writers::Rival;
use orch_model::allocation::{Diagnosis, EventKind};
use orch_model::{AllocId, Allocation};
use tracing::warn;

use super::{AllocHook, PreparedAlloc};
use crate::alloc::hooks::{PrepareError, TaskSetup};
use crate::context::Context;
use crate::state::StoredTask;

/// Claims all volumes of the allocation when the first task that mounts any is about to start.
#[derive(Debug)]
pub(super) struct VolumeClaimsHook;

#[async_trait]
impl AllocHook for VolumeClaimsHook {
    fn name(&self) -> &'static str {
        "volume_claims"
    }

    fn restore(&mut self, context: &Context, alloc: &Arc<Allocation>, tasks: &[Option<StoredTask>]) {
        // A task with a handle may be writing already, so its claim cannot wait for a rival.
        if tasks.iter().flatten().any(|task| task.handle.is_some()) {
            context.storage.volumes.hold_again(alloc);
        }
    }

    async fn prerun(&self, setup: &TaskSetup, _prepared: &mut PreparedAlloc) -> Result<(), PrepareError> {
        if !setup.volume_mounts()?.is_empty() || writes_by_host_path(&setup.alloc) {
            setup.context.storage.volumes.hold(&setup.alloc, &|rival| announce(setup, rival)).await;
        }
        Ok(())
    }

    async fn postrun(&self, context: &Context, alloc: AllocId) {
        context.storage.volumes.release(alloc);
    }
}

/// Whether the group has a writable volume that none of its tasks mounts. Tasks of `raw_exec` use the path on the host.
fn writes_by_host_path(alloc: &Allocation) -> bool {
    let Some(group) = alloc.task_group() else { return false };
    let is_mounted =
        |label: &String| group.tasks.iter().flat_map(|task| &task.volume_mounts).any(|mount| mount.volume == *label);
    group.volumes.iter().any(|(label, volume)| volume.r#type == "host" && !volume.read_only && !is_mounted(label))
}

fn announce(setup: &TaskSetup, rival: &Rival) {
    let Rival { volume, alloc, is_tolerated } = rival;
    if !*is_tolerated {
        let cause = format!("allocation {} has not ended yet", alloc.short());
        return setup.reporter.wait(Diagnosis::of_volume(volume, cause));
    }
    warn!(alloc_id = %setup.alloc.id, volume, other = %alloc, "two jobs write to a single-writer volume");
    let text =
        format!("Warning: volume {volume} is for a single writer, but allocation {} writes to it, too", alloc.short());
    setup.reporter.event(EventKind::TaskSetup(text.into()));
}
