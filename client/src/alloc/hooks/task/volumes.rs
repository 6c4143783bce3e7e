//! Mounts of volumes.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use orch_driver::{Propagation, TaskMount};
use orch_model::allocation::Diagnosis;
use orch_model::job::VolumeMount;

use super::{PrepareError, PreparedTask, TaskHook, TaskSetup};
use crate::node::volumes::MountableVolume;

/// Resolves the volume mounts of a task. The allocation's hooks have claimed the volumes, and mounted the CSI volumes.
pub(super) struct VolumesHook;

#[async_trait]
impl TaskHook for VolumesHook {
    fn name(&self) -> &'static str {
        "volumes"
    }

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        for mount in setup.volume_mounts()? {
            let resolved = resolve(setup, mount, prepared).await?;
            prepared.mounts.push(resolved);
        }
        Ok(())
    }
}

async fn resolve(setup: &TaskSetup, mount: &VolumeMount, prepared: &PreparedTask) -> Result<TaskMount, PrepareError> {
    let group = setup.group()?;
    let variables = &prepared.variables;
    let invalid = PrepareError::Invalid;
    let VolumeMount { volume, destination, read_only, propagation_mode, selinux_label: _, copy_image, sub_path } =
        mount;
    let request = group.volumes.get(volume).ok_or_else(|| invalid(format!("the group has no volume {volume:?}")))?;
    let found = match prepared.alloc.csi_paths.get(volume) {
        Some(path) => MountableVolume { path: path.clone(), read_only: false, is_partial: false },
        None if request.r#type == "host" => {
            host_volume(setup, volume, &variables.interpolate(&request.source_for(setup.alloc.index))).await?
        }
        None => return Err(invalid(format!("volume {volume:?} has the unsupported type {:?}", request.r#type))),
    };
    let propagation = match propagation_mode.as_str() {
        "" | "private" => Propagation::Private,
        "host-to-task" => Propagation::HostToTask,
        "bidirectional" => Propagation::Bidirectional,
        other => return Err(invalid(format!("volume {volume:?} has an unknown propagation_mode {other:?}"))),
    };
    Ok(TaskMount {
        host_path: found.path,
        task_path: absolute(&variables.interpolate(destination)),
        read_only: *read_only || request.read_only || found.read_only,
        propagation,
        // The copy writes to the volume, also if the task itself mounts it read-only.
        copies_image: *copy_image && !request.read_only && !found.read_only,
        sub_path: variables.interpolate(sub_path).into(),
    })
}

async fn host_volume(setup: &TaskSetup, volume: &str, source: &str) -> Result<MountableVolume, PrepareError> {
    let volumes = &setup.context.storage.volumes;
    if let Some(work) = volumes.gate.work_on(source) {
        setup.reporter.wait(Diagnosis::of_volume(source, format!("{work} is under way")));
        volumes.gate.opened(source).await;
    }
    if volumes.is_ambiguous(source) {
        let message = format!("this node has a configured and a created host volume {source:?}: remove one of the two");
        return Err(PrepareError::Unplaceable(message));
    }
    let found = volumes.find(source, setup.alloc.job.namespace.as_str()).ok_or_else(|| {
        PrepareError::Setup(format!("this node has no host volume {source:?}, the source of volume {volume:?}"))
    })?;
    if !found.path.exists() {
        let path = found.path.display();
        return Err(PrepareError::Setup(format!("the directory {path} of host volume {source:?} does not exist")));
    }
    if found.is_partial {
        let message = format!("an import into host volume {source:?} has failed or was interrupted: repeat it");
        return Err(PrepareError::Unplaceable(message));
    }
    Ok(found)
}

/// The destination's absolute path. Relative paths start at the task's root.
fn absolute(path: &str) -> PathBuf {
    Path::new("/").join(path)
}
