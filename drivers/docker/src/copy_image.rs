//! Fills empty volumes with the files that the task's image has at their destination.
//!
//! Engines do that for volumes of their own. So a container that never runs gets such a volume, which is bound to our
//! directory. Both are removed before the task starts: no volume of the engine ever leads to the data of a task.

use std::collections::HashMap;
use std::path::Path;

use bollard::Docker;
use bollard::errors::Error as EngineError;
use bollard::models::{ContainerCreateBody, HostConfig, Mount, MountType, VolumeCreateRequest};
use bollard::query_parameters::{CreateContainerOptions, RemoveVolumeOptions, StartContainerOptions};
use orch_driver::{Error, TaskMount};
use tokio::sync::Mutex;

use crate::dialect::Dialect;
use crate::engine;
use crate::launch::force_removal;
use crate::plan::ContainerPlan;

/// No image can have this program, because the engine provides `/dev`.
const NO_PROGRAM: &str = "/dev/null/orch-copy";

/// A second task with the same volume must not take a half-filled directory for a full one.
static COPYING: Mutex<()> = Mutex::const_new(());

pub(crate) async fn fill_volumes(
    docker: &Docker,
    dialect: Dialect,
    plan: &ContainerPlan,
    mounts: &[TaskMount],
) -> Result<(), Error> {
    for mount in mounts.iter().filter(|mount| mount.copies_image) {
        let _copying = COPYING.lock().await;
        if is_empty_directory(mount).await {
            let name = format!("{}.copy", plan.name);
            let copy = async {
                // An agent that crashed may have left them.
                remove(docker, &name).await?;
                let copied = copy(docker, dialect, plan, mount, &name).await;
                let removed = remove(docker, &name).await;
                if copied.is_err() {
                    discard_partial_copy(&mount.host_path).await;
                }
                copied.and(removed)
            };
            copy.await.map_err(|error| {
                let target = mount.task_path.display();
                let cause = engine::describe(&error);
                Error::StartFailed {
                    message: format!("copying {target} from the image failed: {cause}"),
                    recoverable: true,
                }
            })?;
        }
    }
    Ok(())
}

/// The next attempt would take a part of the files for the volume's data.
async fn discard_partial_copy(directory: &Path) {
    let path = directory.to_owned();
    let discard = move || std::fs::read_dir(path)?.try_for_each(|entry| orch_host::tree::remove(&entry?.path()));
    if let Err(error) = tokio::task::spawn_blocking(discard).await.unwrap_or_else(|error| Err(error.into())) {
        tracing::warn!(%error, directory = %directory.display(), "cannot remove a partial copy of an image's files");
    }
}

async fn is_empty_directory(mount: &TaskMount) -> bool {
    let Ok(mut entries) = tokio::fs::read_dir(&mount.host_path).await else { return false };
    entries.next_entry().await.is_ok_and(|first| first.is_none())
}

/// Creates a volume and a container, both with `name`.
async fn copy(
    docker: &Docker,
    dialect: Dialect,
    plan: &ContainerPlan,
    mount: &TaskMount,
    name: &str,
) -> Result<(), EngineError> {
    let device = mount.host_path.display().to_string();
    let options = [("type", "none"), ("o", "bind"), ("device", &device)];
    let driver_opts = HashMap::from(options.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let volume =
        VolumeCreateRequest { name: Some(name.to_owned()), driver_opts: Some(driver_opts), ..Default::default() };
    docker.create_volume(volume).await?;

    let target = Some(mount.task_path.display().to_string());
    let mount = Mount { typ: Some(MountType::VOLUME), source: Some(name.to_owned()), target, ..Mount::default() };
    let body = ContainerCreateBody {
        image: plan.body.image.clone(),
        user: plan.body.user.clone(),
        entrypoint: Some(vec![NO_PROGRAM.to_owned()]),
        host_config: Some(HostConfig {
            network_mode: Some("none".to_owned()),
            mounts: Some(vec![mount]),
            // It decides which IDs own the files.
            userns_mode: plan.body.host_config.as_ref().and_then(|host| host.userns_mode.clone()),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    };
    let options = CreateContainerOptions { name: Some(name.to_owned()), platform: plan.platform.clone() };
    docker.create_container(Some(options), body).await?;
    if dialect == Dialect::Docker {
        return Ok(());
    }
    // Podman copies at the start, before it misses the program.
    match docker.start_container(name, None::<StartContainerOptions>).await {
        Err(error) if !engine::describe(&error).contains(NO_PROGRAM) => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

async fn remove(docker: &Docker, name: &str) -> Result<(), EngineError> {
    let unless_missing = |error| if engine::is_missing(&error) { Ok(()) } else { Err(error) };
    docker.remove_container(name, Some(force_removal())).await.or_else(unless_missing)?;
    docker.remove_volume(name, None::<RemoveVolumeOptions>).await.or_else(unless_missing)
}
