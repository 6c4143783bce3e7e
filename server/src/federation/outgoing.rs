//! Connections to other regions, and the choice among their servers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use orch_failure::ErrorChain;
use orch_http::{Request, Response};
use orch_model::document;
use orch_model::ids::Secret;
use orch_model::region::RegionDescription;
use orch_proto::v1::Bytes;
use orch_proto::v1::region_admission_client::RegionAdmissionClient;
use orch_proto::v1::regions_client::RegionsClient;
use orch_tls::{AgentTls, ExpectedRegion, JoinToken, RegionConnector};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use super::{CLUSTER_ID, Federation, JoinRequest, MAX_JOIN_MESSAGE, RegionRequest, check_description};
use crate::transport::channels::MAX_MESSAGE;
use crate::transport::{byte_stream, http_tunnel};

/// Time for a connection with its TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// Time for one server to open a tunnel, or to answer a request that waits for nothing.
const SERVER_TIMEOUT: Duration = Duration::from_secs(8);

/// A request to another region has failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RegionError {
    /// No server has answered. The text is about the last one.
    #[error("{0}")]
    Unreachable(String),
    #[error("{0}")]
    Refused(String),
    /// The request may have been carried out.
    #[error("the connection has ended before the answer: {0}")]
    Interrupted(String),
}

impl RegionError {
    fn from_status(address: &str, status: &Status) -> Self {
        match status.code() {
            Code::PermissionDenied | Code::FailedPrecondition | Code::InvalidArgument => {
                Self::Refused(status.message().to_owned())
            }
            _ => {
                let cause = std::iter::successors(std::error::Error::source(status), |error| error.source()).last();
                let cause = cause.map_or_else(|| status.message().to_owned(), ToString::to_string);
                Self::Unreachable(format!("{address}: {cause}"))
            }
        }
    }
}

impl From<document::Error> for RegionError {
    fn from(error: document::Error) -> Self {
        Self::Refused(format!("the regions run versions of orch that do not fit together: {}", ErrorChain(&error)))
    }
}

/// The open connections by region.
#[derive(Debug, Default)]
pub struct RegionChannels(Mutex<BTreeMap<String, RegionPool>>);

#[derive(Debug, Default)]
struct RegionPool {
    /// The region's roots, and the generation of this server's certificate. The connections end with them.
    credentials: (Vec<[u8; 32]>, u64),
    by_address: BTreeMap<String, Channel>,
    /// Position of the server that is asked first.
    preferred: usize,
}

impl RegionChannels {
    /// The connections to the servers of a region with their positions, the preferred one first.
    fn to(&self, region: &RegionDescription, tls: &Arc<AgentTls>) -> Vec<(usize, String, Channel)> {
        let mut pools = self.0.lock();
        let pool = pools.entry(region.name.clone()).or_default();
        let credentials = (region.roots.clone(), tls.generation());
        let mut former = std::mem::take(&mut pool.by_address);
        if std::mem::replace(&mut pool.credentials, credentials) != pool.credentials {
            former.clear();
        }
        let expected = || ExpectedRegion { name: Some(region.name.clone()), roots: region.roots.clone() };
        let mut servers = Vec::new();
        for (position, address) in region.servers.iter().map(|server| &server.rpc_addr).enumerate() {
            if let Some(channel) = former.remove(address).or_else(|| connect(address, tls, expected())) {
                pool.by_address.insert(address.clone(), channel.clone());
                servers.push((position, address.clone(), channel));
            }
        }
        servers.sort_by_key(|(position, ..)| *position < pool.preferred);
        servers
    }

    fn prefer(&self, region: &str, position: usize) {
        if let Some(pool) = self.0.lock().get_mut(region) {
            pool.preferred = position;
        }
    }
}

/// A channel that connects on first use; `None` if `address` is none.
fn connect(address: &str, tls: &Arc<AgentTls>, expected: ExpectedRegion) -> Option<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .ok()?
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(Duration::from_secs(10))
        .keep_alive_timeout(Duration::from_secs(10))
        .http2_max_local_error_reset_streams(None)
        // Streams that their readers have stalled must not use up the window of all others.
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(256 << 20);
    Some(endpoint.connect_with_connector_lazy(RegionConnector(Arc::clone(tls), expected)))
}

