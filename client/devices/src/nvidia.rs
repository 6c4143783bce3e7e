//! NVIDIA GPUs, found through the management library (NVML) of their driver.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nvml_wrapper::enum_wrappers::device::Clock;
use nvml_wrapper::error::NvmlError;
use nvml_wrapper::{Device, Nvml};
use orch_driver::{ConfigReader, TaskDevice};
use orch_model::allocation::AllocDevice;
use orch_model::node::{DeviceGroup, DeviceInstance, DeviceModel};
use parking_lot::Mutex;
use serde_json::Value;
use tracing::{debug, warn};

use crate::{DevicePlugin, Error, Reservation};

const LIBRARY: &str = "libnvidia-ml.so.1";
const VENDOR: &str = "nvidia";
const TYPE: &str = "gpu";
/// The variable by which NVIDIA's container runtime knows the GPUs of a task.
const VARIABLE: &str = "NVIDIA_VISIBLE_DEVICES";
/// The variable that names a task's GPUs for CUDA. Isolated tasks do not get it: they see only their own GPUs, and some
/// programs expect numbers in it.
const CUDA_VARIABLE: &str = "CUDA_VISIBLE_DEVICES";
/// Device files that programs need beside their GPU's own file.
const COMMON_FILES: [&str; 4] = ["nvidiactl", "nvidia-uvm", "nvidia-uvm-tools", "nvidia-modeset"];
/// Bandwidth of a PCI Express lane in MB/s, by generation.
const LANE_BANDWIDTH: [u32; 7] = [0, 250, 500, 985, 1969, 3938, 7563];

/// Configuration of NVIDIA GPUs: the block `plugin "nvidia-gpu"`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NvidiaConfig {
    pub enabled: bool,
    /// UUIDs of GPUs that tasks cannot get.
    pub ignored_gpu_ids: BTreeSet<String>,
    /// Interval at which the client looks for changes of its devices, configured ones included.
    pub fingerprint_period: Duration,
}

impl Default for NvidiaConfig {
    fn default() -> Self {
        Self { enabled: true, ignored_gpu_ids: BTreeSet::new(), fingerprint_period: Duration::from_secs(60) }
    }
}

impl NvidiaConfig {
    /// Reads the `config` of the block.
    ///
    /// # Errors
    /// [`orch_driver::Error::InvalidConfig`] with all errors.
    pub fn read(config: &BTreeMap<String, Value>) -> Result<Self, orch_driver::Error> {
        let mut reader = ConfigReader::new(config, &["enabled", "ignored_gpu_ids", "fingerprint_period"]);
        let default = Self::default();
        let read = Self {
            enabled: reader.boolean_or("enabled", default.enabled),
            ignored_gpu_ids: reader.texts("ignored_gpu_ids").into_iter().collect(),
            fingerprint_period: reader.duration("fingerprint_period").unwrap_or(default.fingerprint_period),
        };
        if read.fingerprint_period < Duration::from_secs(1) {
            reader.refuse("fingerprint_period", "must be at least 1s");
        }
        reader.finish(read)
    }
}

/// The NVIDIA GPUs of this machine.
#[derive(Debug)]
pub(crate) struct NvidiaGpus {
    config: NvidiaConfig,
    library: PathBuf,
    /// The directory of device files.
    dev: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// `None` before the first use and after an error.
    library: Option<Nvml>,
    /// The GPUs that were found last.
    known: Vec<DeviceGroup>,
    /// The present error, which was logged when it began.
    error: Option<String>,
}

impl NvidiaGpus {
    pub(crate) fn new(config: NvidiaConfig) -> Self {
        Self { config, library: LIBRARY.into(), dev: "/dev".into(), state: Mutex::default() }
    }

    fn find(&self, library: &Nvml) -> Result<Vec<DeviceGroup>, NvmlError> {
        let driver_version = library.sys_driver_version()?;
        let is_ignored = |gpu: &Device<'_>| gpu.uuid().is_ok_and(|id| self.config.ignored_gpu_ids.contains(&id));
        let mut models: BTreeMap<String, DeviceGroup> = BTreeMap::new();
        for number in 0..library.device_count()? {
            // A GPU that has failed does not answer; tasks can still get the other GPUs.
            let Some(gpu) = library.device_by_index(number).ok().filter(|gpu| !is_ignored(gpu)) else { continue };
            for gpu in instances(gpu).iter().filter(|gpu| !is_ignored(gpu)) {
                let (Ok(id), Ok(name)) = (gpu.uuid(), gpu.name()) else { continue };
                let attributes = attributes(gpu, &driver_version);
                let pci_bus_id = gpu.pci_info().map(|pci| pci.bus_id).unwrap_or_default();
                let group = models.entry(name.clone()).or_insert_with(|| DeviceGroup {
                    model: DeviceModel { vendor: VENDOR.to_owned(), r#type: TYPE.to_owned(), name },
                    attributes: attributes.clone(),
                    instances: Vec::new(),
                });
                // Attributes in which the GPUs of a model differ say nothing about the GPU that a task gets.
                group.attributes.retain(|name, value| attributes.get(name) == Some(value));
                let device = DeviceInstance { id, healthy: true, pci_bus_id, ..DeviceInstance::default() };
                group.instances.push(device);
            }
        }
        Ok(models.into_values().collect())
    }
}

impl State {
    fn library(&mut self, path: &Path) -> Result<&Nvml, NvmlError> {
        let library = match self.library.take() {
            Some(library) => library,
            None => Nvml::builder().lib_path(path.as_os_str()).init()?,
        };
        Ok(self.library.insert(library))
    }

