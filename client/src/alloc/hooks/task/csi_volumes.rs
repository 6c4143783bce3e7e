//! Waiting for the CSI volumes of a task. The wait uses up no restart attempt.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use orch_failure::Backoff;
use orch_model::allocation::EventKind;
use orch_model::csi::CsiAsk;
use orch_model::csi::calls::MountAnswer;

use super::{PrepareError, TaskReport, TaskSetup};
use crate::server_request::{self, RequestError};

const RETRIES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));

/// For a volume of the largest size, its secrets and its attachment.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// Time without an answer after which the task says that it waits for the servers.
const SERVER_PATIENCE: Duration = Duration::from_secs(5);

/// Mounts the volume that the group calls `name`, unless it is mounted, and returns its path on the host.
pub(super) async fn mount(setup: &TaskSetup, name: &str, ask: &CsiAsk) -> Result<PathBuf, PrepareError> {
    let (csi, alloc, id) = (&setup.context.csi, setup.alloc.id, &ask.key.id);
    if let Some(path) = csi.mounts.find(alloc, ask).await {
        return Ok(path);
    }
    let mut announced = String::new();
    let mut announce = |cause: &str| {
        if announced != cause {
            cause.clone_into(&mut announced);
            setup.reporter.event(EventKind::TaskSetup(format!("Waiting for volume {id}: {cause}").into()));
        }
    };
    let refused = |why: &str| PrepareError::Unplaceable(format!("cannot mount volume {id}: {why}"));
    let (mut index, mut pauses) = (0, RETRIES);
    loop {
        let mut asking = std::pin::pin!(ask_servers(setup, name, index));
        let answer = loop {
            match tokio::time::timeout(SERVER_PATIENCE, &mut asking).await {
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
    let mounts = setup.task().into_iter().flat_map(|task| &task.volume_mounts);
    let requests = mounts.filter_map(|mount| alloc.task_group()?.volumes.get(&mount.volume));
    let asks: Vec<_> = requests.filter_map(|it| it.csi_ask(&alloc.job.namespace, alloc.index)).collect();
    context.csi.mounts.lost(alloc.id, &asks).await;
    reporter.send(TaskReport::MountLost).await;
    std::future::pending().await
}

async fn ask_servers(setup: &TaskSetup, name: &str, index: u64) -> Result<(MountAnswer, u64), RequestError> {
    let query = form_urlencoded::Serializer::new(String::new()).append_pair("volume", name).finish();
    let answer =
        server_request::get_newer(&setup.context, setup.alloc.id, "csi-volume", &query, index, MAX_ANSWER_BYTES);
    let (body, newest) = answer.await?;
    // The error of the parser would show a part of the secrets.
    let answer = serde_json::from_slice(&body).map_err(|_| RequestError::Failed("the answer is malformed".into()))?;
    Ok((answer, newest))
}
