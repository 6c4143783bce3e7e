//! Calls to the socket of a plugin. Each call has a connection of its own, so a restart of the plugin leaves none
//! broken.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use orch_failure::ErrorChain;
use orch_model::csi::calls::CsiFailure;
use orch_proto::encoded::Encoded;
use parking_lot::Mutex;
use prost::Message;
use tonic::transport::Endpoint;
use tonic::{Code, Status};

pub(crate) const SOCKET_NAME: &str = "csi.sock";

/// Maximum length of a plugin's error. Errors are stored in the log of the servers.
const MAX_MESSAGE_CHARS: usize = 1000;

/// A failed call.
#[derive(Debug, Clone)]
pub(crate) struct CallError {
    pub(crate) failure: CsiFailure,
    pub(crate) code: Code,
}

impl CallError {
    /// Whether the specification says that the caller must not retry, or must change the request first.
    fn forbids_repetition(&self) -> bool {
        self.failure.is_final
            && matches!(self.code, Code::InvalidArgument | Code::AlreadyExists | Code::OutOfRange | Code::Unimplemented)
    }
}

impl From<CallError> for CsiFailure {
    fn from(error: CallError) -> Self {
        error.failure
    }
}

/// For deletions, and for unmounts whose result the caller checks: a missing object counts as removed.
pub(crate) fn unless_missing<T>(result: Result<T, CallError>) -> Result<(), CallError> {
    result.map(drop).or_else(|error| if error.code == Code::NotFound { Ok(()) } else { Err(error) })
}

/// The socket of a plugin.
#[derive(Debug, Clone)]
pub(crate) struct Socket {
    pub(crate) dir: PathBuf,
    pub(crate) timeout: Duration,
    pub(crate) refusals: Arc<Refusals>,
}

/// The requests that the specification forbids to send again, with the answers of the plugin's present task.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// Requests are known by a hash, because they contain secrets.
    hasher: RandomState,
    by_volume: Mutex<BTreeMap<String, BTreeMap<u64, CallError>>>,
}

impl Refusals {
    fn find(&self, volume: &str, request: u64) -> Option<CallError> {
        self.by_volume.lock().get(volume)?.get(&request).cloned()
    }

    fn note(&self, method: &str, volume: &str, request: u64, result: Result<(), &mut CallError>) {
        match result {
            // A request may have been refused because of what is undone now.
            Ok(()) if method.contains("Unpublish") || method.contains("Unstage") => {
                self.by_volume.lock().remove(volume);
            }
            Err(error) if error.forbids_repetition() => {
                error.failure.message.push_str(" (not repeated until the request changes or the plugin restarts)");
                self.by_volume.lock().entry(volume.to_owned()).or_default().insert(request, error.clone());
            }
            Ok(()) | Err(_) => {}
        }
    }
}

impl Socket {
    /// Like [`Self::call`], for a step that is attempted until it succeeds. Some refusals are repeated without a call.
    pub(crate) async fn call_for_step<R: Message + Default>(
        &self,
        method: &str,
        volume: &str,
        request: impl Message,
    ) -> Result<R, CallError> {
        let hash = self.refusals.hasher.hash_one((method, request.encode_to_vec()));
        if let Some(refusal) = self.refusals.find(volume, hash) {
            return Err(refusal);
        }
        let mut result = self.call(method, request).await;
        self.refusals.note(method, volume, hash, result.as_mut().map(drop));
        result
    }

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
    // With these codes, the plugin may still be at work. A source means that the status is not the plugin's.
    let is_open = matches!(status.code(), Code::Aborted | Code::Cancelled | Code::DeadlineExceeded | Code::Unavailable);
    let message = format!("{name}: {}", text.chars().take(MAX_MESSAGE_CHARS).collect::<String>());
    CallError { failure: CsiFailure { message, is_final: !is_open && status.source().is_none() }, code: status.code() }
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

    #[test]
    fn a_request_that_must_be_fixed_is_not_sent_again_until_its_volume_was_released() {
        const STAGE: &str = "Node/NodeStageVolume";
        let refusals = Refusals::default();
        let statuses = [Status::invalid_argument("no xfs"), Status::not_found("later"), Status::internal("busy")];
        for (request, status) in (0..).zip(statuses) {
            refusals.note(STAGE, "data", request, Err(&mut failed(STAGE, &status)));
        }
        refusals.note(STAGE, "data", 7, Ok(()));
        assert_eq!([0, 1, 2].map(|request| refusals.find("data", request).is_some()), [true, false, false]);
        refusals.note("Node/NodeUnstageVolume", "data", 8, Ok(()));
        assert!(refusals.find("data", 0).is_none());
    }
}