    /// Logs the beginning of an error, and returns the known GPUs as unhealthy.
    fn fail(&mut self, error: &NvmlError) -> Vec<DeviceGroup> {
        let text = error.to_string();
        // After an update of the driver, only a new start of the library works.
        self.library = None;
        if self.error.as_ref() != Some(&text) {
            if matches!(error, NvmlError::LibloadingError(_)) {
                debug!(error = text, "no NVIDIA driver");
            } else {
                warn!(error = text, "cannot find NVIDIA GPUs");
            }
        }
        for device in self.known.iter_mut().flat_map(|group| &mut group.instances) {
            device.healthy = false;
            device.health_description.clone_from(&text);
        }
        self.error = Some(text);
        self.known.clone()
    }
}

impl DevicePlugin for NvidiaGpus {
    fn fingerprint(&self) -> Vec<DeviceGroup> {
        if !self.config.enabled {
            return Vec::new();
        }
        let mut state = self.state.lock();
        let found = state.library(&self.library).and_then(|library| self.find(library));
        match found {
            Ok(groups) => {
                state.error = None;
                state.known.clone_from(&groups);
                groups
            }
            Err(error) => state.fail(&error),
        }
    }

    fn owns(&self, model: &DeviceModel) -> bool {
        self.config.enabled && model.vendor == VENDOR && model.r#type == TYPE
    }

