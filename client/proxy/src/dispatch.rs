//! The loop that brings a request to an instance: it chooses one, retries with others, and holds the request while there is none.

use std::sync::Arc;
use std::time::Duration;

use orch_failure::Backoff;
use tokio::time::{Instant, timeout_at};

use crate::backend::{Backend, OpenRequest, choose};
use crate::meter::{Metered, MeteredRequest};
use crate::unreachable;

/// How long a request is held for a service that sleeps, or whose only instance is being replaced.
pub const HOLD_TIMEOUT: Duration = Duration::from_secs(30);

/// Pause before instances are tried again that have all refused. It doubles each time.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(20);
const LONGEST_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The instances of a service that should get requests, at one moment.
#[derive(Debug, Default)]
pub struct Candidates {
    pub backends: Vec<Arc<Backend>>,
    /// Since when there is no instance, if that is known.
    pub idle_since: Option<Instant>,
    /// The metered group that requests wait for while there is no instance.
    pub awaited: Option<Metered>,
}

impl Candidates {
    /// Until when a request that arrived at `began` is held.
    pub fn hold_deadline(&self, began: Instant) -> Instant {
        match &self.awaited {
            Some(_) if self.start_failure().is_some() => began,
            Some(group) if group.is_on_demand() => began + HOLD_TIMEOUT,
            // A service that has long been down refuses at once.
            Some(_) | None => self.idle_since.unwrap_or(began).min(began) + HOLD_TIMEOUT,
        }
    }

    /// Why there is no instance, and none is coming.
    pub fn start_failure(&self) -> Option<&str> {
        self.awaited.as_ref().filter(|_| self.backends.is_empty())?.start_failure()
    }
}

/// Counts a request as load until it is dropped, after the last byte of its response.
#[derive(Debug, Default)]
pub struct InFlight {
    /// The instance that works on the request.
    pub open: Option<OpenRequest>,
    pub metered: MeteredRequest,
    /// The instance of the last failed attempt.
    failed_at: Option<Arc<Backend>>,
}

impl InFlight {
    /// The instance that was tried last. Logs and metrics attribute the request to it, also if the request has failed.
    pub fn backend(&self) -> Option<&Arc<Backend>> {
        self.open.as_ref().map(|open| &open.0).or(self.failed_at.as_ref())
    }
}

/// An attempt has failed. The variant says whether the request is tried again, and holds its error if not.
#[derive(Debug)]
pub enum FailedAttempt<E> {
    /// Nothing was sent. The instance is paused, and the request goes to another or is held.
    Refused,
    /// Nothing was sent, and waiting does not help, as with a wrong certificate. Only other instances are tried.
    Rejected(E),
    /// Nothing listens at the port. Like `Rejected`, but a request that has waited for this instance waits on.
    Closed(E),
    /// The connection broke, and the request does no harm if it arrives twice.
    Repeatable(E),
    /// The request must not be sent again.
    Final(E),
}

/// An HTTP request or a TCP connection, as [`dispatch`] sees it.
pub trait Dispatch: Send {
    /// Where the request goes. It is looked up before each attempt, because services change meanwhile.
    type Route: AsRef<Candidates> + Send + Sync;
    type Answer: Send;
    type Error: Send;

    fn in_flight(&mut self) -> &mut InFlight;

    /// Looks the route up. `previous` is the result of the last call, for work that should not be done twice.
    fn route(&mut self, previous: Option<Self::Route>)
    -> impl Future<Output = Result<Self::Route, Self::Error>> + Send;

    /// Waits until the last route may be outdated.
    fn route_changed(&mut self) -> impl Future<Output = ()> + Send;

    /// The instance that is tried first, such as the one of a sticky session.
    fn preferred(&self, _route: &Self::Route) -> Option<Arc<Backend>> {
        None
    }

    /// Passes the request to one instance. The meter counts an error unless this records an answer or an excuse.
    fn attempt(
        &mut self,
        route: &mut Self::Route,
        backend: &Backend,
    ) -> impl Future<Output = Result<Self::Answer, FailedAttempt<Self::Error>>> + Send;

    /// Whether the request may be held. [`Candidates::hold_deadline`] applies in any case.
    fn may_hold(&mut self, _route: &Self::Route) -> bool {
        true
    }

    /// Whether the client has closed its connection. It may have sent the request elsewhere, so a late one would overtake
    /// newer ones.
    fn is_abandoned(&self) -> bool;

    /// The error of a request that has found no instance in time.
    fn unavailable(&self, route: &Self::Route) -> Self::Error;
}

