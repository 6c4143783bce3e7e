//! The job specification, as it is submitted, stored and returned by the HTTP API.
//!
//! The JSON has the same fields in PascalCase. Missing and `null` fields take the default beside their declaration,
//! unknown fields are ignored, and empty lists and maps are written as `null`. Fields with a fixed set of values, such
//! as a job's type, are strings, so that validation can report an unknown value; accessors return them as enums. Doc
//! comments of the fields are published in the description of the HTTP API.

mod analysis;
mod connect;
mod container;
mod dependency;
mod disconnect;
mod empty_mounts;
mod group;
mod network;
mod permissions;
mod placement;
mod policies;
mod port_addresses;
mod resources;
mod schedule;
mod service;
mod spec;
mod stages;
mod task;
mod task_files;
mod task_ports;
mod volume;

mod ask;
mod cores;
mod kinds;
pub(crate) mod mesh_options;
mod names;
mod regions;
mod version;
mod windows;

pub use analysis::CanaryAnalysis;
pub use ask::{AskError, GroupAsk, PortAsk, PortTo, TaskAsk, alloc_name, alloc_name_index};
pub use connect::{
    ConsulConnect, ConsulExposeConfig, ConsulExposePath, ConsulGateway, ConsulGatewayBindAddress, ConsulGatewayProxy,
    ConsulGatewayTlsConfig, ConsulGatewayTlsSdsConfig, ConsulHttpHeaderModifiers, ConsulIngressConfigEntry,
    ConsulIngressListener, ConsulIngressService, ConsulLinkedService, ConsulMeshConfigEntry, ConsulMeshGateway,
    ConsulProxy, ConsulSidecarService, ConsulTerminatingConfigEntry, ConsulTransparentProxy, ConsulUpstream,
    SidecarTask,
};
pub use dependency::Dependency;
pub(crate) use dependency::find_cycle;
pub use disconnect::CONTACT_TIMEOUT;
pub use empty_mounts::EmptyMount;
pub use group::{Consul, DisconnectStrategy, EphemeralDisk, ScalingPolicy, TaskGroup};
pub use kinds::{
    ChangeMode, Condition, DelayFunction, HealthCheck, JobStatus, JobType, LifecycleKind, NetworkMode, Operator,
    Reconcile, RestartMode, RestartOn, ServiceProvider,
};
pub use names::{MAX_JOB_NAME, MAX_TASK_NAME, check_hostname, check_task_name};
pub use network::PortProtocol;
pub use network::{CniConfig, DEFAULT_HOST_NETWORK, DnsConfig, NetworkResource, Port};
pub use placement::{Affinity, Constraint, Spread, SpreadTarget};
pub use policies::{MigrateStrategy, ReschedulePolicy, RestartPolicy, UpdateStrategy};
pub use port_addresses::FURTHER_ADDRESSES_ATTRIBUTE;
pub use resources::{Numa, RequestedDevice, Resources};
pub use schedule::{Schedule, ScheduleError};
pub use service::{CheckRestart, Service, ServiceCheck, ServiceWeights};
pub use spec::{
    Job, JobUiConfig, JobUiLink, JobVersionTag, Multiregion, MultiregionRegion, MultiregionStrategy,
    ParameterizedJobConfig, PeriodicConfig, QueueConfig,
};
pub use stages::percent;
pub use task::{
    Action, DispatchPayloadConfig, LogConfig, Secret, Task, TaskCsiPluginConfig, TaskLifecycleConfig, TaskSchedule,
    TaskScheduleCron, Vault, WorkloadIdentity,
};
pub use task_files::{ChangeScript, PinnedVariable, TaskArtifact, Template, WaitConfig};
pub use task_ports::TaskPort;
pub use version::{InvalidVersion, Version, VersionConstraints, VersionRule};
pub use volume::{CsiMountOptions, VolumeMount, VolumeRequest};
pub use windows::TaskWindows;

#[cfg(test)]
mod tests;
