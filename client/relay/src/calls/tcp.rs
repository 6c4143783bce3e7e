//! Passes the TCP connections of tasks on to instances.

use std::sync::Arc;

use orch_proxy::backend::Backend;
use orch_proxy::connect::{STREAM_LOST_AFTER, open_stream};
use orch_proxy::dispatch::FailedAttempt;
use orch_proxy::meter::MeteredRequest;
use tokio::net::TcpStream;

use super::call::{Attempt, CallFailure, refusal};
use super::caller::Caller;
use super::http;
use super::route::Route;
use super::target::Target;
use crate::mesh::Connection;
use crate::mesh::stream::TaskStream as _;
use crate::traffic::CallResult;

/// Connects a task with an instance until one of them ends. Without an instance, the task gets a reset.
pub(crate) async fn pass_on(target: Arc<Target>, mut task: TcpStream) {
    let Caller { member, context, .. } = &*target.caller;
    let Ok(_quota) = member.reserve_connection() else {
        target.known_route().inspect(|route| route.edge.count_connection(CallResult::Failed));
        return task.reset();
    };
    let Some(route) = target.route().await else { return task.reset() };
    let _open = Arc::clone(&route.edge.open);
    // Without the option, the connection is only slower.
    drop(task.set_nodelay(true));
    if route.http.is_some() && route.rule.is_ok() {
        route.edge.count_connection(CallResult::Connected);
        drop(route);
        return Box::pin(http::serve(Arc::clone(&target), task)).await;
    }
    // Boxed, so that an open connection does not keep the memory of its handshake.
    let Some((connection, _in_flight)) = Box::pin(target.connect(&Connect(&target.caller), &route)).await else {
        return task.reset();
    };
    let edge = Arc::clone(&route.edge);
    // A connection can last for days, and must not keep old routes in memory.
    drop(route);
    context.mesh.carry(member, &mut task, connection, &edge.bytes).await;
}

struct Connect<'a>(&'a Caller);

impl Attempt for Connect<'_> {
    type Answer = Connection;

    async fn attempt(
        &self,
        route: &Route,
        backend: &Backend,
        metered: &mut MeteredRequest,
    ) -> Result<Connection, FailedAttempt<CallFailure>> {
        let Caller { member, context, .. } = self.0;
        // A failed link never falls back to plain text: blocking one port would switch the encryption off.
        let connected = match route.callees.get(&backend.id) {
            Some(callee) => context.mesh.connect(member, callee, STREAM_LOST_AFTER).await.map_err(Into::into),
            None => open_stream(&backend.address).await.map(Connection::Plain),
        };
        connected.inspect(|_| metered.answered()).map_err(|error| refusal(error, route, backend, metered))
    }
}
