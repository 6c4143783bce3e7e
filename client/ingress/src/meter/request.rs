//! Follows one request through its attempts, so that each has exactly one outcome.
//!
//! An attempt is an error unless it is answered or excused. So no path can forget an outcome, not even a future that is dropped
//! because its caller has given up.

use std::sync::Arc;

use orch_model::load::{Outcomes, ServiceTraffic};
use tokio::time::Instant;

use super::{Meter, Metered};
use crate::backend::Backend;

/// A request, which is open until it is dropped. It counts for the group that it waits for or was last passed to.
#[derive(Debug, Default)]
pub struct MeteredRequest(Option<Box<CountedRequest>>);

#[derive(Debug)]
struct CountedRequest {
    meter: Arc<Meter>,
    phase: Phase,
    /// The version of the last instance, if that is a canary.
    canary: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    /// It has waited for an instance since then.
    Held(Instant),
    /// It has waited for a response since then.
    Sent(Instant),
    /// A good response has begun, and may still break off.
    Answered,
    /// Nothing is left to record.
    Settled,
}

impl MeteredRequest {
    /// The request waits for an instance of `awaited`.
    pub fn hold(&mut self, awaited: Option<&Metered>) {
        let Some(request) = self.count_for(awaited) else { return };
        if matches!(request.phase, Phase::Held(_)) {
            return;
        }
        request.phase = Phase::Held(Instant::now());
        request.canary = None;
        let held = &mut request.meter.counts.lock().traffic.held;
        *held += 1;
        if *held == 1 {
            request.meter.first_held.notify_one();
        }
    }

    /// The request is passed to an instance.
    pub fn attempt(&mut self, backend: &Backend) {
        let Some(request) = self.count_for(backend.metered.as_ref()) else { return };
        request.settle();
        request.phase = Phase::Sent(Instant::now());
        request.canary = backend.is_canary.then_some(backend.version);
    }

    /// The instance has begun a good response. That counts at once, because a stream can last for hours.
    pub fn answered(&mut self) {
        if let Some(request) = &mut self.0
            && let Phase::Sent(since) = request.phase
        {
            outcomes(&mut request.meter.counts.lock().traffic, request.canary).record(since.elapsed(), false);
            request.phase = Phase::Answered;
        }
    }

    /// The attempt has failed, before or after its response began.
    pub(crate) fn failed(&mut self) {
        self.0.iter_mut().for_each(|request| request.fail());
    }

    /// The attempt says nothing about the instance.
    pub(crate) fn excuse(&mut self) {
        self.0.iter_mut().for_each(|request| request.settle());
    }

    /// Ends an open attempt, and moves the request to the meter of `group`.
    fn count_for(&mut self, group: Option<&Metered>) -> Option<&mut CountedRequest> {
        if let Some(request) = &mut self.0 {
            if matches!(request.phase, Phase::Sent(_)) {
                request.fail();
            }
            if group.is_none_or(|group| !Arc::ptr_eq(&group.meter, &request.meter)) {
                request.settle();
                self.0 = None;
            }
        }
        let meter = &group?.meter;
        Some(self.0.get_or_insert_with(|| Box::new(CountedRequest::open(meter))))
    }
}

impl CountedRequest {
    fn open(meter: &Arc<Meter>) -> Self {
        let mut counts = meter.counts.lock();
        counts.advance();
        counts.open += 1;
        counts.traffic.requests += 1;
        Self { meter: Arc::clone(meter), phase: Phase::Settled, canary: None }
    }

    fn fail(&mut self) {
        let mut counts = self.meter.counts.lock();
        match self.phase {
            Phase::Held(since) | Phase::Sent(since) => {
                outcomes(&mut counts.traffic, self.canary).record(since.elapsed(), true)
            }
            Phase::Answered => outcomes(&mut counts.traffic, self.canary).errors += 1,
            Phase::Settled => {}
        }
        drop(counts);
        self.settle();
    }

    fn settle(&mut self) {
        if let Phase::Held(_) = std::mem::replace(&mut self.phase, Phase::Settled) {
            self.meter.counts.lock().traffic.held -= 1;
        }
    }
}

impl Drop for CountedRequest {
    fn drop(&mut self) {
        match self.phase {
            Phase::Held(_) | Phase::Sent(_) => self.fail(),
            Phase::Answered | Phase::Settled => {}
        }
        let mut counts = self.meter.counts.lock();
        counts.advance();
        counts.open -= 1;
    }
}

fn outcomes(traffic: &mut ServiceTraffic, canary: Option<u64>) -> &mut Outcomes {
    match canary {
        Some(version) => traffic.canaries.entry(version).or_default(),
        None => &mut traffic.outcomes,
    }
}

#[cfg(test)]
mod tests {
    use orch_model::load::{MeteredService, ServiceName, ServiceOwner};
    use orch_model::service::ServiceRegistration;

    use super::*;
    use crate::meter::Meters;

    #[tokio::test(start_paused = true)]
    async fn a_repeated_request_counts_for_the_group_of_each_instance() {
        let mut meters = Meters::default();
        let service = |group| MeteredService { owner: Some(ServiceOwner::new("shop", group)), ..Default::default() };
        meters.configure(vec![service("blue"), service("green"), service("idle")]);
        let mut request = MeteredRequest::default();
        for group in ["blue", "unmetered", "green"] {
            let instance =
                ServiceRegistration { job_id: "shop".into(), task_group: group.into(), ..Default::default() };
            request.attempt(&Backend::new(&instance, String::new(), &meters.services()[&ServiceName::default()]));
        }
        request.answered();
        drop(request);
        let describe = |traffic: ServiceTraffic| {
            format!("{}: {} of {}", traffic.owner.unwrap().group, traffic.outcomes.errors, traffic.outcomes.attempts())
        };
        let report: Vec<_> = meters.next_report().await.into_iter().map(describe).collect();
        assert_eq!(report, ["blue: 1 of 1", "green: 0 of 1"]);
    }
}
