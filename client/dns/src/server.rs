//! Listens for questions by UDP and TCP, and answers them.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::RecordType;
use orch_catalog::{Instances, meant_namespace};
use orch_host::udp::ServerSocket;
use orch_model::service::ServiceRegistration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::answer::{Answer, Data, address_answer, service_answer};
use super::mesh::MeshQuestion;
use super::names::{ServiceName, Subject, parse};
use super::quota::NamespaceQuota;
use super::response::respond;
use super::upstream::{AS_HOST, PAST_RESOLVED, Upstream};
use super::{Sources, Unavailable};

/// Time for the servers to say which instances a service has, when it is asked for the first time.
const FIRST_ANSWER: Duration = Duration::from_secs(2);

/// Questions that wait for servers or other name servers at the same time; further ones are dropped.
///
/// Like [`CONNECTIONS`], it counts for all servers of the process, because they share its descriptors.
static WAITING: NamespaceQuota = NamespaceQuota::new(1024);

/// Connections at the same time.
static CONNECTIONS: NamespaceQuota = NamespaceQuota::new(256);

/// Time after which an idle connection is closed.
const IDLE: Duration = Duration::from_secs(30);

/// Aliases that are followed for one question. Services can name each other in a circle.
const MAX_ALIASES: u8 = 4;

/// The namespace of askers that belong to no allocation.
const HOST_NAMESPACE: &str = "default";

/// An address cannot be listened on.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen for DNS on {address}")]
pub struct BindError {
    pub address: SocketAddr,
    #[source]
    pub source: std::io::Error,
}

/// A DNS server.
#[derive(Debug)]
pub struct Server {
    sockets: Vec<(ServerSocket, TcpListener)>,
    shared: Arc<ServerState>,
}

#[derive(Debug)]
struct ServerState {
    sources: Sources,
    upstream: Upstream,
}

impl Server {
    /// Listens on the addresses that are free. Returns the other addresses, each with its error.
    pub async fn bind(addresses: &[SocketAddr], sources: Sources) -> (Self, Vec<BindError>) {
        let mut sockets = Vec::new();
        let mut failed = Vec::new();
        for address in addresses {
            match bind(*address).await {
                Ok(bound) => sockets.push(bound),
                Err(source) => failed.push(BindError { address: *address, source }),
            }
        }
        (Self::with_sockets(sockets, sources, PAST_RESOLVED), failed)
    }

    /// Listens on sockets that are bound already. Only tasks may ask there: other names go to the machine's own resolver.
    pub fn new(udp: UdpSocket, tcp: TcpListener, sources: Sources) -> std::io::Result<Self> {
        Ok(Self::with_sockets(vec![(ServerSocket::new(udp)?, tcp)], sources, AS_HOST))
    }

    fn with_sockets(
        sockets: Vec<(ServerSocket, TcpListener)>,
        sources: Sources,
        files: &'static [&'static str],
    ) -> Self {
        let own = sockets.iter().filter_map(|(udp, _)| udp.local_addr().ok()).collect();
        let shared = Arc::new(ServerState { sources, upstream: Upstream::new(own, files) });
        Self { sockets, shared }
    }

    /// The addresses that it listens on.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.shared.upstream.own
    }

    /// Answers until `shutdown`.
    pub async fn run(self, shutdown: CancellationToken) {
        let mut listeners = tokio::task::JoinSet::new();
        for (udp, tcp) in self.sockets {
            listeners.spawn(Arc::clone(&self.shared).serve_udp(Arc::new(udp)));
            listeners.spawn(Arc::clone(&self.shared).serve_tcp(tcp));
        }
        shutdown.cancelled().await;
    }
}

async fn bind(address: SocketAddr) -> std::io::Result<(ServerSocket, TcpListener)> {
    let tcp = TcpListener::bind(address).await?;
    // With port 0, UDP and TCP get the same port.
    let udp = UdpSocket::bind(tcp.local_addr()?).await?;
    Ok((ServerSocket::new(udp)?, tcp))
}

/// A question that needs no further information, or one that does.
enum Step {
    Done(Option<Vec<u8>>),
    Wait(Message),
    Mesh(Message, MeshQuestion),
    Forward,
}

