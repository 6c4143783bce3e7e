//! A hub joins the connections of two nodes that cannot reach each other.
//!
//! Its kernel would answer the probes of one end after the other has lost power. So it passes silence on, as a relay does to
//! its task, and each end judges the link as if there were no hub.

use std::io;
use std::os::fd::AsFd as _;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use orch_host::sockets::acknowledgements;
use orch_model::mesh::MeshNode;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use super::liveness::{Diagnosis, LOOK_INTERVAL, Liveness, Probing};
use super::stream::{self, TaskStream as _};

/// Copies both directions until they end, or one is silent for `limit`.
pub(super) async fn join([mut one, mut other]: [TcpStream; 2], limit: Duration, probes_often: bool) -> io::Result<()> {
    let ends = [End::new(&one, limit)?, End::new(&other, limit)?];
    let node = MeshNode { is_down: false, saves_traffic: !probes_often };
    stream::join((&mut one, None), (&mut other, None), &AtomicU64::default(), pass_silence_on(ends, node)).await;
    Ok(())
}

/// Returns when an end is lost.
async fn pass_silence_on([mut one, mut other]: [End; 2], node: MeshNode) {
    loop {
        sleep(LOOK_INTERVAL).await;
        if is_lost(&mut one, &mut other, node).await || is_lost(&mut other, &mut one, node).await {
            return;
        }
    }
}

/// Watches `end` while it is silent, and mutes `peer` meanwhile. A muted peer seems silent itself, so it is not judged.
async fn is_lost(end: &mut End, peer: &mut End, node: MeshNode) -> bool {
    let mut is_muted = false;
    loop {
        let found = end.look(node);
        if found.is_lost {
            return true;
        }
        if found.mutes_task != is_muted {
            is_muted = found.mutes_task;
            peer.socket.set_muted(is_muted);
            if !is_muted {
                peer.begin_anew();
                // Time for the peer to answer the probes that it has missed.
                sleep(LOOK_INTERVAL).await;
            }
        }
        if found.next_look == LOOK_INTERVAL {
            return false;
        }
        sleep(found.next_look).await;
    }
}

struct End {
    /// A copy of the joined socket.
    socket: TcpStream,
    limit: Duration,
    liveness: Liveness,
    /// What the socket has, if that is known.
    probing: Option<Probing>,
}

impl End {
    fn new(stream: &TcpStream, limit: Duration) -> io::Result<Self> {
        let socket = TcpStream::from_std(SockRef::from(stream).try_clone()?.into())?;
        Ok(Self { socket, limit, liveness: Liveness::new(limit, false), probing: None })
    }

    fn begin_anew(&mut self) {
        self.liveness = Liveness::new(self.limit, false);
        self.probing = None;
    }

    fn look(&mut self, node: MeshNode) -> Diagnosis {
        let socket = acknowledgements(self.socket.as_fd()).unwrap_or_default();
        let found = self.liveness.look(Instant::now(), socket, Some(node));
        if self.probing.replace(found.probing) != Some(found.probing) {
            // The former probes stay after a failure.
            drop(SockRef::from(&self.socket).set_tcp_keepalive(&found.probing.keepalive(self.limit)));
        }
        found
    }
}
