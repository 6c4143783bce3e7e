//! One HTTP/1.1 connection and the task that drives it.

use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::task::JoinHandle;

use super::tls::{HttpsFailure, Tls};
use super::{Address, Error};

/// A body that is known in advance, or a stream.
pub(super) type RequestBody = Either<Full<Bytes>, UnsyncBoxBody<Bytes, std::io::Error>>;

/// A connection, closed when dropped.
#[derive(Debug)]
pub(super) struct Connection {
    address: Address,
    sender: SendRequest<RequestBody>,
    driver: JoinHandle<()>,
}

impl Connection {
    /// Connects to `address`, with TLS if that is given.
    pub(super) async fn open(address: &Address, tls: Option<&Tls>, within: Duration) -> Result<Self, Error> {
        let unreachable = |source| Error::Unreachable { address: address.clone(), source };
        match (address, tls) {
            (Address::Tcp { host, port }, Some(tls)) => {
                // In a box, because the state of a handshake is large.
                let opening = Box::pin(async {
                    let connecting = async {
                        let stream = TcpStream::connect((host.as_str(), *port)).await?;
                        stream.set_nodelay(true)?;
                        tls.connect(host, stream).await
                    };
                    let stream = timed(within, connecting).await;
                    let stream = stream.map_err(|source| unreachable(HttpsFailure::wrap(address, source)))?;
                    Self::over(address, stream).await
                });
                opening.await
            }
            (Address::Tcp { host, port }, None) => {
                let stream = timed(within, TcpStream::connect((host.as_str(), *port))).await.map_err(unreachable)?;
                stream.set_nodelay(true).map_err(unreachable)?;
                Self::over(address, stream).await
            }
            // Only processes of this machine can listen.
            (Address::Unix(path), _) => {
                Self::over(address, timed(within, connect_unix(path)).await.map_err(unreachable)?).await
            }
        }
    }

    async fn over<S>(address: &Address, stream: S) -> Result<Self, Error>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (sender, driver) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|source| Error::Broken { address: address.clone(), source })?;
        let driver = tokio::spawn(async move {
            // The pending request gets the same error.
            drop(driver.with_upgrades().await);
        });
        Ok(Self { address: address.clone(), sender, driver })
    }

    pub(super) const fn address(&self) -> &Address {
        &self.address
    }

    /// Whether the agent has closed it.
    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Sends a request and waits for the response's headers.
    pub(super) async fn send(&mut self, request: Request<RequestBody>) -> Result<Response<Incoming>, SendFailure> {
        self.sender.ready().await.map_err(|source| SendFailure { source, unsent: true })?;
        self.sender.try_send_request(request).await.map_err(|mut error| {
            let unsent = error.take_message().is_some();
            SendFailure { source: error.into_error(), unsent }
        })
    }
}

/// A request without a response.
#[derive(Debug)]
pub(super) struct SendFailure {
    pub(super) source: hyper::Error,
    /// Whether nothing was sent, so that the request can be repeated.
    pub(super) unsent: bool,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

async fn timed<T>(within: Duration, connecting: impl Future<Output = std::io::Result<T>>) -> std::io::Result<T> {
    tokio::time::timeout(within, connecting).await.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
}

/// The path of a socket has at most 107 bytes, and the path of a task's `api.sock` can be longer. Such a socket is
/// reached through a descriptor of its directory.
async fn connect_unix(path: &Path) -> std::io::Result<UnixStream> {
    match path.parent().zip(path.file_name()).filter(|_| path.as_os_str().len() > 107) {
        Some((dir, name)) => {
            let dir = std::fs::File::open(dir)?;
            let short = format!("/proc/self/fd/{}", dir.as_raw_fd());
            UnixStream::connect(Path::new(&short).join(name)).await
        }
        None => UnixStream::connect(path).await,
    }
}
