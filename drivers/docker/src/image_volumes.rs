//! Volumes without a name: the `VOLUME` lines of an image, and `mount` blocks without a `source`.
//!
//! An engine removes such a volume with its container, and each run of a task is a new container. So the driver gives the
//! volume a name that is the same in each run, and removes it when the allocation has ended.

use std::collections::HashMap;
use std::path::Path;

use bollard::Docker;
use bollard::errors::Error as EngineError;
use bollard::models::{HostConfig, Mount, MountType, Volume, VolumeCreateRequest};
use bollard::query_parameters::{ListVolumesOptions, RemoveVolumeOptions};
use orch_driver::{Error, TaskId, TaskSpec};
use orch_model::AllocId;

use crate::engine;
use crate::plan::{ContainerPlan, NODE_ID_LABEL};

const ALLOC_LABEL: &str = "io.orch.alloc_id";
/// The task's directory. Once that is gone, no run can follow.
const DIRECTORY_LABEL: &str = "io.orch.task_dir";

/// Creates the task's unnamed volumes unless an earlier run has, and adds them to the mounts of `plan`.
pub(crate) async fn keep(
    docker: &Docker,
    owner: &str,
    spec: &TaskSpec,
    image: &str,
    plan: &mut ContainerPlan,
) -> Result<(), Error> {
    let failed = |error: EngineError| Error::StartFailed {
        message: format!("creating the volumes of the image failed: {}", engine::describe(&error)),
        recoverable: true,
    };
    let found = docker.inspect_image(image).await.map_err(failed)?;
    let declared = found.config.and_then(|config| config.volumes).unwrap_or_default();
    let host = plan.body.host_config.get_or_insert_default();
    add_declared(host, declared);
    let is_unnamed = |mount: &&mut Mount| mount.typ == Some(MountType::VOLUME) && mount.source.is_none();
    for mount in host.mounts.iter_mut().flatten().filter(is_unnamed) {
        let target = mount.target.clone().unwrap_or_default();
        let name = name(&spec.id, &target);
        let options = mount.volume_options.clone().unwrap_or_default();
        let (driver, driver_opts) =
            options.driver_config.map(|config| (config.name, config.options)).unwrap_or_default();
        // The task's own labels come first, so that they cannot override the driver's.
        let mut labels = options.labels.unwrap_or_default();
        labels.insert(NODE_ID_LABEL.to_owned(), owner.to_owned());
        labels.insert(ALLOC_LABEL.to_owned(), spec.id.alloc_id.to_string());
        labels.insert(DIRECTORY_LABEL.to_owned(), spec.dirs.task.display().to_string());
        let request = VolumeCreateRequest {
            name: Some(name.clone()),
            driver: driver.or_else(|| host.volume_driver.clone()),
            driver_opts,
            labels: Some(labels),
            ..VolumeCreateRequest::default()
        };
        docker.create_volume(request).await.map_err(failed)?;
        mount.source = Some(name);
        if spec.id.run == 0 {
            spec.progress.report(format!(
                "The data in {target} outlasts a restart, but is deleted with the allocation: a `volume_mount` there keeps it"
            ));
        }
    }
    Ok(())
}

/// Adds a volume without a name for each of the `declared` paths at which the container has no mount.
fn add_declared(host: &mut HostConfig, mut declared: Vec<String>) {
    declared.sort();
    for path in declared {
        // Podman joins the fields of a mount with commas and splits them again. The engine makes such a volume itself.
        if path.starts_with('/') && !path.contains(',') && !has_mount_at(host, Path::new(&path)) {
            let mount = Mount { typ: Some(MountType::VOLUME), target: Some(path), ..Mount::default() };
            host.mounts.get_or_insert_default().push(mount);
        }
    }
}

fn has_mount_at(host: &HostConfig, path: &Path) -> bool {
    let of_binds = host.binds.iter().flatten().filter_map(|bind| bind.split(':').nth(1));
    let of_mounts = host.mounts.iter().flatten().filter_map(|mount| mount.target.as_deref());
    let in_memory = host.tmpfs.iter().flat_map(HashMap::keys).map(String::as_str);
    of_binds.chain(of_mounts).chain(in_memory).any(|target| Path::new(target) == path)
}

/// The name of a task's volume at `target`. It has an FNV-1a hash, because a path may be longer than a name.
fn name(id: &TaskId, target: &str) -> String {
    let bytes = id.task.bytes().chain([0]).chain(target.bytes());
    let hash =
        bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
    format!("orch-{}-{hash:016x}", id.alloc_id)
}

/// Removes the volumes of an allocation that has ended.
pub(crate) async fn remove_of(docker: &Docker, owner: &str, alloc: AllocId) -> Result<(), Error> {
    for volume in list(docker, owner, format!("{ALLOC_LABEL}={alloc}")).await? {
        remove(docker, &volume.name).await?;
    }
    Ok(())
}

/// Removes the volumes of tasks whose directory is gone, and returns their descriptions.
pub(crate) async fn sweep(docker: &Docker, owner: &str, is_dry_run: bool) -> Result<Vec<String>, Error> {
    let mut removed = Vec::new();
    for Volume { name, labels, .. } in list(docker, owner, ALLOC_LABEL.to_owned()).await? {
        let Some(directory) = labels.get(DIRECTORY_LABEL) else { continue };
        if tokio::fs::try_exists(directory).await.unwrap_or(true) {
            continue;
        }
        if is_dry_run {
            removed.push(format!("volume {name} (dry run: would be removed)"));
        } else if remove(docker, &name).await? {
            removed.push(format!("volume {name}"));
        }
    }
    Ok(removed)
}

/// This node's volumes that have `label`, which is `NAME` or `NAME=VALUE`.
async fn list(docker: &Docker, owner: &str, label: String) -> Result<Vec<Volume>, Error> {
    // Only one label, because engines differ in whether a volume needs all of several.
    let options = ListVolumesOptions { filters: Some(HashMap::from([("label".to_owned(), vec![label])])) };
    let listed = docker.list_volumes(Some(options)).await.map_err(|error| engine::failed("listing volumes", &error))?;
    let is_own = |volume: &Volume| volume.labels.get(NODE_ID_LABEL).is_some_and(|node| node == owner);
    Ok(listed.volumes.into_iter().flatten().filter(is_own).collect())
}

/// Returns false if the volume is gone already, or a container has it, as one that `gc { container = false }` keeps.
async fn remove(docker: &Docker, name: &str) -> Result<bool, Error> {
    match docker.remove_volume(name, None::<RemoveVolumeOptions>).await {
        Ok(()) => Ok(true),
        Err(error) if engine::is_missing(&error) || engine::is_conflict(&error) => Ok(false),
        Err(error) => Err(engine::failed(format_args!("removing volume {name}"), &error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_declared_path_gets_a_volume_unless_the_task_mounts_something_there() {
        let mut host = HostConfig {
            binds: Some(vec!["/srv:/bound:ro".to_owned()]),
            mounts: Some(vec![Mount { target: Some("/mounted".to_owned()), ..Mount::default() }]),
            tmpfs: Some(HashMap::from([("/memory".to_owned(), String::new())])),
            ..HostConfig::default()
        };
        let declared = ["/bound/", "/mounted", "/mounted/below", "/memory", "/data", "/data/", "/a,src=/", "relative"];
        add_declared(&mut host, declared.map(String::from).into());
        let targets: Vec<_> = host.mounts.unwrap().into_iter().filter_map(|mount| mount.target).collect();
        assert_eq!(targets, ["/mounted", "/data", "/mounted/below"]);
    }
}
