//! Calls to one process of a plugin.

use std::error::Error as _;
use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use orch_failure::ErrorChain;
use orch_proto::encoded::Encoded;
use prost::Message;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};

pub(crate) const BASE: &str = "hashicorp.nomad.plugins.base.proto.BasePlugin";
pub(crate) const DRIVER: &str = "hashicorp.nomad.plugins.drivers.proto.Driver";
pub(crate) const STDIO: &str = "plugin.GRPCStdio";

/// Timeout of a call that does not wait for a task.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum length of a plugin's message. Events of tasks are stored in the log of the servers.
const MAX_MESSAGE_CHARS: usize = 1000;

#[derive(Debug, Clone)]
pub(crate) struct Connection {
    channel: Channel,
    /// The channel reaches the socket through this directory, because the path of a socket has at most 107 bytes.
    _dir: Arc<File>,
}

impl Connection {
    pub(crate) async fn open(socket: &Path) -> Result<Self, String> {
        let failed = |error: &(dyn std::error::Error + 'static)| {
            format!("cannot connect to {}: {}", socket.display(), ErrorChain(error))
        };
        let dir = File::open(socket.parent().unwrap_or(socket)).map_err(|error| failed(&error))?;
        let name = socket.file_name().unwrap_or_default().to_string_lossy();
        let endpoint = Endpoint::from_shared(format!("unix:///proc/self/fd/{}/{name}", dir.as_raw_fd()));
        let channel = endpoint.map_err(|error| failed(&error))?.connect().await.map_err(|error| failed(&error))?;
        Ok(Self { channel, _dir: dir.into() })
    }

    /// A call that the plugin has to answer within [`TIMEOUT`].
    pub(crate) async fn ask<R: Message + Default>(
        &self,
        service: &str,
        method: &str,
        request: impl Message,
    ) -> Result<R, Status> {
        let answer = tokio::time::timeout(TIMEOUT, self.call(service, method, request)).await;
        answer.unwrap_or_else(|_| Err(Status::deadline_exceeded(format!("no answer to {method} within {TIMEOUT:?}"))))
    }

    pub(crate) async fn call<R: Message + Default>(
        &self,
        service: &str,
        method: &str,
        request: impl Message,
    ) -> Result<R, Status> {
        let answer = next(&mut self.watch(service, method, request).await?).await?;
        answer.ok_or_else(|| Status::internal(format!("{method} has ended without an answer")))
    }

    /// A streaming call.
    pub(crate) async fn watch(
        &self,
        service: &str,
        method: &str,
        request: impl Message,
    ) -> Result<Streaming<Bytes>, Status> {
        self.exchange(service, method, stream::iter([request.encode_to_vec()]).boxed()).await
    }

    pub(crate) async fn exchange(
        &self,
        service: &str,
        method: &str,
        requests: BoxStream<'static, Vec<u8>>,
    ) -> Result<Streaming<Bytes>, Status> {
        let path = http::uri::PathAndQuery::try_from(format!("/{service}/{method}"))
            .map_err(|error| Status::internal(error.to_string()))?;
        let mut client = tonic::client::Grpc::new(self.channel.clone());
        let call: futures::future::BoxFuture<'_, _> = Box::pin(async move {
            client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
            client.streaming(tonic::Request::new(requests), path, Encoded).await
        });
        Ok(call.await?.into_inner())
    }
}

pub(crate) async fn next<R: Message + Default>(answers: &mut Streaming<Bytes>) -> Result<Option<R>, Status> {
    let malformed = |error| Status::internal(format!("its answer is malformed: {error}"));
    answers.message().await?.map(R::decode).transpose().map_err(malformed)
}

/// Whether the connection has failed, so that this status is not the plugin's.
pub(crate) fn is_broken(status: &Status) -> bool {
    status.source().is_some() || matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded)
}

/// The plugin's error message, or how its connection has failed.
pub(crate) fn cause(status: &Status) -> String {
    status.source().map_or_else(|| excerpt(status.message()), |source| ErrorChain(source).to_string())
}

pub(crate) fn excerpt(text: &str) -> String {
    text.trim().chars().take(MAX_MESSAGE_CHARS).collect()
}
