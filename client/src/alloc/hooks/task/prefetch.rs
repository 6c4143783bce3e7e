//! Downloads what a task needs before its start is due, so that its predecessor can run meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_driver::{DownloadGuard, FetchFrom, TaskSpec};
use orch_failure::ErrorChain;
use orch_fetch::Download;
use orch_model::Allocation;
use orch_model::admission::reads_remote_data;
use orch_model::allocation::EventKind;
use orch_model::identity::ConsulIdentities;
use orch_model::job::check_task_name;
use parking_lot::Mutex;

use super::directories::DirectoriesHook;
use super::environment::EnvironmentHook;
use super::users::UserHook;
use super::{PrepareError, PreparedTask, TaskHook, TaskSetup, artifacts, identity, spec};
use crate::alloc::hooks::allocation;
use crate::context::Context;

/// Attempts while a server is reachable. Without one, the link is taken to be down, and attempts do not count.
const ATTEMPTS: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_secs(5);
const OFFLINE_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The downloads of one task that were made before its start.
#[derive(Debug, Default)]
pub(crate) struct Prefetched {
    /// Artifacts by their position in the job, which cannot be placed before the data of the predecessor.
    pub(super) artifacts: Mutex<BTreeMap<u32, Download>>,
    image: Mutex<Option<DownloadGuard>>,
}

/// Whether a task of the allocation has artifacts, or a driver that downloads.
pub(crate) fn has_downloads(context: &Context, alloc: &Allocation) -> bool {
    let mut tasks = alloc.task_group().into_iter().flat_map(|group| &group.tasks);
    tasks.any(|task| {
        !task.artifacts.is_empty() || context.node.drivers.get(&task.driver).is_some_and(|driver| driver.downloads())
    })
}

/// Whether a task of the allocation needs something at its start that is not fetched ahead, such as a variable.
pub(crate) fn needs_link(alloc: &Allocation) -> bool {
    let Some(group) = alloc.task_group() else { return false };
    group.tasks.iter().any(|task| {
        task.templates.iter().any(reads_remote_data)
            || !task.secrets.is_empty()
            || task.vault.is_some()
            || identity::has_tokens(task)
            || ConsulIdentities::is_wanted(group, task)
    })
}

/// Downloads and verifies the artifacts and the image of a task. The error is the event with which the task fails.
pub(crate) async fn prefetch(setup: TaskSetup) -> Result<(), EventKind> {
    let mut attempts = 0;
    loop {
        let Err(error) = attempt(&setup).await else { return Ok(()) };
        let (event, is_recoverable) = error.into_event();
        attempts += u32::from(!setup.is_cut_off());
        if !is_recoverable || attempts >= ATTEMPTS {
            return Err(event);
        }
        setup.reporter.event(event);
        tokio::time::sleep(RETRY_DELAY).await;
        // The source may be reachable although the servers are not.
        let mut connected = setup.context.servers.connected.clone();
        drop(tokio::time::timeout(OFFLINE_RETRY_DELAY, connected.wait_for(Option::is_some)).await);
    }
}

async fn attempt(setup: &TaskSetup) -> Result<(), PrepareError> {
    let task = setup.task()?;
    let driver = super::driver(&setup.context, task)?;
    if setup.dir.is_disk_full() {
        return Err(PrepareError::Setup("the node's disk is full".to_owned()));
    }
    check_task_name(&task.name).map_err(|problem| PrepareError::Invalid(problem.to_owned()))?;
    // Of the allocation's hooks only this one runs: the predecessor still has the ports and the volumes.
    allocation::create_directory(setup).await?;
    if task.artifacts.is_empty() && !driver.downloads() {
        return Ok(());
    }
    let mut prepared = PreparedTask::default();
    for hook in [&EnvironmentHook as &dyn TaskHook, &UserHook, &DirectoriesHook] {
        hook.prestart(setup, &mut prepared).await?;
    }
    let takes_over_data = setup.group()?.has_sticky_disk();
    artifacts::fetch(setup, &prepared, takes_over_data.then_some(&setup.prefetched)).await?;
    // An image that a template names is only known at the start.
    let is_known = !(task.templates.iter().any(|template| template.envvars) && has_variables(task.config.get("image")));
    match prepared.variables.interpolate_config(&task.config) {
        Ok(config) if is_known && driver.downloads() => image(setup, &spec::for_download(setup, config)?).await,
        Ok(_) | Err(_) => Ok(()),
    }
}

fn has_variables(value: Option<&serde_json::Value>) -> bool {
    value.and_then(serde_json::Value::as_str).is_some_and(|text| text.contains("${"))
}

async fn image(setup: &TaskSetup, spec: &TaskSpec) -> Result<(), PrepareError> {
    let driver = super::driver(&setup.context, setup.task()?)?;
    let fetched = match driver.prefetch(spec, FetchFrom::Cache).await {
        Ok(None) => setup.in_download_window(|| driver.prefetch(spec, FetchFrom::Network)).await,
        cached => cached,
    };
    let failed = |error: orch_driver::Error| PrepareError::Driver {
        message: ErrorChain(&error).to_string(),
        permanent: !error.is_recoverable(),
    };
    *setup.prefetched.image.lock() = fetched.map_err(failed)?;
    Ok(())
}
