//! What the commands for other programs' files share.

pub(super) mod files;
pub(super) mod secrets;
pub(super) mod volumes;

use clap::ValueEnum;
use orch_api::NodeListStub;
use orch_import::Engine;
use orch_model::node::NodeStatus;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Driver {
    Docker,
    Podman,
}

impl From<Driver> for Engine {
    fn from(driver: Driver) -> Self {
        match driver {
            Driver::Docker => Self::Docker,
            Driver::Podman => Self::Podman,
        }
    }
}

pub(super) fn has_engine(node: &NodeListStub, engine: Engine) -> bool {
    node.status == NodeStatus::Ready && node.drivers.get(engine.name()).is_some_and(|driver| driver.healthy)
}

/// Docker, or Podman if no node has Docker.
pub(super) fn available_engine(nodes: &[NodeListStub]) -> Option<Engine> {
    [Engine::Docker, Engine::Podman].into_iter().find(|engine| nodes.iter().any(|node| has_engine(node, *engine)))
}

/// Only a registration checks the right to mount a volume, and its refusal names no cause.
pub(super) fn registration_error(error: orch_api::client::Error, job: &orch_model::Job) -> anyhow::Error {
    let mut requests = job.task_groups.iter().flat_map(|group| group.volumes.values());
    let is_denied = error.kind() == orch_api::client::ErrorKind::PermissionDenied;
    let volume = requests.find(|request| is_denied && request.r#type == "host");
    let advice = volume
        .map(|request| format!(", which needs a `host_volume` policy for {:?}", request.source))
        .unwrap_or_default();
    anyhow::Error::new(error).context(format!("cannot register the job {:?}{advice}", job.name))
}
