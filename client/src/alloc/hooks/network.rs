//! Sets up the network that the tasks of an allocation share.

use std::net::{IpAddr, SocketAddrV4};
use std::sync::Arc;

use async_trait::async_trait;
use orch_driver::{Driver, TaskNetwork};
use orch_model::job::{NetworkMode, NetworkResource, TaskGroup};

use super::interpolate::Variables;
use super::{PrepareError, PreparedTask, TaskHook, TaskSetup};
use crate::alloc::ports::{LabelledPort, ports_of};
use crate::networks::NetworkAsk;

/// The network of a group whose tasks do not use that of the host.
pub(crate) fn own_network(group: &TaskGroup) -> Option<&NetworkResource> {
    let is_own = |network: &&NetworkResource| matches!(network.mode(), Some(NetworkMode::Bridge | NetworkMode::None));
    group.networks.first().filter(is_own)
}

/// The network for the task's specification.
pub(super) fn of_task(setup: &TaskSetup, variables: &Variables) -> Result<Option<TaskNetwork>, PrepareError> {
    let network = own_network(setup.group()?);
    Ok(network.map(|network| setup.context.networks.of_tasks(setup.alloc.id, hostname(network, variables))))
}

fn hostname(network: &NetworkResource, variables: &Variables) -> Option<String> {
    Some(variables.interpolate(&network.hostname)).filter(|name| !name.is_empty())
}

pub(super) struct NetworkHook;

#[async_trait]
impl TaskHook for NetworkHook {
    fn name(&self) -> &'static str {
        "network"
    }

    async fn prestart(&self, setup: &TaskSetup, _prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        if let Some(conflict) = &setup.port_conflict {
            return Err(PrepareError::Unplaceable(conflict.to_string()));
        }
        let (context, group) = (&setup.context, setup.group()?);
        let Some(network) = own_network(group) else { return Ok(()) };
        let drivers = group.tasks.iter().map(|task| super::driver(context, task).map(Arc::clone));
        let mut drivers: Vec<Arc<dyn Driver>> = drivers.collect::<Result<_, _>>()?;
        drivers.sort_by_key(|driver| driver.name());
        drivers.dedup_by_key(|driver| driver.name());
        let forwarded = |port: LabelledPort| match port.host_ip {
            IpAddr::V4(address) => Some((SocketAddrV4::new(address, port.host_port), port.task_port)),
            IpAddr::V6(_) => None,
        };
        let ask = NetworkAsk {
            alloc: setup.alloc.id,
            owner: setup.alloc.job.namespace.clone(),
            is_connected: network.mode() == Some(NetworkMode::Bridge),
            hostname: hostname(network, &super::service_variables(setup)),
            ports: ports_of(&setup.alloc).filter_map(forwarded).collect(),
            drivers,
        };
        // Tasks of the group may be prepared at the same time.
        let _alone = setup.network_turn.lock().await;
        context.networks.set_up(ask).await.map_err(PrepareError::Setup)
    }
}
