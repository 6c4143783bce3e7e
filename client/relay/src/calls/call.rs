//! One connection, request or flow on its way to an instance, through the loop of [`orch_proxy::dispatch`].

use std::io;
use std::sync::Arc;

use orch_proxy::backend::Backend;
use orch_proxy::connect::{SendError, is_denial};
use orch_proxy::dispatch::{Candidates, Dispatch, FailedAttempt, HOLD_TIMEOUT, InFlight, dispatch};
use orch_proxy::meter::MeteredRequest;
use orch_proxy::response::Reply;
use tokio::sync::watch;

use super::route::Route;
use super::target::Target;
use crate::traffic::CallResult;

#[derive(Debug)]
pub(super) enum CallFailure {
    /// With a phrase that names the rule.
    Denied(String),
    Unavailable,
    /// The instance has not processed a request of HTTP/2, so its caller may send it again.
    StreamRefused,
    /// The response to a request that is not tried again.
    Answered(Box<Reply>),
}

/// The part of a call that depends on its protocol.
pub(super) trait Attempt: Send + Sync {
    type Answer: Send;

    fn attempt(
        &self,
        route: &Route,
        backend: &Backend,
        metered: &mut MeteredRequest,
    ) -> impl Future<Output = Result<Self::Answer, FailedAttempt<CallFailure>>> + Send;

    /// See [`Dispatch::is_abandoned`].
    fn is_abandoned(&self) -> bool;
}

/// The outcome of an attempt that has got no connection.
pub(super) fn refusal(
    error: io::Error,
    route: &Route,
    backend: &Backend,
    metered: &mut MeteredRequest,
) -> FailedAttempt<CallFailure> {
    if is_denial(&error) {
        metered.excuse();
        return FailedAttempt::Rejected(CallFailure::Denied(error.to_string()));
    }
    backend.log_failure(&route.destination.name, &SendError::Refused(error));
    FailedAttempt::Refused
}

impl Target {
    /// Tries the instances until one answers.
    pub(super) async fn call<A: Attempt>(
        &self,
        attempt: &A,
        in_flight: &mut InFlight,
    ) -> Result<A::Answer, CallFailure> {
        let changes = self.caller.context.generation.subscribe();
        let result = dispatch(&mut Call { target: self, attempt, in_flight, changes }).await;
        if let Err(CallFailure::Denied(rule)) = &result
            && let Some(route) = self.known_route()
        {
            self.caller.report(format!("A call to {} was {rule}", self.describe(&route)));
        }
        result
    }

    /// Like [`Self::call`] for a connection or flow, which is counted on `route`.
    pub(super) async fn connect<A: Attempt>(&self, attempt: &A, route: &Route) -> Option<(A::Answer, InFlight)> {
        let mut in_flight = InFlight::default();
        // The limit includes the attempts, of which each can take seconds.
        let result = tokio::select! {
            biased;
            result = self.call(attempt, &mut in_flight) => result,
            () = tokio::time::sleep(HOLD_TIMEOUT) => Err(CallFailure::Unavailable),
        };
        route.edge.count_connection(match &result {
            Ok(_) => CallResult::Connected,
            Err(CallFailure::Denied(_)) => CallResult::Denied,
            Err(CallFailure::Unavailable | CallFailure::StreamRefused | CallFailure::Answered(_)) => CallResult::Failed,
        });
        Some((result.ok()?, in_flight))
    }
}

struct Call<'a, A> {
    target: &'a Target,
    attempt: &'a A,
    in_flight: &'a mut InFlight,
    changes: watch::Receiver<u64>,
}

struct CurrentRoute(Arc<Route>);

impl AsRef<Candidates> for CurrentRoute {
    fn as_ref(&self) -> &Candidates {
        &self.0.candidates
    }
}

impl<A: Attempt> Dispatch for Call<'_, A> {
    type Route = CurrentRoute;
    type Answer = A::Answer;
    type Error = CallFailure;

    fn in_flight(&mut self) -> &mut InFlight {
        self.in_flight
    }

    async fn route(&mut self, _: Option<CurrentRoute>) -> Result<CurrentRoute, CallFailure> {
        self.changes.mark_unchanged();
        let route = self.target.route().await.ok_or(CallFailure::Unavailable)?;
        match &route.rule {
            Ok(_) => Ok(CurrentRoute(route)),
            Err(rule) => Err(CallFailure::Denied(rule.clone())),
        }
    }

    async fn route_changed(&mut self) {
        // The sender lives as long as the target.
        drop(self.changes.changed().await);
    }

    async fn attempt(
        &mut self,
        route: &mut CurrentRoute,
        backend: &Backend,
    ) -> Result<A::Answer, FailedAttempt<CallFailure>> {
        self.attempt.attempt(&route.0, backend, &mut self.in_flight.metered).await
    }

    fn may_hold(&mut self, route: &CurrentRoute) -> bool {
        route.0.may_hold
    }

    fn is_abandoned(&self) -> bool {
        self.attempt.is_abandoned()
    }

    fn unavailable(&self, _: &CurrentRoute) -> CallFailure {
        CallFailure::Unavailable
    }
}
