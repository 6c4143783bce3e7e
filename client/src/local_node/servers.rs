//! The client's session with the servers: its health, and forwarding of API requests over its connection.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use orch_api::PartHealth;
use orch_model::allocation::ClientStatus;
use orch_node_api::local::ServerLink;
use orch_node_api::{AccessMode, Body, Error, Request, Response};
use tokio::sync::watch;
use tokio::time::{timeout, timeout_at};
use tonic::transport::Channel;

use super::Handle;
use super::error::RequestError;
use crate::event_loop::LoopRequest;
use crate::session::{TunnelError, tunnel};

/// How long after the loss of a session requests wait for the next.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request waits after its session was lost: reads for a new session, writes for their response.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

#[async_trait]
impl ServerLink for Handle {
    fn access_mode(&self) -> Option<AccessMode> {
        *self.context.servers.access_mode.lock()
    }

    async fn is_cut_off(&self) -> bool {
        self.context.servers.probe.notify_one();
        self.session().await.is_none()
    }

    fn servers(&self) -> Vec<String> {
        self.channels.servers.borrow().clone()
    }

    async fn set_servers(&self, addresses: Vec<String>) -> Result<(), Error> {
        Ok(self.request(|reply| LoopRequest::SetServers { addresses, reply }).await?)
    }

    async fn tunnel(&self, request: Request) -> Result<Response, Error> {
        Ok(self.forward(request).await?)
    }

    async fn health(&self) -> PartHealth {
        if self.is_connected() { PartHealth::well() } else { PartHealth::unwell("no connection to a server") }
    }

    fn stats(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let counts = self.registry.counts();
        let total: u32 = counts.values().sum();
        let running = counts.get(&ClientStatus::Running).copied().unwrap_or(0);
        let client = BTreeMap::from([
            ("node_id".to_owned(), self.id().to_string()),
            ("connected".to_owned(), self.is_connected().to_string()),
            ("known_servers".to_owned(), self.servers().join(",")),
            ("num_allocations".to_owned(), total.to_string()),
            ("num_running".to_owned(), running.to_string()),
        ]);
        BTreeMap::from([("client".to_owned(), client)])
    }
}

impl Handle {
    /// The connection of the current session, or of one that opens soon after the last was lost.
    pub(super) async fn session(&self) -> Option<Channel> {
        let deadline = *self.context.servers.lost_at.lock() + SESSION_TIMEOUT;
        timeout_at(deadline, next_session(&mut self.context.servers.connected.clone())).await.ok()?
    }

    /// Forwards a request to the connected server. Reads are repeated on the next session if theirs is lost.
    async fn forward(&self, mut request: Request) -> Result<Response, RequestError> {
        let mut connected = self.context.servers.connected.clone();
        self.session().await.ok_or(RequestError::NoSession)?;
        let mut channel = connected.borrow_and_update().clone().ok_or(RequestError::NoSession)?;
        loop {
            let is_read = request.method().is_safe();
            let copy = repeatable(&request);
            let mut response = std::pin::pin!(tunnel(channel.clone(), request, &self.context.servers.streams));
            let (result, session_lost) = tokio::select! {
                result = &mut response => (result, false),
                _ = connected.changed() => {
                    // A server can still respond after its session ended, for example when it restores a backup. But if
                    // it hangs, its connections stay open as well. So reads go to the next server at once, and writes
                    // wait for a limited time.
                    let late = if copy.is_some() { None } else { timeout(RETRY_TIMEOUT, response).await.ok() };
                    let lost = || Err(TunnelError::connection_lost(is_read, &"the session was lost"));
                    (late.unwrap_or_else(lost), true)
                }
            };
            let (error, copy) = match (result, copy) {
                (Err(error @ TunnelError::Unavailable(_)), Some(copy)) => (error, copy),
                (result, _) => return Ok(result?),
            };
            let next = async {
                if !session_lost {
                    connected.changed().await.ok()?;
                }
                next_session(&mut connected).await
            };
            let Ok(Some(next)) = timeout(RETRY_TIMEOUT, next).await else { return Err(error.into()) };
            (request, channel) = (copy, next);
        }
    }
}

/// The connection of the current session, or of the next one.
async fn next_session(connected: &mut watch::Receiver<Option<Channel>>) -> Option<Channel> {
    connected.wait_for(Option::is_some).await.ok()?.clone()
}

/// A copy of a read, such as a blocking query, for another attempt.
///
/// `None` for upgrades: `exec` is a `GET` as well, and would start its command twice.
fn repeatable(request: &Request) -> Option<Request> {
    if !request.method().is_safe() || request.headers().contains_key(http::header::UPGRADE) {
        return None;
    }
    let mut copy = Request::new(Body::empty());
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    Some(copy)
}
