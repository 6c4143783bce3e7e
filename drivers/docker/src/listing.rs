//! Containers in the engine's list.

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum};
use orch_model::Timestamp;

use crate::plan::task_label;
use crate::task::TaskContainer;

/// Name prefix of containers that are kept after their task was destroyed (`gc { container = false }`).
pub(crate) const FORGOTTEN_PREFIX: &str = "forgotten-";

use bollard::Docker;
use bollard::query_parameters::{ListContainersOptions, RemoveContainerOptions};
use orch_driver::Error;

use crate::plan::NODE_ID_LABEL;
use crate::{NodeIdentity, engine};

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

/// Removes the containers of a former node that had this node's directory. Its agent has lost them with its identity.
pub(crate) async fn remove_former(
    docker: &Docker,
    node: &NodeIdentity,
    is_dry_run: bool,
) -> Result<Vec<String>, Error> {
    let Some(dirs) = &node.dirs else { return Ok(Vec::new()) };
    let filters = Some([("label".to_owned(), vec![NODE_ID_LABEL.to_owned()])].into());
    let options = ListContainersOptions { all: true, filters, ..ListContainersOptions::default() };
    let listed = engine::settled(|| docker.list_containers(Some(options.clone()))).await;
    let mut removed = Vec::new();
    for summary in listed.map_err(|error| engine::failed("listing containers", &error))? {
        let owner = summary.labels.as_ref().and_then(|labels| labels.get(NODE_ID_LABEL)).cloned().unwrap_or_default();
        let Some(ListedContainer { name, container, .. }) = ListedContainer::of(summary, &owner) else { continue };
        if owner.contains(&node.node_id) || !container.label.logs.dir.starts_with(&dirs.allocs) {
            continue;
        }
        if is_dry_run {
            removed.push(format!("container {name} of a former node (dry run: would be removed)"));
            continue;
        }
        // Its volumes stay: they may be all that is left of its data.
        let options = RemoveContainerOptions { force: true, ..RemoveContainerOptions::default() };
        match docker.remove_container(&container.id, Some(options)).await {
            Ok(()) => removed.push(format!("container {name} of a former node")),
            Err(error) if engine::is_missing(&error) || engine::is_conflict(&error) => {}
            Err(error) => return Err(engine::failed(format_args!("removing container {name}"), &error)),
        }
    }
    Ok(removed)
}
