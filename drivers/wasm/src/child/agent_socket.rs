//! Requests to the agent, by the socket in the task's secrets directory.

use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use http::header::HOST;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use orch_driver::task_api::SOCKET_NAME;
use rustix::fs::{Mode, OFlags};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::UnixStream;
use tokio_util::task::AbortOnDropHandle;

use crate::files::ConfinedPath;

#[derive(Debug, Clone)]
pub(super) struct AgentSocket {
    /// The directory of the socket. A restarted agent puts a new socket there.
    secrets: Arc<OwnedFd>,
}

impl AgentSocket {
    /// Call it before dropping privileges.
    pub(super) fn new(secrets: &Path) -> Result<Self, String> {
        let opened = ConfinedPath::root(secrets).open_directory();
        Ok(Self { secrets: Arc::new(opened.map_err(|error| format!("cannot open {}: {error}", secrets.display()))?) })
    }

    /// Posts JSON, and reads JSON. The agent answers within a timeout of its own.
    pub(super) async fn call<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, String> {
        let body = serde_json::to_vec(body).map_err(|error| error.to_string())?;
        let answer = self.post(path, body).await;
        let (status, body) = answer.map_err(|error| format!("the node's agent does not answer: {error}"))?;
        if !status.is_success() {
            return Err(String::from_utf8_lossy(&body).into_owned());
        }
        // The error of the parser would show a part of a secret.
        serde_json::from_slice(&body).map_err(|_| "the agent's answer is malformed".to_owned())
    }

    async fn post(&self, path: &str, body: Vec<u8>) -> wasmtime::Result<(http::StatusCode, Bytes)> {
        // The guest can write to the directory. A link there could lead to the socket of another task.
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let socket = rustix::fs::openat(&*self.secrets, SOCKET_NAME, flags, Mode::empty())?;
        let stream = UnixStream::connect(format!("/proc/self/fd/{}", socket.as_raw_fd())).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let request = http::Request::post(path).header(HOST, "orch").body(Full::new(Bytes::from(body)))?;
        let (head, body) = sender.send_request(request).await?.into_parts();
        Ok((head.status, body.collect().await?.to_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_link_in_place_of_the_socket_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let other = std::os::unix::net::UnixListener::bind(dir.path().join("other.sock")).unwrap();
        other.set_nonblocking(true).unwrap();
        std::os::unix::fs::symlink("other.sock", dir.path().join(SOCKET_NAME)).unwrap();
        let agent = AgentSocket::new(dir.path()).unwrap();
        assert!(agent.call::<()>("/", &()).await.is_err());
        assert!(other.accept().is_err());
    }
}
