//! Carries the connections of this node's ingress. The ingress has chosen the instance, and meters its requests itself.

use std::sync::Arc;

use orch_proxy::mesh::{Answer, Handover, HandoverSocket};
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;

use super::caller::Caller;
use crate::mesh::stream::CallError;
use crate::traffic::CallResult;

/// Runs until the other end is closed: after a restart of the agent, the ingress gets its new socket later than the relay.
pub(crate) async fn serve(caller: Arc<Caller>, socket: HandoverSocket) {
    while let Some((handover, stream)) = socket.accept().await {
        caller.context.tasks.spawn(carry(Arc::clone(&caller), handover, stream));
    }
}

async fn carry(caller: Arc<Caller>, Handover { callee, service, lost_after }: Handover, mut stream: UnixStream) {
    let Caller { member, context, .. } = &*caller;
    let edge = context.traffic.edge((member.spec().identity.label(), service));
    let connected =
        async { Ok((member.reserve_connection()?, context.mesh.connect(member, &callee, lost_after).await?)) }.await;
    let (result, answer) = match &connected {
        Ok(_) => (CallResult::Connected, Answer::Open),
        Err(CallError::Denied(rule)) => (CallResult::Denied, Answer::Denied(rule.clone())),
        Err(error @ (CallError::Link(_) | CallError::Refused(_) | CallError::Busy(_))) => {
            (CallResult::Failed, Answer::Failed(error.to_string()))
        }
    };
    edge.count_connection(result);
    if let (Ok(()), Ok((_quota, connection))) = (answer.write(&mut stream).await, connected) {
        context.mesh.carry(member, &mut stream, connection, &edge.bytes).await;
        // The ingress would take an earlier close for a cut.
        drop(stream.read_u8().await);
    }
}
