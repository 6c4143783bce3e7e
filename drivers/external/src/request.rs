//! A task as its plugin gets it.

use std::path::Path;

use orch_driver::{Error, Propagation, TaskLimits, TaskMount, TaskSpec};

use crate::messages::{Task, task};
use crate::plugin::Plugin;
use crate::schema;

/// The network mode in which a task enters a namespace that exists.
const GROUP_NETWORK: i32 = 1;

/// The task's configuration for the plugin, without the paths of stdout and stderr.
pub(crate) fn task(plugin: &Plugin, spec: &TaskSpec) -> Result<Task, Error> {
    let name = &plugin.description.name;
    let capabilities = &plugin.description.capabilities;
    let config = schema::encode(&plugin.description.task_schema, &spec.config)
        .map_err(|message| Error::InvalidConfig { message })?;
    if spec.network.is_some() && !capabilities.network_modes.contains(&GROUP_NETWORK) {
        return Err(Error::permanent(format!(
            "driver {name} cannot enter the network of a group: use `mode = \"host\"`"
        )));
    }
    if capabilities.needs_user && spec.user.is_none() {
        return Err(Error::permanent(format!("driver {name} needs a `user` in the task")));
    }
    let ports = spec.ports.iter().map(|port| task::Port {
        label: port.label.clone(),
        host: port.host.into(),
        inside: port.inside.into(),
        host_ip: port.host_ip.to_string(),
    });
    let devices = spec.devices.iter().map(|device| task::Device {
        task_path: text(&device.task_path),
        host_path: text(&device.host_path),
        permissions: "rwm".into(),
    });
    let network = spec.network.as_ref().map(|network| task::Network {
        mode: GROUP_NETWORK,
        namespace_path: text(&network.namespace),
        hosts: network
            .hostname
            .clone()
            .map(|hostname| task::Hosts { hostname, address: network.own_address().to_string() }),
    });
    Ok(Task {
        id: spec.id.to_string(),
        name: spec.id.task.clone(),
        config,
        env: spec.env.clone(),
        resources: Some(task::Resources { ports: ports.collect(), ..resources(&spec.limits) }),
        mounts: spec.mounts.iter().map(mount).collect(),
        devices: devices.collect(),
        user: spec.user.clone().unwrap_or_default(),
        alloc_dir: spec.dirs.task.parent().map(text).unwrap_or_default(),
        group: spec.group.clone(),
        job_name: spec.job_name.clone(),
        alloc_id: spec.id.alloc_id.to_string(),
        network,
        dns: spec.dns.clone().map(|dns| task::Dns {
            servers: dns.servers,
            searches: dns.searches,
            options: dns.options,
        }),
        job_id: spec.job_id.clone(),
        namespace: spec.namespace.clone(),
        node_name: plugin.node.name.clone(),
        node_id: plugin.node.id.clone(),
        ..Task::default()
    })
}

fn resources(limits: &TaskLimits) -> task::Resources {
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let mhz = i64::from(limits.cpu.0);
    let mib = signed(limits.memory.0);
    let max_mib = limits.memory_max.map_or(0, |max| signed(max.0));
    let linux = task::Linux {
        cpu_shares: mhz,
        memory_limit_bytes: mib.max(max_mib).saturating_mul(1 << 20),
        cpuset: limits.cpuset_cores.iter().map(u16::to_string).collect::<Vec<_>>().join(","),
        cpu_fraction: f64::from(limits.cpu.0) / f64::from(limits.node_cpu.0.max(1)),
    };
    let allocated = task::Allocated { cpu: Some(task::Cpu { mhz }), memory: Some(task::Memory { mib, max_mib }) };
    task::Resources { allocated: Some(allocated), linux: Some(linux), ports: Vec::new() }
}

fn mount(mount: &TaskMount) -> task::Mount {
    let propagation = match mount.propagation {
        Propagation::Private => "private",
        Propagation::HostToTask => "host-to-task",
        Propagation::Bidirectional => "bidirectional",
    };
    let task_path = text(&mount.task_path);
    let host_path = text(&mount.host_path);
    task::Mount { task_path, host_path, read_only: mount.read_only, propagation: propagation.into() }
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
