//! Files in the directory `private/` of a task, which only the agent can read.

use std::fs;
use std::io;
use std::path::PathBuf;

use orch_host::files::{self, Durability, Mode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::task::spawn_blocking;

use super::{PrepareError, TaskSetup};

/// A document that outlives the agent.
#[derive(Debug, Clone)]
pub(super) struct PrivateFile(PathBuf);

impl PrivateFile {
    pub(super) fn new(setup: &TaskSetup, name: &str) -> Result<Self, PrepareError> {
        Ok(Self(setup.dir.task(&setup.task()?.name).task.join("private").join(name)))
    }

    /// The content; the default if there is none that can be read.
    pub(super) async fn read<T: DeserializeOwned + Default + Send + 'static>(&self) -> T {
        let path = self.0.clone();
        let read = spawn_blocking(move || serde_json::from_slice(&fs::read(path).ok()?).ok()).await;
        read.ok().flatten().unwrap_or_default()
    }

    pub(super) async fn write<T: Serialize + ?Sized>(&self, content: &T) -> io::Result<()> {
        let content = serde_json::to_vec(content)?;
        let path = self.0.clone();
        spawn_blocking(move || files::replace(&path, &content, Mode::OwnerOnly, Durability::Unsynced)).await?
    }
}
