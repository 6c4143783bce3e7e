//! Downloads and checks what a task needs before its start is due, so that its predecessor can run meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_driver::{DownloadGuard, FetchFrom, ProgramCheck, TaskSpec};
use orch_failure::ErrorChain;
use orch_fetch::Download;
use orch_model::Allocation;
use orch_model::admission::reads_remote_data;
use orch_model::identity::ConsulIdentities;
use orch_model::job::check_task_name;
use parking_lot::Mutex;

use super::directories::DirectoriesHook;
use super::environment::EnvironmentHook;
use super::users::UserHook;
use super::{PrepareError, PreparedTask, TaskHook, TaskSetup, artifacts, identity, spec};
use crate::alloc::dir::AllocDir;
use crate::alloc::hooks::allocation;
use crate::alloc::note::Note;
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

/// Whether a task of the allocation has artifacts, or a driver that downloads or checks its program.
pub(crate) fn has_downloads(context: &Context, alloc: &Allocation) -> bool {
    let mut tasks = alloc.task_group().into_iter().flat_map(|group| &group.tasks);
    tasks.any(|task| {
        let driver = context.node.drivers.get(&task.driver);
        !task.artifacts.is_empty() || driver.is_some_and(|driver| driver.downloads() || driver.checks_programs())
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

/// Downloads and verifies the artifacts, the image and the program of a task. The error is the event with which the task fails.
pub(crate) async fn prefetch(setup: TaskSetup) -> Result<(), Note> {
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
    if task.artifacts.is_empty() && !driver.downloads() && !driver.checks_programs() {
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
    let Ok(config) = prepared.variables.interpolate_config(&task.config) else { return Ok(()) };
    let spec = spec::for_download(setup, config)?;
    if is_known && driver.downloads() {
        image(setup, &spec).await?;
    }
    if !driver.checks_programs() {
        return Ok(());
    }
    if takes_over_data { check_in_preview(setup, spec).await } else { check_program(setup, &spec).await }
}

/// Artifacts that wait for the predecessor's data are checked in a directory of their own.
async fn check_in_preview(setup: &TaskSetup, spec: TaskSpec) -> Result<(), PrepareError> {
    let failed = |error: &dyn std::error::Error| PrepareError::Setup(ErrorChain(error).to_string());
    let root = spec.dirs.task.join("private/preview");
    let preview = AllocDir::new(&root, setup.alloc.id);
    std::fs::create_dir_all(preview.root()).map_err(|error| failed(&error))?;
    // Taken, because the lock cannot be held while they are copied. If this is cancelled, they are fetched again.
    let downloads = std::mem::take(&mut *setup.prefetched.artifacts.lock());
    let check = async {
        for download in downloads.values() {
            download.place_copy(preview.root().to_owned()).await.map_err(|error| failed(&error))?;
        }
        check_program(setup, &TaskSpec { dirs: preview.task(&spec.id.task), ..spec.clone() }).await
    };
    let checked = check.await;
    *setup.prefetched.artifacts.lock() = downloads;
    drop(tokio::task::spawn_blocking(move || orch_host::tree::remove(&root)).await);
    checked
}

async fn check_program(setup: &TaskSetup, spec: &TaskSpec) -> Result<(), PrepareError> {
    let (group, task) = (setup.group()?, setup.task()?);
    let reason = match super::driver(&setup.context, task)?.check_program(spec).await.map_err(driver_failure)? {
        ProgramCheck::Passed => return Ok(()),
        ProgramCheck::Missing(reason) => reason,
    };
    let may_come_later = !task.templates.is_empty()
        || !task.volume_mounts.is_empty()
        || task.dispatch_payload.is_some()
        || group.tasks.len() > 1
        || (group.has_sticky_disk() && task.artifacts.is_empty());
    if may_come_later {
        Ok(())
    } else {
        Err(PrepareError::Driver { message: reason, permanent: true, diagnosis: None })
    }
}

fn driver_failure(error: orch_driver::Error) -> PrepareError {
    PrepareError::Driver {
        message: ErrorChain(&error).to_string(),
        permanent: !error.is_recoverable(),
        diagnosis: error.diagnosis(),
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
    *setup.prefetched.image.lock() = fetched.map_err(driver_failure)?;
    Ok(())
}