impl ServerState {
    async fn serve_udp(self: Arc<Self>, socket: Arc<ServerSocket>) {
        let mut buffer = vec![0; 4096];
        loop {
            let (length, asker) = match socket.receive(&mut buffer).await {
                Ok(received) => received,
                Err(error) => {
                    // Errors are transient, such as an unreachable port of an earlier client.
                    debug!(%error, "DNS socket failed");
                    continue;
                }
            };
            let Some(question) = buffer.get(..length) else { continue };
            match self.first_step(question, asker.address.ip(), true) {
                Step::Done(answer) => {
                    if let Some(answer) = answer {
                        drop(socket.reply(&answer, asker));
                    }
                }
                step => {
                    let Some(permit) = WAITING.try_take(&self.tenant(asker.address.ip())) else { continue };
                    let shared = Arc::clone(&self);
                    let socket = Arc::clone(&socket);
                    let question = question.to_vec();
                    tokio::spawn(async move {
                        if let Some(answer) =
                            shared.finish(step, &question, asker.address.ip(), true, MAX_ALIASES).await
                        {
                            drop(socket.reply(&answer, asker));
                        }
                        drop(permit);
                    });
                }
            }
        }
    }

    async fn serve_tcp(self: Arc<Self>, listener: TcpListener) {
        loop {
            let (connection, asker) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    debug!(%error, "cannot accept a DNS connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let Some(permit) = CONNECTIONS.try_take(&self.tenant(asker.ip())) else { continue };
            let shared = Arc::clone(&self);
            tokio::spawn(async move {
                // The client has gone, or was idle.
                drop(shared.serve_connection(connection, asker.ip()).await);
                drop(permit);
            });
        }
    }

    async fn serve_connection(&self, mut connection: TcpStream, asker: IpAddr) -> std::io::Result<()> {
        loop {
            let length = tokio::time::timeout(IDLE, connection.read_u16()).await??;
            let mut question = vec![0; usize::from(length)];
            tokio::time::timeout(IDLE, connection.read_exact(&mut question)).await??;
            let step = self.first_step(&question, asker, false);
            let Some(answer) = self.finish(step, &question, asker, false, MAX_ALIASES).await else { return Ok(()) };
            let length = u16::try_from(answer.len()).map_err(std::io::Error::other)?;
            connection.write_all(&[&length.to_be_bytes(), &answer[..]].concat()).await?;
        }
    }

    /// The namespace whose limits apply; empty for askers that belong to no allocation.
    fn tenant(&self, asker: IpAddr) -> String {
        self.sources.nodes.namespace_of(asker).unwrap_or_default()
    }

    /// Answers a question if that needs nothing but the catalogue.
    fn first_step(&self, question: &[u8], asker: IpAddr, by_udp: bool) -> Step {
        let Ok(request) = Message::from_vec(question) else { return Step::Done(None) };
        if request.metadata.message_type != MessageType::Query {
            return Step::Done(None);
        }
        if let Some(mesh) = self.sources.nodes.mesh()
            && let Some((_, labels)) = question_of(&request)
        {
            let labels: Vec<_> = labels.iter().map(String::as_str).collect();
            if let Some(question) = MeshQuestion::parse(&labels, mesh) {
                return Step::Mesh(request, question);
            }
        }
        let Some((query, subject)) = subject(&request) else { return Step::Forward };
        if request.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
            return Step::Done(failure(&request, ResponseCode::BADVERS));
        }
        let known = match &subject {
            Subject::Service(wanted) => match self.sources.catalog.look_up_for(&self.tenant(asker), &wanted.name) {
                Some(instances) => self.service(query, wanted, &instances, asker),
                None => return Step::Wait(request),
            },
            Subject::Node(_) => return Step::Wait(request),
            Subject::Address(address) => address_answer(query.query_type(), *address),
            Subject::Zone => {
                let is_asked = [RecordType::SOA, RecordType::ANY].contains(&query.query_type());
                Answer { exists: true, records: is_asked.then_some(Data::Authority).into_iter().collect() }
            }
            Subject::Branch => Answer { exists: true, records: Vec::new() },
            Subject::Nothing => Answer::default(),
        };
        if known.alias().is_some() { Step::Wait(request) } else { Step::Done(respond(&request, &known, by_udp)) }
    }

    async fn finish(&self, step: Step, question: &[u8], asker: IpAddr, by_udp: bool, aliases: u8) -> Option<Vec<u8>> {
        let request = match step {
            Step::Done(answer) => return answer,
            Step::Forward => return self.forward(question, by_udp).await,
            Step::Mesh(request, asked) => {
                return match asked.answer(request.queries.first()?.query_type(), self.sources.nodes.mesh()?).await {
                    Ok(Some(answer)) => respond(&request, &answer, by_udp),
                    Ok(None) => self.forward(question, by_udp).await,
                    Err(Unavailable) => failure(&request, ResponseCode::ServFail),
                };
            }
            Step::Wait(request) => request,
        };
        let (query, subject) = subject(&request)?;
        let found = match subject {
            Subject::Service(wanted) => match self.instances(&self.tenant(asker), &wanted.name).await {
                Some(instances) => Ok(self.service(query, &wanted, &instances, asker)),
                None => Err(Unavailable),
            },
            Subject::Node(name) => self.sources.nodes.node_address(&name).await.map(|address| match address {
                Some(address) => address_answer(query.query_type(), address),
                None => Answer::default(),
            }),
            Subject::Address(_) | Subject::Zone | Subject::Branch | Subject::Nothing => Ok(Answer::default()),
        };
        let Ok(mut found) = found else { return failure(&request, ResponseCode::ServFail) };
        if let Some(further) = aliases.checked_sub(1) {
            self.follow_alias(query, &mut found, asker, further).await;
        }
        respond(&request, &found, by_udp)
    }