type Attempt<'a, T> = &'a (dyn Fn(RegionsClient<Channel>) -> BoxFuture<'static, Result<T, Status>> + Sync);

impl Federation {
    /// Asks the server at `address` to admit this region, and returns the description of its own.
    pub async fn ask_to_join(&self, address: &str, token: &JoinToken) -> Result<RegionDescription, RegionError> {
        let channel = connect(address, &self.tls, ExpectedRegion { name: None, roots: vec![token.root()] });
        let channel = channel.ok_or_else(|| RegionError::Unreachable(format!("{address:?} is not host:port")))?;
        let description = self.describe(&self.store.snapshot());
        let data = document::encode(&JoinRequest { secret: Secret::new(token.secret().to_owned()), description })?;
        let mut client = RegionAdmissionClient::new(channel).max_decoding_message_size(MAX_JOIN_MESSAGE);
        let reply = within(SERVER_TIMEOUT, address, client.join(Bytes { data }).boxed()).await?;
        let description = document::decode(&reply.into_inner().data)?;
        check_description(&description, &self.config.region).map_err(RegionError::Refused)?;
        Ok(description)
    }

    /// Sends a request, for whose answer the region may take `wait`. The reply is decoded leniently.
    pub async fn ask<T: DeserializeOwned>(
        &self,
        region: &RegionDescription,
        request: &RegionRequest,
        wait: Duration,
    ) -> Result<T, RegionError> {
        Ok(document::decode(&self.exchange(region, request, wait).await?)?)
    }

    /// As [`Self::ask`], but returns the encoded reply.
    pub async fn exchange(
        &self,
        region: &RegionDescription,
        request: &RegionRequest,
        wait: Duration,
    ) -> Result<Vec<u8>, RegionError> {
        let data = document::encode(request)?;
        let attempt = |mut client: RegionsClient<Channel>| {
            let request = self.request(region, Bytes { data: data.clone() });
            async move { client.exchange(request).await }.map_ok(|reply| reply.into_inner().data).boxed()
        };
        Ok(self.try_servers(region, SERVER_TIMEOUT + wait, &attempt).await?.1)
    }

    /// Sends a user's request to the API of a region. It goes to one server only, so no write is repeated.
    pub async fn forward(&self, region: &RegionDescription, request: Request) -> Result<Response, RegionError> {
        let open = |mut client: RegionsClient<Channel>| {
            let (sender, outbound) = byte_stream::channel();
            let outbound = self.request(region, outbound);
            async move { Ok(byte_stream::connection(client.tunnel(outbound).await?.into_inner(), sender)) }.boxed()
        };
        let (position, connection) = self.try_servers(region, SERVER_TIMEOUT, &open).await?;
        let response = http_tunnel::send(connection, request).await;
        if !response.as_ref().is_ok_and(|response| !response.status().is_server_error()) {
            // That server may be cut off from its leader.
            self.channels.prefer(&region.name, position + 1);
        }
        response.map_err(|error| RegionError::Interrupted(error.to_string()))
    }

    fn request<T>(&self, region: &RegionDescription, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        let state = self.store.snapshot();
        // For a region that is not secured, the API has required all rights, which an open cluster gives to anyone.
        if region.is_open && self.config.access_mode(&state) != orch_http::AccessMode::Open {
            request.metadata_mut().insert(super::FROM_OWNER, tonic::metadata::MetadataValue::from_static("1"));
        }
        if let Some(id) = state.meta().cluster_id.and_then(|id| id.to_string().parse().ok()) {
            request.metadata_mut().insert(CLUSTER_ID, id);
        }
        request
    }

    /// Tries one server after the other. Returns the position of the one that has answered, and its answer.
    async fn try_servers<T>(
        &self,
        region: &RegionDescription,
        timeout: Duration,
        attempt: Attempt<'_, T>,
    ) -> Result<(usize, T), RegionError> {
        let mut last = RegionError::Unreachable("no server has a valid address".into());
        for (position, address, channel) in self.channels.to(region, &self.tls) {
            let client = RegionsClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
            match within(timeout, &address, attempt(client)).await {
                Ok(answer) => {
                    self.channels.prefer(&region.name, position);
                    return Ok((position, answer));
                }
                Err(error @ RegionError::Refused(_)) => return Err(error),
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}

async fn within<T>(timeout: Duration, address: &str, call: BoxFuture<'_, Result<T, Status>>) -> Result<T, RegionError> {
    let silent = |_| RegionError::Unreachable(format!("{address}: no answer within {timeout:?}"));
    tokio::time::timeout(timeout, call)
        .await
        .map_err(silent)?
        .map_err(|status| RegionError::from_status(address, &status))
}
