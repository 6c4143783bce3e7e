//! Counts the traffic of services that are autoscaled, or whose canaries are analysed.
//!
//! Traffic counts by job and group.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::load::{MeteredService, REPORT_INTERVAL, ServiceName, ServiceTraffic, TRAFFIC_INTERVAL};
use orch_model::{AllocId, Nanos};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

pub use self::request::BodyKind;
pub use self::request::{MeteredInstance, MeteredRequest};

mod request;

/// The metered groups that offer each service.
pub type MeteredServices = BTreeMap<ServiceName, Vec<Metered>>;

/// The service of one group as the servers describe it, with its meter.
#[derive(Debug, Clone)]
pub struct Metered {
    pub service: Arc<MeteredService>,
    meter: Arc<Meter>,
}

#[derive(Debug)]
struct Meter {
    counts: Mutex<Counts>,
    /// Notified when a request begins to wait while no other does.
    first_held: Arc<Notify>,
}

#[derive(Debug)]
struct Counts {
    traffic: ServiceTraffic,
    open: u32,
    /// The open requests that an instance works on.
    open_by_alloc: BTreeMap<AllocId, u32>,
    /// Until when `traffic.busy` is counted.
    counted: Instant,
    /// Start of the period of `traffic`.
    began: Instant,
}

impl Counts {
    fn advance(&mut self) {
        let now = Instant::now();
        let busy = Nanos::from((now - std::mem::replace(&mut self.counted, now)).saturating_mul(self.open));
        self.traffic.busy = Nanos(self.traffic.busy.0.saturating_add(busy.0));
    }

    /// Ends the period. `None` if it was without traffic.
    fn take(&mut self) -> Option<ServiceTraffic> {
        self.advance();
        let period = (self.counted - std::mem::replace(&mut self.began, self.counted)).into();
        let is_idle = self.traffic.requests == 0 && self.traffic.busy == Nanos::ZERO;
        let next = (!is_idle).then(|| self.held_only())?;
        self.open_by_alloc.retain(|_, open| *open > 0);
        let busy_allocs = self.open_by_alloc.clone();
        Some(ServiceTraffic { period, busy_allocs, ..std::mem::replace(&mut self.traffic, next) })
    }

    fn held_only(&self) -> ServiceTraffic {
        ServiceTraffic {
            service: self.traffic.service.clone(),
            owner: self.traffic.owner.clone(),
            held: self.traffic.held,
            ..ServiceTraffic::default()
        }
    }
}

impl Metered {
    /// The group that a request waits for while none of `groups` has an instance: if possible, a group that it can wake.
    pub fn awaited<'g>(groups: impl IntoIterator<Item = &'g Self>) -> Option<&'g Self> {
        groups.into_iter().min_by_key(|group| (group.start_failure().is_some(), !group.is_on_demand()))
    }

    /// Why no instance is coming.
    pub fn start_failure(&self) -> Option<&str> {
        self.service.on_demand.as_ref()?.failure.as_deref()
    }

    /// Whether requests start its instances.
    pub fn is_on_demand(&self) -> bool {
        self.service.on_demand.is_some()
    }
}

impl PartialEq for Metered {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.meter, &other.meter) && self.service == other.service
    }
}

/// The meters of a process.
#[derive(Debug)]
pub struct Meters {
    services: MeteredServices,
    first_held: Arc<Notify>,
    next_period: Instant,
    /// When a report is due even without traffic.
    next_heartbeat: Instant,
}

impl Default for Meters {
    fn default() -> Self {
        let now = Instant::now();
        Self { services: BTreeMap::new(), first_held: Arc::default(), next_period: now, next_heartbeat: now }
    }
}

impl Meters {
    /// Replaces the services. A service that is still listed keeps its counts.
    pub fn configure(&mut self, services: Vec<MeteredService>) {
        let former = std::mem::take(&mut self.services);
        for service in services {
            let key = service.key();
            let new = || {
                let traffic =
                    ServiceTraffic { service: key.clone(), owner: service.owner.clone(), ..Default::default() };
                let now = Instant::now();
                let counts =
                    Mutex::new(Counts { traffic, open: 0, open_by_alloc: BTreeMap::new(), counted: now, began: now });
                Arc::new(Meter { counts, first_held: Arc::clone(&self.first_held) })
            };
            // A group can have several services of one name, with a route each. They share a meter.
            let mut known = self.services.get(&key).into_iter().chain(former.get(&key)).flatten();
            let known = known.find(|known| known.service.owner == service.owner);
            let meter = known.map_or_else(new, |known| Arc::clone(&known.meter));
            self.services.entry(key).or_default().push(Metered { service: Arc::new(service), meter });
        }
    }

    pub const fn services(&self) -> &MeteredServices {
        &self.services
    }

    /// Waits until a report is due. Never returns without services. Cancel safe.
    pub async fn next_report(&mut self) -> Vec<ServiceTraffic> {
        if self.services.is_empty() {
            return std::future::pending().await;
        }
        loop {
            let is_early = timeout_at(self.next_period, self.first_held.notified()).await.is_ok();
            let now = Instant::now();
            let mut meters: Vec<_> = self.services.values().flatten().map(|metered| &metered.meter).collect();
            meters.dedup_by(|one, other| Arc::ptr_eq(one, other));
            let all = meters.into_iter().map(|meter| meter.counts.lock());
            // An early report only wakes a sleeping group. It does not end the period, so that rates stay comparable.
            let report: Vec<_> = if is_early && now < self.next_period {
                all.filter(|counts| counts.traffic.held > 0).map(|counts| counts.held_only()).collect()
            } else {
                self.next_period = now + TRAFFIC_INTERVAL;
                all.filter_map(|mut counts| counts.take()).collect()
            };
            if !report.is_empty() || now >= self.next_heartbeat {
                self.next_heartbeat = now + REPORT_INTERVAL;
                return report;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_held_request_is_reported_at_once_and_its_time_with_each_period() {
        let mut meters = Meters::default();
        meters.configure(vec![MeteredService::default()]);
        assert_eq!(meters.next_report().await, []);
        let metered = meters.services()[&ServiceName::default()][0].clone();
        let began = Instant::now();
        let mut held = MeteredRequest::default();
        held.hold(Some(&metered));
        let mut other = MeteredRequest::default();
        other.attempt(MeteredInstance::find(&Default::default(), &[metered]).as_ref());
        let counts = |report: Vec<ServiceTraffic>| (report[0].held, report[0].requests, report[0].busy.0 / 1_000_000);
        assert_eq!((counts(meters.next_report().await), began.elapsed()), ((1, 0, 0), Duration::ZERO));
        assert_eq!(counts(meters.next_report().await), (1, 2, 2000));
        drop(held);
        assert_eq!(counts(meters.next_report().await), (0, 0, 1000));
        drop(other);
        assert_eq!((meters.next_report().await, began.elapsed()), (Vec::new(), Duration::from_secs(7)));
    }
}
