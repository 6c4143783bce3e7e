//! Loads the task drivers that are programs in `plugin_dir`.

use orch_config::DriverProgram;
use orch_driver::Driver as _;
use orch_driver_external::{ExternalDriver, NodeFacts, PluginProgram, stop_unconfigured};
use orch_supervisor::Handle;
use tracing::{error, info};

/// A plugin that fails is logged and left out: the node's other tasks need their agent.
pub(crate) async fn load(
    config: &orch_config::Agent,
    client: &orch_client::Config,
    supervisor: &Handle,
) -> Vec<ExternalDriver> {
    let dir = client.state_dir.join("plugins");
    let programs = config.driver_programs.clone().into_iter();
    let programs: Vec<_> = programs
        .map(|(name, DriverProgram { path, args, config })| PluginProgram { path, args, config, dir: dir.join(name) })
        .collect();
    if dir.exists() {
        stop_unconfigured(supervisor, &programs).await;
    }
    let mut drivers = Vec::new();
    for program in programs {
        let id = orch_client::node_id(&client.state_dir).map(|id| id.to_string()).unwrap_or_default();
        let (path, node) = (
            program.path.clone(),
            NodeFacts { id, name: client.name.clone(), cores: orch_client::core_speeds(client) },
        );
        match ExternalDriver::load(program, node, supervisor.clone()).await {
            Ok(driver) => {
                info!(driver = driver.name(), path = %path.display(), "driver plugin loaded");
                drivers.push(driver);
            }
            Err(error) => error!(path = %path.display(), error, "cannot load a driver plugin: its driver stays off"),
        }
    }
    drivers
}
