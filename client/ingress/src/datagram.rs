//! UDP routes: all datagrams of a client go to the same instance, as long as that instance exists.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ::http::StatusCode;
use orch_host::udp::{Peer, ServerSocket};
use orch_model::load::TRAFFIC_INTERVAL;
use orch_proxy::backend::{Backend, choose};
use orch_proxy::meter::MeteredRequest;
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::access_log::LoggedRequest;
use crate::table::Table;
use crate::traffic::{Exchange, Traffic};

/// How long a client and its instance stay together without a datagram.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Clients at the same time. Datagrams of others are dropped.
const MAX_CLIENTS: usize = 50_000;
/// Datagrams that wait to be sent to an instance.
const MAX_QUEUED: usize = 128;
const MAX_BYTES: usize = 65_535;

/// Serves an entry point until the future is dropped.
pub(crate) async fn serve(
    socket: ServerSocket,
    entry_point: usize,
    table: watch::Receiver<Arc<Table>>,
    traffic: Arc<Traffic>,
) {
    let socket = Arc::new(socket);
    let mut clients: HashMap<Peer, mpsc::Sender<Vec<u8>>> = HashMap::new();
    let mut buffer = vec![0; MAX_BYTES];
    let mut waking: Option<AbortOnDropHandle<()>> = None;
    loop {
        // An error belongs to a datagram that was sent, such as to a client that has gone.
        let Ok((length, client)) = socket.receive(&mut buffer).await else { continue };
        let datagram = buffer.get(..length).unwrap_or_default().to_vec();
        let datagram = match clients.get(&client) {
            Some(sender) => match sender.try_send(datagram) {
                Ok(()) | Err(mpsc::error::TrySendError::Full(_)) => continue,
                Err(mpsc::error::TrySendError::Closed(datagram)) => datagram,
            },
            None => datagram,
        };
        if clients.len() >= MAX_CLIENTS {
            clients.retain(|_, sender| !sender.is_closed());
        }
        let current = Arc::clone(&table.borrow());
        let Some(route) = current.find_datagrams(entry_point) else { continue };
        let Some(backend) = choose(&route.service.candidates.backends, &[]).filter(|_| clients.len() < MAX_CLIENTS)
        else {
            // The datagram is lost, but wakes the service for the next one.
            if let Some(metered) = route
                .service
                .candidates
                .awaited
                .as_ref()
                .filter(|_| waking.as_ref().is_none_or(AbortOnDropHandle::is_finished))
            {
                let mut request = MeteredRequest::default();
                request.hold(Some(metered));
                waking = Some(AbortOnDropHandle::new(tokio::spawn(async move {
                    tokio::time::sleep(TRAFFIC_INTERVAL).await;
                    drop(request);
                })));
            }
            continue;
        };
        let (sender, datagrams) = mpsc::channel(MAX_QUEUED);
        drop(sender.try_send(datagram));
        clients.insert(client, sender);
        let mut exchange = traffic.begin(|| LoggedRequest::for_stream(client.address.ip().to_canonical(), "UDP", ""));
        (exchange.name, exchange.in_flight.open) = (Some(Arc::clone(&route.name)), Some(backend.begin()));
        exchange.status = StatusCode::OK.as_u16();
        exchange.in_flight.metered.attempt(backend.metered.as_ref());
        // A datagram needs no answer.
        exchange.in_flight.metered.excuse();
        let session = UdpSession { client, socket: Arc::clone(&socket), backend, table: table.clone(), entry_point };
        tokio::spawn(session.run(datagrams, exchange));
    }
}

/// A client with its instance.
struct UdpSession {
    client: Peer,
    /// The socket that the client knows.
    socket: Arc<ServerSocket>,
    backend: Arc<Backend>,
    table: watch::Receiver<Arc<Table>>,
    entry_point: usize,
}

impl UdpSession {
    /// Runs until nothing has come for a while, or the instance should get no more.
    async fn run(mut self, mut datagrams: mpsc::Receiver<Vec<u8>>, mut exchange: Exchange) {
        let unspecified: SocketAddr =
            if self.backend.address.starts_with('[') { ([0_u16; 8], 0).into() } else { ([0; 4], 0).into() };
        let Ok(instance) = UdpSocket::bind(unspecified).await else { return };
        if instance.connect(&self.backend.address).await.is_err() {
            return;
        }
        let mut buffer = vec![0; MAX_BYTES];
        loop {
            let step = async {
                tokio::select! {
                    datagram = datagrams.recv() => match datagram {
                        // A client that needs a lost datagram sends it again.
                        Some(datagram) => drop(instance.send(&datagram).await),
                        None => return false,
                    },
                    received = instance.recv(&mut buffer) => match received {
                        Ok(length) => {
                            let reply = buffer.get(..length).unwrap_or_default();
                            exchange.bytes += u64::try_from(length).unwrap_or(0);
                            drop(self.socket.reply(reply, self.client));
                        }
                        // Its port is closed: the next datagram may find another instance.
                        Err(_) => {
                            exchange.status = StatusCode::BAD_GATEWAY.as_u16();
                            return false;
                        }
                    },
                    _ = self.table.changed() => return self.is_current(),
                }
                true
            };
            if !timeout(IDLE_TIMEOUT, step).await.unwrap_or(false) {
                return;
            }
        }
    }

