//! The options of the plugin and of tasks.

use std::collections::BTreeMap;
use std::path::PathBuf;

use orch_driver::{ConfigReader, Error};
use orch_supervisor::HostPrograms;
use serde_json::Value;

/// The keys of a task's `config`.
pub const OPTIONS: &[&str] = orch_model::driver::QEMU.options;
/// The name of each emulator's program begins with this.
pub(crate) const PROGRAM_PREFIX: &str = "qemu-system-";
pub(crate) const DEFAULT_EMULATOR: &str = "x86_64";
const DRIVE_INTERFACES: [&str; 8] = ["ide", "scsi", "sd", "mtd", "floppy", "pflash", "virtio", "none"];

/// The node's configuration of the driver: the block `plugin "qemu"`.
#[derive(Debug, Default)]
pub struct Config {
    /// Directories of the host in which images may be, besides those of the allocation.
    pub(crate) image_paths: Vec<PathBuf>,
    /// The flags that `args` may have; empty allows all.
    args_allowlist: Vec<String>,
    /// The emulators that tasks may use; empty allows all.
    emulators_allowlist: Vec<String>,
    pub(crate) programs: HostPrograms,
}

impl Config {
    /// Reads the `config` of the block.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`] with all errors.
    pub fn read(config: &BTreeMap<String, Value>, programs: HostPrograms) -> Result<Self, Error> {
        let mut reader = ConfigReader::new(config, &["image_paths", "args_allowlist", "emulators_allowlist"]);
        let read = Self {
            image_paths: reader.texts("image_paths").into_iter().map(PathBuf::from).collect(),
            args_allowlist: reader.texts("args_allowlist"),
            emulators_allowlist: reader.texts("emulators_allowlist").iter().map(|name| architecture(name)).collect(),
            programs,
        };
        if let Some(path) = read.image_paths.iter().find(|path| !path.is_absolute()) {
            reader.refuse("image_paths", format_args!("must name absolute paths, not {:?}", path.display()));
        }
        reader.finish(read)
    }

    pub(crate) fn allows_emulator(&self, name: &str) -> bool {
        self.emulators_allowlist.is_empty() || self.emulators_allowlist.iter().any(|allowed| allowed == name)
    }

    fn allows_flag(&self, flag: &str) -> bool {
        self.args_allowlist.is_empty() || self.args_allowlist.iter().any(|allowed| allowed == flag)
    }
}

/// A task's `config`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TaskConfig {
    pub(crate) image_path: String,
    /// The name of the program without [`PROGRAM_PREFIX`].
    pub(crate) emulator: String,
    pub(crate) machine_type: String,
    pub(crate) accelerator: String,
    pub(crate) drive_interface: String,
    pub(crate) graceful_shutdown: bool,
    pub(crate) guest_agent: bool,
    /// Ports of the guest by label.
    pub(crate) port_map: BTreeMap<String, u16>,
    pub(crate) args: Vec<String>,
}

impl TaskConfig {
    pub(crate) fn read(config: &BTreeMap<String, Value>, node: &Config) -> Result<Self, Error> {
        let mut reader = ConfigReader::new(config, OPTIONS);
        let read = Self {
            image_path: reader.required_text("image_path"),
            emulator: architecture(&text_or(&mut reader, "emulator", DEFAULT_EMULATOR)),
            machine_type: text_or(&mut reader, "machine_type", "pc"),
            accelerator: text_or(&mut reader, "accelerator", "tcg"),
            drive_interface: text_or(&mut reader, "drive_interface", "ide"),
            graceful_shutdown: reader.boolean("graceful_shutdown"),
            guest_agent: reader.boolean("guest_agent"),
            port_map: reader.port_map("port_map"),
            args: reader.texts("args"),
        };
        if !DRIVE_INTERFACES.contains(&read.drive_interface.as_str()) {
            let known = DRIVE_INTERFACES.join(", ");
            let found = &read.drive_interface;
            reader.refuse("drive_interface", format_args!("must be one of {known}, not {found:?}"));
        }
        if read.emulator.contains('/') {
            reader.refuse("emulator", "must be an architecture such as aarch64, not a path");
        }
        read.check_allowlists(&mut reader, node);
        reader.finish(read)
    }

    fn check_allowlists(&self, reader: &mut ConfigReader<'_>, node: &Config) {
        if !node.allows_emulator(&self.emulator) {
            reader.refuse("emulator", format_args!("'{}' is not an allowed emulator on this node", self.emulator));
        }
        if let Some(flag) = self.args.iter().find(|arg| arg.starts_with('-') && !node.allows_flag(arg)) {
            reader.refuse("args", format_args!("{flag:?} is not in args_allowlist"));
        }
        // A comma adds properties to `-machine`, and some of those name files of the host.
        for (key, value) in [("machine_type", &self.machine_type), ("accelerator", &self.accelerator)] {
            if value.contains(',') && !node.allows_flag("-machine") {
                reader.refuse(key, "may only have a comma if \"-machine\" is in args_allowlist");
            }
        }
    }
}

/// `aarch64` for that name and for `qemu-system-aarch64`.
fn architecture(emulator: &str) -> String {
    emulator.strip_prefix(PROGRAM_PREFIX).unwrap_or(emulator).to_owned()
}

fn text_or(reader: &mut ConfigReader<'_>, key: &str, default: &str) -> String {
    reader.text(key).filter(|text| !text.is_empty()).unwrap_or_else(|| default.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn check(plugin: &Value, mut task: Value) -> Result<(), String> {
        task["image_path"] = json!("local/disk.img");
        let node = Config::read(&from_value(plugin.clone()).unwrap(), HostPrograms::default()).unwrap();
        TaskConfig::read(&from_value(task).unwrap(), &node).map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn the_allowlists_of_the_node_restrict_flags_and_emulators() {
        let strict = json!({"args_allowlist": ["-smp"], "emulators_allowlist": ["qemu-system-x86_64"]});
        assert_eq!(check(&strict, json!({"args": ["-smp", "2"], "machine_type": "q35"})), Ok(()));
        for (task, problem) in [
            (json!({"args": ["-smp", "2", "-drive", "file=x"]}), "\"-drive\" is not in args_allowlist"),
            (json!({"args": ["--drive", "file=x"]}), "\"--drive\" is not in args_allowlist"),
            (json!({"emulator": "i386"}), "'i386' is not an allowed emulator"),
            (json!({"machine_type": "pc,kernel=x"}), "machine_type may only have a comma"),
            (json!({"accelerator": "tcg,kernel=x"}), "accelerator may only have a comma"),
        ] {
            let message = check(&strict, task.clone()).unwrap_err();
            assert!(message.contains(problem), "{message}");
            assert_eq!(check(&json!({}), task), Ok(()));
        }
    }
}
