//! Requests of servers to the node of a host volume, whose bodies are streamed.

use http::{Method, StatusCode};
use orch_api::client::{ErrorCode, ErrorMessage};
use orch_model::{HostVolume, HostVolumeId, NodeId, StateIndex};

use super::{NodeTransport, json_body};
use crate::error::{Error, Kind};
use crate::local::{CopyRound, HostVolumeInfo, HostVolumeReport, HostVolumeRequest};
use crate::{Body, read_body, volume_definition};

const MAX_ANSWER_BYTES: usize = 64 << 10;
/// Size limit of an answer with the definition of a volume, which earlier versions did not limit.
pub const MAX_REPORT_BYTES: usize = 16 << 20;

/// A volume on one node.
#[derive(Clone, Copy)]
pub struct VolumeOnNode<'a> {
    pub nodes: &'a dyn NodeTransport,
    pub node: NodeId,
    pub volume: HostVolumeId,
}

impl std::fmt::Debug for VolumeOnNode<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "volume {} on node {}", self.volume, self.node)
    }
}

impl VolumeOnNode<'_> {
    /// Copies the changes of `volume` from its own node to this one. Returns the path of the copy.
    pub async fn copy(self, volume: &HostVolume, round: CopyRound) -> Result<String, Error> {
        let mut request = HostVolumeRequest::new(volume);
        request.capacity_min_bytes = volume.capacity.max(volume.capacity_min);
        let query = &format!("move={}&last={}", round.move_id, round.is_last);
        let known = self.ask(Method::PUT, "copy", query, json_body(&request)?).await?;
        let changes = Self { node: volume.node_id, ..self }.ask(Method::PUT, "changes", query, known).await?;
        let answer = self.ask(Method::PUT, "update", query, changes).await?;
        let broken = |why: String| Error::new(Kind::Unavailable, why);
        let answer = read_body(answer, MAX_ANSWER_BYTES).await.map_err(|error| broken(error.to_string()))?;
        serde_json::from_slice::<HostVolumeInfo>(&answer)
            .map(|info| info.path)
            .map_err(|error| broken(error.to_string()))
    }

    /// Tells the node that its copy is not in force in the state with the index `seen`.
    pub async fn drop_copy(self, seen: StateIndex) -> Result<(), Error> {
        self.ask(Method::DELETE, "copy", &format!("seen={seen}"), Body::empty()).await.map(drop)
    }

    /// The volume as the node knows it, and the ID of the move that has brought it there.
    pub async fn report(self) -> Result<(HostVolume, StateIndex), Error> {
        let answer = read_body(self.ask(Method::GET, "report", "", Body::empty()).await?, MAX_REPORT_BYTES).await?;
        let HostVolumeReport { volume, move_id } =
            serde_json::from_slice(&answer).map_err(|error| Error::internal(error.to_string()))?;
        let volume = HostVolume { id: self.volume, node_id: self.node, ..volume_definition::reported(volume)? };
        Ok((volume, StateIndex(move_id)))
    }

    /// Has the node delete a volume that the state no longer has.
    pub async fn delete(self) -> Result<(), Error> {
        self.ask(Method::DELETE, "", "", Body::empty()).await.map(drop)
    }

    /// Sends a request for a `resource` below the path of the volume, and returns the body of a successful response.
    ///
    /// An error is `Unavailable` if another attempt may succeed.
    pub async fn ask(self, method: Method, resource: &str, query: &str, body: Body) -> Result<Body, Error> {
        let Self { nodes, node, volume } = self;
        let slash = if resource.is_empty() { "" } else { "/" };
        let uri = format!("/v1/client/host-volume/{volume}{slash}{resource}?node_id={node}&{query}");
        let request = super::request(method, &uri, body)?;
        let silent =
            |why: &str| Error::new(Kind::Unavailable, format!("node {} does not respond: {why}", node.short()));
        let response = nodes.node_http(node, request).await.map_err(|error| silent(&error.to_string()))?;
        let (http::response::Parts { status, headers, .. }, body) = response.into_parts();
        if status.is_success() {
            return Ok(body);
        }
        let text = read_body(body, MAX_ANSWER_BYTES).await.map_err(|error| silent(&error.to_string()))?;
        let text = ErrorMessage::of_response(status, &headers, &text);
        let kind = match status {
            StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN => Kind::Invalid,
            StatusCode::CONFLICT => Kind::Conflict,
            StatusCode::NOT_IMPLEMENTED => Kind::NotImplemented,
            StatusCode::NOT_FOUND if text.code == ErrorCode::NoPathToNode => return Err(silent(&text)),
            StatusCode::NOT_FOUND => {
                let message = format!("node {} does not know this request: run a newer orch on it", node.short());
                return Err(Error::new(Kind::NotImplemented, message));
            }
            _ => Kind::Unavailable,
        };
        Err(Error::new(kind, text.text))
    }
}
