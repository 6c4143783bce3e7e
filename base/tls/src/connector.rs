//! The connector with which gRPC channels open their connections.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::Uri;
use hyper_util::rt::TokioIo;
use tower_service::Service;

use crate::agent::AgentTls;
use crate::connection::AgentStream;
use crate::region::ExpectedRegion;

/// Connects to the host and port of a URI.
#[derive(Debug, Clone)]
pub struct AgentConnector(pub Arc<AgentTls>);

impl Service<Uri> for AgentConnector {
    type Response = TokioIo<AgentStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<AgentStream>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let tls = Arc::clone(&self.0);
        Box::pin(async move {
            let address = uri.authority().map_or("", |authority| authority.as_str());
            tls.connect(address, b"").await.map(TokioIo::new)
        })
    }
}

/// Connects to a server of another region, at the host and port of a URI.
#[derive(Debug, Clone)]
pub struct RegionConnector(pub Arc<AgentTls>, pub ExpectedRegion);

impl Service<Uri> for RegionConnector {
    type Response = TokioIo<AgentStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<AgentStream>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Self(tls, expected) = self.clone();
        Box::pin(async move {
            let address = uri.authority().map_or("", |authority| authority.as_str());
            let stream = tls.connect_to_region(address, expected).await?;
            Ok(TokioIo::new(Box::new(stream.into())))
        })
    }
}
