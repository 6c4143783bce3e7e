//! openraft's server side: the gRPC service for its requests from other servers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{Stream, StreamExt};
use openraft::alias::{SnapshotMetaOf, VoteOf};
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use orch_proto::v1::raft_server::Raft;
use orch_proto::v1::{Envelope, SnapshotChunk, SnapshotId, SnapshotProgressReply};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use tracing::warn;

use super::node::RaftNode;
use super::snapshots::receive::SnapshotReceiver;
use super::types::TypeConfig;
use crate::data_dir::Identity;
use crate::transport::envelope;

#[derive(Debug)]
pub struct RaftService {
    node: Arc<RaftNode>,
    identity: Arc<Identity>,
    snapshots: SnapshotReceiver,
    shutdown: CancellationToken,
}

impl RaftService {
    /// Received snapshots are written to `snapshots_dir`. Streams end at `shutdown`.
    pub fn new(
        node: Arc<RaftNode>,
        identity: Arc<Identity>,
        snapshots_dir: std::path::PathBuf,
        shutdown: CancellationToken,
    ) -> Self {
        let snapshots = SnapshotReceiver::new(Arc::clone(&node), snapshots_dir);
        Self { node, identity, snapshots, shutdown }
    }

    fn open<T: DeserializeOwned>(&self, request: &Envelope) -> Result<T, Status> {
        envelope::open(&self.identity, request)
    }

    fn reply<T: Serialize>(&self, to: u64, value: &T) -> Result<Response<Envelope>, Status> {
        envelope::seal(&self.identity, to, value).map(Response::new).map_err(internal)
    }
}

fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

type EnvelopeStream = std::pin::Pin<Box<dyn Stream<Item = Result<Envelope, Status>> + Send>>;

#[tonic::async_trait]
impl Raft for RaftService {
    type StreamAppendStream = EnvelopeStream;

    async fn vote(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let from = request.get_ref().from;
        let request: VoteRequest<TypeConfig> = self.open(request.get_ref())?;
        self.reply(from, &self.node.raft.vote(request).await.map_err(internal)?)
    }

    async fn pre_vote(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let from = request.get_ref().from;
        let request: VoteRequest<TypeConfig> = self.open(request.get_ref())?;
        self.reply(from, &self.node.raft.pre_vote(request).await.map_err(internal)?)
    }

    async fn append(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let from = request.get_ref().from;
        let request: AppendEntriesRequest<TypeConfig> = self.open(request.get_ref())?;
        self.node.heard_leader();
        self.reply(from, &self.node.raft.append_entries(request).await.map_err(internal)?)
    }

    async fn stream_append(&self, request: Request<Streaming<Envelope>>) -> Result<Response<EnvelopeStream>, Status> {
        let node = Arc::clone(&self.node);
        let identity = Arc::clone(&self.identity);
        let leader = Arc::new(AtomicU64::new(0));
        let sender = Arc::clone(&leader);
        let requests = request.into_inner().filter_map(move |request| {
            // An invalid request ends the stream below. The leader treats that as a failure and retries.
            let request = request
                .and_then(|request| {
                    sender.store(request.from, Ordering::Relaxed);
                    let request = envelope::open::<AppendEntriesRequest<TypeConfig>>(&identity, &request)?;
                    node.heard_leader();
                    Ok(request)
                })
                .inspect_err(|status| {
                    if status.code() != tonic::Code::Cancelled && status.code() != tonic::Code::Unknown {
                        warn!(error = status.message(), "invalid request from the leader");
                    }
                });
            futures::future::ready(Some(request))
        });
        // Both directions must end: an open request stream would keep the connection, and thereby the RPC port, open.
        let requests = requests.take_until(self.shutdown.clone().cancelled_owned());
        let requests = requests.take_while(|request| futures::future::ready(request.is_ok()));
        let requests = requests.filter_map(|request| futures::future::ready(request.ok()));
        let identity = Arc::clone(&self.identity);
        let responses = self.node.raft.stream_append(requests).map(move |response| {
            let response = response.map_err(internal)?;
            envelope::seal(&identity, leader.load(Ordering::Relaxed), &response).map_err(internal)
        });
        let responses = responses.take_until(self.shutdown.clone().cancelled_owned());
        Ok(Response::new(Box::pin(responses)))
    }

    async fn install_snapshot(&self, request: Request<Streaming<SnapshotChunk>>) -> Result<Response<Envelope>, Status> {
        let mut chunks = request.into_inner();
        let first = chunks.message().await?;
        let header = first.as_ref().and_then(|first| first.header.as_ref());
        let (Some(first), Some(header)) = (&first, header) else {
            return Err(Status::invalid_argument("a snapshot must begin with its header"));
        };
        let (vote, meta): (VoteOf<TypeConfig>, SnapshotMetaOf<TypeConfig>) = self.open(header)?;
        self.node.heard_leader();
        let response = self.snapshots.receive(vote, meta, first, &mut chunks).await?;
        self.reply(header.from, &response)
    }

    async fn snapshot_progress(&self, request: Request<SnapshotId>) -> Result<Response<SnapshotProgressReply>, Status> {
        let id = request.into_inner();
        envelope::check_cluster(&self.identity, &id.cluster_id)?;
        envelope::check_receiver(&self.identity, id.to)?;
        Ok(Response::new(SnapshotProgressReply { offset: self.snapshots.progress(&id).await }))
    }

    async fn transfer_leader(&self, request: Request<Envelope>) -> Result<Response<Envelope>, Status> {
        let from = request.get_ref().from;
        let request: TransferLeaderRequest<TypeConfig> = self.open(request.get_ref())?;
        self.reply(from, &self.node.raft.handle_transfer_leader(request).await.map_err(internal)?)
    }
}
