//! Records on disk which templates have changed without their task having reacted.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use tokio::task::spawn_blocking;
use tracing::warn;

/// One empty file for each template whose change is not applied to the task yet.
///
/// A marker is set before the template's file is replaced. After a restart of the agent, file and data agree, and only
/// the marker tells that the task still runs with the old content. They are not synced: a reboot ends the task, too.
#[derive(Debug, Clone)]
pub struct ChangeMarkers {
    directory: PathBuf,
}

impl ChangeMarkers {
    /// Markers in an existing directory that the task cannot write to.
    pub const fn new(directory: PathBuf) -> Self {
        Self { directory }
    }

    /// Removes the markers of the templates at these positions, once the task has reacted to their changes.
    pub async fn clear(&self, templates: Vec<usize>) {
        let paths: Vec<_> = templates.into_iter().map(|index| self.path(index)).collect();
        let remove = move || {
            for path in paths {
                if let Some(error) = fs::remove_file(&path).err().filter(|error| error.kind() != ErrorKind::NotFound) {
                    warn!(path = %path.display(), %error, "cannot remove the marker of a changed template");
                }
            }
        };
        let _runtime_ended = spawn_blocking(remove).await;
    }

    /// A failure is only logged: the change is still applied unless the agent restarts first.
    pub(crate) fn set(&self, index: usize) {
        let path = self.path(index);
        if let Some(error) = fs::File::create_new(&path).err().filter(|error| error.kind() != ErrorKind::AlreadyExists)
        {
            warn!(path = %path.display(), %error, "cannot write the marker of a changed template");
        }
    }

    pub(crate) fn is_set(&self, index: usize) -> bool {
        self.path(index).exists()
    }

    fn path(&self, index: usize) -> PathBuf {
        self.directory.join(format!("template-{index}.changed"))
    }
}
