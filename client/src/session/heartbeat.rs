//! Heartbeats on a thread and connection of their own, so that a busy agent does not delay them.
//!
//! A client that is near its server, and knows another, beats three times in each interval. If an answer is late and
//! the other server responds, its own server hangs. If none responds, the client's link is down, and it stays.
//!
//! By default, such a client beats each second, and suspects its server after two seconds of silence.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use orch_proto::heartbeat::{self, Preamble};
use orch_tls::{AgentTls, BlockingStream};
use parking_lot::Mutex;
use rand::seq::SliceRandom as _;
use tokio::sync::{Notify, watch};
use tracing::{debug, warn};

use super::contact::{SentAt, ServerContact};
use super::traffic::{SocketMeter, Traffic};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Heartbeats stop if the session's task has not run for this long. A stuck agent must not keep its node alive.
const STUCK: Duration = Duration::from_secs(60);

/// A server that has answered this fast is in the same site, where traffic is free and delays are no property of the link.
pub(super) const NEAR: Duration = Duration::from_millis(10);

/// Shortest wait for an answer before the server is suspected, whatever the interval.
const MIN_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Stack size of the thread; DNS resolution needs most of it.
const STACK: usize = 256 << 10;

/// Heartbeats of one session. Dropping it ends them.
#[derive(Debug)]
pub(super) struct Heartbeat {
    _stop: Sender<()>,
    status: Arc<Mutex<HeartbeatStatus>>,
    hung: Arc<Notify>,
}

/// State shared between the session and the heartbeat thread.
#[derive(Debug)]
struct HeartbeatStatus {
    /// Heartbeats sent since the last response; `None` if there was none yet.
    unanswered: Option<u32>,
    is_quick: bool,
    /// When the session's task last called [`Heartbeat::state`].
    session_alive: Instant,
}

/// The state of heartbeats of which at least one was answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SeparateBeats {
    /// Heartbeats sent since the last response.
    pub(super) unanswered: u32,
    /// Whether the server is near, and the client knows another to go to.
    pub(super) is_quick: bool,
}

impl Heartbeat {
    /// Starts sending heartbeats to the server; `None` if no thread can be created.
    pub(super) fn start(server: HeartbeatServer, every: Duration, contact: Arc<ServerContact>) -> Option<Self> {
        let status = HeartbeatStatus { unanswered: None, is_quick: false, session_alive: Instant::now() };
        let status = Arc::new(Mutex::new(status));
        let hung = Arc::new(Notify::new());
        let (stop, stopped) = channel();
        let thread_status = Arc::clone(&status);
        let thread_hung = Arc::clone(&hung);
        let thread = std::thread::Builder::new().name("heartbeat".into()).stack_size(STACK);
        let spawned = thread.spawn(move || run(&server, every, &stopped, &thread_status, &contact, &thread_hung));
        match spawned {
            Ok(_) => Some(Self { _stop: stop, status, hung }),
            Err(error) => {
                warn!(%error, "cannot start the heartbeat thread: heartbeats are sent by the session");
                None
            }
        }
    }

    /// `None` before the first response. Each call shows that the session is alive.
    pub(super) fn state(&self) -> Option<SeparateBeats> {
        let mut status = self.status.lock();
        status.session_alive = Instant::now();
        Some(SeparateBeats { unanswered: status.unanswered?, is_quick: status.is_quick })
    }

    /// Returns when the server has left a heartbeat unanswered while another server responds.
    pub(super) async fn server_hangs(&self) {
        self.hung.notified().await;
    }
}

/// The server that receives the heartbeats.
pub(super) struct HeartbeatServer {
    pub(super) address: String,
    pub(super) preamble: Preamble,
    pub(super) tls: Arc<AgentTls>,
    /// RPC addresses of all servers.
    pub(super) servers: watch::Receiver<Vec<String>>,
    /// The round trip below which the server counts as near.
    pub(super) near: Duration,
    pub(super) traffic: Arc<Traffic>,
}

impl HeartbeatServer {
    fn alternatives(&self) -> Vec<String> {
        self.servers.borrow().iter().filter(|address| **address != self.address).cloned().collect()
    }