    async fn forward(&self, question: &[u8], by_udp: bool) -> Option<Vec<u8>> {
        if self.sources.nodes.mesh().is_some_and(|mesh| mesh.is_internal()) {
            return respond(&Message::from_vec(question).ok()?, &Answer::default(), by_udp);
        }
        let answer = self.upstream.ask(question, by_udp).await;
        answer.or_else(|| failure(&Message::from_vec(question).ok()?, ResponseCode::ServFail))
    }

    fn service(&self, query: &Query, wanted: &ServiceName, instances: &Instances, asker: IpAddr) -> Answer {
        let namespace = self.sources.nodes.namespace_of(asker);
        let declared_in = self.sources.catalog.declared_in(&wanted.name);
        let meant = meant_namespace(instances, &declared_in, namespace.as_deref().unwrap_or(HOST_NAMESPACE));
        let is_in_mesh_only =
            |instance: &ServiceRegistration| instance.mesh_only && instance.address == instance.mesh_ip;
        if !self.sources.nodes.is_outside_mesh() || !instances.iter().any(is_in_mesh_only) {
            return service_answer(query.query_type(), wanted, instances, meant);
        }
        // With such an address, the asker's call would wait until it times out.
        let reachable: Vec<_> = instances.iter().filter(|instance| !is_in_mesh_only(instance)).cloned().collect();
        let answer = service_answer(query.query_type(), wanted, &reachable, meant);
        if !answer.exists && !wanted.choose(instances, meant).is_empty() {
            self.sources.nodes.report_mesh_only(asker, &wanted.name);
        }
        answer
    }

    /// The instances of a service that was not asked for lately.
    async fn instances(&self, tenant: &str, name: &str) -> Option<Instances> {
        let mut changes = self.sources.catalog.changes();
        let known = async {
            loop {
                if let Some(instances) = self.sources.catalog.look_up_for(tenant, name) {
                    return Some(instances);
                }
                changes.changed().await.ok()?;
            }
        };
        tokio::time::timeout(FIRST_ANSWER, known).await.ok().flatten()
    }

    /// Adds the addresses of an alias: resolvers of programs do not look for them.
    async fn follow_alias(&self, query: &Query, answer: &mut Answer, asker: IpAddr, further: u8) {
        let Some(alias) = answer.alias().filter(|_| query.query_type() != RecordType::CNAME) else { return };
        let mut request = Message::query();
        request.metadata.recursion_desired = true;
        request.add_query(Query::query(alias.clone(), query.query_type()));
        let Ok(question) = request.to_vec() else { return };
        // It may be a name of our own zones.
        let step = self.first_step(&question, asker, true);
        let response = Box::pin(self.finish(step, &question, asker, true, further)).await;
        let response = response.and_then(|bytes| Message::from_vec(&bytes).ok());
        let records = response.into_iter().flat_map(|response| response.answers);
        answer.records.extend(records.map(|record| Data::Foreign(Box::new(record))));
    }
}

/// The question of a request, if it is about our zones.
fn subject(request: &Message) -> Option<(&Query, Subject)> {
    let (query, labels) = question_of(request)?;
    Some((query, parse(&labels)?))
}

/// The question of a request, with the labels of its name in lower case.
fn question_of(request: &Message) -> Option<(&Query, Vec<String>)> {
    let query = request.queries.first().filter(|_| request.metadata.op_code == OpCode::Query)?;
    let labels: Vec<_> = query.name().iter().map(|label| String::from_utf8_lossy(label).to_ascii_lowercase()).collect();
    Some((query, labels))
}

