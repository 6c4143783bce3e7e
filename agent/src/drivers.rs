//! The task drivers of a client, and the supervisor that is the parent of most tasks.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use orch_driver::Driver;
use orch_driver_docker::{DockerDriver, NodeIdentity};
use orch_driver_exec::{Exec, Java, JavaConfig};
use orch_driver_mock::MockDriver;
use orch_driver_qemu::Qemu;
use orch_driver_raw_exec::RawExec;
use orch_driver_wasm::WasmPaths;

use orch_driver_upgrade::{Slots, UpgradeDriver};
use orch_supervisor::{Handle, HostPrograms, Lifetime, Options};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::process::Process;

/// Time until the supervisor stops the tasks of a development agent that was killed.
const TASK_GRACE: Duration = Duration::from_secs(5);

/// The drivers that this agent offers, by name.
#[derive(Debug, Default)]
pub(super) struct Drivers {
    pub(super) drivers: BTreeMap<String, Arc<dyn Driver>>,
    pub(super) supervisor: Option<RunningSupervisor>,
    /// Cancelled when a new binary of the agent awaits its trial.
    pub(super) upgrade_is_due: CancellationToken,
}

/// The connection to the supervisor. Its process starts with the first task.
#[derive(Debug)]
pub(super) struct RunningSupervisor {
    pub(super) handle: Handle,
    pub(super) service: JoinSet<()>,
}

impl Drivers {
    /// Creates the drivers that the configuration enables; none without a client.
    pub(super) async fn start(config: &orch_config::Agent, process: &Process) -> anyhow::Result<Self> {
        let Some(client) = &config.client else { return Ok(Self::default()) };
        let exe = std::env::current_exe().context("cannot find the path of the orch binary")?;
        let node_id = orch_client::node_id(&client.state_dir)?.to_string();
        let mut drivers = Self::default();
        if is_allowed(config, "mock_driver")
            && settings(config, "mock_driver").get("enabled") == Some(&Value::Bool(true))
        {
            drivers.add(MockDriver::new());
        }
        for engine in docker_config(config)?.into_iter().chain(unless_invalid(podman_config(config))) {
            let dirs = Some(orch_driver_docker::NodeDirs {
                state: client.state_dir.clone(),
                allocs: client.alloc_dir.clone(),
                volumes: client.host_volumes_dir.clone(),
            });
            drivers.add(DockerDriver::new(
                engine,
                NodeIdentity { node_id: node_id.clone(), node_name: client.name.clone(), dirs },
            ));
        }
        if let Some(upgrade) = upgrade_config(config)? {
            let slots = Slots::new(&config.data_dir);
            let binary = process.launch.binary.clone();
            drivers.add(UpgradeDriver::new(upgrade, slots, binary, drivers.upgrade_is_due.clone()));
        }
        drivers.add_supervised(config, client, exe, node_id, process).await?;
        Ok(drivers)
    }

