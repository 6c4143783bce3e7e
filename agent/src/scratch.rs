//! The end of the temporary data directory of a development agent.

use std::path::Path;

use orch_supervisor::{ScratchDir, ScratchFate};

use crate::banner;

/// `None` if the agent has a data directory that lasts.
pub(crate) fn of(config: &orch_config::Agent) -> Option<ScratchDir> {
    let path = config.scratch_dir.clone()?;
    let volumes = config.client.as_ref().map(|client| client.host_volumes_dir.clone());
    // Volumes elsewhere stay anyway.
    Some(ScratchDir { volumes: volumes.filter(|volumes| volumes.starts_with(&path)), path })
}

/// Removes the directory, or tells the user why it stays.
pub(crate) fn clean_up(scratch: &ScratchDir) {
    match scratch.clean_up() {
        Ok(ScratchFate::Removed) => {}
        Ok(ScratchFate::Kept) => banner::alert(&kept_notice(&scratch.path)),
        Err(error) => banner::alert(&format!("cannot remove {}: {error}", scratch.path.display())),
    }
}

fn kept_notice(directory: &Path) -> String {
    let directory = directory.display();
    [
        format!("Volumes have data, so {directory} is kept, with its jobs and variables."),
        format!("To use it again, with the same other flags: orch agent -dev -data-dir={directory}"),
        "A reboot may empty the temporary directory. On that agent, `orch volume export` saves a volume.".to_owned(),
        format!("To discard it: rm -r {directory}"),
    ]
    .join("\n    ")
}
