//! Passes the TCP connections of tasks on to instances.

use std::io::ErrorKind;
use std::sync::Arc;

use orch_proxy::backend::Backend;
use orch_proxy::connect::{STREAM_LOST_AFTER, SendError, open_stream};
use orch_proxy::dispatch::FailedAttempt;
use orch_proxy::meter::MeteredRequest;
use tokio::net::TcpStream;

use super::call::{Attempt, CallFailure, refusal};
use super::caller::Caller;
use super::http;
use super::route::Route;
use super::target::Target;
use crate::gate::Handshake;
use crate::mesh::Connection;
use crate::traffic::CallResult;

/// Connects a task with an instance until one of them ends. Without an instance, the task is refused.
pub(crate) async fn pass_on(target: Arc<Target>, handshake: Handshake) {
    let Caller { member, context, .. } = &*target.caller;
    let _quota = match member.reserve_connection() {
        Ok(quota) => quota,
        Err(error) => {
            target.known_route().inspect(|route| route.edge.count_connection(CallResult::Failed));
            return target.caller.report(format!("A call in the mesh was refused, because {error}"));
        }
    };
    let Some(route) = target.route().await else { return };
    let _open = Arc::clone(&route.edge.open);
    if route.http.is_some() && route.rule.is_ok() && (route.may_hold || !route.candidates.backends.is_empty()) {
        // The relay is the server here, and each request gets its own instance.
        let Some(task) = accept(handshake).await else { return };
        route.edge.count_connection(CallResult::Connected);
        drop(route);
        return Box::pin(http::serve(Arc::clone(&target), task)).await;
    }
    // Boxed, so that an open connection does not keep the memory of its handshake.
    let attempt = Connect { caller: &target.caller, handshake: Some(&handshake) };
    let Some((connection, _in_flight)) = Box::pin(target.connect(&attempt, &route)).await else { return };
    let Some(mut task) = accept(handshake).await else { return connection.abort() };
    let edge = Arc::clone(&route.edge);
    // A connection can last for days, and must not keep old routes in memory.
    drop(route);
    context.mesh.carry(member, &mut task, connection, &edge.bytes).await;
}

async fn accept(handshake: Handshake) -> Option<TcpStream> {
    let task = Box::pin(handshake.accept()).await?;
    // Without the option, the connection is only slower.
    drop(task.set_nodelay(true));
    Some(task)
}

pub(super) struct Connect<'a> {
    pub(super) caller: &'a Caller,
    /// The ingress has none. It sends nothing before its connection is open.
    pub(super) handshake: Option<&'a Handshake>,
}

impl Attempt for Connect<'_> {
    type Answer = Connection;

    async fn attempt(
        &self,
        route: &Route,
        backend: &Backend,
        metered: &mut MeteredRequest,
    ) -> Result<Connection, FailedAttempt<CallFailure>> {
        let Caller { member, context, .. } = self.caller;
        // A failed link never falls back to plain text: blocking one port would switch the encryption off.
        let connected = match (route.callees.get(&backend.id), route.externals.get(&backend.id)) {
            (Some(callee), _) => context.mesh.connect(member, callee, STREAM_LOST_AFTER).await.map_err(Into::into),
            (None, Some(external)) => Box::pin(external.connect()).await.map(Connection::Plain),
            (None, None) => open_stream(&backend.address).await.map(Connection::Plain),
        };
        match connected {
            Ok(connection) => {
                metered.answered();
                Ok(connection)
            }
            Err(error) if error.kind() == ErrorKind::ConnectionRefused && !route.awaits_listener => {
                backend.log_failure(&route.destination.name, &SendError::Refused(error));
                Err(FailedAttempt::Closed(CallFailure::Unavailable))
            }
            Err(error) => Err(refusal(error, route, backend, metered)),
        }
    }

    fn is_abandoned(&self) -> bool {
        self.handshake.is_some_and(Handshake::has_hung_up)
    }
}
