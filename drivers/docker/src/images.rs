//! Images of tasks: pulled or loaded before a start, reference-counted while in use, and removed some time after their
//! last use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bollard::models::ImageInspect;
use bollard::query_parameters::{ImportImageOptions, RemoveImageOptions};
use futures::StreamExt;
use orch_driver::{DownloadGuard, Error, FetchFrom, TaskId, TaskSpec};
use orch_model::allocation::{Diagnosis, EventCode};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio_util::io::ReaderStream;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, info, warn};

use crate::auth;
use crate::config::Config;
use crate::dialect::Dialect;
use crate::engine::{self, Engine};
use crate::image_record::ImageRecord;
use crate::platform::Platform;
use crate::pull::{PullError, PullSpec, PullTimeouts, Pulls};
use crate::reference::Reference;
use crate::task_config::TaskConfig;
use orch_model::driver::image::ImageIdentity;

/// The images of this node's tasks. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Images(Arc<ImageStore>);

#[derive(Debug)]
struct ImageStore {
    engine: Arc<Engine>,
    config: Arc<Config>,
    pulls: Pulls,
    uses: Mutex<BTreeMap<String, ImageUse>>,
    record: ImageRecord,
    /// Whether the node has no server. Its registries are then taken to be out of reach, too.
    is_cut_off: watch::Sender<bool>,
}

#[derive(Debug)]
enum ImageUse {
    Tasks(BTreeSet<TaskId>),
    Unused { _removal: AbortOnDropHandle<()> },
}

/// Keeps an image from being removed while a task uses it.
#[derive(Debug)]
pub(crate) struct ImageGuard {
    images: Images,
    image: String,
    task: TaskId,
}

impl ImageGuard {
    pub(crate) fn id(&self) -> &str {
        &self.image
    }
}

impl Drop for ImageGuard {
    fn drop(&mut self) {
        self.images.release(&self.image, &self.task);
    }
}

impl Images {
    pub(crate) fn new(engine: Arc<Engine>, config: Arc<Config>, state_dir: Option<&Path>) -> Self {
        let record = ImageRecord::open(state_dir.map(|dir| dir.join(format!("{}-images.json", config.dialect.name()))));
        Self(Arc::new(ImageStore {
            engine,
            config,
            pulls: Pulls::default(),
            uses: Mutex::default(),
            record,
            is_cut_off: watch::Sender::new(false),
        }))
    }

    pub(crate) fn set_cut_off(&self, is_cut_off: bool) {
        self.0.is_cut_off.send_replace(is_cut_off);
    }

    /// Pulls the image of a task ahead of its start; `None` if it has to be pulled, and `from` forbids that.
    pub(crate) async fn prefetch(
        &self,
        spec: &TaskSpec,
        task: &TaskConfig,
        from: FetchFrom,
    ) -> Result<Option<DownloadGuard>, Error> {
        // Its archive is among the artifacts.
        if task.load.is_some() {
            return Ok(Some(Box::new(())));
        }
        let reference = Reference::parse(&task.image);
        if task.force_pull
            || task.pull_latest && reference.is_mutable()
            || self.find(&reference, &task.platform).await?.is_none()
        {
            match from {
                FetchFrom::Cache => return Ok(None),
                FetchFrom::Network => self.pull(&reference, spec, task).await?,
            }
        }
        let image = self.find(&reference, "").await?;
        Ok(image.map(|image| Box::new(self.acquire(image, &prefetch_id(&spec.id))) as DownloadGuard))
    }

