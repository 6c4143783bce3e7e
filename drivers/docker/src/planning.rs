//! From the `config` of a task to the container to create, with the steps that touch the node's files. Blocking.

use orch_driver::{Error, TaskSpec};

use crate::dialect::Dialect;
use crate::plan::{self, ContainerPlan, NodeContext};
use crate::task_config::TaskConfig;
use crate::{network, pin, podman, prepare};

pub(crate) fn plan_container(
    spec: &TaskSpec,
    task: &mut TaskConfig,
    node: NodeContext<'_>,
) -> Result<ContainerPlan, Error> {
    prepare::check_devices(task, node.config).map_err(Error::permanent)?;
    let mut plan = match node.config.dialect {
        Dialect::Docker => {
            prepare::inline_seccomp_profiles(task, spec, node.config).map_err(Error::permanent)?;
            plan::container(spec, task, node)?
        }
        Dialect::Podman => podman::plan_container(spec, task, node)?,
    };
    network::mount_names(&mut plan, spec, &task.network)?;
    prepare::check_confined(&plan.confined_sources, &spec.dirs).map_err(Error::permanent)?;
    // Last, so that only sources that the node allows are created.
    for (source, _) in plan::bind_sources(spec, &task.storage).filter(|(_, is_created)| *is_created) {
        pin::create_source(&source, &spec.dirs).map_err(Error::permanent)?;
    }
    Ok(plan)
}
