//! The engines that speak Docker's API, each with a driver of its name.

/// The kind of engine. It decides the options of tasks, and the workarounds for the engine's API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Dialect {
    #[default]
    Docker,
    Podman,
}

impl Dialect {
    /// The name of the driver and of its plugin.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Docker => orch_model::driver::DOCKER.name,
            Self::Podman => orch_model::driver::PODMAN.name,
        }
    }

    /// The value of the label by which a driver knows its containers.
    ///
    /// Both drivers may use one engine, and neither must remove the containers of the other as dangling.
    pub(crate) fn owner(self, node_id: &str) -> String {
        match self {
            Self::Docker => node_id.to_owned(),
            Self::Podman => format!("podman/{node_id}"),
        }
    }
}

/// The options of a task that only `podman` has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PodmanOptions {
    /// Bytes.
    pub(crate) memory_reservation: Option<i64>,
    /// Bytes of memory and swap together.
    pub(crate) memory_swap: Option<i64>,
    pub(crate) memory_swappiness: Option<i64>,
    /// Whether the registry may use plain HTTP, or a certificate that cannot be verified.
    pub(crate) is_registry_insecure: bool,
}