    /// Pulls an image, unless the one on this node will do.
    async fn update(&self, reference: &Reference, spec: &TaskSpec, task: &TaskConfig) -> Result<(), Error> {
        let Some(cached) = self.find(reference, &task.platform).await? else {
            return self.pull(reference, spec, task).await;
        };
        let is_prefetched = spec.id.run == 0
            && matches!(self.lock().get(&cached), Some(ImageUse::Tasks(tasks)) if tasks.contains(&prefetch_id(&spec.id)));
        let asks_registry = task.force_pull || task.pull_latest && reference.is_mutable();
        if !asks_registry || is_prefetched || *self.0.is_cut_off.borrow() {
            return Ok(());
        }
        match self.pull(reference, spec, task).await {
            // A task that has run here starts again without its registry. `force_pull` may be meant to check its
            // credentials.
            Err(error) if spec.id.run > 0 && !task.force_pull => {
                spec.progress.report(format!("Using the image on this node: {error}"));
                Ok(())
            }
            pulled => pulled,
        }
    }

    /// Pulls or loads the image of a task if necessary.
    ///
    /// # Errors
    /// [`Error::PullFailed`], or [`Error::StartFailed`] for an archive.
    pub(crate) async fn ensure(&self, spec: &TaskSpec, task: &TaskConfig) -> Result<ImageGuard, Error> {
        let mut reference = Reference::parse(&task.image);
        let mut existing = None;
        if let Some(archive) = task.load.as_ref().filter(|_| task.image.is_empty()) {
            let name = self.load(spec, archive).await?;
            reference =
                Reference::parse(&name.ok_or_else(|| Error::permanent(format!("there is no image in {archive}")))?);
        } else if let Some(archive) = &task.load {
            existing = self.find(&reference, "").await?;
            self.load(spec, archive).await?;
        } else {
            self.update(&reference, spec, task).await?;
        }
        let image = self.find(&reference, "").await?.ok_or_else(|| {
            let source = task.load.as_ref().map_or_else(String::new, |archive| format!(" in {archive}"));
            Error::StartFailed { message: format!("there is no image {reference}{source}"), recoverable: false }
        })?;
        // An image that existed before may have been built on this node, so it is not marked as fetched.
        if task.load.is_some() && existing.as_ref() != Some(&image) {
            self.0.record.add(&image, true);
        }
        Ok(self.acquire(image, &spec.id))
    }

    /// Registers `task` as a user of the image with the ID `image`.
    pub(crate) fn acquire(&self, image: String, task: &TaskId) -> ImageGuard {
        if self.0.config.gc.image {
            self.0.record.add(&image, false);
        }
        let mut uses = self.lock();
        match uses.entry(image.clone()).or_insert_with(|| ImageUse::Tasks(BTreeSet::new())) {
            ImageUse::Tasks(tasks) => drop(tasks.insert(task.clone())),
            // Dropping the old value cancels the removal.
            unused @ ImageUse::Unused { .. } => *unused = ImageUse::Tasks(BTreeSet::from([task.clone()])),
        }
        ImageGuard { images: self.clone(), image, task: task.clone() }
    }

    /// Begins the delay of the images that an earlier agent has left. Call it once the tasks are recovered.
    pub(crate) fn release_unused(&self) {
        if !self.0.config.gc.image {
            return;
        }
        let mut uses = self.lock();
        for image in self.0.record.ids() {
            uses.entry(image.clone()).or_insert_with(|| {
                let removal = tokio::spawn(remove_later(Arc::downgrade(&self.0), image));
                ImageUse::Unused { _removal: AbortOnDropHandle::new(removal) }
            });
        }
    }