    fn reserve(&self, devices: &[&AllocDevice]) -> Result<Reservation, Error> {
        let mut state = self.state.lock();
        let mut files: Vec<String> = Vec::new();
        for device in devices {
            let minor = |library: &Nvml| library.device_by_uuid(device.id.as_str())?.minor_number();
            // Instances of a divided GPU have no file of their own: the container runtime knows the files that they
            // need.
            if !device.id.starts_with("MIG-") {
                let minor = state.library(&self.library).and_then(minor);
                files.push(format!("nvidia{}", minor.map_err(|error| Error::unavailable(device, error))?));
            }
        }
        if !files.is_empty() {
            files.extend(COMMON_FILES.map(str::to_owned));
        }
        let ids: Vec<_> = devices.iter().map(|device| device.id.as_str()).collect();
        let device =
            |file: String| TaskDevice { host_path: self.dev.join(&file), task_path: PathBuf::from("/dev").join(file) };
        Ok(Reservation {
            env: [(VARIABLE.to_owned(), ids.join(","))].into(),
            unconfined_env: [(CUDA_VARIABLE.to_owned(), ids.join(","))].into(),
            devices: files.into_iter().map(device).filter(|device| device.host_path.exists()).collect(),
        })
    }
}

/// The instances into which a GPU is divided (MIG), or the whole GPU.
fn instances(gpu: Device<'_>) -> Vec<Device<'_>> {
    if !gpu.mig_mode().is_ok_and(|mode| mode.current == 1) {
        return vec![gpu];
    }
    let most = gpu.mig_device_count().unwrap_or(0);
    (0..most).filter_map(|number| gpu.mig_device_by_index(number).ok()).collect()
}

/// The attributes that the GPU has, under Nomad's names.
fn attributes(gpu: &Device<'_>, driver_version: &str) -> BTreeMap<String, String> {
    let mebibytes = |bytes: u64| format!("{} MiB", bytes >> 20);
    let megahertz = |clock| gpu.max_clock_info(clock).ok().map(|clock| format!("{clock} MHz"));
    let state = |is_on: bool| if is_on { "Enabled" } else { "Disabled" }.to_owned();
    let bandwidth = || {
        let generation = usize::try_from(gpu.max_pcie_link_gen().ok()?).ok()?;
        Some(format!("{} MB/s", LANE_BANDWIDTH.get(generation)? * gpu.max_pcie_link_width().ok()?))
    };
    let all = [
        ("driver_version", Some(driver_version.to_owned())),
        ("memory", gpu.memory_info().ok().map(|memory| mebibytes(memory.total))),
        ("bar1", gpu.bar1_memory_info().ok().map(|memory| mebibytes(memory.total))),
        ("power", gpu.power_management_limit().ok().map(|milliwatts| format!("{} W", milliwatts / 1000))),
        ("cores_clock", megahertz(Clock::SM)),
        ("memory_clock", megahertz(Clock::Memory)),
        ("pci_bandwidth", bandwidth()),
        ("display_state", gpu.is_display_active().ok().map(state)),
        ("persistence_mode", gpu.is_in_persistent_mode().ok().map(state)),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Compiles a stand-in for the library: three GPUs, of which the last is divided. It fails while `broken` exists.
    fn gpus(dir: &Path, config: NvidiaConfig) -> NvidiaGpus {
        let library = dir.join(LIBRARY);
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/nvml.c");
        let broken = format!("-DBROKEN=\"{}\"", dir.join("broken").display());
        let compiled = Command::new("cc").args(["-shared", "-fPIC", &broken, source, "-o"]).arg(&library).output();
        let compiled = compiled.expect("a C compiler links Rust programs, too");
        assert!(compiled.status.success(), "{}", String::from_utf8_lossy(&compiled.stderr));
        NvidiaGpus { library, dev: dir.to_owned(), ..NvidiaGpus::new(config) }
    }

    fn ids(groups: &[DeviceGroup]) -> Vec<(String, Vec<(String, bool)>)> {
        let of_group = |group: &DeviceGroup| {
            (group.model.name.clone(), group.instances.iter().map(|gpu| (gpu.id.clone(), gpu.healthy)).collect())
        };
        groups.iter().map(of_group).collect()
    }

    fn assigned(id: &str) -> AllocDevice {
        AllocDevice { task: "app".into(), model: "nvidia/gpu/Tesla T4".parse().unwrap(), id: id.into() }
    }

    #[test]
    fn gpus_are_found_with_their_attributes() {
        let dir = tempfile::tempdir().unwrap();
        let groups = gpus(dir.path(), NvidiaConfig::default()).fingerprint();
        let healthy = |id: &str| (id.to_owned(), true);
        assert_eq!(
            ids(&groups),
            [
                ("A100 MIG 1g.5gb".to_owned(), vec![healthy("MIG-0"), healthy("MIG-1")]),
                ("Tesla T4".to_owned(), vec![healthy("GPU-0"), healthy("GPU-1")]),
            ]
        );
        let attributes: Vec<_> =
            groups[1].attributes.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        // Their power limits differ.
        assert_eq!(
            attributes,
            [
                ("cores_clock", "1590 MHz"),
                ("driver_version", "535.129.03"),
                ("memory", "15360 MiB"),
                ("memory_clock", "5001 MHz"),
                ("pci_bandwidth", "15760 MB/s"),
                ("persistence_mode", "Enabled"),
            ]
        );
        assert_eq!(groups[1].instances[1].pci_bus_id, "00000000:01:00.0");
    }

    #[test]
    fn a_task_gets_its_gpus_by_variable_and_device_file() {
        let dir = tempfile::tempdir().unwrap();
        let plugin = gpus(dir.path(), NvidiaConfig::default());
        for file in ["nvidia0", "nvidia1", "nvidiactl"] {
            std::fs::write(dir.path().join(file), "").unwrap();
        }
        let reservation = plugin.reserve(&[&assigned("GPU-1"), &assigned("MIG-0")]).unwrap();
        assert_eq!(reservation.env[VARIABLE], "GPU-1,MIG-0");
        assert_eq!(reservation.unconfined_env["CUDA_VISIBLE_DEVICES"], "GPU-1,MIG-0");
        let files: Vec<_> = reservation.devices.iter().map(|device| device.task_path.to_str().unwrap()).collect();
        assert_eq!(files, ["/dev/nvidia1", "/dev/nvidiactl"]);
        let error = plugin.reserve(&[&assigned("GPU-9")]).unwrap_err();
        assert!(error.to_string().starts_with("the device GPU-9 of the model nvidia/gpu/Tesla T4"), "{error}");
    }

    #[test]
    fn gpus_are_unhealthy_while_the_driver_fails() {
        let dir = tempfile::tempdir().unwrap();
        let config = [("ignored_gpu_ids".to_owned(), serde_json::json!(["GPU-1", "GPU-2"]))].into();
        let plugin = gpus(dir.path(), NvidiaConfig::read(&config).unwrap());
        let of_model = |is_healthy| [("Tesla T4".to_owned(), vec![("GPU-0".to_owned(), is_healthy)])];
        assert_eq!(ids(&plugin.fingerprint()), of_model(true));
        std::fs::write(dir.path().join("broken"), "").unwrap();
        let failed = plugin.fingerprint();
        assert_eq!(ids(&failed), of_model(false));
        assert!(failed[0].instances[0].health_description.contains("mismatch"), "{failed:?}");
        std::fs::remove_file(dir.path().join("broken")).unwrap();
        assert_eq!(ids(&plugin.fingerprint()), of_model(true));
    }

    #[test]
    fn a_machine_without_the_library_has_no_gpus() {
        let missing = PathBuf::from("/nowhere").join(LIBRARY);
        let plugin = NvidiaGpus { library: missing, ..NvidiaGpus::new(NvidiaConfig::default()) };
        assert_eq!(plugin.fingerprint(), []);
    }

    #[test]
    fn a_disabled_plugin_finds_no_gpus() {
        let dir = tempfile::tempdir().unwrap();
        let config = NvidiaConfig::read(&[("enabled".to_owned(), false.into())].into()).unwrap();
        assert_eq!(gpus(dir.path(), config).fingerprint(), []);
    }
}
