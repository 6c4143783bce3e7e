//! Mounts of CSI volumes on the host. Waiting for one uses up no restart attempt.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use orch_failure::Backoff;
use orch_model::AllocId;
use orch_model::allocation::Diagnosis;
use orch_model::csi::CsiAsk;
use orch_model::csi::calls::MountAnswer;

use super::{AllocHook, PreparedAlloc};
use crate::alloc::hooks::{PrepareError, TaskReport, TaskSetup};
use crate::context::Context;
use crate::session::ServerError;

const RETRIES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));

/// For a volume of the largest size, its secrets and its attachment.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// Time without an answer after which the task says that it waits for the servers.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(5);

/// Mounts each volume when the first task that needs it is about to start. Other tasks do not wait for it.
#[derive(Debug)]
pub(super) struct CsiVolumesHook;

#[async_trait]
impl AllocHook for CsiVolumesHook {
    fn name(&self) -> &'static str {
        "csi_volumes"
    }

    async fn prerun(&self, setup: &TaskSetup, prepared: &mut PreparedAlloc) -> Result<(), PrepareError> {
        for (name, ask) in task_volumes(setup) {
            // Boxed, so that a task without CSI volumes does not pay for the state of the requests.
            let path = Box::pin(mount(setup, &name, &ask)).await?;
            prepared.csi_paths.insert(name, path);
        }
        Ok(())
    }

    async fn postrun(&self, context: &Context, alloc: AllocId) {
        // The volumes are unmounted in the background, so a plugin that hangs does not keep the allocation from ending.
        context.storage.csi.mounts.end_use(|user| user == alloc);
    }
}

/// The CSI volumes that the task mounts, with their names in the group.
fn task_volumes(setup: &TaskSetup) -> Vec<(String, CsiAsk)> {
    let alloc = &setup.alloc;
    let ask = |name: &str| alloc.task_group()?.volumes.get(name)?.csi_ask(&alloc.job.namespace, alloc.index);
    let mounts = setup.volume_mounts().unwrap_or_default();
    mounts.iter().filter_map(|mount| Some((mount.volume.clone(), ask(&mount.volume)?))).collect()
}

/// Mounts the volume that the group calls `name`, unless it is mounted, and returns its path on the host.
async fn mount(setup: &TaskSetup, name: &str, ask: &CsiAsk) -> Result<PathBuf, PrepareError> {
    let csi = &setup.context.storage.csi;
    let alloc = setup.alloc.id;
    let id = &ask.key.id;
    if let Some(path) = csi.mounts.find(alloc, ask).await {
        return Ok(path);
    }
    let mut announced = String::new();
    let mut announce = |cause: &str| {
        if announced != cause {
            cause.clone_into(&mut announced);
            setup.reporter.wait(Diagnosis::of_volume(id, cause.to_string()));
        }
    };
    let refused = |why: &str| PrepareError::Unplaceable(format!("cannot mount volume {id}: {why}"));
    let mut index = 0;
    let mut pauses = RETRIES;
    loop {
        let mut asking = std::pin::pin!(ask_servers(setup, name, index));
        let answer = loop {
            match tokio::time::timeout(WAIT_NOTICE_DELAY, &mut asking).await {
                Ok(answer) => break answer,
                Err(_) if setup.is_cut_off() => announce("a server has to confirm that this node may mount it"),
                Err(_) => {}
            }
        };
        let failure = match answer {
            Ok((MountAnswer::Wait(cause), newest)) => {
                announce(&cause);
                index = newest;
                continue;
            }
            Ok((MountAnswer::Refused(why), _)) => return Err(refused(&why)),
            Ok((MountAnswer::Mount(order), _)) => match csi.mounts.mount(alloc, ask.usage, *order).await {
                Ok(path) => return Ok(path),
                Err(failure) => failure.message,
            },
            Err(error) => error.to_string(),
        };
        // Nothing cancels a poststop task, so it would keep its allocation from ending.
        if setup.alloc.is_terminal() {
            return Err(refused(&failure));
        }
        announce(&failure);
        index = 0;
        tokio::select! {
            () = tokio::time::sleep(pauses.next_delay()) => {}
            () = csi.plugins.changed() => {}
        }
    }
}

/// Has a running task restarted when one of its mounts has died, which counts as no failure. Runs until it is dropped.
pub(crate) async fn watch(setup: TaskSetup) -> Infallible {
    let TaskSetup { context, alloc, reporter, .. } = &setup;
    let asks: Vec<_> = task_volumes(&setup).into_iter().map(|(_, ask)| ask).collect();
    context.storage.csi.mounts.lost(alloc.id, &asks).await;
    reporter.send(TaskReport::MountLost).await;
    std::future::pending().await
}

async fn ask_servers(setup: &TaskSetup, name: &str, index: u64) -> Result<(MountAnswer, u64), ServerError> {
    let query = form_urlencoded::Serializer::new(String::new()).append_pair("volume", name).finish();
    let answer = setup.context.servers.get_newer(setup.alloc.id, "csi-volume", &query, index, MAX_ANSWER_BYTES);
    let (body, newest) = answer.await?;
    // The error of the parser would show a part of the secrets.
    let answer = serde_json::from_slice(&body).map_err(|_| ServerError::Failed("the answer is malformed".into()))?;
    Ok((answer, newest))
}