fn failure(request: &Message, code: ResponseCode) -> Option<Vec<u8>> {
    let mut response = Message::error_msg(request.metadata.id, request.metadata.op_code, code);
    // It carries the upper bits of the code.
    response.edns = request.edns.as_ref().map(|_| Edns::new());
    response.queries.clone_from(&request.queries);
    response.to_vec().ok()
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use hickory_proto::rr::Name;
    use orch_catalog::{Catalog, ChangedServices};
    use orch_model::allocation::ServiceStatus;

    use super::*;
    use crate::NodeDirectory;

    struct OneNode;

    #[async_trait]
    impl NodeDirectory for OneNode {
        async fn node_address(&self, name: &str) -> Result<Option<IpAddr>, Unavailable> {
            Ok((name == "n1").then(|| [10, 0, 0, 1].into()))
        }

        fn namespace_of(&self, _: IpAddr) -> Option<String> {
            None
        }
    }

    async fn start(catalog: &Arc<Catalog>) -> SocketAddr {
        let sources = Sources { catalog: Arc::clone(catalog), nodes: Arc::new(OneNode) };
        let (server, failed) = Server::bind(&[([127, 0, 0, 1], 0).into()], sources).await;
        assert!(failed.is_empty());
        let address = server.addresses()[0];
        tokio::spawn(server.run(CancellationToken::new()));
        address
    }

    fn question(name: &str, kind: RecordType) -> Vec<u8> {
        let mut request = Message::query();
        request.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
        request.to_vec().unwrap()
    }

    async fn ask(server: SocketAddr, name: &str) -> (ResponseCode, Vec<String>) {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.send_to(&question(name, RecordType::A), server).await.unwrap();
        let mut buffer = [0; 1500];
        let length = socket.recv(&mut buffer).await.unwrap();
        let response = Message::from_vec(&buffer[..length]).unwrap();
        (response.metadata.response_code, response.answers.iter().map(|answer| answer.data.to_string()).collect())
    }

    #[tokio::test]
    async fn the_first_question_waits_for_the_servers() {
        let catalog = Arc::<Catalog>::default();
        let server = start(&catalog).await;
        let asked = tokio::spawn(async move { ask(server, "Web.Service.consul.").await });
        catalog.wants_more().await;
        let instance = ServiceRegistration {
            namespace: "default".into(),
            address: "10.0.0.7".into(),
            status: ServiceStatus::Passing,
            ..ServiceRegistration::default()
        };
        catalog.apply(ChangedServices::of("web", 1, vec![instance]));
        assert_eq!(asked.await.unwrap(), (ResponseCode::NoError, vec!["10.0.0.7".to_owned()]));
        assert_eq!(ask(server, "web.service.dc9.consul.").await.0, ResponseCode::NXDomain);
    }

    #[tokio::test]
    async fn an_alias_of_another_service_has_its_address_and_a_circle_ends() {
        let catalog = Arc::<Catalog>::default();
        for (name, address) in
            [("web", "10.0.0.7"), ("alias", "web.service.consul"), ("circle", "circle.service.consul")]
        {
            let instance = ServiceRegistration {
                namespace: "default".into(),
                address: address.into(),
                status: ServiceStatus::Passing,
                ..Default::default()
            };
            catalog.restore(ChangedServices::of(name, 1, vec![instance]));
        }
        let server = start(&catalog).await;
        assert_eq!(ask(server, "alias.service.consul.").await.1, ["web.service.consul.", "10.0.0.7"]);
        assert_eq!(ask(server, "circle.service.consul.").await.1.len(), usize::from(MAX_ALIASES) + 1);
    }

    #[tokio::test]
    async fn a_later_version_of_edns_is_refused() {
        let server = start(&Arc::default()).await;
        let mut request = Message::from_vec(&question("n1.node.consul.", RecordType::A)).unwrap();
        request.edns = Some(Edns::new().set_version(1).clone());
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.send_to(&request.to_vec().unwrap(), server).await.unwrap();
        let mut buffer = [0; 512];
        let length = socket.recv(&mut buffer).await.unwrap();
        let response = Message::from_vec(&buffer[..length]).unwrap();
        assert_eq!((u16::from(response.metadata.response_code), response.edns.unwrap().version()), (16, 0));
    }

    #[tokio::test]
    async fn nodes_have_names_and_questions_come_by_tcp_as_well() {
        let server = start(&Arc::default()).await;
        assert_eq!(ask(server, "n1.node.consul.").await.1, ["10.0.0.1"]);
        assert_eq!(ask(server, "n2.node.consul.").await.0, ResponseCode::NXDomain);
        let mut connection = TcpStream::connect(server).await.unwrap();
        for name in ["n1.node.dc1.consul.", "0a000007.addr.consul."] {
            let question = question(name, RecordType::A);
            let length = u16::try_from(question.len()).unwrap();
            connection.write_all(&[&length.to_be_bytes(), &question[..]].concat()).await.unwrap();
            let mut answer = vec![0; usize::from(connection.read_u16().await.unwrap())];
            connection.read_exact(&mut answer).await.unwrap();
            assert_eq!(Message::from_vec(&answer).unwrap().answers.len(), 1, "{name}");
        }
    }
}
