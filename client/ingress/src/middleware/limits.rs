//! `ratelimit` and `inflightreq`: limits on the requests of a route.

use std::collections::HashMap;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;

use ::http::StatusCode;
use ::http::header::RETRY_AFTER;
use governor::clock::{Clock as _, DefaultClock};
use governor::state::keyed::HashMapStateStore;
use governor::{Quota, RateLimiter};
use orch_ingress_tags::RateLimit;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::response::{Reply, refusal};
use crate::table::RouteName;

/// Clients that a limit remembers before it forgets the quiet ones.
const MANY_CLIENTS: usize = 10_000;

/// The state of each limit, by route and settings.
type ByLimit<K, V> = Mutex<HashMap<(Arc<RouteName>, K), Arc<V>>>;

/// By client. Requests without the address that an `ipstrategy` asks for share one limit.
type Limiter = RateLimiter<Option<IpAddr>, HashMapStateStore<Option<IpAddr>>, DefaultClock>;

#[derive(Default)]
pub(super) struct Limits {
    rates: ByLimit<RateLimit, Limiter>,
    open_requests: ByLimit<u32, Semaphore>,
}

impl Limits {
    /// Admits a request unless `most` are open on its route. The request is open until the permit is dropped.
    pub(super) fn admit(&self, name: &Arc<RouteName>, most: u32) -> Result<OwnedSemaphorePermit, Box<Reply>> {
        let mut all = self.open_requests.lock();
        let permits = all.entry((Arc::clone(name), most));
        let permits = permits.or_insert_with(|| Arc::new(Semaphore::new(usize::try_from(most).unwrap_or(0))));
        Arc::clone(permits).try_acquire_owned().map_err(|_| refusal(StatusCode::TOO_MANY_REQUESTS))
    }

    pub(super) fn check_rate(
        &self,
        client: Option<IpAddr>,
        name: &Arc<RouteName>,
        limit: RateLimit,
    ) -> Result<(), Box<Reply>> {
        let limiter = Arc::clone(self.rates.lock().entry((Arc::clone(name), limit)).or_insert_with(|| {
            let quota = Quota::with_period(limit.period / limit.average.max(1));
            let quota = quota.unwrap_or_else(|| Quota::per_second(NonZeroU32::MAX));
            Arc::new(RateLimiter::hashmap(quota.allow_burst(NonZeroU32::new(limit.burst).unwrap_or(NonZeroU32::MIN))))
        }));
        if limiter.len() > MANY_CLIENTS {
            limiter.retain_recent();
        }
        limiter.check_key(&client).map_err(|refused| {
            let seconds = refused.wait_time_from(limiter.clock().now()).as_millis().div_ceil(1000);
            let mut reply = refusal(StatusCode::TOO_MANY_REQUESTS);
            reply.headers_mut().insert(RETRY_AFTER, u64::try_from(seconds).unwrap_or(u64::MAX).max(1).into());
            reply
        })
    }
}
