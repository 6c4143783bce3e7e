//! Upgraded connections: websockets and port forwarding, served here or forwarded.

use std::sync::Arc;

use http::{HeaderValue, Method, StatusCode, header};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use orch_api::exec::MESSAGE_BYTES;
use orch_model::error_code::ErrorCode;
use parking_lot::Mutex;
use tokio::io::copy_bidirectional;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tracing::{Instrument as _, debug};

pub(crate) mod exec;

use crate::access::Lease;
use crate::error::{Error, Kind};
use crate::protocol::hop;
use crate::{Body, Request, Response, limits};

/// A client's websocket.
pub(crate) type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// The subprotocol that is chosen if a browser offers its token as another. The token is never sent back.
const SUBPROTOCOL: &str = "orch";

/// The upgraded connections of an agent. They end when this is dropped.
#[derive(Debug)]
pub(crate) struct Upgrades {
    tasks: Mutex<JoinSet<()>>,
    /// Limits `alloc exec` sessions.
    pub(crate) commands: Arc<Semaphore>,
    /// Limits port-forward connections.
    pub(crate) connections: Arc<Semaphore>,
    /// Limits forwarded connections.
    forwarded: Arc<Semaphore>,
}

impl Upgrades {
    pub(crate) fn new() -> Self {
        Self {
            tasks: Mutex::default(),
            commands: Arc::new(Semaphore::new(limits::COMMANDS)),
            connections: Arc::new(Semaphore::new(limits::PORT_CONNECTIONS)),
            forwarded: Arc::new(Semaphore::new(limits::FORWARDED_CONNECTIONS)),
        }
    }

    /// A permit, or an error that names the exceeded limit.
    pub(crate) fn permit(limit: &Arc<Semaphore>, connections: &str) -> Result<OwnedSemaphorePermit, Error> {
        Arc::clone(limit).try_acquire_owned().map_err(|_| {
            Error::new(
                Kind::TooMany,
                format!("this agent has too many {connections} open: close some, or try again later"),
            )
        })
    }

    /// Runs `task` until it ends, the caller loses the permission, or this is dropped.
    pub(crate) fn run(&self, lease: Option<Lease>, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        let limited = async {
            tokio::select! {
                () = task => {}
                () = ended(lease) => debug!("connection closed: its token has ended"),
            }
        };
        tasks.spawn(limited.in_current_span());
    }

    /// Forwards a request with `send`. If the other agent switches protocols, connects the client with it.
    ///
    /// Without a lease, the other agent is the one to authorise the request.
    pub(crate) async fn forward<F>(
        &self,
        lease: Option<Lease>,
        mut request: Request,
        send: impl FnOnce(Request) -> F,
    ) -> Result<Response, Error>
    where
        F: Future<Output = Result<Response, Error>>,
    {
        let upgrades = hop::prepare_request(&mut request);
        if !upgrades {
            return send(request).await.map(hop::finish_response);
        }
        let Some(caller) = request.extensions_mut().remove::<OnUpgrade>() else {
            return Err(not_upgradable());
        };
        let permit = Self::permit(&self.forwarded, "connections to other agents")?;
        let mut response = hop::finish_response(send(request).await?);
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Ok(response);
        }
        let target = hyper::upgrade::on(&mut response);
        self.run(lease, async move {
            let _permit = permit;
            match tokio::try_join!(caller, target) {
                Ok((caller, target)) => {
                    let copied = copy_bidirectional(&mut TokioIo::new(caller), &mut TokioIo::new(target)).await;
                    if let Err(error) = copied {
                        debug!(%error, "forwarded connection failed");
                    }
                }
                Err(error) => debug!(%error, "cannot forward the upgraded connection"),
            }
        });
        Ok(response)
    }
}

/// A valid request to switch protocols.
#[derive(Debug)]
pub(crate) struct Upgrade {
    protocol: &'static str,
    accept: Option<HeaderValue>,
    has_subprotocol: bool,
    caller: OnUpgrade,
}

impl Upgrade {
    /// Checks a request for a websocket.
    pub(crate) fn websocket(request: &mut Request) -> Result<Self, Error> {
        let mut upgrade = Self::to("websocket", request)?;
        let version = request.headers().get(header::SEC_WEBSOCKET_VERSION);
        if version.is_none_or(|version| version != "13") {
            return Err(Error::invalid("the websocket's version must be 13"));
        }
        let key = request.headers().get(header::SEC_WEBSOCKET_KEY);
        let key = key.ok_or_else(|| Error::invalid("the header Sec-WebSocket-Key is missing"))?;
        let accept = HeaderValue::try_from(derive_accept_key(key.as_bytes()));
        upgrade.accept = Some(accept.map_err(|error| Error::internal(error.to_string()))?);
        let offered = request.headers().get(header::SEC_WEBSOCKET_PROTOCOL).and_then(|value| value.to_str().ok());
        upgrade.has_subprotocol =
            offered.is_some_and(|offered| offered.split(',').any(|protocol| protocol.trim() == SUBPROTOCOL));
        Ok(upgrade)
    }

    /// Checks a request to switch to `protocol`.
    pub(crate) fn to(protocol: &'static str, request: &mut Request) -> Result<Self, Error> {
        let headers = request.headers();
        let requests = |name, wanted: &str| {
            let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
            values.flat_map(|value| value.split(',')).any(|value| value.trim().eq_ignore_ascii_case(wanted))
        };
        if request.method() != Method::GET
            || !requests(header::CONNECTION, "upgrade")
            || !requests(header::UPGRADE, protocol)
        {
            return Err(Error::invalid(format!("this path speaks {protocol}: ask for an upgrade to it by HTTP/1.1"))
                .with_code(ErrorCode::NeedsUpgrade));
        }
        let caller = request.extensions_mut().remove::<OnUpgrade>().ok_or_else(not_upgradable)?;
        Ok(Self { protocol, accept: None, has_subprotocol: false, caller })
    }

    /// The 101 response, and the connection, which is available once the response has been sent.
    pub(crate) fn accept(self) -> (Response, OnUpgrade) {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static(self.protocol));
        if let Some(accept) = self.accept {
            headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
        }
        if self.has_subprotocol {
            headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(SUBPROTOCOL));
        }
        (response, self.caller)
    }
}

/// Starts the websocket protocol on an upgraded connection.
pub(crate) async fn socket(upgraded: Upgraded) -> Socket {
    let config = WebSocketConfig::default()
        .max_message_size(Some(MESSAGE_BYTES))
        .max_frame_size(Some(MESSAGE_BYTES))
        .write_buffer_size(0);
    WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, Some(config)).await
}

async fn ended(lease: Option<Lease>) {
    match lease {
        Some(lease) => lease.ended().await,
        None => std::future::pending().await,
    }
}

fn not_upgradable() -> Error {
    Error::invalid("this connection cannot switch protocols: use HTTP/1.1")
}
