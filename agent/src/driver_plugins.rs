//! Loads the task drivers that are programs in `plugin_dir`.

use std::path::Path;

use anyhow::ensure;
use orch_config::DriverProgram;
use orch_driver::Driver as _;
use orch_driver_external::{ExternalDriver, NodeFacts, PluginProgram, count_unfinished_tasks, stop_unconfigured};
use orch_supervisor::Handle;
use tracing::{error, info};

/// A plugin that fails is logged and left out, unless it has tasks. `is_allowed` says whether a driver with that name
/// may run.
pub(crate) async fn load(
    config: &orch_config::Agent,
    client: &orch_client::Config,
    supervisor: &Handle,
    is_allowed: &(dyn Fn(&str) -> bool + Sync),
) -> anyhow::Result<Vec<ExternalDriver>> {
    let dir = client.state_dir.join("plugins");
    let programs = config.driver_programs.clone().into_iter();
    let programs: Vec<_> = programs
        .map(|(name, DriverProgram { path, args, config })| PluginProgram { path, args, config, dir: dir.join(name) })
        .collect();
    if let Ok(known) = std::fs::read_dir(&dir) {
        for former in
            known.flatten().map(|entry| entry.path()).filter(|path| programs.iter().all(|program| program.dir != *path))
        {
            ensure_no_tasks(
                &former,
                &format!("its `plugin` block or its file in {} is missing", config.plugin_dir.display()),
            )?;
        }
        stop_unconfigured(supervisor, &programs).await;
    }
    let mut drivers = Vec::new();
    for program in programs {
        let id = orch_client::node_id(&client.state_dir).map(|id| id.to_string()).unwrap_or_default();
        let node = NodeFacts { id, name: client.name.clone(), cores: orch_client::core_speeds(client) };
        let path = program.path.clone();
        let dir = program.dir.clone();
        info!(path = %path.display(), "loading driver plugin");
        match ExternalDriver::load(program, node, supervisor.clone()).await {
            Ok(driver) if is_allowed(driver.name()) => drivers.push(driver),
            Ok(_) => ensure_no_tasks(&dir, "the client's options forbid its driver")?,
            Err(error) => {
                ensure_no_tasks(&dir, &format!("it cannot be loaded: {error}"))?;
                error!(path = %path.display(), error, "cannot load a driver plugin: its driver stays off");
            }
        }
    }
    Ok(drivers)
}

/// Without its plugin a task would count as failed, and its replacement would run beside it.
fn ensure_no_tasks(plugin_dir: &Path, problem: &str) -> anyhow::Result<()> {
    let name = plugin_dir.file_name().unwrap_or_default().display();
    let count = count_unfinished_tasks(plugin_dir);
    ensure!(
        count == 0,
        "the plugin {name} may still run {count} of this node's tasks, but {problem}; mend that, or end those tasks and delete {}",
        plugin_dir.display()
    );
    Ok(())
}
