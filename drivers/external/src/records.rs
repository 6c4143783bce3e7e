//! The driver's list of its tasks, one file each. Plugins keep no such list, and forget their tasks when they die.

use std::io;
use std::path::{Path, PathBuf};

use orch_driver::{ExitStatus, TaskHandle, TaskId};
use orch_host::files::{self, Durability, Mode};
use serde::{Deserialize, Serialize};

use crate::process::hash;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TaskRecord {
    /// Has no `state`: the plugin's handle has the task's environment, which the agent should not store again.
    pub(crate) handle: TaskHandle,
    /// `None` until the plugin has answered that the task has started.
    pub(crate) plugin_handle: Option<Vec<u8>>,
    /// The task's own IP address; may be empty.
    pub(crate) address: String,
    pub(crate) exit: Option<ExitStatus>,
}

#[derive(Debug, Clone)]
pub(crate) struct Records {
    dir: PathBuf,
}

impl Records {
    pub(crate) fn below(plugin_dir: &Path) -> Self {
        Self { dir: plugin_dir.join("tasks") }
    }

    /// Damaged records are left out: only a loss of power damages them, and that has ended their tasks.
    pub(crate) fn all(&self) -> Vec<TaskRecord> {
        let files = std::fs::read_dir(&self.dir).into_iter().flatten().flatten().map(|file| file.path());
        let complete = files.filter(|file| file.extension().is_some_and(|extension| extension == "json"));
        complete.filter_map(|file| serde_json::from_slice(&std::fs::read(file).ok()?).ok()).collect()
    }

    pub(crate) fn put(&self, record: &TaskRecord) -> io::Result<()> {
        std::fs::create_dir_all(&self.dir)?;
        files::replace(
            &self.path(&record.handle.id, "json"),
            &serde_json::to_vec(record)?,
            Mode::OwnerOnly,
            Durability::Unsynced,
        )
    }

    pub(crate) fn remove(&self, task: &TaskId) {
        let _there_was_none = std::fs::remove_file(self.path(task, "json"));
    }

    fn path(&self, task: &TaskId, extension: &str) -> PathBuf {
        self.dir.join(hash(&task.to_string())).with_extension(extension)
    }
}

/// The number of tasks in the directory of a plugin that have started, and whose end the driver has not seen.
pub fn count_unfinished_tasks(plugin_dir: &Path) -> usize {
    Records::below(plugin_dir).all().iter().filter(|record| record.exit.is_none()).count()
}
