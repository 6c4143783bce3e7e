//! Containers in the engine's list.

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum};
use orch_model::Timestamp;

use crate::plan::task_label;
use crate::task::TaskContainer;

/// Name prefix of containers that are kept after their task was destroyed (`gc { container = false }`).
pub(crate) const FORGOTTEN_PREFIX: &str = "forgotten-";

/// A container of this node as the engine lists it.
pub(crate) struct ListedContainer {
    pub(crate) name: String,
    /// Its start time is the time of its creation: the engine's list has no other.
    pub(crate) container: TaskContainer,
    state: Option<ContainerSummaryStateEnum>,
}

impl ListedContainer {
    pub(crate) fn of(listed: ContainerSummary, node_id: &str) -> Option<Self> {
        let label = task_label(listed.labels.as_ref(), node_id)?;
        let name = listed.names?.into_iter().next()?.trim_start_matches('/').to_owned();
        let started_at = Timestamp(listed.created.unwrap_or(0).saturating_mul(1_000_000_000));
        let container = TaskContainer { id: listed.id?, image: listed.image_id.unwrap_or_default(), label, started_at };
        (!name.starts_with(FORGOTTEN_PREFIX)).then_some(Self { name, container, state: listed.state })
    }

    /// Whether it was created and never started.
    pub(crate) fn is_unstarted(&self) -> bool {
        self.state == Some(ContainerSummaryStateEnum::CREATED)
    }
}