    fn is_current(&self) -> bool {
        let table = Arc::clone(&self.table.borrow());
        let route = table.find_datagrams(self.entry_point);
        route.is_some_and(|route| route.service.candidates.backends.iter().any(|backend| backend.id == self.backend.id))
    }
}

#[cfg(test)]
mod tests {
    use orch_model::allocation::ServiceStatus;
    use orch_model::load::{MeteredService, OnDemand};
    use orch_model::service::ServiceRegistration;

    use super::*;
    use crate::builder::TableBuilder;
    use crate::{Config, EntryPoint};

    /// An instance that answers each datagram with its name.
    async fn instance(name: &'static str) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            loop {
                let (_, client) = socket.recv_from(&mut [0; 16]).await.unwrap();
                socket.send_to(name.as_bytes(), client).await.unwrap();
            }
        });
        address
    }

    #[tokio::test]
    async fn datagrams_of_a_client_reach_one_instance_until_it_is_gone() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let entry_point = EntryPoint { name: "dns".into(), address, is_udp: true, is_tls: false, certificate: None };
        let config = Config {
            entry_points: vec![entry_point],
            addresses: orch_proxy::AddressPolicy { serves_loopback: true, denied_ports: Vec::new() },
            ..Config::default()
        };
        let mut builder = TableBuilder::new(Arc::new(config));
        let mut serve_only = |name: &str, address: SocketAddr| {
            let instance = ServiceRegistration {
                id: name.to_owned(),
                service_name: "dns".to_owned(),
                tags: vec!["traefik.enable=true".to_owned(), "traefik.udp.routers.d.entrypoints=dns".to_owned()],
                address: address.ip().to_string(),
                port: address.port(),
                status: ServiceStatus::Passing,
                ..ServiceRegistration::default()
            };
            builder.update([("dns".to_owned(), vec![instance])].into(), true);
            Arc::new(builder.build().0)
        };
        let (tables, table) = watch::channel(serve_only("first", instance("first").await));
        tokio::spawn(serve(ServerSocket::new(socket).unwrap(), 0, table, Arc::new(Traffic::new(None))));
        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        client.connect(address).await.unwrap();
        let ask = async || {
            let mut buffer = [0; 16];
            client.send(b"?").await.unwrap();
            let length = timeout(Duration::from_secs(1), client.recv(&mut buffer)).await.ok()?.unwrap();
            Some(String::from_utf8_lossy(&buffer[..length]).into_owned())
        };
        assert_eq!((ask().await.as_deref(), ask().await.as_deref()), (Some("first"), Some("first")));
        tables.send_replace(serve_only("second", instance("second").await));
        // A datagram that is under way may be lost.
        let answers = async {
            loop {
                if ask().await.as_deref() == Some("second") {
                    return;
                }
            }
        };
        timeout(Duration::from_secs(10), answers).await.unwrap();
    }

    #[tokio::test]
    async fn a_datagram_wakes_a_sleeping_service() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let entry_point = EntryPoint { name: "dns".into(), address, is_udp: true, is_tls: false, certificate: None };
        let mut builder = TableBuilder::new(Arc::new(Config { entry_points: vec![entry_point], ..Config::default() }));
        let tags = vec!["traefik.enable=true".to_owned(), "traefik.udp.routers.d.entrypoints=dns".to_owned()];
        let mut meters = orch_proxy::meter::Meters::default();
        let on_demand = Some(OnDemand { tags, ..OnDemand::default() });
        meters.configure(vec![MeteredService { name: "dns".into(), on_demand, ..MeteredService::default() }]);
        builder.set_metered(meters.services());
        builder.update([].into(), false);
        let (_tables, table) = watch::channel(Arc::new(builder.build().0));
        tokio::spawn(serve(ServerSocket::new(socket).unwrap(), 0, table, Arc::new(Traffic::new(None))));
        UdpSocket::bind("127.0.0.1:0").await.unwrap().send_to(b"?", address).await.unwrap();
        let is_held = async { while meters.next_report().await.iter().all(|traffic| traffic.held == 0) {} };
        timeout(Duration::from_secs(10), is_held).await.unwrap();
    }
}
