//! New connections to the RPC port. Their first byte tells what they carry.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::{Stream, StreamExt as _};
use orch_proto::heartbeat;
use orch_tls::{Accepted, AgentTls, Peer, TLS_FIRST_BYTE};
use tracing::{debug, warn};

use crate::enrolment::{AccessControl, EnrolmentService};
use crate::sessions::heartbeats::HeartbeatReceiver;
use crate::transport::OpenConnections;
use crate::transport::listener::{AcceptedSocket, RpcConnection, within};

/// Sends each connection to the part that serves it.
#[derive(Debug)]
pub struct IncomingConnections {
    pub tls: Arc<AgentTls>,
    pub access: Arc<AccessControl>,
    pub open: Arc<OpenConnections>,
    pub heartbeats: HeartbeatReceiver,
    pub enrolment: Arc<EnrolmentService>,
}

impl IncomingConnections {
    /// The connections that carry gRPC.
    pub fn rpc(
        self: Arc<Self>,
        sockets: impl Stream<Item = io::Result<AcceptedSocket>>,
    ) -> impl Stream<Item = io::Result<RpcConnection>> {
        // The listener limits the number of connections and the time that they take, so no other limit is needed.
        sockets
            .map(move |accepted| {
                let this = Arc::clone(&self);
                async move {
                    let routed = this.route(accepted?).await;
                    Ok(routed.inspect_err(|error| debug!(%error, "connection closed")).ok().flatten())
                }
            })
            .buffer_unordered(usize::MAX)
            .filter_map(async |routed: io::Result<Option<RpcConnection>>| routed.transpose())
    }

    async fn route(self: Arc<Self>, socket: AcceptedSocket) -> io::Result<Option<RpcConnection>> {
        match socket.first_byte().await? {
            heartbeat::FIRST_BYTE => self.heartbeats.receive(socket.into_heartbeat()?).await,
            // A task of its own, because a handshake takes long.
            TLS_FIRST_BYTE => return tokio::spawn(self.accept_encrypted(socket)).await.map_err(io::Error::other)?,
            _ => {
                let reason = "agents speak only TLS: if this is one, upgrade orch there";
                if self.enrolment.refusals.is_news(socket.address.ip(), reason) {
                    warn!(peer = %socket.address, reason, "connection in plain text refused");
                }
            }
        }
        Ok(None)
    }

    /// Tells why an agent is refused, which that agent often cannot: its own half of the handshake was fine.
    fn log_failed_handshake(&self, peer: SocketAddr, error: &io::Error) {
        let is_refusal = matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::PermissionDenied);
        if is_refusal && self.enrolment.refusals.is_news(peer.ip(), &error.to_string()) {
            warn!(%peer, %error, "encrypted connection refused");
        } else {
            debug!(%peer, %error, "TLS handshake failed");
        }
    }

    async fn accept_encrypted(self: Arc<Self>, socket: AcceptedSocket) -> io::Result<Option<RpcConnection>> {
        let AcceptedSocket { stream, address, deadline, permit } = socket;
        let accepted = within(deadline, self.tls.accept(stream)).await;
        match accepted.inspect_err(|error| self.log_failed_handshake(address, error))? {
            // A joining server calls like this until it has its certificate.
            Accepted::Agent { peer: Peer::Anyone, .. } if !self.access.admits(&Peer::Anyone) => Ok(None),
            Accepted::Agent { stream, peer } => {
                // Services tell a revoked agent why they refuse it.
                let entry = self.open.register(peer.clone());
                // Only a handshake that began before the CA was retired gets here.
                if matches!(&peer, Peer::Member(member) if self.tls.has_retired(&member.issuer)) {
                    return Ok(None);
                }
                Ok(Some(RpcConnection::new(stream, peer, deadline, entry, permit)))
            }
            Accepted::Enrolment(enrolment) => {
                self.enrolment.serve(*enrolment, address).await;
                Ok(None)
            }
        }
    }
}
