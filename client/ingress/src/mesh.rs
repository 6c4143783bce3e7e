//! Connections to instances in the mesh, which the relay of this node carries.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use async_trait::async_trait;
use orch_model::load::{ServiceName, ServiceOwner};
use orch_model::mesh::MeshName;
use orch_model::service::ServiceRegistration;
use orch_proxy::AddressPolicy;
use orch_proxy::connect::{ByteStream, Dialer};
use orch_proxy::mesh::{Callee, Handover, HandoverSocket, HandoverTarget};

use crate::table::RouteName;

/// Time for the relay's answer. It may have to start, and to wait for its certificate.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(15);

/// The socket from the last agent. Routes outlive it, and all threads of the process use the same.
static RELAY: ArcSwapOption<HandoverSocket> = ArcSwapOption::const_empty();

pub(crate) fn set_relay(socket: OwnedFd) -> io::Result<()> {
    RELAY.store(Some(Arc::new(HandoverSocket::new(socket)?)));
    Ok(())
}

/// A sidecar's open port is used directly, because the firewalls of an upgraded cluster may not admit links yet.
pub(crate) fn needs_relay(instance: &ServiceRegistration) -> bool {
    instance.mesh_only || !instance.mesh_ip.is_empty() || instance.external
}

/// The address of an instance, with its dialer if it is in the mesh. `port` replaces the port of the service.
pub(crate) fn way_to(
    instance: &ServiceRegistration,
    port: Option<u16>,
    policy: &AddressPolicy,
) -> Result<(String, Option<Box<dyn Dialer>>), String> {
    if instance.external {
        let service = ServiceName::new(&instance.namespace, &instance.service_name);
        let port = instance.called_port(port.unwrap_or(instance.port));
        // Connections are kept by the address, which must not lead another service to them.
        let address = format!("{}.{}.external:{port}", instance.alloc_id, instance.modify_index);
        return Ok((address, Some(Box::new(RelayDialer(HandoverTarget::External { service, port })))));
    }
    // Tags often repeat the published port, as `${NOMAD_HOST_PORT_http}`.
    let inside = port.filter(|port| *port != instance.port).unwrap_or(instance.mesh_port);
    match Callee::of(instance, inside).filter(|_| needs_relay(instance)) {
        None => Ok((policy.address_of(&instance.address, port.unwrap_or(instance.port))?.to_string(), None)),
        Some(_) if inside == 0 => Err("it has no port".to_owned()),
        Some(callee) => {
            let service = MeshName::new(&instance.namespace, &instance.service_name);
            Ok((callee.address(), Some(Box::new(RelayDialer(HandoverTarget::Instance { callee, service })))))
        }
    }
}

/// The way to a host as the tasks behind a route resolve it, with an address that no other route's group has.
///
/// `None` if this node has no relay. The dialer fails with `NotFound` if the mesh has no such name.
pub(crate) fn way_to_host(route: &RouteName, host: &str, port: u16) -> Option<(String, RelayDialer)> {
    RELAY.load().as_ref()?;
    let service = ServiceName::new(&route.namespace, &route.service);
    let owner = ServiceOwner::new(&route.group.job, &route.group.name);
    let address = format!("{host}:{port} for {service:?} of {owner:?}");
    Some((address, RelayDialer(HandoverTarget::Host { service, owner, host: host.to_owned(), port })))
}

#[derive(Debug)]
pub(crate) struct RelayDialer(HandoverTarget);

#[async_trait]
impl Dialer for RelayDialer {
    async fn dial(&self, lost_after: Duration) -> io::Result<Box<dyn ByteStream>> {
        let relay = RELAY.load_full().ok_or_else(|| io::Error::other("the agent has not connected the relay"))?;
        let handover = Handover { target: self.0.clone(), lost_after };
        Ok(Box::new(tokio::time::timeout(HANDOVER_TIMEOUT, relay.connect(&handover)).await??))
    }
}
