//! Devices that the agent's configuration lists.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use orch_driver::TaskDevice;
use orch_model::allocation::AllocDevice;
use orch_model::node::{DeviceGroup, DeviceInstance, DeviceModel};

use crate::{DevicePlugin, Error, Reservation};

/// Devices of one model that the agent's configuration lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfiguredModel {
    pub model: DeviceModel,
    /// Attributes, with their units.
    pub attributes: BTreeMap<String, String>,
    /// The files of each device, below `/dev`. The first one is the device's id.
    pub devices: Vec<Vec<PathBuf>>,
}

impl ConfiguredModel {
    /// The id of a device with these files.
    fn id(files: &[PathBuf]) -> String {
        files.first().map(|path| path.display().to_string()).unwrap_or_default()
    }
}

/// The devices that the agent's configuration lists.
#[derive(Debug)]
pub(crate) struct ConfiguredDevices(pub(crate) Vec<ConfiguredModel>);

impl DevicePlugin for ConfiguredDevices {
    fn fingerprint(&self) -> Vec<DeviceGroup> {
        let group = |ConfiguredModel { model, attributes, devices }: &ConfiguredModel| DeviceGroup {
            model: model.clone(),
            attributes: attributes.clone(),
            instances: devices.iter().map(|files| instance(files)).collect(),
        };
        self.0.iter().map(group).collect()
    }

    fn owns(&self, model: &DeviceModel) -> bool {
        self.0.iter().any(|configured| configured.model == *model)
    }

    fn reserve(&self, devices: &[&AllocDevice]) -> Result<Reservation, Error> {
        let mut given: Vec<TaskDevice> = Vec::new();
        let mut variables: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for device in devices {
            let models = self.0.iter().filter(|configured| configured.model == device.model);
            let files = models.flat_map(|configured| &configured.devices);
            let files = files.into_iter().find(|files| ConfiguredModel::id(files) == device.id);
            let files = files.ok_or_else(|| Error::unavailable(device, "the configuration no longer lists it"))?;
            for file in files {
                let host_path = fs::canonicalize(file)
                    .map_err(|error| Error::unavailable(device, format_args!("{}: {error}", file.display())))?;
                given.push(TaskDevice { host_path, task_path: file.clone() });
                variables.entry(variable(&device.model.r#type)).or_default().push(file.display().to_string());
            }
        }
        // Devices may share files.
        given.sort();
        given.dedup();
        let variable = |(name, mut paths): (String, Vec<String>)| {
            paths.sort();
            paths.dedup();
            (name, paths.join(","))
        };
        Ok(Reservation { env: variables.into_iter().map(variable).collect(), devices: given, ..Reservation::default() })
    }
}

fn instance(files: &[PathBuf]) -> DeviceInstance {
    let problem = files.iter().find_map(|file| problem(file));
    DeviceInstance {
        id: ConfiguredModel::id(files),
        healthy: problem.is_none(),
        health_description: problem.unwrap_or_default(),
        pci_bus_id: String::new(),
    }
}

/// Why a path is not a device file.
fn problem(path: &Path) -> Option<String> {
    match fs::metadata(path).map(|facts| facts.file_type()) {
        Ok(kind) if kind.is_char_device() || kind.is_block_device() => None,
        Ok(_) => Some(format!("{} is not a device", path.display())),
        Err(error) => Some(format!("{}: {error}", path.display())),
    }
}

/// The variable with the files of a task's devices of this type: `ORCH_DEVICE_CAMERA`.
fn variable(kind: &str) -> String {
    format!("ORCH_DEVICE_{}", kind.to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configured(files: &[&[&str]]) -> ConfiguredDevices {
        let devices = files.iter().map(|files| files.iter().map(PathBuf::from).collect()).collect();
        let attributes = [("baud".to_owned(), "9600".to_owned())].into();
        ConfiguredDevices(vec![ConfiguredModel { model: "acme/serial-port/S1".parse().unwrap(), attributes, devices }])
    }

    fn assigned(id: &str) -> AllocDevice {
        AllocDevice { task: "app".into(), model: "acme/serial-port/S1".parse().unwrap(), id: id.into() }
    }

    #[test]
    fn a_device_is_healthy_while_all_of_its_files_are_devices() {
        let plugin = configured(&[&["/dev/null", "/dev/zero"], &["/dev/zero", "/dev/none"], &["/etc/passwd"]]);
        let group = plugin.fingerprint().remove(0);
        assert_eq!(group.attributes["baud"], "9600");
        let health: Vec<_> = group.instances.iter().map(|device| (device.id.as_str(), device.healthy)).collect();
        assert_eq!(health, [("/dev/null", true), ("/dev/zero", false), ("/etc/passwd", false)]);
        assert!(group.instances[1].health_description.starts_with("/dev/none: "), "{:?}", group.instances[1]);
    }

    #[test]
    fn a_task_gets_the_files_of_its_devices_and_their_paths() {
        let links = tempfile::tempdir().unwrap();
        let link = links.path().join("left");
        std::os::unix::fs::symlink("/dev/zero", &link).unwrap();
        let link = link.to_str().unwrap();
        let plugin = configured(&[&["/dev/null", "/dev/full"], &[link, "/dev/full"]]);
        let first = assigned("/dev/null");
        let second = assigned(link);
        let reservation = plugin.reserve(&[&first, &second]).unwrap();
        assert_eq!(reservation.env["ORCH_DEVICE_SERIAL_PORT"], format!("/dev/full,/dev/null,{link}"));
        let device = |host: &str, task: &str| TaskDevice { host_path: host.into(), task_path: task.into() };
        assert_eq!(
            reservation.devices,
            [device("/dev/full", "/dev/full"), device("/dev/null", "/dev/null"), device("/dev/zero", link)]
        );
        let error = plugin.reserve(&[&assigned("/dev/tty")]).unwrap_err();
        assert!(error.to_string().contains("no longer lists it"), "{error}");
    }
}