    /// Whether another server completes a handshake, for which its process must run.
    fn has_responsive_alternative(&self, timeout: Duration) -> bool {
        let mut alternatives = self.alternatives();
        alternatives.shuffle(&mut rand::rng());
        // The first may be this server under another name. Trying more would delay the next heartbeat.
        let responds = |address: &String| {
            self.open(address, timeout, timeout)
                .and_then(|mut stream| stream.conn.complete_io(&mut stream.sock))
                .is_ok()
        };
        alternatives.iter().take(2).any(responds)
    }

    fn open(&self, address: &str, connect_timeout: Duration, timeout: Duration) -> io::Result<BlockingStream> {
        let stream = connect(address, connect_timeout)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        self.tls.connect_blocking(stream, &heartbeat::ENCRYPTED)
    }

    /// Sends one heartbeat and waits for the response. Returns the round trip.
    fn beat(&self, connection: &mut Option<(BlockingStream, SocketMeter)>, timeout: Duration) -> io::Result<Duration> {
        let (stream, meter) = match connection {
            Some(stream) => stream,
            None => {
                let mut stream = self.open(&self.address, CONNECT_TIMEOUT, timeout)?;
                stream.write_all(&self.preamble.to_bytes())?;
                let meter = SocketMeter::new(&self.traffic, stream.sock.peer_addr());
                connection.insert((stream, meter))
            }
        };
        stream.sock.set_read_timeout(Some(timeout))?;
        let sent = Instant::now();
        stream.write_all(&[1])?;
        stream.flush()?;
        let answered = stream.read_exact(&mut [0]).map(|()| sent.elapsed());
        meter.read(stream.sock.as_fd());
        answered
    }
}

/// Time between heartbeats, and to wait for an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Pace {
    pause: Duration,
    timeout: Duration,
}

impl Pace {
    /// With `is_quick`, silence is noticed within one interval.
    fn new(interval: Duration, is_quick: bool) -> Self {
        let quick = Self { pause: interval / 3, timeout: interval - interval / 3 };
        if is_quick && quick.timeout >= MIN_ANSWER_TIMEOUT {
            quick
        } else {
            Self { pause: interval, timeout: interval }
        }
    }
}

