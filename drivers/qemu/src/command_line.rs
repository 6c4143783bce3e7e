//! The arguments of the emulator, built without I/O.

use std::net::IpAddr;
use std::path::Path;

use orch_driver::{Error, TaskSpec};
use orch_model::MebiBytes;

use crate::config::TaskConfig;

/// The socket of QEMU's monitor, in the task's directory.
pub(crate) const MONITOR_SOCKET: &str = "qm.sock";
/// The socket that leads to the guest agent, in the task's directory.
pub(crate) const GUEST_AGENT_SOCKET: &str = "qa.sock";
const MIN_MEMORY: MebiBytes = MebiBytes(128);

/// `sockets` is the directory of the sockets: empty, or relative and with a slash at its end. An absolute path could
/// exceed the 107 bytes of a socket's address.
pub(crate) fn arguments(spec: &TaskSpec, task: &TaskConfig, image: &Path, sockets: &str) -> Result<Vec<String>, Error> {
    let memory = spec.limits.memory;
    if memory < MIN_MEMORY {
        let least = MIN_MEMORY.0;
        let found = memory.0;
        let message = format!("QEMU memory assignment out of bounds: a guest needs {least} MiB or more, not {found}");
        return Err(Error::permanent(message));
    }
    let name = Path::new(&task.image_path).file_name().unwrap_or_default();
    let mut args = Vec::new();
    let mut add = |words: &[&str]| args.extend(words.iter().map(|word| (*word).to_owned()));
    add(&["-machine", &format!("type={},accel={}", task.machine_type, task.accelerator)]);
    add(&["-name", &escape(&name.to_string_lossy()), "-m", &format!("{}M", memory.0)]);
    let file = escape(&image.to_string_lossy());
    add(&["-drive", &format!("file={file},if={},id=image0", task.drive_interface), "-nographic"]);
    if task.graceful_shutdown {
        add(&["-monitor", &format!("unix:{sockets}{MONITOR_SOCKET},server=on,wait=off")]);
    }
    if task.guest_agent {
        add(&["-chardev", &format!("socket,path={sockets}{GUEST_AGENT_SOCKET},server=on,wait=off,id=qga0")]);
        add(&["-device", "virtio-serial", "-device", "virtserialport,chardev=qga0,name=org.qemu.guest_agent.0"]);
    }
    task.args.iter().for_each(|arg| add(&[arg]));
    if !task.port_map.is_empty() && !forwards_itself(task) {
        add(&["-netdev", &format!("user,id=user.0{}", forwards(spec, task)?), "-device", "virtio-net,netdev=user.0"]);
    }
    if task.accelerator == "kvm" {
        add(&["-enable-kvm"]);
        let cores = spec.limits.cpuset_cores.len();
        if cores > 0 && !task.args.iter().any(|arg| arg == "-smp") {
            add(&["-smp", &cores.to_string()]);
        }
    }
    Ok(args)
}

/// Whether `args` forward ports. Jobs do that beside `port_map`, because Nomad forwards none of the group's ports.
pub(crate) fn forwards_itself(task: &TaskConfig) -> bool {
    task.args.iter().any(|arg| arg.contains("hostfwd="))
}

/// The properties of `-netdev` that forward each port of `port_map` for its protocols.
fn forwards(spec: &TaskSpec, task: &TaskConfig) -> Result<String, Error> {
    let mut properties = String::new();
    for (label, guest) in &task.port_map {
        let port = spec.ports.iter().find(|port| port.label == *label).ok_or_else(|| {
            Error::permanent(format_args!("Unknown port label {label:?} in port_map: add it to the group's network"))
        })?;
        let host = match port.host_ip {
            // The host's port leads to the group's network already.
            _ if spec.network.is_some() => format!(":{}", port.inside),
            IpAddr::V4(address) => format!("{address}:{}", port.host),
            IpAddr::V6(address) => {
                let message = format!("port_map: port {label:?} is at {address}, but QEMU only forwards IPv4");
                return Err(Error::permanent(message));
            }
        };
        properties.extend(
            port.forwarding
                .protocol
                .names()
                .iter()
                .rev()
                .map(|protocol| format!(",hostfwd={protocol}:{host}-:{guest}")),
        );
    }
    Ok(properties)
}

/// Keeps a value from adding properties: QEMU reads two commas as one.
fn escape(value: &str) -> String {
    value.replace(',', ",,")
}

#[cfg(test)]
mod tests {
    use orch_driver::{TaskNetwork, TaskPort};
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::Config;

    fn spec() -> TaskSpec {
        let port = TaskPort {
            label: "ssh".to_owned(),
            host_ip: [10, 0, 0, 7].into(),
            host: 20_000,
            inside: 2222,
            forwarding: Default::default(),
        };
        let mut spec = TaskSpec { ports: vec![port], ..TaskSpec::default() };
        spec.limits.memory = MIN_MEMORY;
        spec
    }

    fn line(spec: &TaskSpec, mut config: Value) -> Result<String, Error> {
        config["image_path"] = json!("a,b");
        let task = TaskConfig::read(&from_value(config).unwrap(), &Config::default()).unwrap();
        arguments(spec, &task, Path::new("/a,b"), "").map(|args| args.join(" "))
    }

    #[test]
    fn a_comma_in_the_name_of_an_image_adds_no_property() {
        let expected = "-machine type=pc,accel=tcg -name a,,b -m 128M -drive file=/a,,b,if=ide,id=image0 -nographic";
        assert_eq!(line(&spec(), json!({})).unwrap(), expected);
    }

    #[test]
    fn a_guest_with_kvm_has_as_many_processors_as_reserved_cores() {
        let mut spec = spec();
        let kvm = line(&spec, json!({"accelerator": "kvm"})).unwrap();
        assert!(kvm.contains("accel=kvm ") && kvm.ends_with(" -enable-kvm"), "{kvm}");
        spec.limits.cpuset_cores = vec![2, 5];
        assert!(line(&spec, json!({"accelerator": "kvm"})).unwrap().ends_with(" -enable-kvm -smp 2"));
        assert!(line(&spec, json!({"accelerator": "kvm", "args": ["-smp", "1"]})).unwrap().ends_with("1 -enable-kvm"));
    }

    #[test]
    fn ports_are_forwarded_from_where_the_emulator_gets_their_traffic() {
        let mut spec = spec();
        let config = json!({"port_map": {"ssh": 22}});
        assert!(line(&spec, config.clone()).unwrap().contains(",hostfwd=tcp:10.0.0.7:20000-:22 "));
        let own = line(&spec, json!({"port_map": {"ssh": 22}, "args": ["-nic", "user,hostfwd=::1-:2"]})).unwrap();
        assert!(!own.contains("-netdev"), "{own}");
        spec.ports[0].host_ip = "::1".parse().unwrap();
        assert!(line(&spec, config.clone()).unwrap_err().to_string().contains("only forwards IPv4"));
        let namespace = "/ns".into();
        let task_names = Vec::new();
        spec.network =
            Some(TaskNetwork { namespace, address: None, gateway: None, hostname: None, full_name: None, task_names });
        assert!(line(&spec, config).unwrap().contains(",hostfwd=udp::2222-:22,hostfwd=tcp::2222-:22 "));
    }
}