    /// Adds the drivers whose tasks are children of the supervisor, and connects to it.
    async fn add_supervised(
        &mut self,
        config: &orch_config::Agent,
        client: &orch_client::Config,
        exe: PathBuf,
        node_id: String,
        process: &Process,
    ) -> anyhow::Result<()> {
        let (raw_exec, exec, wasm) = supervised_configs(config)?;
        let java = unless_invalid(java_config(config, client));
        let qemu = unless_invalid(qemu_config(config, client));
        let socket = client.state_dir.join("supervisor.sock");
        // A driver that is no longer enabled may have tasks from before the restart.
        let has_supervisor = lock_file(&socket).exists();
        let raw_exec = (is_allowed(config, "raw_exec") && (raw_exec.enabled || has_supervisor)).then_some(raw_exec);
        let exec = is_allowed(config, "exec").then_some(exec);
        let wasm = (is_allowed(config, "wasm") && (wasm.enabled || has_supervisor)).then_some(wasm);
        let lifetime = match crate::scratch::of(config) {
            Some(directory) => Lifetime::StopsWithAgent { grace: TASK_GRACE, remove_dir: Some(directory) },
            None => Lifetime::Outlives,
        };
        let options = Options {
            socket,
            exe: exe.clone(),
            args: vec![crate::helpers::SUPERVISOR.into()],
            node_mark: node_id,
            cgroup_parent: client.cgroup_parent.clone(),
            lifetime,
            limits: process.limits.clone(),
        };
        let connected = Handle::connect(options).await;
        let (handle, service) = connected.context("cannot connect to the supervisor of tasks")?;
        if let Some(raw_exec) = raw_exec {
            self.add(RawExec::new(raw_exec, handle.clone()));
        }
        if let Some(exec) = exec {
            self.add(Exec::new(exec, handle.clone()));
        }
        if let Some(java) = java {
            self.add(Java::new(java, handle.clone()));
        }
        if let Some(qemu) = qemu {
            self.add(Qemu::new(qemu, handle.clone()));
        }
        if let Some((wasm, part)) = wasm.zip(process.edition.wasm) {
            let driver = (part.driver)(wasm, handle.clone(), WasmPaths { exe, dir: config.data_dir.join("wasm") });
            self.drivers.insert(driver.name().to_owned(), driver);
        }
        let mut running = JoinSet::new();
        running.spawn(service.run());
        if has_supervisor || !config.driver_programs.is_empty() {
            // Last, so that they take the place of built-in drivers with their names.
            let loaded = crate::driver_plugins::load(config, client, &handle, &|name| is_allowed(config, name)).await?;
            loaded.into_iter().for_each(|driver| self.add(driver));
        }
        self.supervisor = Some(RunningSupervisor { handle, service: running });
        Ok(())
    }

    fn add(&mut self, driver: impl Driver + 'static) {
        self.drivers.insert(driver.name().to_owned(), Arc::new(driver));
    }
}

/// Reads the settings of the drivers as [`Drivers::start`] does.
pub(crate) fn validate(config: &orch_config::Agent) -> anyhow::Result<()> {
    upgrade_config(config)?;
    if let Some(client) = &config.client {
        docker_config(config)?;
        podman_config(config)?;
        java_config(config, client)?;
        qemu_config(config, client)?;
        supervised_configs(config)?;
    }
    Ok(())
}

fn docker_config(config: &orch_config::Agent) -> anyhow::Result<Option<orch_driver_docker::Config>> {
    let read = || orch_driver_docker::Config::read(&settings(config, "docker")).context(invalid("docker"));
    is_allowed(config, "docker").then(read).transpose()
}

fn podman_config(config: &orch_config::Agent) -> anyhow::Result<Option<orch_driver_docker::Config>> {
    let read = || orch_driver_docker::podman_config(&settings(config, "podman")).context(invalid("podman"));
    is_requested(config, "podman").then(read).transpose()
}

fn java_config(config: &orch_config::Agent, client: &orch_client::Config) -> anyhow::Result<Option<JavaConfig>> {
    let read = || {
        let java = settings(config, "java");
        let exec = settings(config, "exec");
        JavaConfig::read(&java, &exec, &config.chroot_env, host_programs(client, "java")).context(invalid("java"))
    };
    is_requested(config, "java").then(read).transpose()
}

fn qemu_config(
    config: &orch_config::Agent,
    client: &orch_client::Config,
) -> anyhow::Result<Option<orch_driver_qemu::Config>> {
    let read = || orch_driver_qemu::Config::read(&settings(config, "qemu"), host_programs(client, "qemu"));
    is_requested(config, "qemu").then(read).transpose().context(invalid("qemu"))
}

/// Earlier releases ignored the blocks of these drivers, and an agent that started with one must still start.
fn unless_invalid<T>(config: anyhow::Result<Option<T>>) -> Option<T> {
    config.inspect_err(|error| tracing::error!(error = format!("{error:#}"), "the driver stays off")).ok().flatten()
}

fn host_programs(client: &orch_client::Config, driver: &str) -> HostPrograms {
    let search_path = client.host_env.get("PATH").map_or(orch_host::programs::DEFAULT_PATH, String::as_str);
    HostPrograms::new(search_path.to_owned(), client.state_dir.join(format!("{driver}-version.json")))
}

fn supervised_configs(
    config: &orch_config::Agent,
) -> anyhow::Result<(orch_driver_raw_exec::Config, orch_driver_exec::Config, orch_driver_wasm::Config)> {
    let raw_exec = orch_driver_raw_exec::Config::read(&settings(config, "raw_exec")).context(invalid("raw_exec"))?;
    let exec = orch_driver_exec::Config::read(&settings(config, "exec"), &config.chroot_env);
    let exec = exec.context(invalid("exec"))?;
    let wasm = orch_driver_wasm::Config::read(&settings(config, "wasm")).context(invalid("wasm"))?;
    Ok((raw_exec, exec, wasm))
}