/// Passes a request to the instances of its route until one answers.
pub async fn dispatch<D: Dispatch>(request: &mut D) -> Result<D::Answer, D::Error> {
    let began = Instant::now();
    let mut backoff = Backoff::new(FIRST_RETRY_DELAY, LONGEST_RETRY_DELAY);
    let mut tried = Vec::new();
    let mut was_repeated = false;
    let mut has_awaited_instance = false;
    let mut previous = None;
    loop {
        let is_late = previous.is_some();
        let mut route = request.route(previous.take()).await?;
        if is_late && request.is_abandoned() {
            return Err(request.unavailable(&route));
        }
        let candidates = route.as_ref();
        let preferred = request.preferred(&route).filter(|backend| !tried.contains(&backend.id));
        if let Some(backend) = preferred.or_else(|| choose(&candidates.backends, &tried)) {
            let is_last = tried.len() + 1 >= candidates.backends.len();
            let in_flight = request.in_flight();
            in_flight.open = Some(backend.begin());
            in_flight.metered.attempt(backend.metered.as_ref());
            match request.attempt(&mut route, &backend).await {
                Ok(answer) => {
                    backend.mark_healthy();
                    return Ok(answer);
                }
                Err(FailedAttempt::Rejected(error)) if is_last => return Err(error),
                Err(FailedAttempt::Closed(error)) if is_last && !has_awaited_instance => return Err(error),
                Err(FailedAttempt::Refused) => {
                    backend.pause();
                    unreachable::watch(&backend);
                }
                Err(FailedAttempt::Rejected(_) | FailedAttempt::Closed(_)) => backend.pause(),
                // Only once: the request itself may be what ends the instance.
                Err(FailedAttempt::Repeatable(_)) if !was_repeated => was_repeated = true,
                Err(FailedAttempt::Repeatable(error) | FailedAttempt::Final(error)) => return Err(error),
            }
            tried.push(backend.id.clone());
            let in_flight = request.in_flight();
            in_flight.open = None;
            in_flight.failed_at = Some(backend);
        } else {
            // The service sleeps, its only instance is being replaced, or all have refused. A held request wakes a sleeping one.
            request.in_flight().metered.hold(candidates.awaited.as_ref());
            has_awaited_instance |= candidates.backends.is_empty();
            let deadline = candidates.hold_deadline(began);
            if Instant::now() >= deadline || !request.may_hold(&route) {
                return Err(request.unavailable(&route));
            }
            // An instance that has refused may begin to listen without any change of the route.
            let next = if tried.is_empty() { deadline } else { deadline.min(Instant::now() + backoff.next_delay()) };
            // Boxed, so that the timer does not enlarge the future of every request.
            drop(Box::pin(timeout_at(next, request.route_changed())).await);
            tried.clear();
        }
        previous = Some(route);
    }
}

#[cfg(test)]
mod tests {
    use orch_model::service::ServiceRegistration;

    use super::*;

    /// A request whose attempts all fail in the same way, on a route that never changes.
    struct FailingRequest {
        candidates: Arc<Candidates>,
        failure: fn() -> FailedAttempt<&'static str>,
        in_flight: InFlight,
        attempts: usize,
        is_abandoned: bool,
    }

    impl Dispatch for FailingRequest {
        type Route = Arc<Candidates>;
        type Answer = ();
        type Error = &'static str;

        fn in_flight(&mut self) -> &mut InFlight {
            &mut self.in_flight
        }

        async fn route(&mut self, _: Option<Self::Route>) -> Result<Self::Route, Self::Error> {
            Ok(Arc::clone(&self.candidates))
        }

        async fn route_changed(&mut self) {
            std::future::pending().await
        }

        async fn attempt(&mut self, _: &mut Self::Route, _: &Backend) -> Result<(), FailedAttempt<Self::Error>> {
            self.attempts += 1;
            Err((self.failure)())
        }

        fn is_abandoned(&self) -> bool {
            self.is_abandoned
        }

        fn unavailable(&self, _: &Self::Route) -> Self::Error {
            "unavailable"
        }
    }

    fn request_for_three_instances(failure: fn() -> FailedAttempt<&'static str>) -> FailingRequest {
        let instances = ["a", "b", "c"].map(|id| ServiceRegistration { id: id.into(), ..Default::default() });
        let backends = instances.iter().map(|instance| Arc::new(Backend::new(instance, String::new(), &[]))).collect();
        let candidates = Arc::new(Candidates { backends, ..Candidates::default() });
        FailingRequest { candidates, failure, in_flight: InFlight::default(), attempts: 0, is_abandoned: false }
    }

    #[tokio::test(start_paused = true)]
    async fn the_kind_of_a_failure_decides_how_many_instances_are_tried() {
        for (mut request, attempts) in [
            (request_for_three_instances(|| FailedAttempt::Final("failed")), 1),
            (request_for_three_instances(|| FailedAttempt::Repeatable("failed")), 2),
            (request_for_three_instances(|| FailedAttempt::Rejected("failed")), 3),
            (request_for_three_instances(|| FailedAttempt::Closed("failed")), 3),
        ] {
            assert_eq!((dispatch(&mut request).await, request.attempts), (Err("failed"), attempts));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_whose_client_has_gone_is_not_tried_again() {
        let mut request =
            FailingRequest { is_abandoned: true, ..request_for_three_instances(|| FailedAttempt::Refused) };
        assert_eq!((dispatch(&mut request).await, request.attempts), (Err("unavailable"), 1));
    }

    #[tokio::test(start_paused = true)]
    async fn instances_that_refuse_are_tried_again_until_the_hold_times_out() {
        let mut request = request_for_three_instances(|| FailedAttempt::Refused);
        let began = Instant::now();
        assert_eq!(dispatch(&mut request).await, Err("unavailable"));
        assert_eq!(began.elapsed().as_secs(), HOLD_TIMEOUT.as_secs());
        assert!(request.in_flight.backend().is_some(), "the metrics would lack the version that refuses");
        // A round of three at least each 500 ms.
        assert!(request.attempts >= 3 * 60, "{}", request.attempts);
        assert!(request.in_flight.open.is_none(), "a held request is no load of an instance");
    }
}
