//! Downloads of artifacts into the task directory, once per allocation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use async_trait::async_trait;
use futures::{FutureExt as _, StreamExt};
use orch_failure::ErrorChain;
use orch_fetch::{Download, JobVersion, Mode, Request, Tenant};
use orch_model::Allocation;
use orch_model::allocation::EventKind;
use orch_model::job::{Job, TaskArtifact, TaskGroup};

use super::{Prefetched, PrepareError, PreparedTask, TaskHook, TaskSetup};
use crate::alloc::hooks::interpolate::Variables;
use tracing::warn;

/// Parallel downloads per task.
const PARALLEL: usize = 3;

/// Downloads artifacts. The local state records which ones are complete, so that restarts of task or agent don't repeat
/// them.
pub(super) struct ArtifactsHook;

#[async_trait]
impl TaskHook for ArtifactsHook {
    fn name(&self) -> &'static str {
        "artifacts"
    }

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        fetch(setup, prepared, None).await
    }
}

/// Fetches the artifacts that the task lacks. With `aside`, they wait there instead of going to their destinations.
pub(super) async fn fetch(
    setup: &TaskSetup,
    prepared: &PreparedTask,
    aside: Option<&Prefetched>,
) -> Result<(), PrepareError> {
    let task = setup.task()?;
    if task.artifacts.is_empty() {
        return Ok(());
    }
    let state = &setup.context.state;
    let alloc = setup.alloc.id;
    let mut fetched: BTreeSet<u32> = state.fetched(alloc, &task.name);
    let numbered = (0_u32..).zip(&task.artifacts).filter(|(number, _)| !fetched.contains(number));
    let owner = owner(prepared.user.clone()).await;
    let requests = numbered
        .map(|(number, artifact)| Ok((number, request(setup, &task.name, artifact, &prepared.variables, owner)?)))
        .collect::<Result<Vec<_>, PrepareError>>()?;
    if requests.is_empty() {
        return Ok(());
    }
    setup.reporter.event(EventKind::DownloadingArtifacts);
    let fetch = async |number: u32, request: Request| {
        let prefetched = setup.prefetched.artifacts.lock().remove(&number);
        let download = match prefetched {
            Some(download) => download,
            None => obtain(setup, request).await?,
        };
        match aside {
            Some(aside) => drop(aside.artifacts.lock().insert(number, download)),
            None => download.place().await?,
        }
        Ok::<_, orch_fetch::Error>(())
    };
    let fetches =
        requests.into_iter().map(|(number, request)| fetch(number, request).map(move |result| (number, result)));
    let mut outcomes = futures::stream::iter(fetches).buffer_unordered(PARALLEL);
    let mut failures = Vec::new();
    let mut permanent = false;
    while let Some((number, outcome)) = outcomes.next().await {
        match outcome {
            Ok(()) if aside.is_some() => {}
            Ok(()) => {
                sync_for_power_cut(setup).await;
                fetched.insert(number);
                state.put_fetched(alloc, &task.name, &fetched);
            }
            Err(error) => {
                permanent |= !error.is_recoverable();
                failures.push(ErrorChain(&error).to_string());
            }
        }
    }
    if failures.is_empty() {
        return Ok(());
    }
    let permanent = permanent || is_woken_untried(&setup.alloc);
    Err(PrepareError::Artifacts { message: failures.join("; "), permanent })
}

/// Whether a request waits for the first start of a new version. The old version answers it once that has failed.
fn is_woken_untried(alloc: &Allocation) -> bool {
    let is_on_trial = alloc.job.version > 0 && alloc.deployment_id.is_some() && !alloc.is_healthy();
    is_on_trial && alloc.previous.is_none() && alloc.task_group().is_some_and(TaskGroup::may_sleep)
}

/// The node's copy of an artifact, or else a download.
async fn obtain(setup: &TaskSetup, request: Request) -> Result<Download, orch_fetch::Error> {
    let fetcher = &setup.context.fetcher;
    if let Some(kept) = fetcher.find_kept(&request).await {
        return Ok(kept);
    }
    let download = setup.in_download_window(|| fetcher.download(request.clone())).await?;
    if let Some(error) = &download.source_failure {
        let text = format!("Using the node's copy of an earlier download: {}", ErrorChain(error));
        setup.reporter.event(EventKind::TaskSetup(text.into()));
    }
    Ok(download)
}

