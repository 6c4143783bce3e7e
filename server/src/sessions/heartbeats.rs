//! The thread that receives heartbeats and runs the [`SilenceReporter`].
//!
//! It has a tokio runtime of its own. Allocation updates, job documents and the scheduler can keep the main runtime
//! busy for seconds, and must delay neither heartbeats nor reports.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use orch_proto::heartbeat::{self, PREAMBLE_BYTES, Preamble};
use orch_tls::{Accepted, AgentStream, AgentTls, Peer};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::debug;

use super::Sessions;
use super::reporter::SilenceReporter;
use crate::transport::listener::{HeartbeatConnection, within};

/// New connections that wait for the thread; when full, further ones wait to be queued.
const QUEUED_CONNECTIONS: usize = 1024;

/// A connection without heartbeats is closed after this time. Its client opens another.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Handle to the heartbeat thread.
#[derive(Debug, Clone)]
pub struct HeartbeatReceiver {
    connections: mpsc::Sender<HeartbeatConnection>,
}

impl HeartbeatReceiver {
    /// Starts the thread. It ends at `shutdown`, and holds `running` until then.
    pub fn start(
        reporter: SilenceReporter,
        shutdown: CancellationToken,
        running: TaskTrackerToken,
        tls: Arc<AgentTls>,
    ) -> io::Result<Self> {
        let (connections, mut queue) = mpsc::channel::<HeartbeatConnection>(QUEUED_CONNECTIONS);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let receive = async move {
            let sessions = Arc::clone(reporter.sessions());
            tokio::spawn(reporter.run());
            loop {
                let connection = tokio::select! {
                    () = shutdown.cancelled() => return,
                    connection = queue.recv() => connection,
                };
                let Some(connection) = connection else { return };
                let sessions = Arc::clone(&sessions);
                let tls = Arc::clone(&tls);
                tokio::spawn(async move {
                    if let Err(error) = receive_heartbeats(connection, &sessions, &tls).await {
                        debug!(%error, "heartbeat connection failed");
                    }
                });
            }
        };
        std::thread::Builder::new().name("heartbeats".into()).spawn(move || {
            let _running = running;
            runtime.block_on(receive);
        })?;
        Ok(Self { connections })
    }

    /// Serves a connection on the thread.
    pub async fn receive(&self, connection: HeartbeatConnection) {
        // Fails only when the thread has ended at shutdown.
        drop(self.connections.send(connection).await);
    }
}

/// Records and acknowledges heartbeats until the connection or its session ends.
async fn receive_heartbeats(connection: HeartbeatConnection, sessions: &Sessions, tls: &AgentTls) -> io::Result<()> {
    let HeartbeatConnection { stream, deadline, permit } = connection;
    let opened = within(deadline, open(TcpStream::from_std(stream)?, tls)).await?;
    let Some((mut stream, preamble)) = opened else { return Ok(()) };
    let Some(session) = sessions.find(&preamble) else { return Ok(()) };
    // From here on, only the connection of the session counts towards the limit per address.
    drop(permit);
    let mut bytes = [0; PREAMBLE_BYTES];
    while tokio::time::timeout(IDLE_TIMEOUT, stream.read(&mut bytes)).await?? > 0 && sessions.record_heartbeat(&session)
    {
        stream.write_all(&[1]).await?;
        stream.flush().await?;
    }
    Ok(())
}

/// Reads the preamble after the TLS handshake. `None` if the client says something else.
async fn open(mut stream: TcpStream, tls: &AgentTls) -> io::Result<Option<(AgentStream, Preamble)>> {
    let mut marker = [0; heartbeat::MAGIC_BYTES];
    stream.read_exact(&mut marker).await?;
    if marker != heartbeat::ENCRYPTED {
        return Ok(None);
    }
    let Accepted::Agent { mut stream, peer: Peer::Member(_) } = tls.accept(stream).await? else { return Ok(None) };
    let mut bytes = [0; PREAMBLE_BYTES];
    stream.read_exact(&mut bytes).await?;
    Ok(Preamble::from_bytes(&bytes).map(|preamble| (stream, preamble)))
}
