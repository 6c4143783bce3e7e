//! openraft's client side: sends its requests to other servers as documents in gRPC envelopes.

#![expect(clippy::result_large_err, reason = "the size of its errors is openraft's choice")]

use std::future::Future;
use std::sync::Arc;

use futures::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::alias::{SnapshotOf, VoteOf};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use orch_model::{RaftId, document};
use orch_proto::v1::Envelope;
use orch_proto::v1::raft_client::RaftClient;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::addresses::MemberAddresses;
use super::snapshots::send;
use super::types::{Member, SnapshotFile, TypeConfig};
use crate::data_dir::Identity;
use crate::transport::channels::{Channels, MAX_MESSAGE, Purpose};
use crate::transport::envelope;

pub(super) type RpcError = RPCError<TypeConfig>;

/// Creates clients for openraft.
#[derive(Debug, Clone)]
pub(super) struct Network {
    channels: Arc<Channels>,
    identity: Arc<Identity>,
    addresses: Arc<MemberAddresses>,
}

impl Network {
    pub(super) const fn new(channels: Arc<Channels>, identity: Arc<Identity>, addresses: Arc<MemberAddresses>) -> Self {
        Self { channels, identity, addresses }
    }

    fn client(&self, id: u64, member: &Member, purpose: Purpose) -> PeerClient {
        PeerClient { id, initial_addr: member.rpc_addr.clone(), purpose, network: self.clone() }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &Member) -> PeerClient {
        self.client(target, node, Purpose::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> PeerClient {
        self.client(target, node, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Member) -> PeerClient {
        self.client(target, node, Purpose::Snapshot)
    }
}

/// Client of one other server.
#[derive(Debug)]
pub(super) struct PeerClient {
    id: u64,
    /// Its address when this client was created. Used until the membership is known.
    initial_addr: String,
    purpose: Purpose,
    network: Network,
}

impl PeerClient {
    pub(super) fn client(&self) -> Result<RaftClient<Channel>, RpcError> {
        let addr = self.network.addresses.get(self.id).unwrap_or_else(|| self.initial_addr.clone());
        let channel = self.network.channels.to(&addr, self.purpose).map_err(|error| Unreachable::new(&error))?;
        Ok(RaftClient::new(channel).max_decoding_message_size(MAX_MESSAGE).max_encoding_message_size(MAX_MESSAGE))
    }

    pub(super) fn seal<T: Serialize>(&self, value: &T) -> Result<Envelope, RpcError> {
        envelope::seal(&self.network.identity, self.id, value).map_err(|error| NetworkError::new(&error).into())
    }

    pub(super) fn open<T: DeserializeOwned>(&self, response: &Envelope) -> Result<T, RpcError> {
        open_from(self.id, response)
    }
}

/// Decodes a response. Fails unless it comes from server `id`: another one may have taken over its address.
fn open_from<T: DeserializeOwned>(id: u64, response: &Envelope) -> Result<T, RpcError> {
    if response.from != id {
        return Err(Unreachable::new(&WrongServer { expected: RaftId(id), responded: RaftId(response.from) }).into());
    }
    document::decode(&response.document).map_err(|error| NetworkError::new(&error).into())
}

#[derive(Debug, thiserror::Error)]
#[error("server {responded} responded instead of {expected}: it has taken over the address")]
struct WrongServer {
    expected: RaftId,
    responded: RaftId,
}

pub(super) fn unreachable(status: &Status) -> RpcError {
    Unreachable::new(status).into()
}

/// Ends `requests` as soon as the guard is dropped.
///
/// openraft leaves a replication session at the first conflict or error, and starts the next one with the same queue of
/// log entries. The connection may still poll the old session for one more request. Its entries would never be
/// delivered, and the follower would lack them until the next write.
fn end_with_session<S: Stream>(requests: S) -> (impl Stream<Item = S::Item>, DropGuard) {
    let ended = CancellationToken::new();
    (requests.take_until(ended.clone().cancelled_owned()), ended.drop_guard())
}

/// Awaits an RPC within openraft's timeout.
async fn within<T>(
    option: &RPCOption,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<Response<T>, RpcError> {
    match tokio::time::timeout(option.hard_ttl(), call).await {
        Ok(response) => response.map_err(|status| unreachable(&status)),
        Err(elapsed) => Err(Unreachable::new(&elapsed).into()),
    }
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RpcError> {
        let envelope = self.seal(&request)?;
        self.open(within(&option, self.client()?.append(envelope)).await?.get_ref())
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            // While a server is unreachable, openraft delays the first request with an increasing backoff. Connecting
            // before that request arrives would fail and be retried without any pause.
            let Some(first) = input.next().await else {
                return Ok(Box::pin(futures::stream::empty()) as BoxStream<'s, _>);
            };
            let id = self.id;
            let identity = Arc::clone(&self.network.identity);
            let (input, session) = end_with_session(input);
            let requests = futures::stream::iter([first]).chain(input).filter_map(move |request| {
                // A request that cannot be encoded is skipped. The follower then reports a conflict, and openraft
                // retries.
                futures::future::ready(envelope::seal(&identity, id, &request).ok())
            });
            let mut client = self.client()?;
            let responses = within(&option, client.stream_append(requests)).await?.into_inner();
            let results = responses.map(move |response| {
                let _keeps_requests_open = &session;
                match response {
                    Ok(envelope) => open_from(id, &envelope),
                    Err(status) => Err(unreachable(&status)),
                }
            });
            Ok(Box::pin(results) as BoxStream<'s, _>)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let envelope = self.seal(&request)?;
        self.open(within(&option, self.client()?.vote(envelope)).await?.get_ref())
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let envelope = self.seal(&request)?;
        self.open(within(&option, self.client()?.pre_vote(envelope)).await?.get_ref())
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            response = send::send(self, &vote, &snapshot) => Ok(response?),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let envelope = self.seal(&request)?;
        self.open(within(&option, self.client()?.transfer_leader(envelope)).await?.get_ref())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn nothing_is_sent_before_the_first_request() {
        let dir = tempfile::tempdir().unwrap();
        let identity = Arc::new(Identity::open(dir.path()).unwrap());
        let tls = Arc::new(orch_tls::AgentTls::open(None, orch_tls::Role::Server, "global", None).unwrap());
        let network = Network::new(Arc::new(Channels::new(tls)), identity, Arc::default());
        // Nothing listens on this port, so a connection attempt would fail at once.
        let mut peer = network.client(2, &Member { rpc_addr: "127.0.0.1:1".into(), ..Member::default() }, Purpose::Log);
        let option = RPCOption::new(Duration::from_secs(1));
        let stream = peer.stream_append(futures::stream::pending(), option);
        assert!(tokio::time::timeout(Duration::from_millis(200), stream).await.is_err());
    }

    #[tokio::test]
    async fn a_closed_session_takes_no_more_entries() {
        let (requests, session) = end_with_session(futures::stream::iter([1, 2, 3]));
        let mut requests = std::pin::pin!(requests);
        assert_eq!(requests.next().await, Some(1));
        drop(session);
        assert_eq!(requests.next().await, None);
    }
}