    fn release(&self, image: &str, task: &TaskId) {
        let mut uses = self.lock();
        let Some(ImageUse::Tasks(tasks)) = uses.get_mut(image) else { return };
        tasks.remove(task);
        if !tasks.is_empty() {
            return;
        }
        let runtime = tokio::runtime::Handle::try_current();
        match runtime {
            Ok(runtime) if self.0.config.gc.image => {
                let removal = runtime.spawn(remove_later(Arc::downgrade(&self.0), image.to_owned()));
                uses.insert(image.to_owned(), ImageUse::Unused { _removal: AbortOnDropHandle::new(removal) });
            }
            Ok(_) | Err(_) => drop(uses.remove(image)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, ImageUse>> {
        self.0.uses.lock()
    }

    /// ID of a local image; `None` if it does not exist or is for another platform.
    async fn find(&self, reference: &Reference, platform: &str) -> Result<Option<String>, Error> {
        let docker = self.0.engine.client().map_err(|error| unreachable_engine(&error))?;
        let image = match docker.inspect_image(&reference.to_string()).await {
            Ok(image) => image,
            Err(error) if engine::is_missing(&error) => return Ok(None),
            Err(error) => return Err(failed(format!("looking for image {reference}"), &error)),
        };
        let [system, architecture, variant] =
            [image.os, image.architecture, image.variant].map(Option::unwrap_or_default);
        let found = Platform::new(&system, &architecture, &variant);
        Ok(image.id.filter(|_| found.satisfies(&Platform::parse(platform))))
    }

    async fn pull(&self, reference: &Reference, spec: &TaskSpec, task: &TaskConfig) -> Result<(), Error> {
        let config = &self.0.config;
        let credentials = match auth::find(reference.registry(), task.auth.as_ref(), &config.auth).await {
            Ok(credentials) => credentials,
            Err(error) if task.auth_soft_fail => {
                warn!(alloc_id = %spec.id.alloc_id, task = spec.id.task, %error, "cannot get registry credentials, pulling without");
                None
            }
            Err(error) => {
                return Err(Error::StartFailed { message: error.to_string(), recoverable: true });
            }
        };
        let is_insecure = task.podman.is_registry_insecure;
        let image =
            PullSpec { reference: reference.clone(), platform: task.platform.clone(), credentials, is_insecure };
        let timeouts = PullTimeouts {
            total: task.image_pull_timeout.unwrap_or(config.image_pull_timeout),
            idle: config.pull_activity_timeout,
        };
        let pulled = self.0.pulls.pull(&self.0.engine, image, timeouts, &spec.progress).await;
        let local = self.find(reference, "").await.ok().flatten();
        let Err(PullError { mut message, absence }) = pulled else {
            local.iter().for_each(|image| self.0.record.add(image, true));
            return Ok(());
        };
        let mut diagnosis = match absence {
            Some(absence) => Diagnosis::new(EventCode::ImageNotFound, format!("image {reference} {absence}")),
            None => Diagnosis::new(EventCode::FailedPull, message.as_str()),
        };
        // A restart continues with the local image.
        if local.is_some() && task.pull_latest && reference.is_mutable() && !task.force_pull && spec.id.run == 0 {
            let advice = "; the node has it, but `latest` is always pulled: give a local image another tag, or set pull_latest = false";
            message.push_str(advice);
            diagnosis.subject = format!("{}{advice}", diagnosis.subject).into();
        }
        Err(Error::PullFailed { message, diagnosis })
    }

    /// Loads an archive into the engine: from `local/`, where artifacts are downloaded to, else from the task's
    /// directory. Returns the name of the first image in it.
    async fn load(&self, spec: &TaskSpec, archive: &str) -> Result<Option<String>, Error> {
        let dirs = &spec.dirs;
        let refused =
            |why: String| Error::StartFailed { message: format!("load: {archive}: {why}"), recoverable: false };
        let in_local = dirs.local.join(archive);
        let named = if in_local.exists() { in_local } else { dirs.task.join(archive) };
        // A task of Podman may name a file of the node if it could also mount it.
        let reads_node =
            self.0.config.dialect == Dialect::Podman && self.0.config.for_task(&spec.admitted).volumes_enabled;
        let path = within(if reads_node { Path::new("/") } else { &dirs.task }, named).await.map_err(refused)?;
        let file = tokio::fs::File::open(&path).await.map_err(|error| refused(error.to_string()))?;
        let docker = self.0.engine.client().map_err(|error| unreachable_engine(&error))?;
        let mut progress =
            Box::pin(docker.import_image_stream(ImportImageOptions::default(), ReaderStream::new(file), None));
        let mut name = None;
        while let Some(step) = progress.next().await {
            let text = step.map_err(|error| refused(engine::describe(&error)))?.stream.unwrap_or_default();
            let names = text.strip_prefix("Loaded image: ");
            name = name.or_else(|| names?.split([',', '\n']).next().map(str::to_owned));
        }
        Ok(name)
    }
}

/// The user of an image that was pulled ahead of a task's start. No run has this number.
fn prefetch_id(task: &TaskId) -> TaskId {
    TaskId { run: u32::MAX, ..task.clone() }
}

/// Resolves the links in `path`. Fails if it leads out of `directory`.
async fn within(directory: &Path, path: PathBuf) -> Result<PathBuf, String> {
    let real = |path: PathBuf| async move { tokio::fs::canonicalize(&path).await.map_err(|error| error.to_string()) };
    let directory = real(directory.to_owned()).await?;
    let path = real(path).await?;
    if path.starts_with(&directory) { Ok(path) } else { Err("it is not in the task's directory".to_owned()) }
}

impl ImageStore {
    /// Removes an unused image, unless it was built on this node and could not be pulled again.
    async fn remove(&self, image: &str) {
        let Ok(docker) = self.engine.client() else { return };
        let has_registry = match docker.inspect_image(image).await {
            Ok(found) => is_from_registry(&found),
            Err(error) if engine::is_missing(&error) => return self.record.remove(image),
            Err(error) => return debug!(image, error = engine::describe(&error), "keeping an unused image"),
        };
        if !has_registry && !self.record.is_fetched(image) {
            self.record.remove(image);
            return debug!(image, "keeping an unused image that is in no registry");
        }
        // By ID and without force, the engine refuses to remove an image with several names or other containers.
        match docker.remove_image(image, None::<RemoveImageOptions>, None).await {
            Ok(_) => {
                self.record.remove(image);
                info!(image, "removed an unused image");
            }
            Err(error) => debug!(image, error = engine::describe(&error), "keeping an unused image"),
        }
    }
}

/// Whether the engine's description proves that a registry has had the image.
fn is_from_registry(image: &ImageInspect) -> bool {
    let identity = serde_json::to_value(image).ok().and_then(|image| ImageIdentity::of(&image));
    identity.is_some_and(|identity| !identity.published.is_empty())
}

/// Removes an unused image after the configured delay.
async fn remove_later(images: std::sync::Weak<ImageStore>, image: String) {
    let settings = images.upgrade().map(|images| (images.config.gc.image_delay, images.is_cut_off.subscribe()));
    let Some((delay, mut is_cut_off)) = settings else { return };
    tokio::time::sleep(delay).await;
    // A node without a link may have to go back to this image, and could not pull it again.
    drop(is_cut_off.wait_for(|is_cut_off| !is_cut_off).await);
    let Some(images) = images.upgrade() else { return };
    images.remove(&image).await;
    let mut uses = images.uses.lock();
    if matches!(uses.get(&image), Some(ImageUse::Unused { .. })) {
        uses.remove(&image);
    }
}

fn unreachable_engine(error: &bollard::errors::Error) -> Error {
    Error::StartFailed { message: engine::describe(error), recoverable: true }
}

fn failed(operation: String, error: &bollard::errors::Error) -> Error {
    Error::StartFailed { message: format!("{operation} failed: {}", engine::describe(error)), recoverable: true }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_digest_that_the_engine_gives_every_image_does_not_prove_a_registry() {
        for (mut image, expected) in [
            (json!({}), false),
            (json!({"RepoDigests": ["app@sha256:1"]}), false),
            (json!({"RepoDigests": ["localhost/app@sha256:2"]}), false),
            (json!({"RepoDigests": ["localhost:5000/app@sha256:2"]}), true),
            (json!({"RepoDigests": ["app@sha256:1"], "Identity": {"Pull": [{"Repository": "app"}]}}), true),
        ] {
            image["Id"] = json!("sha256:1");
            assert_eq!(is_from_registry(&serde_json::from_value(image.clone()).unwrap()), expected, "{image}");
        }
    }
}
