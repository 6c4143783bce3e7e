//! Carries the connections of this node's ingress. Mostly, the ingress has chosen the instance, and meters its requests itself.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddrV4};
use std::sync::Arc;

use orch_dns::{MeshDirectory as _, MeshHost, Unavailable};
use orch_model::load::{ServiceName, ServiceOwner};
use orch_model::mesh::{MeshName, MeshRecord, MeshTopic};
use orch_proxy::connect::open_stream;
use orch_proxy::mesh::{Answer, Callee, Handover, HandoverSocket, HandoverTarget};
use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;

use super::caller::Caller;
use super::recent::RecentMap;
use super::target::{Target, TargetKind, UNKNOWN};
use super::tcp::Connect;
use crate::mesh::Connection;
use crate::mesh::member::MemberSpec;
use crate::mesh::stream::CallError;
use crate::traffic::{CallResult, EdgeCounter};

const NO_SERVER: &str = "no server answers about the name";
const OTHER_NAMESPACE: &str = "denied, because a route calls only its own namespace";

/// A connection with the counter of its bytes, or the answer that says why there is none.
type Opened = Result<(Connection, Arc<EdgeCounter>), Answer>;

/// Namespace, job and scopes.
type ViewpointKey = (String, String, BTreeSet<String>);

struct Ingress {
    caller: Arc<Caller>,
    /// They keep the names followed that tags have used.
    viewpoints: Mutex<RecentMap<ViewpointKey, Arc<Caller>>>,
}

/// Runs until the other end is closed: after a restart of the agent, the ingress gets its new socket later than the relay.
pub(crate) async fn serve(caller: Arc<Caller>, socket: HandoverSocket) {
    let ingress = Arc::new(Ingress { caller, viewpoints: Mutex::default() });
    while let Some((handover, stream)) = socket.accept().await {
        ingress.caller.context.tasks.spawn(Arc::clone(&ingress).carry(handover, stream));
    }
}

impl Ingress {
    async fn carry(self: Arc<Self>, handover: Handover, mut stream: UnixStream) {
        let Caller { member, context, .. } = &*self.caller;
        let quota = member.reserve_connection();
        let opened = match &quota {
            Ok(_) => Box::pin(self.open(handover)).await,
            Err(error) => Err(Answer::Failed(error.to_string())),
        };
        let answer = opened.as_ref().map_or_else(Answer::clone, |_| Answer::Open);
        if let (Ok(()), Ok((connection, edge))) = (answer.write(&mut stream).await, opened) {
            context.mesh.carry(member, &mut stream, connection, &edge.bytes).await;
            // The ingress would take an earlier close for a cut.
            drop(stream.read_u8().await);
        }
    }

    async fn open(&self, Handover { target, lost_after }: Handover) -> Opened {
        match target {
            HandoverTarget::Instance { callee, service } => self.open_instance(&callee, service, lost_after).await,
            HandoverTarget::External { service, port } => {
                let caller = self.viewpoint(&service.namespace, "", BTreeSet::new());
                open_target(&Target::new(caller, TargetKind::Service(service, port))).await
            }
            HandoverTarget::Host { service, owner, host, port } => {
                let caller = self.viewpoint_of(&service, &owner).await?;
                open_host(caller, &host, port).await
            }
        }
    }

    async fn open_instance(&self, callee: &Callee, service: MeshName, lost_after: std::time::Duration) -> Opened {
        let Caller { member, context, .. } = &*self.caller;
        let edge = context.traffic.edge((member.spec().identity.label(), service));
        let (result, opened) = match context.mesh.connect(member, callee, lost_after).await {
            Ok(connection) => (CallResult::Connected, Ok((connection, Arc::clone(&edge)))),
            Err(CallError::Denied(rule)) => (CallResult::Denied, Err(Answer::Denied(rule))),
            Err(error @ (CallError::Link(_) | CallError::Refused(_) | CallError::Busy(_))) => {
                (CallResult::Failed, Err(Answer::Failed(error.to_string())))
            }
        };
        edge.count_connection(result);
        opened
    }

