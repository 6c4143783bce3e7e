use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use orch_driver::{Capabilities, Error, Fingerprint, FsIsolation, TaskSpec};
use orch_failure::ErrorChain;
use orch_host::cgroup::Limits;
use orch_host::users::{self, Denied, IdRanges};
use orch_supervisor::{
    CgroupSpec, DriverTasks, LogSpec, NetworkSpec, PlannedTask, ShutdownRequest, SpawnSpec, SupervisedDriver,
    TaskPlanner, limits_of,
};

use crate::command_line::{self, GUEST_AGENT_SOCKET, MONITOR_SOCKET};
use crate::config::{Config, DEFAULT_EMULATOR, PROGRAM_PREFIX, TaskConfig};
use crate::image;

/// The directory for the sockets of a task with a `user`, who cannot write to the task's directory.
const SOCKETS_OF_USER: &str = "secrets/";

/// The driver `qemu`.
pub type Qemu = SupervisedDriver<Config>;

impl TaskPlanner for Config {
    const NAME: &'static str = orch_model::driver::QEMU.name;

    /// Presses the guest's power button. Only tasks with `graceful_shutdown` have the socket.
    const SHUTDOWN: Option<ShutdownRequest> =
        Some(ShutdownRequest { socket: MONITOR_SOCKET, message: "system_powerdown\n" });

    fn capabilities(&self) -> Capabilities {
        let fs_isolation = FsIsolation::None;
        // A signal or a command would reach the emulator, not the guest.
        Capabilities { signals: false, exec: false, mounts: false, devices: true, fs_isolation, logs: true }
    }

    fn fingerprint(&self) -> Fingerprint {
        let mut emulators = self.programs.suffixes(PROGRAM_PREFIX);
        emulators.retain(|name| self.allows_emulator(name));
        let asked = emulators.get(DEFAULT_EMULATOR).or(emulators.first());
        let Some(program) = asked.and_then(|name| self.programs.find(&format!("{PROGRAM_PREFIX}{name}"))) else {
            return Fingerprint::undetected(format!("there is no allowed {PROGRAM_PREFIX}* in the agent's PATH"));
        };
        let output = match self.programs.version(&program, "--version") {
            Ok(output) => output,
            Err(fingerprint) => return fingerprint,
        };
        let mut fingerprint = Fingerprint::healthy(Self::NAME, "Healthy");
        let attributes = &mut fingerprint.attributes;
        attributes.insert("driver.qemu.emulators".to_owned(), Vec::from_iter(emulators).join(","));
        attributes.extend(version(&output).map(|version| ("driver.qemu.version".to_owned(), version.to_owned())));
        fingerprint
    }

    fn validate(&self, config: &BTreeMap<String, serde_json::Value>) -> Result<(), Error> {
        TaskConfig::read(config, self).map(drop)
    }

    fn plan(&self, spec: TaskSpec) -> Result<PlannedTask, Error> {
        let task = TaskConfig::read(&spec.config, self)?;
        let program = format!("{PROGRAM_PREFIX}{}", task.emulator);
        let command = self.programs.find(&program);
        let command =
            command.ok_or_else(|| Error::permanent(format!("there is no {program:?} in the agent's PATH")))?;
        let image = image::locate(&task.image_path, &spec.dirs, &self.image_paths)?;
        let denied = Denied { uids: &IdRanges::default(), gids: &IdRanges::default() };
        let user =
            users::resolve(spec.user.as_deref(), denied).map_err(|error| Error::permanent(ErrorChain(&error)))?;
        let sockets = if user.is_some() { SOCKETS_OF_USER } else { "" };
        let args = command_line::arguments(&spec, &task, &image, sockets)?;
        if user.is_some() {
            let linked = link_sockets(&task, &spec.dirs.task);
            linked.map_err(|error| Error::failed("the links to the emulator's sockets cannot be made", error))?;
        }
        let is_map_unused = !task.port_map.is_empty() && command_line::forwards_itself(&task);
        let warning = is_map_unused.then(|| "port_map forwards no port, because args have a hostfwd".to_owned());
        let network = NetworkSpec::of_task(&spec)?;
        let oom_score = spec.limits.oom_score();
        let limits = limits_of(spec.limits);
        // The guest has all of the reserved memory, and the emulator needs more: a limit would kill a busy guest.
        let limits = Limits { memory_soft: limits.memory_soft.or(limits.memory_hard), memory_hard: None, ..limits };
        let spawn = SpawnSpec {
            key: DriverTasks::key(Self::NAME, &spec.id),
            command,
            args,
            env: spec.env.into_iter().collect(),
            work_dir: spec.dirs.task,
            user,
            cgroup: Some(CgroupSpec::Own(limits)),
            logs: LogSpec::of_task(spec.id.task, spec.logs),
            oom_score_adj: Some(oom_score),
            network,
            sandbox: None,
        };
        Ok(PlannedTask { spawn, warnings: Vec::from_iter(warning) })
    }
}

/// Links the usual places of the sockets to [`SOCKETS_OF_USER`].
fn link_sockets(task: &TaskConfig, dir: &Path) -> io::Result<()> {
    let sockets = [(MONITOR_SOCKET, task.graceful_shutdown), (GUEST_AGENT_SOCKET, task.guest_agent)];
    for (name, _) in sockets.into_iter().filter(|(_, is_used)| *is_used) {
        let link = dir.join(name);
        if link.symlink_metadata().is_ok() {
            fs::remove_file(&link)?;
        }
        std::os::unix::fs::symlink(format!("{SOCKETS_OF_USER}{name}"), link)?;
    }
    Ok(())
}

/// The number in `QEMU emulator version 7.2.22 (Debian …)`.
fn version(output: &str) -> Option<&str> {
    let (_, rest) = output.split_once("version ")?;
    rest.split(|letter: char| !letter.is_ascii_digit() && letter != '.').next().filter(|number| !number.is_empty())
}
