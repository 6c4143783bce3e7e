//! Connections to ports of allocations.

use std::net::SocketAddr;
use std::time::Duration;

use orch_model::AllocId;
use orch_model::allocation::TaskRunState;
use orch_node_api::local::{Connection, PortRequest};
use tracing::warn;

use super::Handle;
use super::error::RequestError;
use crate::alloc::ports::{LabelledPort, ports_of};
use crate::alloc::registry::AllocView;
use crate::alloc::runner::{RunningTask, TaskRequestError};
use crate::probe;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

impl Handle {
    pub(super) async fn connect(&self, alloc: AllocId, request: PortRequest) -> Result<Connection, RequestError> {
        let view = self.view(alloc)?;
        let PortRequest { port, task } = request;
        let is_running = match &task {
            Some(name) => {
                let state = view.task(name).ok_or_else(|| TaskRequestError::UnknownTask(name.clone()))?;
                state.state == TaskRunState::Running
            }
            None => view.tasks.iter().any(|task| task.state == TaskRunState::Running),
        };
        let number = port.parse::<u16>().ok();
        let is_requested = |known: &LabelledPort| {
            known.label == port || number.is_some_and(|number| number == known.host_port || number == known.task_port)
        };
        let published = ports_of(&view.alloc).find(is_requested);
        let networks = &self.context.networks;
        let in_mesh =
            number.filter(|_| published.is_none()).and_then(|number| networks.mesh_task_address(alloc, number));
        let namespace = in_mesh.map(|_| networks.namespace(alloc));
        let addresses = match (published, number) {
            _ if let Some(task) = in_mesh => vec![task],
            (Some(found), _) => vec![SocketAddr::new(found.host_ip, found.host_port)],
            (None, Some(number)) => task_addresses(&view, number, task.as_deref()).await?,
            (None, None) => Vec::new(),
        };
        if addresses.is_empty() {
            let known: Vec<String> =
                ports_of(&view.alloc).map(|port| format!("{} ({})", port.label, port.host_port)).collect();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            return Err(RequestError::UnknownPort { port, known });
        }
        if !is_running {
            return Err(TaskRequestError::NotRunning.into());
        }
        let mut errors = Vec::new();
        for address in addresses {
            let host = address.ip().to_string();
            match tokio::time::timeout(CONNECT_TIMEOUT, probe::connect(&host, address.port(), namespace.as_deref()))
                .await
            {
                Ok(Ok(stream)) => {
                    // Forwarded connections are often interactive. Without this option they are only slower.
                    let _slower = stream.set_nodelay(true);
                    return Ok(Box::new(stream));
                }
                Ok(Err(error)) => errors.push(format!("{address}: {error}")),
                Err(_elapsed) => errors.push(format!("{address}: timed out")),
            }
        }
        Err(RequestError::PortUnreachable { port, errors: errors.join("; ") })
    }
}

/// Addresses of a port in the tasks' own networks, where it need not be published by the job.
async fn task_addresses(view: &AllocView, port: u16, task: Option<&str>) -> Result<Vec<SocketAddr>, TaskRequestError> {
    let mut addresses = Vec::new();
    for RunningTask { id, driver } in view.running_tasks().await? {
        if task.is_some_and(|task| task != id.task) {
            continue;
        }
        match driver.address(&id).await {
            Ok(address) => addresses.extend(address.map(|address| SocketAddr::new(address, port))),
            Err(error) => warn!(task = %id, %error, "cannot determine the address of a task"),
        }
    }
    Ok(addresses)
}
