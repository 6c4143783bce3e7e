//! The resources that tasks and groups request, in the units that the scheduler computes with.

use super::{LifecycleKind, Port, Resources, Task, TaskGroup};
use crate::units::{MebiBytes, Mhz, Usage};

/// A job requests an invalid quantity. Admission rejects such jobs, so stored jobs never cause this error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// A quantity is negative or too large.
    #[error("{field} of {place} is {value}, which is out of range")]
    OutOfRange {
        /// The attribute in the job specification.
        field: &'static str,
        /// The group, task or port.
        place: String,
        /// Its value.
        value: i64,
    },
    /// The sum over the tasks of a group overflows.
    #[error("the resources of the tasks in group {group:?} add up to more than can be represented")]
    Overflow {
        /// The group.
        group: String,
    },
    /// The lifecycle hook of a task is unknown.
    #[error("task {task:?} has an unknown lifecycle hook")]
    UnknownHook {
        /// The task.
        task: String,
    },
}

/// Resources that a task requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TaskAsk {
    /// CPU share; 0 if the task reserves whole cores.
    pub cpu: Mhz,
    /// Reserved memory, including the secrets directory.
    pub memory: MebiBytes,
    /// Memory limit with oversubscription, at least `memory`; `None` for no limit.
    pub memory_max: Option<MebiBytes>,
    /// Whole cores for it alone.
    pub cores: u32,
}

/// Resources that one allocation of a group requests.
///
/// Prestart tasks, main tasks and poststop tasks run one after the other, so for each resource the largest sum of the
/// three phases counts. Prestart sidecars run during all of them and are added.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GroupAsk {
    /// CPU, reserved memory including secrets directories, and disk.
    pub usage: Usage,
    /// Memory limit with oversubscription; `None` for no limit.
    pub memory_max: Option<MebiBytes>,
    /// Whole cores for it alone.
    pub cores: u32,
    /// Ports, those with a fixed number first.
    pub ports: Vec<PortAsk>,
}

/// A port that an allocation requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortAsk {
    pub label: String,
    /// Port on the host; `None` if the scheduler assigns it.
    pub value: Option<u16>,
    /// Port inside the allocation's network.
    pub to: PortTo,
    /// Host network of the port.
    pub host_network: String,
    /// Whether other allocations on the same address may use the same port.
    pub ignore_collision: bool,
    pub protocol: super::PortProtocol,
}

/// A port inside the allocation's network, as the job states it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PortTo {
    /// Not stated. The port equals the host's port, and is recorded as 0.
    #[default]
    Unset,
    /// The port equals the host's port, and is recorded with its number.
    Assigned,
    /// A fixed port.
    Number(u16),
}

impl PortTo {
    /// The value of `To` in the allocation, whose port on the host is `value`.
    pub const fn recorded(self, value: u16) -> u16 {
        match self {
            Self::Unset => 0,
            Self::Assigned => value,
            Self::Number(number) => number,
        }
    }
}

impl TaskGroup {
    /// Resources of one allocation. Fails only for jobs that admission would reject.
    pub fn ask(&self) -> Result<GroupAsk, AskError> {
        let overflow = || AskError::Overflow { group: self.name.clone() };
        let mut phases = Phases::default();
        for task in &self.tasks {
            let kind = task.lifecycle_kind().ok_or_else(|| AskError::UnknownHook { task: task.name.clone() })?;
            phases.add(kind, task.ask()?).ok_or_else(overflow)?;
        }
        let sum = phases.total().ok_or_else(overflow)?;
        let disk = self.ephemeral_disk.as_ref().map_or(0, |disk| disk.size_mb);
        let place = || format!("group {:?}", self.name);
        Ok(GroupAsk {
            usage: Usage {
                cpu: sum.cpu,
                memory: sum.memory,
                disk: MebiBytes(in_range("ephemeral_disk.size", place, disk)?),
            },
            memory_max: sum.memory_max,
            cores: sum.cores,
            ports: self.port_asks()?,
        })
    }

    fn port_asks(&self) -> Result<Vec<PortAsk>, AskError> {
        let Some(network) = self.networks.first() else { return Ok(Vec::new()) };
        let reserved = network.reserved_ports.iter().map(|port| port_ask(port, true));
        let dynamic = network.dynamic_ports.iter().map(|port| port_ask(port, false));
        reserved.chain(dynamic).collect()
    }
}