fn run(
    server: &HeartbeatServer,
    every: Duration,
    stopped: &Receiver<()>,
    status: &Mutex<HeartbeatStatus>,
    contact: &ServerContact,
    hung: &Notify,
) {
    let mut connection = None;
    let mut is_near = false;
    let mut pace = Pace::new(every, false);
    loop {
        let began = Instant::now();
        let sent = SentAt::now();
        if status.lock().session_alive.elapsed() < STUCK {
            if let Some(unanswered) = &mut status.lock().unanswered {
                *unanswered = unanswered.saturating_add(1);
            }
            match server.beat(&mut connection, pace.timeout) {
                Ok(round_trip) => {
                    is_near |= round_trip < server.near;
                    let is_quick = is_near && !server.alternatives().is_empty();
                    pace = Pace::new(every, is_quick);
                    contact.answered(sent);
                    let mut status = status.lock();
                    (status.unanswered, status.is_quick) = (Some(0), is_quick);
                }
                Err(error) => {
                    debug!(server = server.address, %error, "heartbeat failed");
                    let is_silent = matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut);
                    if is_silent && pace.pause < every && server.has_responsive_alternative(pace.pause / 2) {
                        return hung.notify_one();
                    }
                    connection = None;
                    // The session counts failures as intervals.
                    pace = Pace::new(every, false);
                }
            }
        }
        match stopped.recv_timeout(pace.pause.saturating_sub(began.elapsed())) {
            Err(RecvTimeoutError::Timeout) => {}
            Ok(()) | Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

fn connect(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut last = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

#[cfg(test)]
mod tests {
    use orch_proto::heartbeat::{MAGIC_BYTES, PREAMBLE_BYTES};
    use orch_tls::testing::TestAuthority;
    use orch_tls::{Accepted, AgentStream, Role};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    struct TestServer {
        listener: TcpListener,
        tls: AgentTls,
        address: String,
    }

    impl TestServer {
        async fn new(authority: &TestAuthority) -> Self {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            Self { listener, tls: authority.agent(Role::Server).unwrap(), address }
        }

        async fn accept(&self) -> io::Result<AgentStream> {
            let (mut stream, _) = self.listener.accept().await?;
            stream.read_exact(&mut [0; MAGIC_BYTES]).await?;
            let Accepted::Agent { stream, .. } = self.tls.accept(stream).await? else { panic!("an enrolment") };
            Ok(stream)
        }
    }

    #[tokio::test]
    async fn heartbeats_identify_their_session_and_reconnect() {
        let authority = TestAuthority::new("a").unwrap();
        let server = TestServer::new(&authority).await;
        let address = server.address.clone();
        let preamble = Preamble { node_id: [1; 16], token: [2; 16] };
        let contact = Arc::new(ServerContact::new(orch_model::Nanos::from_secs(3600), Duration::ZERO));
        let tls = Arc::new(authority.agent(Role::Client).unwrap());
        // Also the time for a handshake.
        let interval = Duration::from_secs(1);
        let target = HeartbeatServer {
            address,
            preamble,
            tls,
            servers: watch::channel(Vec::new()).1,
            near: NEAR,
            traffic: Arc::default(),
        };
        let heartbeat = Heartbeat::start(target, interval, Arc::clone(&contact)).unwrap();
        let accept = async || {
            let mut stream = server.accept().await.unwrap();
            let mut bytes = [0; PREAMBLE_BYTES];
            stream.read_exact(&mut bytes).await.unwrap();
            assert_eq!(Preamble::from_bytes(&bytes), Some(preamble));
            stream.read_u8().await.unwrap();
            stream
        };
        assert_eq!(heartbeat.state(), None);
        drop(accept().await);
        let mut stream = accept().await;
        assert!(contact.time_since_last() >= Duration::from_secs(3600), "no heartbeat was answered");
        stream.write_u8(1).await.unwrap();
        // The next heartbeat is sent only after this response.
        stream.read_u8().await.unwrap();
        assert_eq!(heartbeat.state().unwrap().unanswered, 1);
        assert!(contact.time_since_last() < Duration::from_secs(3600));
        drop(heartbeat);
        stream.write_u8(1).await.unwrap();
        assert!(stream.read_u8().await.is_err(), "heartbeats end with their session");
    }

    #[test]
    fn a_short_interval_is_not_divided() {
        let ms = Duration::from_millis;
        assert_eq!(Pace::new(ms(3000), true), Pace { pause: ms(1000), timeout: ms(2000) });
        assert_eq!(Pace::new(ms(600), true), Pace { pause: ms(600), timeout: ms(600) });
    }

    /// Heartbeats to a server that answers the first and then hangs. Returns also its listener and its connection.
    async fn to_hanging_server(authority: &TestAuthority, alternative: String) -> (Heartbeat, TestServer, AgentStream) {
        let server = TestServer::new(authority).await;
        let address = server.address.clone();
        let target = HeartbeatServer {
            servers: watch::channel(vec![address.clone(), alternative]).1,
            address,
            preamble: Preamble { node_id: [1; 16], token: [2; 16] },
            tls: Arc::new(authority.agent(Role::Client).unwrap()),
            near: Duration::MAX,
            traffic: Arc::default(),
        };
        let contact = Arc::new(ServerContact::new(orch_model::Nanos::from_secs(3600), Duration::ZERO));
        let heartbeat = Heartbeat::start(target, Duration::from_secs(3), contact).unwrap();
        let mut stream = server.accept().await.unwrap();
        stream.read_exact(&mut [0; PREAMBLE_BYTES + 1]).await.unwrap();
        stream.write_u8(1).await.unwrap();
        (heartbeat, server, stream)
    }

    #[tokio::test]
    async fn a_silent_server_is_left_only_if_another_responds() {
        let authority = TestAuthority::new("a").unwrap();
        let other = TestServer::new(&authority).await;
        let (leaving, _server, _stream) = to_hanging_server(&authority, other.address.clone()).await;
        let (staying, server, _stream) = to_hanging_server(&authority, "127.0.0.1:0".to_owned()).await;
        let left = async { tokio::join!(other.accept(), leaving.server_hangs()) };
        drop(tokio::time::timeout(Duration::from_secs(60), left).await.unwrap());
        // The next heartbeat comes over a new connection.
        server.listener.accept().await.unwrap();
        assert!(futures::FutureExt::now_or_never(staying.server_hangs()).is_none());
    }
}