/// Writes placed files to the disk before they are recorded as complete, if the task would start again after a power cut
/// without asking anyone. Others are spared the wait, which is long on a busy disk.
async fn sync_for_power_cut(setup: &TaskSetup) {
    if !setup.alloc.keeps_node() {
        return;
    }
    let root = setup.dir.root().to_owned();
    let synced = tokio::task::spawn_blocking(move || Ok(rustix::fs::syncfs(std::fs::File::open(root)?)?)).await;
    if let Err(error) = synced.unwrap_or_else(|error| Err(std::io::Error::from(error))) {
        warn!(alloc_id = %setup.alloc.id, %error, "cannot sync artifacts to disk");
    }
}

fn request(
    setup: &TaskSetup,
    task: &str,
    artifact: &TaskArtifact,
    variables: &Variables,
    owner: Option<(u32, u32)>,
) -> Result<Request, PrepareError> {
    let TaskArtifact {
        getter_source,
        getter_options,
        getter_headers,
        getter_mode,
        getter_insecure,
        relative_dest,
        chown,
    } = artifact;
    let interpolate = |texts: &BTreeMap<String, String>| {
        let interpolated =
            |(key, value): (&String, &String)| (variables.interpolate(key), variables.interpolate(value));
        texts.iter().map(interpolated).collect::<BTreeMap<_, _>>()
    };
    let unknown = || PrepareError::Invalid(format!("unknown artifact mode {getter_mode:?}"));
    let mode = Mode::parse(getter_mode).ok_or_else(unknown)?;
    let source = variables.interpolate(getter_source);
    let mut relative = variables.interpolate(relative_dest);
    if mode == Mode::File && (relative.is_empty() || relative.ends_with('/')) {
        // The destination is a directory: the file keeps its name.
        let path = source.split(['?', '#']).next().unwrap_or_default();
        let name = Path::new(path).file_name().map(|name| name.to_string_lossy().into_owned());
        relative = format!("{relative}{}", name.unwrap_or_else(|| "artifact".to_owned()));
    }
    let dirs = setup.dir.task(task);
    let relative = if relative.is_empty() { "local/".to_owned() } else { host_path(relative, setup) };
    let destination = orch_fetch::destination(&dirs.task, setup.dir.root(), &relative);
    Ok(Request {
        source,
        options: interpolate(getter_options),
        headers: interpolate(getter_headers),
        mode,
        insecure: *getter_insecure,
        destination: destination.map_err(|error| PrepareError::Invalid(ErrorChain(&error).to_string()))?,
        root: setup.dir.root().to_owned(),
        owner,
        chown: *chown,
        tenant: Some(tenant(&setup.alloc.job)),
        has_alternative: is_woken_untried(&setup.alloc),
    })
}

fn tenant(job: &Job) -> Tenant {
    // Each launch of a periodic or parameterized job is a job of its own, so no later one could use its copy.
    let is_launch = !job.parent_id.is_empty();
    let version = JobVersion { id: job.id.to_string(), create_index: job.create_index.0, version: job.version };
    Tenant { namespace: job.namespace.to_string(), job: (!is_launch).then_some(version) }
}

/// Translates `/alloc`, the shared directory as seen by isolated tasks, to its path on the host.
fn host_path(path: String, setup: &TaskSetup) -> String {
    match Path::new(&path).strip_prefix("/alloc") {
        Ok(rest) => setup.dir.shared().join(rest).to_string_lossy().into_owned(),
        Err(_) => path,
    }
}

/// User and group ID of the task's user; `None` without a user, or with one that the host doesn't have.
async fn owner(user: Option<String>) -> Option<(u32, u32)> {
    let user = user?;
    let found = tokio::task::spawn_blocking(move || orch_host::users::find(&user)).await.ok()?.ok()?;
    Some((found.uid, found.gid))
}
