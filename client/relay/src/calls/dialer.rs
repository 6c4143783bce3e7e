//! Connections that the relay itself uses, for the requests and datagrams of a caller.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_proxy::connect::{ByteStream, Dialer};
use orch_proxy::mesh::Callee;

use super::caller::Caller;
use crate::mesh::stream;
use crate::traffic::EdgeCounter;

#[derive(Debug)]
pub(super) struct MeshDialer {
    pub(super) caller: Arc<Caller>,
    pub(super) callee: Callee,
    pub(super) edge: Arc<EdgeCounter>,
}

#[async_trait]
impl Dialer for MeshDialer {
    async fn dial(&self, lost_after: Duration) -> io::Result<Box<dyn ByteStream>> {
        let member = Arc::clone(&self.caller.member);
        let mesh = Arc::clone(&self.caller.context.mesh);
        let edge = Arc::clone(&self.edge);
        let quota = member.reserve_connection()?;
        let connection = mesh.connect(&member, &self.callee, lost_after).await?;
        let (near, mut far) = stream::pipe();
        // Not tracked: an idle connection of a pool must not keep a replaced relay running.
        tokio::spawn(async move {
            mesh.carry(&member, &mut far, connection, &edge.bytes).await;
            drop(quota);
        });
        Ok(Box::new(near))
    }
}
