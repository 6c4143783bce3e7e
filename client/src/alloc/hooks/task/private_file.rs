//! Files in the directory `private/` of a task, which only the agent can read.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use orch_host::files::{self, Durability, Mode};
use orch_template::RenderingStore;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::task::spawn_blocking;
use tracing::warn;

use super::{PrepareError, TaskSetup};
use crate::sealed::Sealer;

/// A document that outlives the agent. On a node that keeps secrets, it is sealed and also outlives a reboot.
#[derive(Debug, Clone)]
pub(super) struct PrivateFile {
    plain: PathBuf,
    sealed: Option<(Arc<Sealer>, PathBuf)>,
}

impl PrivateFile {
    pub(super) fn new(setup: &TaskSetup, name: &str) -> Result<Self, PrepareError> {
        let dir = private_dir(setup)?;
        // Directories below `private/` are in memory.
        let sealed =
            setup.context.secrets.sealer.clone().map(|sealer| (sealer, dir.join(name.replace('/', "-") + ".sealed")));
        Ok(Self { plain: dir.join(name), sealed })
    }

    /// A file for secrets; `None` unless the node keeps them.
    pub(super) fn sealed(setup: &TaskSetup, name: &str) -> Result<Option<Self>, PrepareError> {
        Ok(Some(Self::new(setup, name)?).filter(|file| file.sealed.is_some()))
    }

    /// The content; the default if there is none that can be read.
    pub(super) async fn read<T: DeserializeOwned + Default + Send + 'static>(&self) -> T {
        let Self { plain, sealed } = self.clone();
        let read = spawn_blocking(move || {
            let content = sealed.and_then(|(sealer, path)| sealer.read(&path)).or_else(|| fs::read(plain).ok());
            serde_json::from_slice(&content?).ok()
        });
        read.await.ok().flatten().unwrap_or_default()
    }

    pub(super) async fn write<T: Serialize + ?Sized>(&self, content: &T) -> io::Result<()> {
        let content = serde_json::to_vec(content)?;
        let Self { plain, sealed } = self.clone();
        let write = move || {
            let Some((sealer, path)) = sealed else {
                return files::replace(&plain, &content, Mode::OwnerOnly, Durability::Synced);
            };
            sealer.write(&path, &content)?;
            // It is from before the node had its key.
            fs::remove_file(plain)
                .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
        };
        spawn_blocking(write).await?
    }
}

fn private_dir(setup: &TaskSetup) -> Result<PathBuf, PrepareError> {
    Ok(setup.dir.task(&setup.task()?.name).task.join("private"))
}

/// Sealed copies of what the templates of a task have rendered.
#[derive(Debug)]
pub(super) struct SealedRenderings {
    sealer: Arc<Sealer>,
    dir: PathBuf,
}

impl SealedRenderings {
    /// `None` unless the node keeps secrets.
    pub(super) fn for_task(setup: &TaskSetup) -> Result<Option<Arc<dyn RenderingStore>>, PrepareError> {
        let dir = private_dir(setup)?;
        Ok(setup.context.secrets.sealer.clone().map(|sealer| Arc::new(Self { sealer, dir }) as Arc<dyn RenderingStore>))
    }

    fn path(&self, index: usize) -> PathBuf {
        self.dir.join(format!("template-{index}.sealed"))
    }
}

impl RenderingStore for SealedRenderings {
    fn put(&self, index: usize, content: &[u8]) {
        let path = self.path(index);
        if let Err(error) = self.sealer.write(&path, content) {
            warn!(path = %path.display(), %error, "cannot keep a rendered template for a start without a server");
        }
    }

    fn get(&self, index: usize) -> Option<Vec<u8>> {
        self.sealer.read(&self.path(index))
    }
}