    /// The ingress as it sees names from the group that offers `service`.
    async fn viewpoint_of(&self, service: &ServiceName, owner: &ServiceOwner) -> Result<Arc<Caller>, Answer> {
        let unscoped = self.viewpoint(&service.namespace, "", BTreeSet::new());
        let record = unscoped.record_soon(&MeshTopic::Service(service.clone())).await;
        let record = record.ok_or_else(|| Answer::Failed(NO_SERVER.to_owned()))?;
        let MeshRecord::Service(found) = &*record else { return Err(Answer::UnknownHost) };
        let own: Vec<_> = found.offers.iter().filter(|offer| offer.owner == *owner).collect();
        if own.is_empty() && found.standalone.is_none() {
            return Err(Answer::UnknownHost);
        }
        let scopes = own.iter().flat_map(|offer| offer.options.scopes.iter().cloned()).collect();
        Ok(self.viewpoint(&service.namespace, &owner.job, scopes))
    }

    fn viewpoint(&self, namespace: &str, job: &str, scopes: BTreeSet<String>) -> Arc<Caller> {
        let new = || self.caller.with_viewpoint(MemberSpec::viewpoint(namespace, job, scopes.clone()));
        let key = (namespace.to_owned(), job.to_owned(), scopes.clone());
        self.viewpoints.lock().get_or_insert(key, new).cloned().unwrap_or_else(new)
    }
}

async fn open_host(caller: Arc<Caller>, host: &str, port: u16) -> Opened {
    let namespace = caller.namespace();
    let name = MeshHost::of_name(host, &namespace).ok_or(Answer::UnknownHost)?;
    if name.namespace != namespace {
        // Intentions could not tell one tenant's route from another's.
        return Err(Answer::Denied(OTHER_NAMESPACE.to_owned()));
    }
    let addresses = caller.resolve(&name).await.map_err(|Unavailable| Answer::Failed(NO_SERVER.to_owned()))?;
    let mut opened = Err(Answer::UnknownHost);
    for address in addresses {
        opened = open_address(&caller, address, port).await;
        if opened.is_ok() {
            break;
        }
    }
    opened
}

async fn open_address(caller: &Arc<Caller>, address: IpAddr, port: u16) -> Opened {
    if let IpAddr::V4(ip) = address {
        let target = Target::new(Arc::clone(caller), TargetKind::Address(SocketAddrV4::new(ip, port)));
        let route = target.route().await.ok_or_else(|| Answer::Failed(NO_SERVER.to_owned()))?;
        if route.destination.name != UNKNOWN {
            // A service's `address` can be any, also that of another tenant in the mesh.
            if route.destination.namespace != caller.namespace() {
                return Err(Answer::Denied(OTHER_NAMESPACE.to_owned()));
            }
            return open_target(&target).await;
        }
    }
    // The name is that of a service outside the mesh.
    let checked = caller.context.addresses.address_of(&address.to_string(), port).map_err(Answer::Failed)?;
    let stream = open_stream(&checked.to_string()).await.map_err(|error| Answer::Failed(error.to_string()))?;
    Ok((Connection::Plain(stream), Arc::default()))
}

async fn open_target(target: &Target) -> Opened {
    let route = target.route().await.ok_or_else(|| Answer::Failed(NO_SERVER.to_owned()))?;
    match target.connect(&Connect { caller: &target.caller, handshake: None }, &route).await {
        Some((connection, _in_flight)) => Ok((connection, Arc::clone(&route.edge))),
        None => Err(match &route.rule {
            Ok(_) => Answer::Failed(format!("no instance of {} accepts the connection", target.describe(&route))),
            Err(rule) => Answer::Denied(rule.clone()),
        }),
    }
}