impl Task {
    /// Resources of the task. Fails only for jobs that admission would reject.
    pub fn ask(&self) -> Result<TaskAsk, AskError> {
        let place = || format!("task {:?}", self.name);
        let default = Resources::default();
        let resources = self.resources.as_ref().unwrap_or(&default);
        let secrets: u64 = in_range("secrets", place, resources.secrets_mb)?;
        let memory: u64 = in_range("memory", place, resources.memory_mb)?;
        let with_secrets = |memory: u64| {
            memory.checked_add(secrets).ok_or_else(|| AskError::OutOfRange {
                field: "memory",
                place: place(),
                value: resources.memory_mb,
            })
        };
        let memory_max = match resources.memory_max_mb {
            -1 => None,
            max => Some(MebiBytes(with_secrets(in_range::<u64>("memory_max", place, max)?.max(memory))?)),
        };
        Ok(TaskAsk {
            cpu: Mhz(in_range("cpu", place, resources.cpu)?),
            memory: MebiBytes(with_secrets(memory)?),
            memory_max,
            cores: in_range("cores", place, resources.cores)?,
        })
    }
}

fn in_range<T: TryFrom<i64>>(field: &'static str, place: impl Fn() -> String, value: i64) -> Result<T, AskError> {
    T::try_from(value).map_err(|_| AskError::OutOfRange { field, place: place(), value })
}

fn port_ask(port: &Port, is_static: bool) -> Result<PortAsk, AskError> {
    let place = || format!("port {:?}", port.label);
    let to = match port.to {
        0 => PortTo::Unset,
        -1 => PortTo::Assigned,
        number => PortTo::Number(in_range("to", place, number)?),
    };
    let value = if is_static { Some(in_range("static", place, port.value)?) } else { None };
    let host_network = if port.host_network.is_empty() { super::DEFAULT_HOST_NETWORK } else { &port.host_network };
    Ok(PortAsk {
        label: port.label.clone(),
        value,
        to,
        host_network: host_network.to_owned(),
        ignore_collision: port.ignore_collision,
        protocol: super::PortProtocol::parse(&port.protocol).unwrap_or_default(),
    })
}

/// Sums over the tasks of a group, by the phase in which they run.
#[derive(Default)]
struct Phases {
    prestart: Sum,
    main: Sum,
    poststop: Sum,
    sidecars: Sum,
}

impl Phases {
    fn add(&mut self, kind: LifecycleKind, ask: TaskAsk) -> Option<()> {
        let phase = match kind {
            LifecycleKind::Main | LifecycleKind::Poststart { .. } => &mut self.main,
            LifecycleKind::Prestart { sidecar: false } => &mut self.prestart,
            LifecycleKind::Prestart { sidecar: true } => &mut self.sidecars,
            LifecycleKind::Poststop => &mut self.poststop,
        };
        *phase = phase.plus(Sum(ask))?;
        Some(())
    }

    fn total(self) -> Option<TaskAsk> {
        Some(self.prestart.max(self.main).max(self.poststop).plus(self.sidecars)?.0)
    }
}

/// The sum of the resources of several tasks.
#[derive(Clone, Copy)]
struct Sum(TaskAsk);

impl Default for Sum {
    fn default() -> Self {
        Self(TaskAsk { memory_max: Some(MebiBytes::ZERO), ..TaskAsk::default() })
    }
}

impl Sum {
    fn plus(self, other: Self) -> Option<Self> {
        let a = self.0;
        let b = other.0;
        let memory_max = match (a.memory_max, b.memory_max) {
            (Some(a), Some(b)) => Some(a.checked_add(b)?),
            (None, _) | (_, None) => None,
        };
        Some(Self(TaskAsk {
            cpu: a.cpu.checked_add(b.cpu)?,
            memory: a.memory.checked_add(b.memory)?,
            memory_max,
            cores: a.cores.checked_add(b.cores)?,
        }))
    }

    fn max(self, other: Self) -> Self {
        let a = self.0;
        let b = other.0;
        Self(TaskAsk {
            cpu: a.cpu.max(b.cpu),
            memory: a.memory.max(b.memory),
            memory_max: a.memory_max.zip(b.memory_max).map(|(a, b)| a.max(b)),
            cores: a.cores.max(b.cores),
        })
    }
}

/// The name of an allocation: `<job>.<group>[<index>]`.
pub fn alloc_name(job_id: &str, group: &str, index: u32) -> String {
    format!("{job_id}.{group}[{index}]")
}

/// Parses the index from the name of an allocation.
pub fn alloc_name_index(name: &str) -> Option<u32> {
    let (_, tail) = name.rsplit_once('[')?;
    tail.strip_suffix(']')?.parse().ok()
}
