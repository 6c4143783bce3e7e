//! Tasks that are CSI plugins: their directories, and their supervision while they run.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use orch_csi::{PluginDirs, PluginTask};
use orch_driver::{FsIsolation, Propagation, TaskMount, start_step};
use orch_model::Allocation;
use orch_model::job::TaskCsiPluginConfig;

use super::{PrepareError, PreparedTask, TaskHook, TaskReport, TaskSetup};
use crate::context::Context;
use crate::error::Error;

/// The longest path of a Unix socket, in bytes.
const MAX_SOCKET_PATH: usize = 107;

/// Gives a plugin the directories for its socket and its mounts, and the devices of the host.
pub(super) struct CsiPluginHook;

#[async_trait]
impl TaskHook for CsiPluginHook {
    fn name(&self) -> &'static str {
        "csi_plugin"
    }

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        let Some((task, config)) = plugin_task(&setup.context, &setup.alloc, setup.index) else { return Ok(()) };
        let plugins = Arc::clone(&setup.context.storage.csi.plugins);
        let inside = task.volumes_inside.clone();
        let dirs = start_step(move || plugins.prepare(&task)).await.map_err(std::io::Error::other).flatten();
        let failed = |error| PrepareError::Setup(format!("cannot prepare the directories of the CSI plugin: {error}"));
        let PluginDirs { mut socket, volumes } = dirs.map_err(failed)?;
        if let Some(inside) = inside {
            let mount = |host_path, task_path, propagation| TaskMount {
                host_path,
                task_path,
                read_only: false,
                propagation,
                copies_image: false,
                sub_path: Default::default(),
            };
            let on_host = std::mem::replace(&mut socket, Path::new("/").join(&config.mount_dir));
            prepared.mounts.extend([
                mount(on_host, socket.clone(), Propagation::Private),
                mount(volumes, inside, Propagation::Bidirectional),
                mount("/dev".into(), "/dev".into(), Propagation::Private),
            ]);
        }
        let socket = socket.join("csi.sock").to_string_lossy().into_owned();
        if socket.len() > MAX_SOCKET_PATH {
            return Err(PrepareError::Unplaceable(format!(
                "the plugin's socket {socket} is longer than {MAX_SOCKET_PATH} bytes: give the agent a shorter data_dir"
            )));
        }
        prepared.variables.env.entry("CSI_ENDPOINT".into()).or_insert_with(|| format!("unix://{socket}"));
        Ok(())
    }

    async fn stop(&self, setup: &TaskSetup) -> Result<(), Error> {
        if let Some((task, _)) = plugin_task(&setup.context, &setup.alloc, setup.index) {
            setup.context.storage.csi.plugins.clean_up(&task);
        }
        Ok(())
    }
}

/// `None` unless the task at this position is a plugin.
fn plugin_task<'a>(
    context: &Context,
    alloc: &'a Allocation,
    position: usize,
) -> Option<(PluginTask, &'a TaskCsiPluginConfig)> {
    let task = alloc.task_group()?.tasks.get(position)?;
    let config = task.csi_plugin_config.as_ref()?;
    let is_isolated = super::driver(context, task).ok()?.capabilities().fs_isolation != FsIsolation::None;
    let volumes_inside = is_isolated.then(|| PathBuf::from("/").join(&config.stage_publish_base_dir));
    Some((
        PluginTask { id: config.id.clone(), role: config.role(), alloc_id: alloc.id, position, volumes_inside },
        config,
    ))
}

/// Offers a running task as a plugin, until this future is dropped. Has it restarted if it is unhealthy for too long.
pub(crate) async fn supervise(setup: TaskSetup) -> Infallible {
    let TaskSetup { context, alloc, index, reporter, .. } = &setup;
    if let Some((task, config)) = plugin_task(context, alloc, *index) {
        let limit = Some(config.health_timeout)
            .filter(|limit| limit.0 > 0)
            .unwrap_or(TaskCsiPluginConfig::default().health_timeout);
        let failure = context.storage.csi.plugins.supervise(task, limit.to_std(), &|| context.clock.now()).await;
        reporter
            .send(TaskReport::Unhealthy(format!("healthcheck: the CSI plugin was not healthy for {limit}: {failure}")))
            .await;
    }
    std::future::pending().await
}
