//! Calls to the socket of a plugin. Each has a connection of its own, so a restart of the plugin leaves none broken.

use std::error::Error as _;
use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use orch_failure::ErrorChain;
use orch_model::csi::calls::CsiFailure;
use orch_proto::encoded::Encoded;
use prost::Message;
use tonic::transport::Endpoint;
use tonic::{Code, Status};

pub(crate) const SOCKET_NAME: &str = "csi.sock";

/// Characters of a plugin's error that are kept. Errors are stored in the log of the servers.
const MAX_MESSAGE_CHARS: usize = 1000;

/// A failed call.
#[derive(Debug, Clone)]
pub(crate) struct CallError {
    pub(crate) failure: CsiFailure,
    pub(crate) is_not_found: bool,
}

impl From<CallError> for CsiFailure {
    fn from(error: CallError) -> Self {
        error.failure
    }
}

/// For calls that remove something: what does not exist is removed.
pub(crate) fn unless_missing<T>(result: Result<T, CallError>) -> Result<(), CallError> {
    result.map(drop).or_else(|error| if error.is_not_found { Ok(()) } else { Err(error) })
}

/// The socket of a plugin.
#[derive(Debug, Clone)]
pub(crate) struct Socket {
    pub(crate) dir: PathBuf,
    pub(crate) timeout: Duration,
}

impl Socket {
    /// Calls `method`, which is written like `Node/NodeGetInfo`.
    pub(crate) async fn call<R: Message + Default>(&self, method: &str, request: impl Message) -> Result<R, CallError> {
        let response = self.call_encoded(method, request.encode_to_vec()).await?;
        R::decode(response)
            .map_err(|error| failed(method, &Status::unavailable(format!("its answer is malformed: {error}"))))
    }

    async fn call_encoded(&self, method: &str, request: Vec<u8>) -> Result<Bytes, CallError> {
        let late = |_| Status::deadline_exceeded(format!("no answer within {:?}", self.timeout));
        let answer = tokio::time::timeout(self.timeout, Box::pin(self.exchange(method, request))).await;
        answer.map_err(late).flatten().map_err(|status| failed(method, &status))
    }

    async fn exchange(&self, method: &str, request: Vec<u8>) -> Result<Bytes, Status> {
        let unreachable = |error: &dyn std::error::Error| {
            let cause = std::iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error);
            Status::unavailable(format!("the plugin does not listen at {SOCKET_NAME}: {cause}"))
        };
        // The path of a socket has at most 107 bytes.
        let dir = File::open(&self.dir).map_err(|error| unreachable(&error))?;
        let endpoint = Endpoint::from_shared(format!("unix:///proc/self/fd/{}/{SOCKET_NAME}", dir.as_raw_fd()));
        let channel =
            endpoint.map_err(|error| unreachable(&error))?.connect().await.map_err(|error| unreachable(&error))?;
        let mut client = tonic::client::Grpc::new(channel);
        client.ready().await.map_err(|error| unreachable(&error))?;
        let path =
            http::uri::PathAndQuery::try_from(format!("/csi.v1.{method}")).map_err(|error| unreachable(&error))?;
        let mut request = tonic::Request::new(request);
        request.set_timeout(self.timeout);
        Ok(client.unary(request, path, Encoded).await?.into_inner())
    }
}

fn failed(method: &str, status: &Status) -> CallError {
    let name = method.rsplit('/').next().unwrap_or(method);
    let text = match (status.source(), status.message()) {
        (Some(source), _) => format!("the connection broke: {}", ErrorChain(source)),
        (None, "") => status.code().description().to_owned(),
        (None, message) => message.to_owned(),
    };
    // With these, the plugin may still be at work. A source means that the status is not the plugin's.
    let is_open = matches!(status.code(), Code::Aborted | Code::Cancelled | Code::DeadlineExceeded | Code::Unavailable);
    let message = format!("{name}: {}", text.chars().take(MAX_MESSAGE_CHARS).collect::<String>());
    CallError {
        failure: CsiFailure { message, is_final: !is_open && status.source().is_none() },
        is_not_found: status.code() == Code::NotFound,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_of_the_plugin_settles_a_call() {
        let is_final = |status: Status| failed("Node/NodeStageVolume", &status).failure.is_final;
        assert!(is_final(Status::failed_precondition("busy")) && is_final(Status::unknown("plain error of Go")));
        assert!(!is_final(Status::aborted("pending")) && !is_final(Status::deadline_exceeded("late")));
        assert!(!is_final(Status::from_error(Box::new(std::io::Error::other("broken pipe")))));
    }
}