/// The settings of upgrades of the agent, if the configuration allows them.
pub(crate) fn upgrade_config(config: &orch_config::Agent) -> anyhow::Result<Option<orch_driver_upgrade::Config>> {
    const NAME: &str = orch_driver_upgrade::NAME;
    let upgrade = orch_driver_upgrade::Config::read(&settings(config, NAME)).context(invalid(NAME))?;
    // A server cannot go back: it stores what the cluster's newest rules allow.
    if upgrade.is_some() && config.server.is_some() {
        anyhow::bail!("plugin \"{NAME}\" is only for agents without a server: upgrade servers one by one");
    }
    Ok(upgrade.filter(|_| config.client.is_some() && is_allowed(config, NAME)))
}

/// Whether the configuration lets jobs use a driver.
fn is_allowed(config: &orch_config::Agent, driver: &str) -> bool {
    config.driver_allowlist.as_ref().is_none_or(|allowed| allowed.contains(driver))
        && !config.driver_denylist.contains(driver)
}

/// Whether the configuration asks for a driver by its name: with a `plugin` block, or in the allowlist.
///
/// Denylists of nodes and namespaces that predate a driver do not name it, so an upgrade must not switch it on.
fn is_requested(config: &orch_config::Agent, driver: &str) -> bool {
    is_allowed(config, driver) && (config.plugins.contains_key(driver) || config.driver_allowlist.is_some())
}

fn settings(config: &orch_config::Agent, driver: &str) -> BTreeMap<String, Value> {
    config.plugins.get(driver).cloned().unwrap_or_default()
}

fn invalid(driver: &str) -> String {
    format!("invalid configuration of plugin \"{driver}\"")
}

/// The lock that a supervisor holds beside its socket.
fn lock_file(socket: &Path) -> PathBuf {
    let mut path = socket.as_os_str().to_owned();
    path.push(".lock");
    path.into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const DOCUMENTATION: &str = include_str!("../../docs/drivers.md");

    /// The options in the table below `heading` in the section of a driver.
    fn documented(driver: &str, heading: &str) -> BTreeSet<&'static str> {
        let section =
            DOCUMENTATION.split("\n## ").find(|section| section.starts_with(&format!("`{driver}`\n"))).unwrap();
        let (_, table) = section.split_once(&format!("\n### {heading}\n")).unwrap();
        let table = table.split("\n### ").next().unwrap();
        table.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect()
    }

    #[test]
    fn every_task_option_is_documented() {
        for orch_model::driver::Description { name: driver, options, .. } in orch_model::driver::BUILT_IN {
            assert_eq!(documented(driver, "Task options"), options.iter().copied().collect(), "{driver}");
        }
    }

    #[test]
    fn every_plugin_option_is_documented() {
        // The error for a key without a similar one lists all valid keys.
        let unknown = BTreeMap::from([("?".repeat(80), Value::Null)]);
        for (driver, result) in [
            ("agent_upgrade", orch_driver_upgrade::Config::read(&unknown).map(drop)),
            ("docker", orch_driver_docker::Config::read(&unknown).map(drop)),
            ("exec", orch_driver_exec::Config::read(&unknown, &BTreeMap::new()).map(drop)),
            ("java", JavaConfig::read(&unknown, &BTreeMap::new(), &BTreeMap::new(), HostPrograms::default()).map(drop)),
            ("podman", orch_driver_docker::podman_config(&unknown).map(drop)),
            ("qemu", orch_driver_qemu::Config::read(&unknown, HostPrograms::default()).map(drop)),
            ("raw_exec", orch_driver_raw_exec::Config::read(&unknown).map(drop)),
            ("wasm", orch_driver_wasm::Config::read(&unknown).map(drop)),
        ] {
            let message = result.unwrap_err().to_string();
            let (_, keys) = message.rsplit_once("there are ").unwrap();
            assert_eq!(documented(driver, "Plugin configuration"), keys.split(", ").collect(), "{driver}");
        }
    }
}
